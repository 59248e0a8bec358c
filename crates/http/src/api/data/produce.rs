//! Producing. The node that receives the request builds one batch per partition, and each leader appends its batches.
//!
//! A batch is sent once. Without a producer id, a second attempt could store it twice.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use duolog_admin_api::{ErrorCode, NewRecord, Payload, Produced, RecordPosition};
use duolog_broker::api::properties::placement;
use duolog_broker::api::{Acks, ProducePartition, TopicRef, TopicView};
use duolog_broker::{Broker, BrokerError, Call, CallOptions, CallResult, Traffic};
use duolog_record::{BatchBuilder, BuildError, Compression, Record, RecordHeader};
use duolog_types::{AclOperation, NodeId, Offset, PlaceBy, QuotaKind, TimestampMs, TopicId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::partitions::{no_leader, wait_for_partition};
use super::{CHANGE_TIMEOUT, Context, RETRY_INTERVAL, check_partition, throttle, topic};
use crate::NodeHandles;
use crate::error::{ApiError, ApiResult};

/// How long a request waits for a leader to be elected.
const ELECTION_LIMIT: Duration = Duration::from_secs(3);

/// The base offset of each batch, or why it was not acknowledged.
type Appended = Vec<Result<i64, (ErrorCode, String)>>;

/// Spreads requests whose records have no key over the partitions.
static TURN: AtomicU32 = AtomicU32::new(0);

/// Decodes a record of a request. Returns it with the partition that it names.
pub(super) fn decode(index: usize, record: NewRecord, now: TimestampMs) -> ApiResult<(Option<u32>, Record)> {
    let bytes = |payload: Option<Payload>| {
        let bytes = payload.map(Payload::into_bytes).transpose();
        bytes.map(|bytes| bytes.map(Bytes::from)).map_err(|cause| ApiError::invalid(format!("record {index}: {cause}")))
    };
    let mut headers = Vec::new();
    for header in record.headers {
        headers.push(RecordHeader { key: header.name.into(), value: bytes(header.value)? });
    }
    let timestamp = record.timestamp_ms.map_or(now, TimestampMs);
    if timestamp.0 < 0 {
        return Err(ApiError::invalid(format!("record {index}: timestamp_ms is {timestamp}, expected 0 or more")));
    }
    let (key, value) = (bytes(record.key)?, bytes(record.value)?);
    Ok((record.partition, Record { offset: Offset(0), timestamp, arrival: Record::NO_ARRIVAL, key, value, headers }))
}

/// Stores records, each in the partition that it names or else by its key.
pub(super) async fn produce(context: &Context, name: &str, records: Vec<(Option<u32>, Record)>) -> ApiResult<Produced> {
    let view = topic(context, AclOperation::Write, name)?;
    if records.is_empty() {
        return Err(ApiError::invalid("`records` is empty: expected at least one record"));
    }
    let place = placer(context, &view)?;
    let placed = records.into_iter().map(|(partition, record)| (partition.unwrap_or_else(|| place(&record)), record));
    Ok(Produced { records: store(context, &view, placed.collect(), Compression::None).await? })
}

/// Chooses the partitions for the records of one request.
pub(super) fn placer(context: &Context, view: &TopicView) -> ApiResult<impl Fn(&Record) -> u32 + use<>> {
    let metadata = context.node.broker.metadata();
    let topic = metadata.topic_head(&TopicRef::Id(view.id))?;
    let (partitioner, turn) = (metadata.partitioner(&topic), TURN.fetch_add(1, Ordering::Relaxed));
    Ok(move |record: &Record| {
        partitioner.choose(placement(record, topic.message_type).unwrap_or(PlaceBy::Any { preferred: turn, turn }))
    })
}

/// Stores records in their partitions, and returns at the topic's ack point. The caller has been authorized.
/// A batch that exceeds the topic's size limit gets `codec_if_large`.
pub(super) async fn store(
    context: &Context,
    view: &TopicView,
    records: Vec<(u32, Record)>,
    codec_if_large: Compression,
) -> ApiResult<Vec<RecordPosition>> {
    let unbuildable = |cause: BuildError| ApiError::invalid(format!("the records do not form a batch: {cause}"));
    let mut builders: BTreeMap<u32, BatchBuilder> = BTreeMap::new();
    let mut batch_indexes = Vec::new();
    for (partition, record) in records {
        check_partition(view, partition)?;
        let builder = builders.entry(partition).or_default();
        batch_indexes.push((partition, i64::from(builder.record_count())));
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        builder.push_with_headers(record.timestamp, key, value, &record.headers).map_err(unbuildable)?;
    }
    throttle(context, QuotaKind::Produce, builders.values().map(BatchBuilder::size_bytes).sum()).await?;
    let leaders = leaders(context, view, &builders.keys().copied().collect::<Vec<_>>()).await?;
    let mut by_leader: BTreeMap<NodeId, Vec<(u32, String)>> = BTreeMap::new();
    for ((partition, builder), leader) in builders.into_iter().zip(leaders) {
        let is_large = builder.size_bytes() > view.config.max_message_bytes();
        let builder = if is_large { builder.compression(codec_if_large) } else { builder };
        let batch = builder.build().map_err(unbuildable)?;
        by_leader.entry(leader).or_default().push((partition, STANDARD.encode(batch.bytes())));
    }
    let calls = by_leader.into_iter().map(|(leader, batches)| async move {
        let partitions: Vec<u32> = batches.iter().map(|(partition, _)| *partition).collect();
        let reply = context.node.calls.call(leader, Append { topic: view.id, batches }).await;
        let results = reply.unwrap_or_else(|failure| vec![Err((failure.code, failure.message)); partitions.len()]);
        partitions.into_iter().zip(results)
    });
    let results: BTreeMap<u32, _> = join_all(calls).await.into_iter().flatten().collect();
    positions(&view.name, &batch_indexes, &results)
}

/// The position of each record, given its partition and its index in that partition's batch.
fn positions(
    topic: &str,
    batch_indexes: &[(u32, i64)],
    results: &BTreeMap<u32, Result<i64, (ErrorCode, String)>>,
) -> ApiResult<Vec<RecordPosition>> {
    let stored = batch_indexes.iter().filter_map(|&(partition, index)| {
        let base = *results.get(&partition)?.as_ref().ok()?;
        Some(RecordPosition { partition, offset: (base >= 0).then_some(base + index) })
    });
    let stored: Vec<RecordPosition> = stored.collect();
    let failures = results.iter().filter_map(|(partition, result)| Some((partition, result.as_ref().err()?)));
    let Some((partition, (code, message))) = failures.min_by_key(|(_, (code, _))| *code != ErrorCode::TimedOut) else {
        return Ok(stored);
    };
    let message = format!("partition {partition} of topic {topic:?}: {message}");
    if stored.is_empty() {
        return Err(ApiError::new(*code, message));
    }
    // `Unavailable` invites a repetition, which would store the acknowledged records twice.
    let code = if *code == ErrorCode::Unavailable { ErrorCode::TimedOut } else { *code };
    let done: Vec<String> =
        results.iter().filter(|(_, result)| result.is_ok()).map(|(done, _)| done.to_string()).collect();
    let (count, total, done) = (stored.len(), batch_indexes.len(), done.join(", "));
    Err(ApiError::new(code, format!("{message}; {count} of {total} records were stored, in partitions {done}")))
}

/// The reachable leader of each partition. Waits briefly for an election.
async fn leaders(context: &Context, view: &TopicView, partitions: &[u32]) -> ApiResult<Vec<NodeId>> {
    let deadline = Instant::now() + ELECTION_LIMIT;
    let mut view = Cow::Borrowed(view);
    loop {
        let leader = |partition: &u32| {
            let leader = view.partitions[*partition as usize].leader;
            leader.filter(|node| context.node.broker.metadata().is_reachable(*node)).ok_or(*partition)
        };
        let found: Result<Vec<NodeId>, u32> = partitions.iter().map(leader).collect();
        match found {
            Ok(leaders) => return Ok(leaders),
            Err(partition) if Instant::now() >= deadline => return Err(no_leader(&view.name, partition)),
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
        view = Cow::Owned(context.node.broker.metadata().topic(&TopicRef::Id(view.id))?);
    }
}

/// Makes a leader append batches, which are in Base64, to its partitions.
#[derive(Serialize, Deserialize)]
pub(super) struct Append {
    topic: TopicId,
    batches: Vec<(u32, String)>,
}

impl Call for Append {
    const NAME: &'static str = "http.append_batches";
    type Service = NodeHandles;
    type Response = Appended;

    fn options(&self) -> CallOptions {
        NodeHandles::CHANGE.with_traffic(Traffic::Messages)
    }

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        append(&node.broker, self.topic, self.batches).await
    }
}

/// Appends with `acks=all`, which selects the topic's ack point.
async fn append(broker: &Broker, topic: TopicId, batches: Vec<(u32, String)>) -> ApiResult<Appended> {
    let mut partitions = Vec::new();
    for (partition, batch) in batches {
        if let Err(cause) = wait_for_partition(broker, TopicRef::Id(topic), partition).await {
            return Err(match cause {
                BrokerError::NotLeader { .. } | BrokerError::LeaderNotAvailable => {
                    ApiError::new(ErrorCode::Unavailable, "it has no leader at the moment: retry".to_owned())
                }
                cause => cause.into(),
            });
        }
        let records =
            STANDARD.decode(batch).map_err(|cause| ApiError::invalid(format!("malformed batch: {cause}")))?.into();
        partitions.push(ProducePartition { topic: TopicRef::Id(topic), partition: partition.cast_signed(), records });
    }
    let results = broker.partitions().produce(partitions, Acks::All { timeout: CHANGE_TIMEOUT }).await;
    let outcomes =
        results.into_iter().map(|result| match result.and_then(|produced| broker.partitions().confirm(produced)) {
            Ok(produced) => Ok(produced.base_offset.0),
            Err(BrokerError::NotLeader { .. }) => {
                Err((ErrorCode::TimedOut, "the leader changed, and the records may or may not be stored".to_owned()))
            }
            Err(cause) => {
                let failure = ApiError::from(cause);
                Err((failure.code, failure.message))
            }
        });
    Ok(outcomes.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_failure_does_not_invite_a_repetition() {
        let results = BTreeMap::from([(0, Ok(7)), (1, Err((ErrorCode::Unavailable, "no leader".to_owned())))]);
        let failure = positions("t", &[(0, 0), (1, 0), (0, 1)], &results).unwrap_err();
        assert_eq!(failure.code, ErrorCode::TimedOut);
        assert!(failure.message.ends_with("2 of 3 records were stored, in partitions 0"), "{}", failure.message);
    }
}
