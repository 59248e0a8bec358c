//! Lookups by timestamp.
//!
//! The time index is sparse. A row (timestamp m → batch b) means that no record up to and including b is later than m.
//! So the first batch with a record at or after time T is after the last row below T, and not after the first row at or
//! above T.

use duolog_types::{Offset, TimestampMs, TopicPartition};

use super::partitions::{batch_at_start, batch_before};
use super::{Batch, PAGE_ROWS, scan_batches};
use crate::rows::TimeRow;
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys};

/// The first local batch whose greatest timestamp is at or after `time`, searching from the batch that holds `from`.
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
    let indexed = time_row_before(tables, tp, time)?.map_or(row.local_start, |row| row.base_offset);
    first_batch(tables, tp, from.max(indexed).max(row.local_start), |batch| batch.row.max_timestamp >= time)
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

/// The log start for time-based retention; `None` if no batch has expired.
///
/// It is [`older_end`], unless all timestamps are before `keep_from`. The partition is then emptied whenever its batches
/// arrived, as in Kafka. An open transaction prevents that, because its marker will have a current timestamp.
///
/// # Errors
/// See [`super::applied`].
pub fn expired_end(
    tables: &dyn TableReader,
    tp: TopicPartition,
    keep_from: TimestampMs,
) -> Result<Option<Offset>, StateError> {
    let (end, newest) = if let Some(last) = super::last_batch(tables, tp)? {
        (last.end_offset(), last.row.running_max_timestamp.max(last.row.time()))
    } else if let Some(last) = super::last_run(tables, tp)? {
        (last.end_offset, last.running_max_timestamp.max(last.last_time))
    } else {
        return Ok(None);
    };
    let is_all_expired = newest < keep_from
        && super::open_transactions(tables, tp)?.is_empty()
        // A marker may have been applied between the two reads.
        && super::log_end(tables, tp)? == Some(end);
    if is_all_expired { Ok(Some(end)) } else { older_end(tables, tp, keep_from) }
}

/// The end of the leading batches whose timestamps and arrival are both before `time`; `None` if there are none. Batches
/// that are only in the bucket count in whole runs.
///
/// # Errors
/// See [`super::applied`].
pub fn older_end(
    tables: &dyn TableReader,
    tp: TopicPartition,
    time: TimestampMs,
) -> Result<Option<Offset>, StateError> {
    let Some(row) = super::partition_row(tables, tp)? else { return Ok(None) };
    let mut end = row.log_start;
    if end < row.local_start {
        // As for batches, the search may pass a run that a fast clock has stamped.
        let arrived_end = super::run_partition_point(tables, tp, end, |run| run.last_arrival < time)?;
        let kept = super::first_run(tables, tp, end, |run| run.end_offset > arrived_end || run.max_timestamp >= time)?;
        end = kept.map_or(arrived_end, |run| run.base_offset);
    }
    if end >= row.local_start {
        end = older_local_end(tables, tp, row.local_start, time)?;
    }
    // The search has not seen the batches whose rows were deleted meanwhile, and the bucket may still have them.
    let is_unchanged = super::partition_row(tables, tp)?
        .is_some_and(|now| (now.log_start, now.local_start) == (row.log_start, row.local_start));
    Ok((end > row.log_start && is_unchanged).then_some(end))
}

fn older_local_end(
    tables: &dyn TableReader,
    tp: TopicPartition,
    start: Offset,
    time: TimestampMs,
) -> Result<Offset, StateError> {
    let is_young = |batch: &Batch| batch.row.max_timestamp >= time;
    if batch_at_start(tables, tp, start)?.as_ref().is_none_or(is_young) {
        return Ok(start);
    }
    let log_end = super::log_end(tables, tp)?.unwrap_or(start);
    // A batch arrived before all later ones, so the search may pass one that a fast clock has stamped.
    let arrived_end = super::partition_point(tables, tp, start..log_end, |row| row.arrival < time)?;
    // No batch up to this row's is young.
    let from = time_row_before(tables, tp, time)?.map_or(start, |row| row.base_offset).max(start);
    let mut end = from.min(arrived_end);
    first_batch(tables, tp, from, |batch| {
        let stays = batch.end_offset() > arrived_end || is_young(batch);
        if !stays {
            end = batch.end_offset();
        }
        stays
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
    // Many scans stop at one of the first batches.
    let mut next = from;
    let mut page_rows = 8;
    loop {
        let page = scan_batches(tables, tp, next, page_rows)?;
        if let Some(found) = page.iter().find(|batch| predicate(batch)) {
            return Ok(Some(*found));
        }
        match page.last() {
            Some(last) if page.len() == page_rows => (next, page_rows) = (last.end_offset(), PAGE_ROWS),
            _ => return Ok(None),
        }
    }
}
