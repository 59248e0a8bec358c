//! AddPartitionsToTxn (24), versions 0–3: adds all partitions to a transaction, or none. KIP-98.

use duolog_broker::BrokerError;
use duolog_broker::api::{ItemResult, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action, TransactionError};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::transactional_producer;
use crate::protocol::error_codes::transaction_coordinator_error;
use crate::protocol::schema::{INT16, INT32, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::each_partition_once;
use crate::server_state::ServerState;

impl Handler for AddPartitionsToTxnRequest {
    // Only Kafka's brokers send later versions, to each other.
    const SUPPORTED: Versions = 0..=3;
    const PERMISSIONS: Permissions = Permissions::Checks(&[
        (AclResourceType::TransactionalId, AclOperation::Write),
        (AclResourceType::Topic, AclOperation::Write),
    ]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 3,
        fields: &[
            field("v3_and_below_transactional_id", Kind::String),
            field("v3_and_below_producer_id", INT64),
            field("v3_and_below_producer_epoch", INT16),
            field(
                "v3_and_below_topics",
                Kind::Structs(&[field("name", Kind::String), field("partitions", Kind::Array(&INT32))]),
            ),
        ],
    };
    type Output = AddPartitionsToTxnResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        let producer = transactional_producer(
            &request.v3_and_below_transactional_id,
            request.v3_and_below_producer_id,
            request.v3_and_below_producer_epoch,
        );
        let mut topics = request.v3_and_below_topics;
        each_partition_once(topics.iter_mut().map(|topic| (&topic.name, &mut topic.partitions)), |index| *index);
        let partitions = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| (TopicRef::Name(topic.name.to_string()), *index)))
            .collect();
        let results = match denial(&server, context, &producer.id.0, &topics) {
            None => server.broker.transactions().add_partitions_to_txn(producer, partitions).await,
            Some(results) => results,
        };
        let mut results = results.into_iter();
        let topics = topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().zip(results.by_ref()).map(|(index, result)| {
                let code = server.error_code(&result, |error| transaction_coordinator_error(error, version));
                AddPartitionsToTxnPartitionResult::default()
                    .with_partition_index(*index)
                    .with_partition_error_code(code)
            });
            let partitions = partitions.collect();
            AddPartitionsToTxnTopicResult::default().with_name(topic.name).with_results_by_partition(partitions)
        });
        AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
    }
}

/// Returns each partition's result if any permission is missing. The permitted partitions are then not attempted, or unknown.
fn denial(
    server: &ServerState,
    context: &RequestContext,
    id: &str,
    topics: &[AddPartitionsToTxnTopic],
) -> Option<Vec<ItemResult<()>>> {
    let may_use_id = server.authorize(context, Action::on_transactional_id(AclOperation::Write, id));
    let check = |topic: &AddPartitionsToTxnTopic| {
        may_use_id.clone().and_then(|()| server.authorize(context, Action::on_topic(AclOperation::Write, &topic.name)))
    };
    let checks: Vec<ItemResult<()>> = topics.iter().map(check).collect();
    if may_use_id.is_ok() && checks.iter().all(Result::is_ok) {
        return None;
    }
    let results = topics.iter().zip(checks).flat_map(|(topic, permitted)| {
        let found = permitted.and_then(|()| server.broker.metadata().topic(&TopicRef::Name(topic.name.to_string())));
        let count = found.map(|view| view.partitions.len());
        topic.partitions.iter().map(move |&partition| match count.clone()? {
            count if usize::try_from(partition).is_ok_and(|index| index < count) => {
                Err(TransactionError::NotAttempted.into())
            }
            _ => Err(BrokerError::UnknownPartition { topic: topic.name.to_string(), partition }),
        })
    });
    Some(results.collect())
}
