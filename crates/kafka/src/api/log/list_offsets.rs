//! ListOffsets (2), versions 1–11. Under `read_committed` a partition ends at its last stable offset.

use std::collections::BTreeSet;

use duolog_broker::Broker;
use duolog_broker::api::{EpochCheck, FoundOffset, ItemResult, OffsetQuery, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action, IsolationLevel, Offset, TimestampMs};
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};

use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{DEBUGGING_REPLICA_ID, epoch_check, isolation_level};
use crate::protocol::schema::{INT8, INT32, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

const NOT_FOUND: FoundOffset = FoundOffset { offset: Offset(-1), timestamp: TimestampMs(-1), leader_epoch: None };

impl Handler for ListOffsetsRequest {
    const SUPPORTED: Versions = 1..=11;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 6,
        fields: &[
            field("replica_id", INT32),
            field("isolation_level", INT8).from(2),
            field(
                "topics",
                Kind::Structs(&[
                    field("name", Kind::String),
                    field(
                        "partitions",
                        Kind::Structs(&[
                            field("partition_index", INT32),
                            field("current_leader_epoch", INT32).from(4),
                            field("timestamp", INT64),
                        ]),
                    ),
                ]),
            ),
            field("timeout_ms", INT32).from(10),
        ],
    };
    type Output = ListOffsetsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let version = context.header.version;
        let isolation = isolation_level(request.isolation_level);
        let allows_follower = request.replica_id.0 == DEBUGGING_REPLICA_ID;
        let denied = take_denied(&mut request.topics, |topic| {
            server.authorize(context, Action::on_topic(AclOperation::Describe, &topic.name))
        });
        let repeated = repeated(&request.topics);
        let topics = request.topics.into_iter().map(|topic| {
            let name = topic.name;
            let partitions = topic.partitions.into_iter().map(|requested| {
                let is_repeated = repeated.contains(&(name.clone(), requested.partition_index));
                let epoch = EpochCheck { allows_follower, ..epoch_check(requested.current_leader_epoch) };
                partition(&server, version, isolation, TopicRef::Name(name.to_string()), requested, epoch, is_repeated)
            });
            let partitions = join_all(partitions);
            async move { ListOffsetsTopicResponse::default().with_name(name).with_partitions(partitions.await) }
        });
        let mut topics = join_all(topics).await;
        for (topic, error) in denied {
            let failed = none(ListOffsetsPartitionResponse::default()).with_error_code(server.failure(&error).code);
            let partitions = topic.partitions.iter().map(|p| failed.clone().with_partition_index(p.partition_index));
            let partitions = partitions.collect();
            topics.push(ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions));
        }
        ListOffsetsResponse::default().with_topics(topics)
    }
}

/// Returns duplicate partitions. As in Kafka they are rejected, because their results would be ambiguous.
fn repeated(topics: &[ListOffsetsTopic]) -> BTreeSet<(TopicName, i32)> {
    let mut seen = BTreeSet::new();
    let named =
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| (topic.name.clone(), p.partition_index)));
    named.filter(|partition| !seen.insert(partition.clone())).collect()
}

async fn partition(
    server: &ServerState,
    version: i16,
    isolation: IsolationLevel,
    topic: TopicRef,
    requested: ListOffsetsPartition,
    epoch: EpochCheck,
    is_repeated: bool,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse::default().with_partition_index(requested.partition_index);
    if is_repeated {
        let code = server.rejection(ResponseError::InvalidRequest, "").code;
        return none(response).with_error_code(code);
    }
    let found = match query(version, requested.timestamp) {
        Some(query) => {
            let index = requested.partition_index;
            match isolation {
                IsolationLevel::ReadUncommitted => {
                    server.broker.partitions().list_offset(topic, index, query, epoch).await
                }
                IsolationLevel::ReadCommitted => stable_offset(&server.broker, topic, index, query, epoch).await,
            }
        }
        None => {
            let code = server.rejection(ResponseError::UnsupportedVersion, "").code;
            return none(response).with_error_code(code);
        }
    };
    match found {
        Ok(found) => response
            .with_timestamp(found.timestamp.0)
            .with_offset(found.offset.0)
            .with_leader_epoch(known_since(version, found.leader_epoch.map_or(-1, |epoch| epoch.0))),
        Err(error) => none(response).with_error_code(server.failure(&error).code),
    }
}

/// Finds an offset for a `read_committed` consumer.
async fn stable_offset(
    broker: &Broker,
    topic: TopicRef,
    partition: i32,
    query: OffsetQuery,
    epoch: EpochCheck,
) -> ItemResult<FoundOffset> {
    let find = |query| broker.partitions().list_offset(topic.clone(), partition, query, epoch);
    match query {
        OffsetQuery::Latest => find(OffsetQuery::LastStable).await,
        OffsetQuery::MaxTimestamp | OffsetQuery::AtOrAfter(_) => {
            let found = find(query).await?;
            Ok(if found.offset < find(OffsetQuery::LastStable).await?.offset { found } else { NOT_FOUND })
        }
        OffsetQuery::Earliest
        | OffsetQuery::EarliestLocal
        | OffsetQuery::LatestTiered
        | OffsetQuery::EarliestPendingUpload
        | OffsetQuery::LastStable
        | OffsetQuery::ArrivedSince(_)
        | OffsetQuery::MayHold(_) => find(query).await,
    }
}

fn none(response: ListOffsetsPartitionResponse) -> ListOffsetsPartitionResponse {
    response.with_timestamp(-1).with_offset(-1).with_leader_epoch(-1)
}

/// Leader epochs exist from version 4. Before that the encoder accepts only the default.
fn known_since(version: i16, leader_epoch: i32) -> i32 {
    if version >= 4 { leader_epoch } else { -1 }
}

/// KIP-734 (−3), KIP-405 (−4), KIP-1005 (−5), KIP-1023 (−6): each from the version that introduced it. `None` if unsupported.
fn query(version: i16, timestamp: i64) -> Option<OffsetQuery> {
    Some(match timestamp {
        -1 => OffsetQuery::Latest,
        -2 => OffsetQuery::Earliest,
        -3 if version >= 7 => OffsetQuery::MaxTimestamp,
        -4 if version >= 8 => OffsetQuery::EarliestLocal,
        -5 if version >= 9 => OffsetQuery::LatestTiered,
        -6 if version >= 11 => OffsetQuery::EarliestPendingUpload,
        ..=-1 => return None,
        _ => OffsetQuery::AtOrAfter(TimestampMs(timestamp)),
    })
}
