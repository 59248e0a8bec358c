//! ListPartitionReassignments (46), version 0: always empty. A partition has its broker group's replicas. KIP-455.

use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for ListPartitionReassignmentsRequest {
    const SUPPORTED: Versions = 0..=0;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("timeout_ms", INT32),
            field(
                "topics",
                Kind::Structs(&[field("name", Kind::String), field("partition_indexes", Kind::Array(&INT32))]),
            ),
        ],
    };
    type Output = ListPartitionReassignmentsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, _: Self) -> Self::Output {
        let permitted = server.authorize(context, Action::on_cluster(AclOperation::Describe));
        let Failure { code, message } = permitted.err().map_or(Failure::NONE, |error| server.failure(&error));
        ListPartitionReassignmentsResponse::default().with_error_code(code).with_error_message(message)
    }
}
