//! DeleteGroups (42), versions 0–2: deletes empty groups and their committed offsets. KIP-229.

use duolog_types::{AclOperation, AclResourceType, Action};
use futures_util::future::join_all;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, GroupId};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::group_id;
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::dedup_by_key;
use crate::server_state::ServerState;

impl Handler for DeleteGroupsRequest {
    const SUPPORTED: Versions = 0..=2;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Group, AclOperation::Delete)]);
    const SCHEMA: &'static Schema =
        &Schema { flexible_from: 2, fields: &[field("groups_names", Kind::Array(&Kind::String))] };
    type Output = DeleteGroupsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        // A group that is named twice is deleted once, as in Kafka.
        dedup_by_key(&mut request.groups_names, Clone::clone);
        let results = request.groups_names.into_iter().map(|group| delete(&server, context, group));
        DeleteGroupsResponse::default().with_results(join_all(results).await)
    }
}

async fn delete(server: &ServerState, context: &RequestContext, group: GroupId) -> DeletableGroupResult {
    let deleted = match server.authorize(context, Action::on_group(AclOperation::Delete, &group)) {
        Ok(()) => server.broker.operations().delete_unused_group(group_id(&group.0)).await,
        Err(error) => Err(error),
    };
    let code = deleted.map_or_else(|error| server.failure(&error).code, |()| 0);
    DeletableGroupResult::default().with_group_id(group).with_error_code(code)
}
