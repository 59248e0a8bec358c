//! Delayed records, prepares and verdicts from Kafka producers. A batch that contains one is split into single-record
//! batches, each with its own deferral.
//!
//! Each part keeps its producer sequence, so a retried batch is deduplicated record by record.

use std::sync::Arc;

use duolog_leader::sequencer::BatchSteps;
use duolog_node::clock::TimeEstimate;
use duolog_record::entry::{Deferred, DeferredReason};
use duolog_record::{BatchBuilder, Deferrals, Record, RecordBatch, RecordHeader};
use duolog_state::sequence;
use duolog_types::{MessageType, Offset, ProducerId, TimestampMs, TopicConfig, limits};

use crate::error::{BrokerError, ItemResult};
use crate::message::DELIVER_AT_HEADER;
use crate::partition::steps;
use crate::partition::validator::batch_error;

/// Maximum decompressed size of a batch that is split.
const BYTES_MAX: usize = 32 << 20;
/// Maximum records in a batch that is split.
const RECORDS_MAX: i32 = 10_000;
/// A delivery time below this fraction of the current time is in seconds, or is a duration.
const MISTAKEN_TIME_DIVISOR: i64 = 100;

/// A batch to sequence, possibly split from a larger one.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) batch: RecordBatch,
    /// Its deferral, if any.
    pub(crate) deferred: Option<Deferred>,
    /// Its position in the producer's batch, if it was split off one.
    pub(crate) split_position: Option<u32>,
    /// Set if that batch has a prepare or a verdict.
    pub(crate) batch_steps: Option<Arc<BatchSteps>>,
    /// The slot flags that add its records to light queues, or 0.
    pub(crate) light_flags: u8,
    /// See [`crate::api::ProducePartition::is_pipelined`].
    pub(crate) is_pipelined: bool,
}

/// Splits a batch if it has a delayed record, a prepare or a verdict; otherwise returns `None`.
///
/// # Errors
/// `InvalidRecord` if a header is malformed, a delivery time cannot be kept, or the batch is too large to split.
pub(crate) fn split(
    batch: &RecordBatch,
    Deferrals { has_delivery_time, has_step: has_steps }: Deferrals,
    config: &TopicConfig,
    now: TimeEstimate,
) -> ItemResult<Option<Vec<Part>>> {
    if !(has_steps || has_delivery_time && is_split_for_delay(batch, config.message_type(), now)?) {
        return Ok(None);
    }
    let found = batch.view().record_count();
    if found > RECORDS_MAX {
        return Err(BrokerError::InvalidRecord(format!(
            "a batch with a delayed record, a prepare or a verdict has at most {RECORDS_MAX} records, found {found}: lower batch.size"
        )));
    }
    let mut parts = Vec::new();
    for (record, position) in batch.records(BYTES_MAX).map_err(batch_error)?.zip(0..) {
        let mut record = record.map_err(batch_error)?;
        let step = steps::take(&mut record, config, now.time).map_err(|reason| invalid(position, &reason))?;
        let deferred = delay(&record, position, config.message_type(), now)?.or(step);
        parts.push(part(batch, &record, position, deferred)?);
    }
    if has_steps {
        let steps = Arc::new(BatchSteps::new(parts.iter().map(|part| part.deferred?.step()).collect()));
        parts.iter_mut().for_each(|part| part.batch_steps = Some(steps.clone()));
    }
    Ok(Some(parts))
}

/// A delivered record keeps its header, and applications forward it to other topics. Such a batch stays whole there, so it gets
/// its offsets and may be part of a transaction.
fn is_split_for_delay(batch: &RecordBatch, message_type: MessageType, now: TimeEstimate) -> ItemResult<bool> {
    if matches!(message_type, MessageType::Delay | MessageType::Mixed) {
        return Ok(true);
    }
    for (record, position) in batch.stream_records(Offset(0), usize::MAX).map_err(batch_error)?.zip(0..) {
        if delay(&record.map_err(batch_error)?, position, message_type, now)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The deferral that a record's header asks for; `None` if it has none, or is due.
fn delay(record: &Record, position: u32, message_type: MessageType, now: TimeEstimate) -> ItemResult<Option<Deferred>> {
    let Some(value) = deliver_at(&record.headers) else { return Ok(None) };
    let invalid = |reason: &str| invalid(position, &format!("header {DELIVER_AT_HEADER}: {reason}"));
    match deferred(value, now).map_err(|reason| invalid(&reason))? {
        Some(_) if !matches!(message_type, MessageType::Normal | MessageType::Delay | MessageType::Mixed) => {
            Err(invalid("only a topic with the message.type NORMAL, DELAY or MIXED delays records"))
        }
        deferred => Ok(deferred),
    }
}

fn invalid(position: u32, reason: &str) -> BrokerError {
    BrokerError::InvalidRecord(format!("record {position}: {reason}"))
}

fn part(batch: &RecordBatch, record: &Record, position: u32, deferred: Option<Deferred>) -> ItemResult<Part> {
    let view = batch.view();
    let mut builder = BatchBuilder::new().compression(view.compression().map_err(batch_error)?);
    if view.producer_id() != ProducerId::NONE {
        let own_sequence = sequence::advance(view.base_sequence(), position);
        builder = builder.producer(view.producer_id(), view.producer_epoch(), own_sequence);
    }
    let key = record.key.as_deref();
    let value = record.value.as_deref();
    let built = builder.push_with_headers(record.timestamp, key, value, &record.headers).map(|_| ());
    let batch = built.and_then(|()| builder.build()).map_err(|error| BrokerError::InvalidRecord(error.to_string()))?;
    Ok(Part { batch, deferred, split_position: Some(position), batch_steps: None, light_flags: 0, is_pipelined: false })
}

/// As with all headers, the last one with the name wins.
fn deliver_at(headers: &[RecordHeader]) -> Option<&[u8]> {
    let header = headers.iter().rfind(|header| header.key == DELIVER_AT_HEADER)?;
    Some(header.value.as_deref().unwrap_or_default())
}

/// The deferral of a record; `None` if it is already due.
fn deferred(value: &[u8], now: TimeEstimate) -> Result<Option<Deferred>, String> {
    let time = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).ok_or_else(|| {
        let found = String::from_utf8_lossy(value);
        format!("expected milliseconds since the epoch in decimal digits, found {found:?}")
    })?;
    delayed(TimestampMs(time), now)
}

/// The deferral of a delayed message; `None` if it is certainly due.
///
/// # Errors
/// The delay exceeds the limit, or the time has the wrong unit.
pub(crate) fn delayed(time: TimestampMs, now: TimeEstimate) -> Result<Option<Deferred>, String> {
    if (1..now.time.0 / MISTAKEN_TIME_DIVISOR).contains(&time.0) {
        return Err(format!(
            "the delivery time {time} looks like seconds or a duration: expected milliseconds since the epoch, such as {}",
            now.time
        ));
    }
    let max = limits::DELAY_MS_MAX;
    let found = time.0.saturating_sub(now.time.0);
    if found > max + now.uncertainty_ms {
        return Err(format!("a message can be delayed for {max} ms at most, found {found}"));
    }
    Ok((found > -now.uncertainty_ms).then_some(Deferred { reason: DeferredReason::Delayed, time }))
}

#[cfg(test)]
mod tests {
    use duolog_record::{Compression, ValidationRules, inspect_produced};
    use duolog_types::{ProducerEpoch, limits};

    use super::*;

    const NOW: TimeEstimate = TimeEstimate { time: TimestampMs(1_000), uncertainty_ms: 0 };

    fn config(message_type: &str) -> TopicConfig {
        TopicConfig::new([("message.type", message_type)]).unwrap()
    }

    fn split(batch: &RecordBatch, config: &TopicConfig, now: TimeEstimate) -> ItemResult<Option<Vec<Part>>> {
        let (batch, deferrals) = inspect_produced(batch.bytes().clone(), &ValidationRules::default()).unwrap();
        super::split(&batch, deferrals, config, now)
    }

    /// One record per item, with an optional delivery time.
    fn batch(times: &[Option<&str>]) -> RecordBatch {
        let mut builder =
            BatchBuilder::new().compression(Compression::Gzip).producer(ProducerId(5), ProducerEpoch(1), i32::MAX);
        for (time, number) in times.iter().zip(0..) {
            let headers: Vec<_> = time.iter().map(|time| RecordHeader::text(DELIVER_AT_HEADER, *time)).collect();
            let value = format!("value {number}");
            builder.push_with_headers(TimestampMs(number), Some(b"key"), Some(value.as_bytes()), &headers).unwrap();
        }
        builder.build().unwrap()
    }

    fn times(batch: &RecordBatch) -> Vec<Option<i64>> {
        let parts = split(batch, &config("DELAY"), NOW).unwrap().unwrap();
        parts.iter().map(|part| part.deferred.map(|deferred| deferred.time.0)).collect()
    }

    #[test]
    fn message_is_not_due_by_an_uncertain_time() {
        assert!(delayed(TimestampMs(600), TimeEstimate { uncertainty_ms: 400, ..NOW }).unwrap().is_none());
        assert!(delayed(TimestampMs(601), TimeEstimate { uncertainty_ms: 400, ..NOW }).unwrap().is_some());
    }

    #[test]
    fn batch_without_delayed_records_is_not_split() {
        let due = batch(&[Some("500")]);
        for kind in ["NORMAL", "FIFO", "TRANSACTION", "PRIORITY", "LITE"] {
            assert!(split(&due, &config(kind), NOW).unwrap().is_none(), "{kind}");
        }
        assert!(split(&batch(&[None, None]), &config("MIXED"), NOW).unwrap().is_none());
    }

    #[test]
    fn future_delivery_time_is_kept_or_rejected() {
        let delayed = batch(&[None, Some("5000")]);
        assert!(split(&delayed, &config("NORMAL"), NOW).unwrap().unwrap()[1].deferred.is_some());
        for kind in ["FIFO", "TRANSACTION", "PRIORITY", "LITE"] {
            assert!(matches!(split(&delayed, &config(kind), NOW), Err(BrokerError::InvalidRecord(_))), "{kind}");
        }
    }

    #[test]
    fn seconds_and_durations_are_rejected() {
        let now = TimeEstimate { time: TimestampMs(1_800_000_000_000), ..NOW };
        for mistaken in [1_800_001_800, 60_000, 1] {
            assert!(delayed(TimestampMs(mistaken), now).unwrap_err().contains("milliseconds since the epoch"));
        }
        for past in [0, -1, 1_000_000_000_000] {
            assert_eq!(delayed(TimestampMs(past), now), Ok(None));
        }
    }

    #[test]
    fn each_record_has_own_delivery_time() {
        let batch = batch(&[Some("1001"), None, Some("1000"), Some("-7"), Some("9000")]);
        assert_eq!(times(&batch), [Some(1_001), None, None, None, Some(9_000)]);
    }

    #[test]
    fn split_record_keeps_contents_and_gets_own_sequence() {
        let batch = batch(&[Some("5000"), None]);
        let parts = split(&batch, &config("MIXED"), NOW).unwrap().unwrap();
        let whole = batch.records(1 << 20).unwrap().map(Result::unwrap);
        for ((part, record), sequence) in parts.iter().zip(whole).zip([i32::MAX, 0]) {
            let view = part.batch.view();
            assert_eq!((view.record_count(), view.compression().unwrap()), (1, Compression::Gzip));
            assert_eq!((view.producer_id(), view.producer_epoch()), (ProducerId(5), ProducerEpoch(1)));
            assert_eq!(view.base_sequence(), sequence);
            let own = part.batch.records(1 << 20).unwrap().next().unwrap().unwrap();
            assert_eq!(own, Record { offset: own.offset, ..record });
        }
    }

    #[test]
    fn invalid_delivery_time_is_rejected_with_value() {
        let max = limits::DELAY_MS_MAX;
        assert_eq!(times(&batch(&[Some(&(1_000 + max).to_string())])), [Some(1_000 + max)]);
        for (time, what) in [("soon", "found \"soon\""), ("", "found \"\""), (&(1_001 + max).to_string(), "ms at most")]
        {
            match split(&batch(&[None, Some(time)]), &config("DELAY"), NOW) {
                Err(BrokerError::InvalidRecord(reason)) => {
                    assert!(reason.starts_with("record 1: ") && reason.contains(what), "{reason}");
                }
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn decompressed_batch_size_is_limited() {
        let many = vec![Some("5000"); usize::try_from(RECORDS_MAX).unwrap() + 1];
        assert!(matches!(split(&batch(&many), &config("DELAY"), NOW), Err(BrokerError::InvalidRecord(_))));
        assert_eq!(times(&batch(&many[1..])).len(), many.len() - 1);
        let plain = vec![None; many.len()];
        assert!(split(&batch(&plain), &config("DELAY"), NOW).unwrap().is_none());
    }
}
