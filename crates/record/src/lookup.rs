//! Finding a record of a batch by timestamp, for ListOffsets.

use duolog_types::{Offset, TimestampMs};

use crate::{BatchError, RecordBatch};

/// The first record at or after offset `from` whose timestamp is `timestamp` or later, with its own timestamp.
///
/// # Errors
/// The records cannot be decompressed or parsed.
pub fn first_record_at_or_after(
    batch: &RecordBatch,
    from: Offset,
    timestamp: TimestampMs,
) -> Result<Option<(Offset, TimestampMs)>, BatchError> {
    let mut first = None;
    batch.for_each_frame(|frame| {
        if first.is_none() && frame.offset >= from && frame.timestamp >= timestamp {
            first = Some((frame.offset, frame.timestamp));
        }
    })?;
    Ok(first)
}

/// The first record with the greatest timestamp of those at or after offset `from` (KIP-734); `None` when there is none.
///
/// # Errors
/// The records cannot be decompressed or parsed.
pub fn max_timestamp_record(batch: &RecordBatch, from: Offset) -> Result<Option<(Offset, TimestampMs)>, BatchError> {
    let mut greatest: Option<(Offset, TimestampMs)> = None;
    batch.for_each_frame(|frame| {
        if frame.offset >= from && greatest.is_none_or(|(_, timestamp)| frame.timestamp > timestamp) {
            greatest = Some((frame.offset, frame.timestamp));
        }
    })?;
    Ok(greatest)
}
