//! Lookups by timestamp.
//!
//! The time index is sparse. A row (timestamp m → batch b) means that no record up to and including b is later than m.
//! So the first batch with a record at or after time T is after the last row below T, and not after the first row at or
//! above T.

use duolog_types::{Offset, TimestampMs, TopicPartition};

use super::partitions::batch_before;
use super::{Batch, PAGE_ROWS, scan_batches};
use crate::rows::TimeRow;
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys};

/// The first retained batch whose greatest timestamp is at or after `time`, searching from the batch that holds `from`.
///
/// # Errors
/// See [`super::applied`].
pub fn find_batch_by_time(
    tables: &dyn TableReader,
    tp: TopicPartition,
    from: Offset,
    time: TimestampMs,
) -> Result<Option<Batch>, StateError> {
    let Some(row) = super::partition_row(tables, tp)? else {
        return Ok(None);
    };
    let indexed = time_row_before(tables, tp, time)?.map_or(row.log_start, |row| row.base_offset);
    first_batch(tables, tp, from.max(indexed).max(row.log_start), |batch| batch.row.max_timestamp >= time)
}

/// The first batch with the greatest timestamp, among those from the batch that holds `from` that begin below `below`;
/// `None` if there is none.
///
/// # Errors
/// See [`super::applied`].
pub fn max_timestamp_batch(
    tables: &dyn TableReader,
    tp: TopicPartition,
    from: Offset,
    below: Offset,
) -> Result<Option<Batch>, StateError> {
    let Some(last) = batch_before(tables, tp, &keys::batch(tp, below))?.filter(|last| last.end_offset() > from) else {
        return Ok(None);
    };
    let found = find_batch_by_time(tables, tp, from, last.row.running_max_timestamp)?;
    if found.is_some_and(|found| found.base_offset < below) {
        return Ok(found);
    }
    // The batch with the maximum is before `from` or deleted. This is rare, so scan every batch.
    let mut greatest: Option<Batch> = None;
    first_batch(tables, tp, from, |batch| {
        let is_beyond = batch.base_offset >= below;
        if !is_beyond && greatest.is_none_or(|greatest| batch.row.max_timestamp > greatest.row.max_timestamp) {
            greatest = Some(*batch);
        }
        is_beyond
    })?;
    Ok(greatest)
}

/// The log start for time-based retention: the end of the leading batches that are older than `keep_from`; `None` if
/// there are none.
///
/// A batch without a timestamp uses its arrival time. It may also expire with an older batch after it, as in a Kafka
/// log segment.
///
/// # Errors
/// See [`super::applied`].
pub fn expired_end(
    tables: &dyn TableReader,
    tp: TopicPartition,
    keep_from: TimestampMs,
) -> Result<Option<Offset>, StateError> {
    let Some(row) = super::partition_row(tables, tp)? else {
        return Ok(None);
    };
    // This row's batch and all earlier ones have expired.
    let from = time_row_before(tables, tp, keep_from)?.map_or(row.log_start, |row| row.base_offset);
    let mut end = None;
    first_batch(tables, tp, from.max(row.log_start), |batch| {
        let is_young = batch.row.time() >= keep_from;
        if !is_young {
            end = Some(batch.end_offset());
        }
        is_young
    })?;
    Ok(end)
}

/// The last row of the time index.
pub(crate) fn last_time_row(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<TimeRow>, StateError> {
    row_before(tables, tp, &keys::partition_end(tp))
}

fn time_row_before(
    tables: &dyn TableReader,
    tp: TopicPartition,
    time: TimestampMs,
) -> Result<Option<TimeRow>, StateError> {
    row_before(tables, tp, &keys::time(tp, time))
}

fn row_before(tables: &dyn TableReader, tp: TopicPartition, key: &[u8]) -> Result<Option<TimeRow>, StateError> {
    tables.last(TableId::TimeIndex, &keys::partition(tp), key)?.map(|(_, value)| codec::decode(&value)).transpose()
}

/// The first batch that matches `predicate`, starting at the batch that contains `from`.
fn first_batch(
    tables: &dyn TableReader,
    tp: TopicPartition,
    from: Offset,
    mut predicate: impl FnMut(&Batch) -> bool,
) -> Result<Option<Batch>, StateError> {
    let mut next = from;
    loop {
        let page = scan_batches(tables, tp, next, PAGE_ROWS)?;
        if let Some(found) = page.iter().find(|batch| predicate(batch)) {
            return Ok(Some(*found));
        }
        match page.last() {
            Some(last) if page.len() == PAGE_ROWS => next = last.end_offset(),
            _ => return Ok(None),
        }
    }
}
