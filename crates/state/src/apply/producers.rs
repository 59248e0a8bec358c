//! Applies batches and markers to their producer, and to the partition's open and aborted transactions. The sequencer
//! has already validated them.

use duolog_record::entry::{Marker, Slot};
use duolog_types::{ProducerEpoch, TransactionOutcome, limits};

use super::context::Context;
use crate::keys::transactions as key;
use crate::rows::{AbortedTransaction, LastMarker, OpenTransaction, OpenTransactionsRow, ProducerBatch, ProducerRow};
use crate::tables::TableId;
use crate::{StateError, reader, sequence};

/// Adds the batch to its producer's state. The first batch of a transaction opens it in the partition.
pub(super) fn record_batch(context: &mut Context<'_>, slot: &Slot) -> Result<(), StateError> {
    if slot.producer_id.0 < 0 {
        return Ok(());
    }
    let row = producer_of(context, slot)?;
    if slot.producer_epoch != row.epoch {
        row.epoch = slot.producer_epoch;
        row.batches.clear();
    }
    push_batch(row, slot);
    if slot.is_transactional() && row.transaction_start.is_none() {
        row.transaction_start = Some(slot.base_offset);
        let mut open = reader::open_transactions(&context.tables, slot.partition)?;
        open.push(OpenTransaction { producer_id: slot.producer_id, first_offset: slot.base_offset });
        context.put(TableId::Transactions, key::open(slot.partition), &OpenTransactionsRow(open));
    }
    Ok(())
}

/// Ends the producer's transaction in the partition. The sequences continue unless the marker raises the epoch.
pub(super) fn record_marker(context: &mut Context<'_>, slot: &Slot, marker: Marker) -> Result<(), StateError> {
    let tp = slot.partition;
    let producer_id = slot.producer_id;
    let offset = slot.base_offset;
    let row = producer_of(context, slot)?;
    if slot.producer_epoch > row.epoch {
        row.epoch = slot.producer_epoch;
        row.batches.clear();
    }
    let Marker { number, outcome, coordinator_epoch } = marker;
    row.last_marker = Some(LastMarker { number, coordinator_epoch, offset, timestamp: slot.max_timestamp });
    // A partition that was added but not written to has no open transaction.
    let Some(first_offset) = row.transaction_start.take() else { return Ok(()) };
    let mut open = reader::open_transactions(&context.tables, tp)?;
    open.retain(|transaction| transaction.producer_id != producer_id);
    if outcome == TransactionOutcome::Abort {
        let last_stable_offset = open.first().map_or(slot.end_offset(), |transaction| transaction.first_offset);
        let aborted = AbortedTransaction { producer_id, first_offset, marker_offset: offset, last_stable_offset };
        context.put(TableId::Transactions, key::aborted(tp, offset), &aborted);
    }
    match open.is_empty() {
        true => context.tables.delete(TableId::Transactions, key::open(tp)),
        false => context.put(TableId::Transactions, key::open(tp), &OpenTransactionsRow(open)),
    }
    Ok(())
}

fn producer_of<'a>(context: &'a mut Context<'_>, slot: &Slot) -> Result<&'a mut ProducerRow, StateError> {
    let new =
        || ProducerRow { epoch: ProducerEpoch(-1), batches: Vec::new(), transaction_start: None, last_marker: None };
    context.caches.producer_mut(&context.tables, slot.partition, slot.producer_id, new)
}

fn push_batch(row: &mut ProducerRow, slot: &Slot) {
    let last_sequence = sequence::last_of(slot.base_sequence, slot.record_count);
    if slot.flags & Slot::CONTINUES_BATCH != 0
        && let Some(batch) =
            row.batches.last_mut().filter(|batch| sequence::advance(batch.last_sequence, 1) == slot.base_sequence)
    {
        batch.last_sequence = last_sequence;
        return;
    }
    if row.batches.len() == limits::PRODUCER_BATCHES_REMEMBERED {
        row.batches.remove(0);
    }
    row.batches.push(ProducerBatch {
        first_sequence: slot.base_sequence,
        last_sequence,
        base_offset: slot.base_offset,
        max_timestamp: slot.max_timestamp,
    });
}
