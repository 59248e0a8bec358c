//! ListGroups (16), versions 0–5: consumer groups that this node coordinates. States from version 4 on (KIP-518), types
//! from 5 on (KIP-848).

use std::collections::BTreeSet;

use duolog_broker::api::GroupStatus;
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{consumer_group_state, group_state, string};
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for ListGroupsRequest {
    const SUPPORTED: Versions = 0..=5;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Group, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 3,
        fields: &[
            field("states_filter", Kind::Array(&Kind::String)).from(4),
            field("types_filter", Kind::Array(&Kind::String)).from(5),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = ListGroupsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        let sees_all = match server.is_allowed(context, Action::on_cluster(AclOperation::Describe)) {
            Ok(sees_all) => sees_all,
            Err(error) => return ListGroupsResponse::default().with_error_code(server.failure(&error).code),
        };
        let groups = match server.broker.groups().list_groups().await {
            Ok(groups) => groups,
            Err(error) => return ListGroupsResponse::default().with_error_code(server.failure(&error).code),
        };
        let states = filter_set(&request.states_filter);
        let types = filter_set(&request.types_filter);
        let passes =
            |filter: &BTreeSet<String>, value: &str| filter.is_empty() || filter.contains(&value.to_lowercase());
        let listed = groups
            .into_iter()
            .filter(|group| sees_all || server.is_visible(context, AclResourceType::Group, &group.group.0))
            .map(|group| (type_and_state(group.status), group))
            .filter(|((kind, state), _)| passes(&states, state) && passes(&types, kind))
            .map(|((kind, state), group)| {
                let state = StrBytes::from_static_str(state);
                let response = ListedGroup::default()
                    .with_group_id(GroupId(string(group.group.0)))
                    .with_protocol_type(string(group.protocol_type));
                let response = if version >= 4 { response.with_group_state(state) } else { response };
                if version >= 5 { response.with_group_type(StrBytes::from_static_str(kind)) } else { response }
            });
        ListGroupsResponse::default().with_groups(listed.collect())
    }
}

fn type_and_state(status: GroupStatus) -> (&'static str, &'static str) {
    match status {
        GroupStatus::Classic(phase) => ("classic", group_state(phase)),
        GroupStatus::Consumer(phase) => ("consumer", consumer_group_state(phase)),
        GroupStatus::Share(phase) => ("share", consumer_group_state(phase)),
    }
}

/// Kafka's comparison is case-insensitive.
fn filter_set(filter: &[StrBytes]) -> BTreeSet<String> {
    filter.iter().map(|value| value.to_lowercase()).collect()
}
