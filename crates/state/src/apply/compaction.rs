//! Applies the decisions of compaction to the consume queue.
//!
//! Invariants: a partition's last row is never deleted, because it holds the log end offset. A replaced row keeps its
//! offsets, leader epoch, position and arrival time. Every row that points into a `Rewrite` entry has a [`RewrittenRow`].

use duolog_record::RecordBatch;
use duolog_record::entry::Address;
use duolog_types::{BatchLocation, Offset, TopicPartition};

use super::context::Context;
use super::deferred;
use crate::command::{Response, Rewrite};
use crate::event::StateEvent;
use crate::kinds::AppliedEntry;
use crate::reader::{self, Batch};
use crate::rows::{BatchRow, RewrittenRow, TimeRow};
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys};

pub(super) fn apply(
    context: &mut Context<'_>,
    entry: &AppliedEntry,
    rewrite: &Rewrite,
) -> Result<Response, StateError> {
    let tp = rewrite.partition;
    let Some(state) = reader::partition_state(&context.tables, tp)? else { return Ok(Response::NoSuchTopic) };
    if rewrite.term != entry.term || !state.config.compacts() {
        return Ok(Response::Unchanged);
    }
    let changes = match check(&context.tables, entry, rewrite, state.log_end)? {
        Ok(changes) => changes,
        Err(response) => return Ok(response),
    };
    if let Some(progress) = &rewrite.progress {
        context.put(TableId::Compaction, keys::partition(tp), progress);
    }
    let Some((last, _)) = changes.last() else { return Ok(Response::Ok) };
    let mut partition = reader::partition_row(&context.tables, tp)?.expect("the partition was found above");
    partition.floor = reader::tail(&context.tables, tp)?.expect("the partition was found above");
    partition.gaps_end = partition.gaps_end.max(last.end_offset());
    for (old, new) in &changes {
        partition.deleted_bytes += i64::from(old.row.size_bytes) - new.map_or(0, |row| i64::from(row.size_bytes));
        match old.row.is_reference() {
            true => deferred::unpin(context, tp, old.base_offset..old.end_offset())?,
            false => release(context, tp, &old.row),
        }
        match new {
            Some(row) => replace(context, tp, old.base_offset, row),
            None => delete(context, tp, old)?,
        }
    }
    context.put(TableId::Topics, keys::topic_partition(tp), &partition);
    context.caches.evict_partition(tp);
    context.emit(StateEvent::BatchesRewritten { partition: tp });
    Ok(Response::Ok)
}

/// A batch, and the row that replaces it.
type Change = (Batch, Option<BatchRow>);

/// The changes of a command, or the response that rejects it.
fn check(
    tables: &dyn TableReader,
    entry: &AppliedEntry,
    rewrite: &Rewrite,
    log_end: Offset,
) -> Result<Result<Vec<Change>, Response>, StateError> {
    let invalid = |reason: &str| Ok(Err(Response::Invalid(format!("rewrite of {}: {reason}", rewrite.partition))));
    let total_bytes: u64 = rewrite.items.iter().map(|item| u64::from(item.size_bytes)).sum();
    if total_bytes != rewrite.batches.len() as u64 {
        return invalid("the sizes of the items do not match the batches");
    }
    let mut changes = Vec::new();
    let mut previous = Offset(-1);
    let mut end = entry.body.len() - rewrite.batches.len();
    for (item, slot) in rewrite.items.iter().zip(0_u32..) {
        if item.base_offset <= std::mem::replace(&mut previous, item.base_offset) {
            return invalid("the offsets do not ascend");
        }
        let start = end;
        end += item.size_bytes as usize;
        let key = keys::batch(rewrite.partition, item.base_offset);
        // The log start may have passed the batch.
        let Some(row) = reader::get::<BatchRow>(tables, TableId::ConsumeQueue, &key)? else { continue };
        let old = Batch { base_offset: item.base_offset, row };
        if row.index > rewrite.read_at {
            return Ok(Err(Response::Unchanged));
        }
        if item.size_bytes == 0 {
            if old.end_offset() == log_end {
                return invalid("the last batch cannot be deleted");
            }
            changes.push((old, None));
            continue;
        }
        let fits = |new: &RecordBatch| {
            (new.view().base_offset(), new.end_offset(), new.view().leader_epoch())
                == (old.base_offset, old.end_offset(), row.term.leader_epoch())
        };
        let Some(new) = RecordBatch::parse(entry.body.slice(start..end)).ok().filter(fits) else {
            return invalid("a new batch lacks the offsets or the leader epoch of the old one");
        };
        changes.push((old, Some(rewritten(&row, &new, Address { index: entry.index, slot }, start as u32))));
    }
    Ok(Ok(changes))
}

fn rewritten(old: &BatchRow, new: &RecordBatch, address: Address, start: u32) -> BatchRow {
    BatchRow {
        index: address.index,
        origin: Some(old.sequenced_at()),
        slot: address.slot,
        start,
        size_bytes: new.size_bytes() as u32,
        max_timestamp: new.view().max_record_timestamp(),
        flags: old.flags & !BatchRow::REFERENCE,
        ..*old
    }
}

fn replace(context: &mut Context<'_>, tp: TopicPartition, base_offset: Offset, row: &BatchRow) {
    context.put(TableId::ConsumeQueue, keys::batch(tp, base_offset), row);
    let rewritten = RewrittenRow { base_offset, term: row.term, start: row.start, size_bytes: row.size_bytes };
    context.put(TableId::Compaction, keys::rewritten(tp, Address { index: row.index, slot: row.slot }), &rewritten);
    let BatchRow { index, start, size_bytes, .. } = *row;
    context.caches.recent.push(BatchLocation { partition: tp, index, start, size_bytes }, Some(base_offset));
}

/// Deletes a batch's row, its time index row and, for an abort marker, its aborted transaction.
fn delete(context: &mut Context<'_>, tp: TopicPartition, batch: &Batch) -> Result<(), StateError> {
    context.tables.delete(TableId::ConsumeQueue, keys::batch(tp, batch.base_offset));
    let time = keys::time(tp, batch.row.running_max_timestamp);
    let indexed = reader::get::<TimeRow>(&context.tables, TableId::TimeIndex, &time)?;
    if indexed.is_some_and(|indexed| indexed.base_offset == batch.base_offset) {
        context.tables.delete(TableId::TimeIndex, time);
    }
    let aborted = keys::transactions::aborted(tp, batch.base_offset);
    if context.tables.get(TableId::Transactions, &aborted)?.is_some() {
        context.tables.delete(TableId::Transactions, aborted);
    }
    Ok(())
}

/// Releases the bytes of a row that is deleted or replaced and is not a reference.
fn release(context: &mut Context<'_>, tp: TopicPartition, row: &BatchRow) {
    if row.is_rewritten() {
        context.tables.delete(TableId::Compaction, keys::rewritten(tp, Address { index: row.index, slot: row.slot }));
    }
    if context.released.last().is_none_or(|last| !last.contains(&row.index)) {
        context.released.push(row.index..=row.index);
    }
}

/// Releases the rewritten batches from `from` to `end`, which the log start passes. Returns the bytes of all batches
/// there. Both offsets are batch boundaries.
pub(super) fn release_range(
    context: &mut Context<'_>,
    tp: TopicPartition,
    mut from: Offset,
    end: Offset,
) -> Result<u64, StateError> {
    let mut bytes = 0;
    while from < end {
        let mut page = reader::scan_batches(&context.tables, tp, from, reader::PAGE_ROWS)?;
        from = page.last().map_or(end, Batch::end_offset);
        page.retain(|batch| batch.base_offset < end);
        for Batch { row, .. } in page {
            bytes += u64::from(row.size_bytes);
            if row.is_rewritten() {
                release(context, tp, &row);
            }
        }
    }
    Ok(bytes)
}
