//! ListPartitionReassignments (46), version 0: always empty. A partition has its broker group's replicas. KIP-455.

use duolog_broker::api::BrokerApi;
use kafka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::Context;

pub(crate) const SCHEMA: Schema = Schema {
    flexible_from: 0,
    fields: &[field(INT32), field(Kind::Array(&Kind::Struct(&[field(Kind::String), field(Kind::Array(&INT32))])))],
};

pub(crate) async fn handle<B: BrokerApi>(
    _: Context<B>,
    _version: i16,
    _: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse::default().with_error_message(None)
}
