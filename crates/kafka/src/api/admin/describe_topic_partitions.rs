//! DescribeTopicPartitions (75), version 0: paginated partitions, ordered by topic name. KIP-966.

use std::collections::BTreeSet;

use duolog_broker::BrokerError;
use duolog_broker::api::{ItemResult, PartitionView, TopicRef, TopicView};
use duolog_types::limits::OFFSETS_TOPIC;
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{
    OPERATIONS_NOT_REQUESTED, broker_ids, is_topic_name, offline_replicas, optional_broker_id, partition_error,
    topic_name, uuid,
};
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

/// Maximum partitions per response (Kafka's `max.request.partition.size.limit`).
const PARTITIONS_MAX: usize = 2_000;

impl Handler for DescribeTopicPartitionsRequest {
    const SUPPORTED: Versions = 0..=0;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("topics", Kind::Structs(&[field("name", Kind::String)])),
            field("response_partition_limit", INT32),
            field(
                "cursor",
                Kind::NullableStruct(&[field("topic_name", Kind::String), field("partition_index", INT32)]),
            ),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = DescribeTopicPartitionsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let (first_topic, first_partition) = match &request.cursor {
            Some(cursor) => (cursor.topic_name.to_string(), usize::try_from(cursor.partition_index).unwrap_or(0)),
            None => (String::new(), 0),
        };
        let mut left = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, PARTITIONS_MAX);
        let requested: BTreeSet<String> = request.topics.into_iter().map(|topic| topic.name.to_string()).collect();
        let mut topics = Vec::new();
        for (name, found) in
            find(&server, context, requested).await.into_iter().filter(|(name, _)| *name >= first_topic)
        {
            let skipped = if name == first_topic { first_partition } else { 0 };
            let total = found.as_ref().map_or(0, |topic| topic.partitions.len());
            if left == 0 && total > skipped {
                return page(topics, Some((name, skipped)));
            }
            let shown = total.saturating_sub(skipped).min(left);
            topics.push(topic(&server, context, &name, found, skipped, shown));
            left -= shown;
            if skipped + shown < total {
                return page(topics, Some((name, skipped + shown)));
            }
        }
        page(topics, None)
    }
}

/// Returns topics sorted by name, since the cursor is a name. An empty set means all topics that the client may
/// describe.
async fn find(
    server: &ServerState,
    context: &RequestContext,
    requested: BTreeSet<String>,
) -> Vec<(String, ItemResult<TopicView>)> {
    if requested.is_empty() {
        let mut all: Vec<_> =
            server.broker.metadata().topics().await.into_iter().map(|topic| (topic.name.clone(), Ok(topic))).collect();
        all.retain(|(name, _)| server.is_visible(context, AclResourceType::Topic, name));
        all.sort_by(|(a, _), (b, _)| a.cmp(b));
        return all;
    }
    requested
        .into_iter()
        .map(|name| {
            if let Err(error) = server.authorize(context, Action::on_topic(AclOperation::Describe, &name)) {
                return (name, Err(error));
            }
            let found = server.broker.metadata().topic(&TopicRef::Name(name.clone()));
            let found = if found.is_ok() || is_topic_name(&name) {
                found
            } else {
                Err(BrokerError::InvalidTopicName(format!("{name:?} is not a valid topic name")))
            };
            (name, found)
        })
        .collect()
}

fn page(
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    next: Option<(String, usize)>,
) -> DescribeTopicPartitionsResponse {
    let cursor = next.map(|(name, partition)| {
        Cursor::default()
            .with_topic_name(topic_name(name))
            .with_partition_index(i32::try_from(partition).unwrap_or(i32::MAX))
    });
    DescribeTopicPartitionsResponse::default().with_topics(topics).with_next_cursor(cursor)
}

fn topic(
    server: &ServerState,
    context: &RequestContext,
    name: &str,
    found: ItemResult<TopicView>,
    skipped: usize,
    shown: usize,
) -> DescribeTopicPartitionsResponseTopic {
    let response = DescribeTopicPartitionsResponseTopic::default().with_name(Some(topic_name(name)));
    match found {
        Ok(topic) => response
            .with_topic_id(uuid(topic.id))
            .with_is_internal(name == OFFSETS_TOPIC)
            .with_partitions(topic.partitions.iter().skip(skipped).take(shown).map(partition).collect())
            .with_topic_authorized_operations(server.authorized_operations(context, AclResourceType::Topic, name)),
        Err(error) => response
            .with_error_code(server.failure(&error).code)
            .with_topic_authorized_operations(OPERATIONS_NOT_REQUESTED),
    }
}

fn partition(partition: &PartitionView) -> DescribeTopicPartitionsResponsePartition {
    DescribeTopicPartitionsResponsePartition::default()
        .with_error_code(partition_error(partition))
        .with_partition_index(i32::try_from(partition.partition).unwrap_or(i32::MAX))
        .with_leader_id(optional_broker_id(partition.leader))
        .with_leader_epoch(partition.leader_epoch.0)
        .with_replica_nodes(broker_ids(&partition.replicas))
        .with_isr_nodes(broker_ids(&partition.in_sync_replicas))
        .with_eligible_leader_replicas(Some(Vec::new()))
        .with_last_known_elr(Some(Vec::new()))
        .with_offline_replicas(offline_replicas(partition))
}
