//! LeaveGroup (13), versions 0–5: one member up to version 2, several from 3 on (KIP-345).

use duolog_broker::api::{LeaveRequest, LeavingMember};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{instance_id, member_id};
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for LeaveGroupRequest {
    const SUPPORTED: Versions = 0..=5;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Group, AclOperation::Read)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 4,
        fields: &[
            field("group_id", Kind::String),
            field("member_id", Kind::String).until(2),
            field(
                "members",
                Kind::Structs(&[
                    field("member_id", Kind::String),
                    field("group_instance_id", Kind::String),
                    field("reason", Kind::String).from(5),
                ]),
            )
            .from(3),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Leave;
    type Output = LeaveGroupResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        if let Err(error) = server.authorize(context, Action::on_group(AclOperation::Read, &request.group_id)) {
            return LeaveGroupResponse::default().with_error_code(server.failure(&error).code);
        }
        let version = context.header.version;
        let members = if version >= 3 {
            request.members
        } else {
            vec![MemberIdentity::default().with_member_id(request.member_id).with_group_instance_id(None)]
        };
        let leaving = members.iter().map(|member| LeavingMember {
            member_id: member_id(&member.member_id),
            instance_id: instance_id(member.group_instance_id.as_ref()),
        });
        let leave = LeaveRequest { group: server.member_group(&request.group_id, context), members: leaving.collect() };
        let results = match server.broker.groups().leave_group(leave).await {
            Ok(results) => results,
            Err(error) => return LeaveGroupResponse::default().with_error_code(server.failure(&error).code),
        };
        let mut codes =
            results.into_iter().map(|result| result.map_or_else(|error| server.failure(&error).code, |()| 0));
        if version < 3 {
            return LeaveGroupResponse::default().with_error_code(codes.next().unwrap_or(0));
        }
        let left = members.into_iter().zip(codes).map(|(member, code)| {
            MemberResponse::default()
                .with_member_id(member.member_id)
                .with_group_instance_id(member.group_instance_id)
                .with_error_code(code)
        });
        LeaveGroupResponse::default().with_members(left.collect())
    }
}
