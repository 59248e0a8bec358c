//! DescribeGroups (15), versions 0–6: state, members and assignments. Static members from version 4 (KIP-345). An
//! unknown group or a KIP-848 group is an error from version 6 and has state Dead before that (KIP-1043).

use duolog_broker::api::{GroupDescription, MemberDescription};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use kafka_protocol::protocol::StrBytes;

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{self, OPERATIONS_NOT_REQUESTED, group_state, string};
use crate::protocol::schema::{BOOL, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::{ResponseSizeLimit, dedup_by_key, map_in_chunks};
use crate::server_state::{Failure, ServerState};

const DEAD: StrBytes = StrBytes::from_static_str("Dead");

impl Handler for DescribeGroupsRequest {
    const SUPPORTED: Versions = 0..=6;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Group, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 5,
        fields: &[field("groups", Kind::Array(&Kind::String)), field("include_authorized_operations", BOOL).from(3)],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = DescribeGroupsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let with_operations = request.include_authorized_operations;
        dedup_by_key(&mut request.groups, Clone::clone);
        let capacity = ResponseSizeLimit::default();
        let groups =
            map_in_chunks(request.groups, |group| describe(&server, context, with_operations, &capacity, group)).await;
        DescribeGroupsResponse::default().with_groups(groups)
    }
}

async fn describe(
    server: &ServerState,
    context: &RequestContext,
    with_operations: bool,
    capacity: &ResponseSizeLimit,
    id: GroupId,
) -> DescribedGroup {
    let version = context.header.version;
    let response = DescribedGroup::default()
        .with_group_id(id.clone())
        .with_error_message(None)
        .with_authorized_operations(OPERATIONS_NOT_REQUESTED);
    if let Some(rejection) = capacity.rejection(server) {
        return failed(response, version, rejection);
    }
    if let Err(error) = server.authorize(context, Action::on_group(AclOperation::Describe, &id)) {
        return failed(response, version, server.failure(&error));
    }
    let operations = match with_operations {
        true => server.authorized_operations(context, AclResourceType::Group, &id),
        false => OPERATIONS_NOT_REQUESTED,
    };
    let response = match server.broker.groups().describe_group(convert::group_id(&id.0)).await {
        Ok(Some(group)) => described(response, version, group).with_authorized_operations(operations),
        Ok(None) if version < 6 => response.with_group_state(DEAD).with_authorized_operations(operations),
        Ok(None) => {
            let message = format!("classic group {} was not found", id.0);
            failed(response.with_group_state(DEAD), version, server.rejection(ResponseError::GroupIdNotFound, message))
        }
        Err(error) => failed(response, version, server.failure(&error)),
    };
    capacity.count(version, &response);
    response
}

fn failed(response: DescribedGroup, version: i16, Failure { code, message }: Failure) -> DescribedGroup {
    response.with_error_code(code).with_error_message(message.filter(|_| version >= 6))
}

fn described(response: DescribedGroup, version: i16, group: GroupDescription) -> DescribedGroup {
    response
        .with_group_state(StrBytes::from_static_str(group_state(group.phase)))
        .with_protocol_type(string(group.protocol_type))
        .with_protocol_data(string(group.protocol_name))
        .with_members(group.members.into_iter().map(|member| member_of(version, member)).collect())
}

fn member_of(version: i16, member: MemberDescription) -> DescribedGroupMember {
    let instance = member.instance_id.filter(|_| version >= 4).map(|instance| string(instance.0));
    DescribedGroupMember::default()
        .with_member_id(string(member.member_id.0))
        .with_group_instance_id(instance)
        .with_client_id(string(member.client_id))
        .with_client_host(string(member.client_host))
        .with_member_metadata(member.metadata)
        .with_member_assignment(member.assignment)
}
