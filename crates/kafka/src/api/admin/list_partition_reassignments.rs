//! ListPartitionReassignments (46), version 0: always empty. A partition has its broker group's replicas. KIP-455.

use duolog_broker::api::BrokerApi;
use kafka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

use crate::handler::{Handler, Versions};
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for ListPartitionReassignmentsRequest {
    const SUPPORTED: Versions = 0..=0;
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[field(INT32), field(Kind::Array(&Kind::Struct(&[field(Kind::String), field(Kind::Array(&INT32))])))],
    };
    type Output = ListPartitionReassignmentsResponse;

    async fn handle(_: ServerState<impl BrokerApi>, _: &mut RequestContext, _: Self) -> Self::Output {
        ListPartitionReassignmentsResponse::default().with_error_message(None)
    }
}
