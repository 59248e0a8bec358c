//! Producing. The node that receives the request builds one batch per partition, and each leader appends its batches.
//!
//! A batch is sent once. Without a producer id, a second attempt could store it twice.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use duolog_admin_api::{ErrorCode, NewRecord, Payload, Produced, RecordPosition};
use duolog_broker::BrokerError;
use duolog_broker::admin::append::Append;
use duolog_broker::api::properties::placement;
use duolog_broker::api::{TopicRef, TopicView};
use duolog_record::{BatchBuilder, BuildError, Compression, Record, RecordHeader};
use duolog_types::{AclOperation, NodeId, Offset, PlaceBy, QuotaKind, TimestampMs};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::partitions::no_leader;
use super::{Context, RETRY_INTERVAL, check_partition, throttle, topic};
use crate::error::{ApiError, ApiResult};

/// How long a request waits for a leader to be elected.
const ELECTION_LIMIT: Duration = Duration::from_secs(3);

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
    let key = bytes(record.key)?;
    let value = bytes(record.value)?;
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
    let partitioner = metadata.partitioner(&topic);
    let turn = TURN.fetch_add(1, Ordering::Relaxed);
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
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        builder.push_with_headers(record.timestamp, key, value, &record.headers).map_err(unbuildable)?;
    }
    throttle(context, QuotaKind::Produce, builders.values().map(BatchBuilder::size_bytes).sum()).await?;
    let leaders = leaders(context, view, &builders.keys().copied().collect::<Vec<_>>()).await?;
    let mut by_leader: BTreeMap<NodeId, Vec<(u32, Bytes)>> = BTreeMap::new();
    for ((partition, builder), leader) in builders.into_iter().zip(leaders) {
        let is_large = builder.size_bytes() > view.config.max_message_bytes();
        let builder = if is_large { builder.compression(codec_if_large) } else { builder };
        let batch = builder.build().map_err(unbuildable)?;
        by_leader.entry(leader).or_default().push((partition, batch.into_bytes()));
    }
    let calls = by_leader.into_iter().map(|(leader, batches)| async move {
        let partitions: Vec<u32> = batches.iter().map(|(partition, _)| *partition).collect();
        let reply = context.node.calls.call(leader, Append { topic: view.id, batches }).await;
        let results: Vec<_> = match reply {
            Ok(results) => results.into_iter().map(|result| result.map(|offset| offset.0).map_err(failure)).collect(),
            Err(error) => vec![Err(rejection(error)); partitions.len()],
        };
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
    let count = stored.len();
    let total = batch_indexes.len();
    let done = done.join(", ");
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

/// Why a leader has no result for any batch.
fn rejection(error: BrokerError) -> (ErrorCode, String) {
    match error {
        BrokerError::NotLeader { .. } | BrokerError::LeaderNotAvailable => {
            (ErrorCode::Unavailable, "it has no leader at the moment: retry".to_owned())
        }
        error => failure(error),
    }
}

/// Why a batch that was submitted is not acknowledged.
fn failure(error: BrokerError) -> (ErrorCode, String) {
    if let BrokerError::NotLeader { .. } = error {
        return (ErrorCode::TimedOut, "the leader changed, and the records may or may not be stored".to_owned());
    }
    let ApiError { code, message } = error.into();
    (code, message)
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
