//! DescribeTransactions (65), version 0: the state of transactional ids. KIP-664.
//!
//! Kafka shows a transaction's consumer groups as partitions of `__consumer_offsets`. Here, that topic takes no part in transactions.

use duolog_broker::api::TransactionView;
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TransactionalId,
};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{topic_name, transactional_id};
use crate::protocol::error_codes::coordinator_error;
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::{ResponseSizeLimit, dedup_by_key, map_in_chunks};
use crate::server_state::{Failure, ServerState};

impl Handler for DescribeTransactionsRequest {
    const SUPPORTED: Versions = 0..=0;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::TransactionalId, AclOperation::Describe)]);
    const SCHEMA: &'static Schema =
        &Schema { flexible_from: 0, fields: &[field("transactional_ids", Kind::Array(&Kind::String))] };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = DescribeTransactionsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let mut ids = request.transactional_ids;
        dedup_by_key(&mut ids, Clone::clone);
        let capacity = ResponseSizeLimit::default();
        let states = map_in_chunks(ids, |id| describe(&server, context, &capacity, id)).await;
        DescribeTransactionsResponse::default().with_transaction_states(states)
    }
}

async fn describe(
    server: &ServerState,
    context: &RequestContext,
    capacity: &ResponseSizeLimit,
    id: TransactionalId,
) -> TransactionState {
    let failed =
        |Failure { code, .. }| TransactionState::default().with_transactional_id(id.clone()).with_error_code(code);
    if let Some(rejection) = capacity.rejection(server) {
        return failed(rejection);
    }
    if let Err(error) = server.authorize(context, Action::on_transactional_id(AclOperation::Describe, &id)) {
        return failed(server.failure(&error));
    }
    if id.is_empty() {
        return failed(server.rejection(ResponseError::InvalidRequest, ""));
    }
    match server.broker.transactions().describe_txn(transactional_id(&id)).await {
        Ok(view) => {
            let mut state = state(&view).with_transactional_id(id);
            state.topics.retain(|topic| server.is_visible(context, AclResourceType::Topic, &topic.topic));
            capacity.count(context.header.version, &state);
            state
        }
        Err(error) => failed(server.rejection(coordinator_error(&error), "")),
    }
}

fn state(view: &TransactionView) -> TransactionState {
    let topics = view.partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| {
        let partitions = of_topic.iter().map(|(_, index)| index.cast_signed()).collect();
        TopicData::default().with_topic(topic_name(&of_topic[0].0)).with_partitions(partitions)
    });
    TransactionState::default()
        .with_transaction_state(view.phase.name().into())
        .with_transaction_timeout_ms(view.timeout_ms)
        .with_transaction_start_time_ms(view.started.map_or(-1, |time| time.0))
        .with_producer_id(ProducerId(view.producer.identity.id.0))
        .with_producer_epoch(view.producer.identity.epoch.0)
        .with_topics(topics.collect())
}
