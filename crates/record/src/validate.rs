//! Validation of a produced batch: every record is read before the batch is stored.
//!
//! The checks and their order follow Kafka 4.4.0 (`ProduceRequest.validateRecords`, `UnifiedLog`, `LogValidator`), so a batch
//! with several faults gets the same error. `docs/reference/kafka.md` lists where Duolog is stricter.

use std::io::{self, Write};
use std::ops::RangeInclusive;

use bytes::Bytes;
use duolog_types::TimestampMs;

use crate::batch::header::{ATTRIBUTES_AT, LENGTH_AT, LENGTH_OVERHEAD_BYTES, TRANSACTIONAL_BIT};
use crate::patch::{patch_timestamp, set_timestamp};
use crate::{BATCH_HEADER_BYTES, BatchError, Compression, RecordBatch, TimestampKind};

/// Maximum records listed in one [`BatchError::Timestamps`] or [`BatchError::MissingKeys`].
const REPORTED_RECORDS_MAX: usize = 1_000;

/// A topic's constraints on a batch. The default has none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidationRules {
    /// Size of the batch in bytes, before and after recompression: `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// Size of one decompressed record in bytes: `max.decompressed.message.bytes`. Uncompressed batches are exempt.
    pub record_bytes_max: usize,
    /// The allowed record timestamps, besides −1 for none. `None` when the leader stamps the batch.
    pub create_times: Option<RangeInclusive<i64>>,
    /// The codec to store the batch with: `compression.type`. `None` keeps the producer's.
    pub compression: Option<Compression>,
    /// The level of that codec; `None` is its default.
    pub compression_level: Option<i32>,
    /// Whether every record needs a key, as in a compacted topic. An empty key is a key.
    pub requires_keys: bool,
    /// Whether a record may have one of [`crate::check_back::STEP_HEADERS`].
    pub allows_steps: bool,
    /// Whether a record may have a header that names the original topic of a dead letter.
    pub allows_origins: bool,
}

impl Default for ValidationRules {
    fn default() -> Self {
        Self {
            batch_bytes_max: i32::MAX as usize,
            record_bytes_max: usize::MAX,
            create_times: Some(i64::MIN..=i64::MAX),
            compression: None,
            compression_level: None,
            requires_keys: false,
            allows_steps: true,
            allows_origins: true,
        }
    }
}

/// The headers of a batch that may defer its records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Deferrals {
    /// Whether a record has [`crate::DELIVER_AT_HEADER`].
    pub has_delivery_time: bool,
    /// Whether a record has one of [`crate::check_back::STEP_HEADERS`].
    pub has_step: bool,
}

/// Validates a partition's produce data, which must be exactly one batch, and returns the batch to store.
///
/// The returned batch has timestamp type CreateTime, the greatest timestamp of its records in its header, and the codec that
/// the rules name. It shares its bytes with `bytes` if nothing had to change.
///
/// # Errors
/// The first fault; [`BatchError::kind`] selects the error code.
pub fn validate_produced(bytes: Bytes, rules: &ValidationRules) -> Result<RecordBatch, BatchError> {
    inspect_produced(bytes, rules).map(|(batch, _)| batch)
}

/// As [`validate_produced`], and tells from the same pass whether a record may be deferred.
///
/// # Errors
/// As [`validate_produced`].
pub fn inspect_produced(bytes: Bytes, rules: &ValidationRules) -> Result<(RecordBatch, Deferrals), BatchError> {
    let batch = RecordBatch::parse(bytes)?;
    check_header(&batch, rules)?;
    let batch = match batch.view().timestamp_kind() {
        TimestampKind::CreateTime => batch,
        TimestampKind::LogAppendTime if rules.create_times.is_none() => return Err(BatchError::LogAppendTime),
        TimestampKind::LogAppendTime => set_timestamp(batch, TimestampKind::CreateTime, TimestampMs(-1)),
    };
    let (max_timestamp, deferrals) = check_records(&batch, rules)?;
    let source = batch.view().compression()?;
    let batch = match rules.compression {
        Some(target) if target != source => recompress(&batch, target, max_timestamp, rules)?,
        _ if batch.view().max_timestamp() == max_timestamp => batch,
        // Retention and lookups rely on the header. kafka-go 0.4.51 writes the last record's timestamp there, and
        // Sarama before 2025 writes none.
        _ => set_timestamp(batch, TimestampKind::CreateTime, max_timestamp),
    };
    Ok((batch, deferrals))
}

fn check_header(batch: &RecordBatch, rules: &ValidationRules) -> Result<(), BatchError> {
    let view = batch.view();
    view.compression()?;
    if view.base_offset().0 != 0 {
        return Err(BatchError::BaseOffset { found: view.base_offset().0 });
    }
    if batch.size_bytes() > rules.batch_bytes_max {
        return Err(BatchError::TooLarge { found: batch.size_bytes(), limit: rules.batch_bytes_max });
    }
    batch.check_crc()?;
    let count = view.record_count();
    let last_offset_delta = view.last_offset_delta();
    if count < 1 || last_offset_delta != count - 1 {
        return Err(BatchError::Count { count, last_offset_delta });
    }
    if view.is_control() {
        return Err(BatchError::ControlBatch);
    }
    let producer_id = view.producer_id().0;
    let base_sequence = view.base_sequence();
    if producer_id >= 0 && base_sequence < 0 {
        return Err(BatchError::BaseSequence { producer_id, base_sequence });
    }
    Ok(())
}

/// Returns the greatest timestamp, or −1 if that is greater.
fn check_records(batch: &RecordBatch, rules: &ValidationRules) -> Result<(TimestampMs, Deferrals), BatchError> {
    let allowed = rules.create_times.clone().unwrap_or(i64::MIN..=i64::MAX);
    let limit = if batch.view().compression()? == Compression::None { usize::MAX } else { rules.record_bytes_max };
    let mut max_timestamp = TimestampMs(-1);
    let mut records = Vec::new();
    let mut first_error = None;
    let mut without_key = Vec::new();
    let mut deferrals = Deferrals::default();
    batch.for_each_frame(|frame| {
        deferrals.has_delivery_time |= frame.has_delivery_time;
        deferrals.has_step |= frame.has_step;
        if rules.requires_keys && frame.key.is_none() && without_key.len() < REPORTED_RECORDS_MAX {
            without_key.push(frame.index);
        }
        max_timestamp = max_timestamp.max(frame.timestamp);
        if frame.size_bytes > limit {
            first_error.get_or_insert(BatchError::RecordTooLarge {
                index: frame.index,
                found: frame.size_bytes,
                limit,
            });
        }
        if frame.has_step && !rules.allows_steps {
            let what = "the headers duolog.prepare, duolog.commit and duolog.rollback need the topic config \
                        duolog.check.topic: set it, or remove the header";
            first_error.get_or_insert(BatchError::Record { index: frame.index, what });
        }
        if frame.has_origin && !rules.allows_origins {
            let what = "in a dead-letter or retry topic, only the broker sets the headers DLQ_ORIGIN_TOPIC and \
                        __dlq.errors.topic: remove the header, or use another topic";
            first_error.get_or_insert(BatchError::Record { index: frame.index, what });
        }
        if !allowed.contains(&frame.timestamp.0) && frame.timestamp.0 != -1 && records.len() < REPORTED_RECORDS_MAX {
            records.push((frame.index, frame.timestamp.0));
        }
    })?;
    match first_error {
        Some(error) => Err(error),
        None if !records.is_empty() => Err(BatchError::Timestamps { records, allowed }),
        None if !without_key.is_empty() => Err(BatchError::MissingKeys { records: without_key }),
        None => Ok((max_timestamp, deferrals)),
    }
}

/// Streams valid records from one codec into another.
fn recompress(
    batch: &RecordBatch,
    target: Compression,
    max_timestamp: TimestampMs,
    rules: &ValidationRules,
) -> Result<RecordBatch, BatchError> {
    let (header, records) = batch.bytes().split_at(BATCH_HEADER_BYTES);
    let source = batch.view().compression()?;
    let limit = rules.batch_bytes_max;
    let mut out = BoundedBuffer { bytes: header.to_vec(), written: header.len(), limit };
    let compressed = target.compress(rules.compression_level, source.decoder(records)?, &mut out);
    if out.written > limit {
        return Err(BatchError::TooLarge { found: out.written, limit });
    }
    compressed.map_err(|error| source.failure(&error))?;

    let mut bytes = out.bytes;
    let length = (bytes.len() - LENGTH_OVERHEAD_BYTES) as i32;
    let attributes = batch.view().attributes() & TRANSACTIONAL_BIT | i16::from(target.id());
    bytes[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
    bytes[ATTRIBUTES_AT..ATTRIBUTES_AT + 2].copy_from_slice(&attributes.to_be_bytes());
    patch_timestamp(&mut bytes, TimestampKind::CreateTime, max_timestamp);
    RecordBatch::parse(bytes.into())
}

/// A buffer that fails once more than `limit` bytes were written to it.
struct BoundedBuffer {
    bytes: Vec<u8>,
    written: usize,
    limit: usize,
}

impl Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.written += bytes.len();
        if self.written > self.limit {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
