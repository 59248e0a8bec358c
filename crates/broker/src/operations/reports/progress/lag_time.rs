//! The lag in time: how long the oldest unread record of a partition has waited.
//!
//! It counts from the record's arrival, because producers choose timestamps freely. It reads neither the log nor the bucket.

use duolog_record::entry::MARKER_BATCH_BYTES;
use duolog_record::{BATCH_HEADER_BYTES, BatchFilter};
use duolog_state::rows::BatchRow;
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{Offset, TimestampMs, TopicPartition};

use crate::replica::Replica;

/// The most lags in time that one scrape or request looks up. Each costs a seek in the state store.
pub(super) const LOOKUPS_MAX: usize = 50_000;
/// The most consecutive batches without records that a lookup skips.
const SKIPPED_BATCHES_MAX: usize = 32;

/// Milliseconds since the first retained record at or after `from` arrived; 0 if there is none. `None` if the state cannot be read.
pub(super) fn waited_ms(replica: &Replica, at: TopicPartition, from: Offset) -> Option<u64> {
    let from = from.max(replica.log_start(at).ok()?);
    let arrival = first_arrival(&*replica.tables(), at, from).ok()?;
    let now = replica.clock().now();
    Some(arrival.map_or(0, |arrival| now.0.saturating_sub(arrival.0).max(0).unsigned_abs()))
}

/// A record that is only in the bucket has the first arrival of its run. A record that is not applied yet has none.
pub(super) fn first_arrival(
    tables: &dyn TableReader,
    at: TopicPartition,
    from: Offset,
) -> Result<Option<TimestampMs>, StateError> {
    if from < reader::local_start(tables, at)?
        && let Some(run) = reader::runs_from(tables, at, from, 1)?.pop()
    {
        return Ok(Some(run.first_arrival));
    }
    // A reverse seek from the log start would step over the deleted rows.
    let first = match reader::batches_in(tables, at, from..Offset(from.0.saturating_add(1)), 1)?.pop() {
        Some(batch) => Some(batch),
        None => reader::find_batch(tables, at, from)?,
    };
    if let Some(batch) = first.filter(|batch| has_records(&batch.row)) {
        return Ok(Some(batch.row.arrival));
    }
    let later = reader::batches_in(tables, at, from..Offset(i64::MAX), SKIPPED_BATCHES_MAX + 1)?;
    let found = later.iter().find(|batch| has_records(&batch.row)).or(later.get(SKIPPED_BATCHES_MAX));
    Ok(found.map(|batch| batch.row.arrival))
}

/// False for an empty batch and for a transaction marker. Many consumers never commit past a final marker.
///
/// A row has no flag for markers. Only a compressed batch of one tiny record can have the same size and filter.
fn has_records(row: &BatchRow) -> bool {
    let size_bytes = row.size_bytes as usize;
    let is_marker = size_bytes == MARKER_BATCH_BYTES && row.record_count == 1 && row.filter == BatchFilter::ANY;
    size_bytes > BATCH_HEADER_BYTES && !is_marker
}
