//! Applies the commands of Kafka transactions: the coordinator's rows and pending offsets.

use duolog_record::group::{GroupId, OffsetCommit};
use duolog_types::{
    ProducerId, TimestampMs, TopicPartition, TransactionError, TransactionMarker, TransactionNumber, TransactionOutcome,
};

use super::context::Context;
use super::legacy;
use crate::command::{Response, TransactionCommand, TransactionResult, TransactionUpdate};
use crate::event::StateEvent;
use crate::keys::transactions as key;
use crate::rows::{OffsetProducerRow, OffsetRow, PendingOffset, PendingOffsetsRow};
use crate::tables::TableId;
use crate::{StateError, keys, reader, transaction};

const TABLE: TableId = TableId::Transactions;

pub(super) fn apply(context: &mut Context<'_>, command: TransactionCommand) -> Result<Response, StateError> {
    match command {
        TransactionCommand::Update(updates) => {
            updates.iter().map(|each| update(context, each)).collect::<Result<_, _>>().map(Response::Transactions)
        }
        TransactionCommand::StageOffsets { producer_id, number, commit } => {
            stage_offsets(context, producer_id, number, commit)
        }
        TransactionCommand::EndOffsets { marker, now } => end_offsets(context, marker, now),
        TransactionCommand::ExpireOffsetProducers(seen) => {
            for (id, ended) in seen {
                let row = reader::offset_producer(&context.tables, id)?;
                if row.is_some_and(|row| row.ended == ended && row.pending.is_empty()) {
                    context.tables.delete(TABLE, key::offset_producer(id));
                }
            }
            Ok(Response::Ok)
        }
        TransactionCommand::Restore => {
            legacy::delete_pause(context);
            for (id, mut row) in reader::transactions(&context.tables)? {
                row.restore();
                context.put(TABLE, key::coordinator(&id), &row);
            }
            Ok(Response::Ok)
        }
    }
}

fn update(context: &mut Context<'_>, update: &TransactionUpdate) -> Result<TransactionResult, StateError> {
    if context.level.is_legacy() && legacy::is_paused(context, update.now)? {
        return Ok(TransactionResult::Rejected(TransactionError::Concurrent));
    }
    let mut row = reader::transaction(&context.tables, &update.id)?;
    let (result, has_changed) = transaction::update(&mut row, update);
    match row {
        Some(row) if has_changed => {
            let is_aborted = row.marker().is_some_and(|marker| marker.outcome == TransactionOutcome::Abort);
            if is_aborted && !row.participants.is_empty() && !context.level.is_legacy() {
                context.put(TABLE, key::last_abort(&update.id), &row.number);
            }
            context.put(TABLE, key::coordinator(&update.id), &row);
        }
        None if has_changed => {
            context.tables.delete(TABLE, key::last_abort(&update.id));
            context.tables.delete(TABLE, key::coordinator(&update.id));
        }
        Some(_) | None => {}
    }
    Ok(result)
}

fn stage_offsets(
    context: &mut Context<'_>,
    producer_id: ProducerId,
    number: TransactionNumber,
    commit: OffsetCommit,
) -> Result<Response, StateError> {
    let mut producer = reader::offset_producer(&context.tables, producer_id)?.unwrap_or_default();
    if number <= producer.ended {
        return Ok(Response::Unchanged);
    }
    for (tp, offset) in commit.offsets {
        let mut pending = reader::pending_offsets(&context.tables, &commit.group, tp)?;
        pending.retain(|earlier| earlier.producer_id != producer_id);
        pending.push(PendingOffset { producer_id, offset: Some(offset) });
        put_pending(context, &commit.group, tp, pending);
        producer.pending.insert((commit.group.clone(), tp));
    }
    context.put(TABLE, key::offset_producer(producer_id), &producer);
    Ok(Response::Ok)
}

fn end_offsets(context: &mut Context<'_>, marker: TransactionMarker, now: TimestampMs) -> Result<Response, StateError> {
    let producer_id = marker.producer.id;
    let producer = reader::offset_producer(&context.tables, producer_id)?.unwrap_or_default();
    if marker.number <= producer.ended {
        return Ok(Response::Unchanged);
    }
    for (group, tp) in producer.pending {
        let mut pending = reader::pending_offsets(&context.tables, &group, tp)?;
        // The group or the offset may have been deleted.
        let Some(position) = pending.iter().position(|commit| commit.producer_id == producer_id) else { continue };
        let offset = pending.remove(position).offset.filter(|_| marker.outcome == TransactionOutcome::Commit);
        if let Some(offset) = offset {
            supersede(&mut pending[..position]);
            context.put(TableId::Offsets, keys::committed_offset(&group, tp), &OffsetRow(offset));
            context.emit(StateEvent::OffsetsChanged { group: group.clone(), partitions: vec![tp] });
        }
        put_pending(context, &group, tp, pending);
    }
    let ended = OffsetProducerRow { ended: marker.number, ended_at: now, ..OffsetProducerRow::default() };
    context.put(TABLE, key::offset_producer(producer_id), &ended);
    Ok(Response::Ok)
}

/// Of two commits of an offset, the one that was sent later wins, not the one that takes effect later.
pub(super) fn supersede_pending(
    context: &mut Context<'_>,
    group: &GroupId,
    tp: TopicPartition,
) -> Result<(), StateError> {
    let mut pending = reader::pending_offsets(&context.tables, group, tp)?;
    if !pending.is_empty() {
        supersede(&mut pending);
        put_pending(context, group, tp, pending);
    }
    Ok(())
}

fn supersede(pending: &mut [PendingOffset]) {
    for commit in pending {
        commit.offset = None;
    }
}

fn put_pending(context: &mut Context<'_>, group: &GroupId, tp: TopicPartition, pending: Vec<PendingOffset>) {
    match pending.is_empty() {
        true => context.tables.delete(TABLE, key::pending_offsets(group, tp)),
        false => context.put(TABLE, key::pending_offsets(group, tp), &PendingOffsetsRow(pending)),
    }
}
