//! Single messages: search, trace, and direct delivery. A record of an open or aborted Kafka transaction is not a message.
//!
//! Leaders know which batches may contain an id or key, so such a search reads few batches. A RocketMQ message id contains its
//! creation time, which narrows the search. A search by value or header reads every batch.

use std::net::Ipv4Addr;
use std::time::Duration;

use duolog_admin_api as api;
use duolog_admin_api::{Deliver, Delivered, ErrorCode, GroupProgress, SearchQuery, SearchResult, Trace, TraceEvent};
use duolog_broker::admin::scan::{Goal, Position};
use duolog_broker::api::progress::{Detail, MessageStatus};
use duolog_broker::api::properties::{ORIGIN_TOPIC_HEADER, holds_copies};
use duolog_broker::api::search::Criterion;
use duolog_broker::api::{TopicRef, TopicView};
use duolog_broker::clients::DirectMessage;
use duolog_broker::{BrokerError, PartitionRange};
use duolog_record::Record;
use duolog_types::limits::TRACE_TOPIC;
use duolog_types::{AclOperation, Action, Offset, QuotaKind, TimestampMs, TopicPartition};

use super::fields::{header, made_ms, shown};
use super::group_state::load_progress;
use super::partitions::no_leader;
use super::read::{LIMIT_MAX, Reader};
use super::{Context, at_most, check_partition, clients, decoding, groups, now, produce, throttle, topic};
use crate::error::{ApiError, ApiResult};

/// A message's timestamp may precede its id's creation time because of clock skew. Delayed and half messages get the later
/// timestamp at which they become visible.
const BEFORE_ID_MS: i64 = 600_000;
const LIMIT_DEFAULT: u32 = 32;
/// How long a leader may work on a search.
const TIME_MAX: Duration = Duration::from_secs(10);

pub(super) async fn search(context: &Context, name: &str, query: SearchQuery) -> ApiResult<SearchResult> {
    let view = topic(context, AclOperation::Read, name)?;
    let limit = at_most("limit", query.limit.unwrap_or(LIMIT_DEFAULT), LIMIT_MAX)? as usize;
    if let (Some(since), Some(until)) = (query.since_ms, query.until_ms)
        && since > until
    {
        return Err(ApiError::invalid(format!(
            "since_ms {since} is later than until_ms {until}: expected the earlier time first"
        )));
    }
    let (default, criterion) = match (query.id, query.key, query.value, query.header) {
        (Some(id), None, None, None) if !id.is_empty() => {
            (made_ms(&id).map(|made| made - BEFORE_ID_MS), Criterion::Id(id))
        }
        (None, Some(key), None, None) if !key.is_empty() => (None, Criterion::Key(key)),
        (None, None, Some(part), None) if !part.is_empty() => (None, Criterion::Value(part)),
        (None, None, None, Some(header)) if !header.is_empty() => match header.split_once('=') {
            Some((name, value)) => (None, Criterion::Header(name.to_owned(), Some(value.to_owned()))),
            None => (None, Criterion::Header(header, None)),
        },
        _ => {
            return Err(ApiError::invalid(
                "expected exactly one of `id`, `key`, `value` and `header`, and not an empty one",
            ));
        }
    };
    // The copy of a Kafka record has a derived id, which contains no time.
    let since_ms = query.since_ms.or(default.filter(|since| !holds_copies(name) && *since <= now(context).0));
    throttle(context, QuotaKind::Consume, 0).await?;
    let reader = reader_from(context, &view, since_ms);
    let mut found = match (criterion, decoding::registry(context)) {
        (Criterion::Value(text), Some(registry)) => {
            decoding::search(reader, registry, &text, query.until_ms, limit).await?
        }
        (criterion, _) => reader.scan(&Goal::Search { criterion, until_ms: query.until_ms, limit }).await?,
    };
    found.keep_oldest(limit);
    Ok(SearchResult {
        topic: name.to_owned(),
        searched_records: found.examined,
        since_ms,
        warnings: std::mem::take(&mut found.warnings),
        records: decoding::show(context, found, usize::MAX).await?,
    })
}

/// A reader for a search in all partitions.
pub(super) fn reader_from<'a>(context: &'a Context, view: &'a TopicView, since_ms: Option<i64>) -> Reader<'a> {
    let positions =
        vec![since_ms.map_or(Position::Earliest, |since| Position::Time(since.max(0))); view.partitions.len()];
    Reader { context, view, positions, read_committed: true, time_max: TIME_MAX }
}

/// The record at an offset. If there is none, the error names the valid range.
async fn record_at(context: &Context, view: &TopicView, partition: u32, offset: i64) -> ApiResult<api::Record> {
    check_partition(view, partition)?;
    throttle(context, QuotaKind::Consume, 0).await?;
    let mut positions = vec![Position::Skipped; view.partitions.len()];
    positions[partition as usize] = Position::Offset(offset.max(0));
    let reader = Reader { context, view, positions, read_committed: true, time_max: TIME_MAX };
    let mut found = reader.scan(&Goal::Read { limit: 1, value_bytes_max: u32::MAX as usize, wait_ms: 0 }).await?;
    if let Some(record) = found.records.pop().map(|(_, record)| shown(record)).filter(|record| record.offset == offset)
    {
        return Ok(record);
    }
    if found.has_failed {
        return Err(ApiError::unavailable(found.warnings.join("; ")));
    }
    let ranges = context.node.broker.operations().ranges_of(std::slice::from_ref(view), true).await;
    let range = ranges.get(&view.name, partition).ok_or_else(|| no_leader(&view.name, partition))?;
    let reason = why_missing(&view.name, range, offset);
    Err(ApiError::new(ErrorCode::NotFound, found.warnings.pop().unwrap_or(reason)))
}

fn why_missing(topic: &str, PartitionRange { partition, start, end, .. }: PartitionRange, offset: i64) -> String {
    let location = format!("offset {offset}: partition {partition} of topic {topic:?}");
    if start == end {
        format!("{location} holds no records")
    } else if (start..end).contains(&offset) {
        format!(
            "{location} has a transaction marker or an uncommitted record there, or an open transaction precedes the record, or \
             compaction removed it"
        )
    } else {
        format!("{location} holds offsets {start} to {}", end - 1)
    }
}

pub(super) async fn trace(context: &Context, name: &str, partition: u32, offset: i64) -> ApiResult<Trace> {
    let view = topic(context, AclOperation::Read, name)?;
    let record = record_at(context, &view, partition, offset).await?;
    let (groups, mut warnings) =
        progress_at(context, TopicPartition { topic: view.id, partition }, Offset(offset)).await;
    let mut events: Vec<TraceEvent> = Vec::new();
    match context.node.broker.metadata().topic(&TopicRef::Name(TRACE_TOPIC.to_owned())) {
        Err(BrokerError::UnknownTopic(_)) => {}
        Err(cause) => return Err(cause.into()),
        Ok(_) if !context.caller.may(Action::on_topic(AclOperation::Read, TRACE_TOPIC)) => {
            warnings.push(format!("events are not shown: they need READ on topic {TRACE_TOPIC}"));
        }
        Ok(traces) => {
            let criterion = Criterion::Key(format!("{name}/{partition}/{offset}"));
            let goal = Goal::Search { criterion, until_ms: None, limit: LIMIT_MAX as usize };
            let found = reader_from(context, &traces, Some(record.timestamp_ms.saturating_sub(BEFORE_ID_MS)))
                .scan(&goal)
                .await?;
            events.extend(found.records.into_iter().filter_map(|(_, record)| event(shown(record))));
            events.sort_by_key(|event| event.time_ms);
            warnings.extend(found.warnings.into_iter().map(|warning| format!("topic {TRACE_TOPIC}: {warning}")));
        }
    }
    let leader = view.partitions[partition as usize].leader.map(|node| node.0);
    Ok(Trace { topic: name.to_owned(), record, leader, groups, events, warnings })
}

/// What each group that reads a partition has done with one of its messages, and why some may be missing.
async fn progress_at(context: &Context, at: TopicPartition, offset: Offset) -> (Vec<GroupProgress>, Vec<String>) {
    let (mut states, warnings) = groups::visible(context).await;
    let mut states: Vec<_> = states.iter_mut().map(|(_, state)| state).collect();
    let unknown = load_progress(&context.node.broker, &mut states, &|other| other == at, Detail::Message(offset)).await;
    let groups = states.into_iter().filter_map(|state| {
        let backlog = (*state.progress.get(&at)?)?.backlog?;
        let status = match backlog.status? {
            MessageStatus::Unread => api::MessageStatus::Unread,
            MessageStatus::Pending => api::MessageStatus::Pending,
            MessageStatus::Settled => api::MessageStatus::Settled,
            MessageStatus::Passed => api::MessageStatus::Passed,
        };
        let is_past = matches!(status, api::MessageStatus::Settled | api::MessageStatus::Passed);
        Some(GroupProgress { group: state.id.0.clone(), committed: backlog.first_offset.0, is_past, status })
    });
    (groups.collect(), if warnings.is_empty() { unknown } else { warnings })
}

fn event(record: api::Record) -> Option<TraceEvent> {
    let mut properties = record.message.properties;
    Some(TraceEvent {
        time_ms: record.timestamp_ms,
        event: properties.remove("event")?,
        group: properties.remove("group"),
        client: properties.remove("client"),
        attempt: properties.get("attempt").and_then(|attempt| attempt.parse().ok()),
    })
}

/// A dead letter or a retry reaches the listener under its original topic.
pub(super) async fn deliver(
    context: &Context,
    name: &str,
    partition: u32,
    offset: i64,
    Deliver { group, client_id }: Deliver,
) -> ApiResult<Delivered> {
    let view = topic(context, AclOperation::Read, name)?;
    context.caller.authorize(Action::on_group(AclOperation::Read, &group))?;
    let record = decoded_at(context, &view, partition, offset).await?;
    let origin = header(&record, ORIGIN_TOPIC_HEADER).filter(|_| holds_copies(name)).unwrap_or(name);
    // The listener cannot tell the message from one that was sent to that topic.
    context.caller.authorize(Action::on_topic(AclOperation::Write, origin))?;
    let consumer = clients::listener(context, &group, client_id.as_deref(), origin).await?;
    let client_id = consumer.client_id.clone();
    let message = DirectMessage {
        partition: TopicPartition { topic: view.id, partition },
        offset: Offset(offset),
        topic: origin.to_owned(),
        store_host: (Ipv4Addr::UNSPECIFIED, 0).into(),
    };
    let result = duolog_broker::clients::deliver(context.node.broker.operations(), consumer, message).await?;
    let remark = result.remark.as_ref().filter(|remark| !remark.is_empty()).map(|remark| format!(": {remark:.500}"));
    let failure = format!("{:.80}{}", result.consume_result, remark.unwrap_or_default());
    Ok(Delivered { client_id, failure: (!result.is_success()).then_some(failure) })
}

pub(super) async fn decoded_at(context: &Context, view: &TopicView, partition: u32, offset: i64) -> ApiResult<Record> {
    let api::Record { key, value, headers, timestamp_ms, .. } = record_at(context, view, partition, offset).await?;
    let stored = api::NewRecord { key, value, headers, partition: None, timestamp_ms: None };
    Ok(Record { timestamp: TimestampMs(timestamp_ms), ..produce::decode(0, stored, now(context))?.1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_range_offset_error_shows_valid_range() {
        for ((start, end), offset, expected) in [
            ((5, 9), 4, "offset 4: partition 0 of topic \"t\" holds offsets 5 to 8"),
            ((5, 9), 9, "offset 9: partition 0 of topic \"t\" holds offsets 5 to 8"),
            ((0, 0), 0, "offset 0: partition 0 of topic \"t\" holds no records"),
        ] {
            assert_eq!(
                why_missing(
                    "t",
                    PartitionRange {
                        partition: 0,
                        start,
                        end,
                        bytes: 0,
                        local_start: start,
                        local_bytes: 0,
                        remote_bytes: 0
                    },
                    offset
                ),
                expected
            );
        }
    }
}
