//! The check that consecutive batches of a pack equal those of the consume queue, without a row per batch.
//!
//! A pack holds batches that were live when it was written. Only compaction stores a second batch with the same base offset, or
//! deletes a row between two others. So from `gaps_end` on, batches whose offsets lead from one row to another without a gap are
//! the batches of the rows in between.
//!
//! The pack's own checksums would not cover the way from the producer. Offsets in the pack's index would make the
//! commit log know Kafka's format, and compaction would make them stale.

use bytes::Bytes;
use duolog_types::{BatchLocation, Offset, TopicPartition};

use super::get;
use super::live::StoredBatch;
use super::partitions::{Batch, partition_row};
use crate::rows::BatchRow;
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys};

/// Gives `accept` the leading batches of `packed` that equal those of the rows from `first` on. Returns their end offset, at most `end`.
/// Each is verified as by [`StoredBatch::verify`]. After `None`, the caller MUST discard them and read the rows.
///
/// `packed` are the partition's batches in a pack, from the location of `first` on. The range ends before a deferred, rewritten,
/// lost or corrupt batch, and before a new leader epoch. As after a scan of rows, the log start may have passed it meanwhile.
///
/// # Errors
/// See [`super::applied`].
pub fn verified_range(
    tables: &dyn TableReader,
    partition: TopicPartition,
    first: &Batch,
    end: Offset,
    packed: impl Iterator<Item = (BatchLocation, Bytes)>,
    mut accept: impl FnMut(Bytes),
) -> Result<Option<Offset>, StateError> {
    let is_gapless =
        || partition_row(tables, partition).map(|row| row.is_some_and(|row| row.gaps_end <= first.base_offset));
    if first.row.origin.is_some() || !is_gapless()? {
        return Ok(None);
    }
    let mut next = first.base_offset;
    let mut last = None;
    let leader_epoch = Some(first.row.term.leader_epoch());
    for (location, bytes) in packed {
        let expected = StoredBatch { location, base_offset: next, leader_epoch };
        let Some(batch) = expected.verify(bytes).ok().filter(|batch| batch.end_offset() <= end) else { break };
        (next, last) = (batch.end_offset(), Some(expected));
        accept(batch.into_bytes());
    }
    let Some(last) = last else { return Ok(None) };
    // A pack of a snapshot may be ahead of the tables. The last row also confirms the leader epoch, which never decreases.
    let base_offset = last.base_offset;
    let row = get::<BatchRow>(tables, TableId::ConsumeQueue, &keys::batch(partition, base_offset))?;
    let has_row = row.is_some_and(|row| StoredBatch::of_row(partition, &Batch { base_offset, row }) == last);
    // Compaction may have run during the read.
    Ok((has_row && is_gapless()?).then_some(next))
}
