//! DeleteRecords (21), versions 0–2: moves log start offsets; −1 means the high watermark. KIP-107.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_broker::api::TopicRef;
use duolog_types::{AclOperation, AclResourceType, Action, Offset};
use futures_util::future::join_all;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, TopicName};

use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::duration;
use crate::protocol::schema::{INT32, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

const TO_HIGH_WATERMARK: i64 = -1;
const NO_LOW_WATERMARK: i64 = -1;

impl Handler for DeleteRecordsRequest {
    const SUPPORTED: Versions = 0..=2;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Delete)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 2,
        fields: &[
            field(
                "topics",
                Kind::Structs(&[
                    field("name", Kind::String),
                    field("partitions", Kind::Structs(&[field("partition_index", INT32), field("offset", INT64)])),
                ]),
            ),
            field("timeout_ms", INT32),
        ],
    };
    type Output = DeleteRecordsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let timeout = duration(request.timeout_ms);
        // For a duplicate partition the last offset wins, as in Kafka.
        let mut deletions: BTreeMap<TopicName, BTreeMap<i32, i64>> = BTreeMap::new();
        for topic in request.topics {
            let offsets = topic.partitions.iter().map(|p| (p.partition_index, p.offset));
            deletions.entry(topic.name).or_default().extend(offsets);
        }
        let mut deletions: Vec<_> = deletions.into_iter().collect();
        let denied = take_denied(&mut deletions, |(name, _)| {
            server.authorize(context, Action::on_topic(AclOperation::Delete, name))
        });
        let topics = deletions.into_iter().map(|(name, offsets)| {
            let partitions =
                offsets.into_iter().map(|(p, offset)| delete(&server, name.to_string(), p, offset, timeout));
            let partitions = join_all(partitions);
            async move { DeleteRecordsTopicResult::default().with_name(name).with_partitions(partitions.await) }
        });
        let mut topics = join_all(topics).await;
        for ((name, offsets), error) in denied {
            let failed = DeleteRecordsPartitionResult::default()
                .with_low_watermark(NO_LOW_WATERMARK)
                .with_error_code(server.failure(&error).code);
            let partitions = offsets.into_keys().map(|index| failed.clone().with_partition_index(index)).collect();
            topics.push(DeleteRecordsTopicResult::default().with_name(name).with_partitions(partitions));
        }
        DeleteRecordsResponse::default().with_topics(topics)
    }
}

async fn delete(
    server: &ServerState,
    topic: String,
    partition: i32,
    offset: i64,
    timeout: Duration,
) -> DeleteRecordsPartitionResult {
    let response = DeleteRecordsPartitionResult::default().with_partition_index(partition);
    let before = (offset != TO_HIGH_WATERMARK).then_some(Offset(offset));
    let topic = TopicRef::Name(topic);
    match server.broker.partitions().delete_records(topic, partition, before, timeout).await {
        Ok(log_start) => response.with_low_watermark(log_start.0),
        Err(error) => response.with_low_watermark(NO_LOW_WATERMARK).with_error_code(server.failure(&error).code),
    }
}
