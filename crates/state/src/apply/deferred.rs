//! The lifecycle of deferred (half or delayed) messages.
//!
//! ```text
//!  Half ──────┬─ reference ─▶ Visible ─ local start passes the offset ─▶ ∅
//!   │ ▲       └─ rolled back ▶ RolledBack ─ expires at keep_until ─▶ ∅
//!   ▼ │ resume
//!  ParkedHalf ── ends like Half
//!  Delayed ───┬─ reference ─▶ Visible
//!             └─ recalled ──▶ ∅
//!  Prepared ──┬─ commit ────▶ Committed ─ reference ─▶ Visible
//!             └─ rollback ──▶ ∅
//! ```
//!
//! A row pins its entry in the log. The sequencer ends each message once, but apply does not rely on that: a reference
//! always takes its offset, and closing a message that is not pending changes nothing.

use std::ops::Range;

use duolog_record::BatchFilter;
use duolog_record::entry::{Address, Close, Closing, Deferred, DeferredReason, Payload, Slot};
use duolog_types::{Offset, TimestampMs, TopicId, TopicPartition};

use super::check_back::{count, expire_ids, record_checks, remove_from_counts, set_state};
use super::context::Context;
use crate::command::{CheckBack, DeferredCommand, Response};
use crate::event::StateEvent;
use crate::keys::TimerKind;
use crate::legacy::GivenUpRow;
use crate::rows::{DeferredRow, DeferredState, ReferenceRow, TimerRow};
use crate::tables::TableId;
use crate::{StateError, keys, reader};

/// Maximum rows that one command deletes.
pub(super) const EXPIRED_ROWS_MAX: usize = 1_000;

pub(super) fn apply(context: &mut Context<'_>, command: DeferredCommand) -> Result<Response, StateError> {
    match command {
        DeferredCommand::CheckBack { due } => check_back(context, &due, 1),
        DeferredCommand::Claim { due } => check_back(context, &due, 0),
        DeferredCommand::Expire { now } => delete_expired(context, now),
        DeferredCommand::RecordChecks { checks } => record_checks(context, &checks),
        DeferredCommand::ExpireIds { from, now } => expire_ids(context, from, now),
        DeferredCommand::Park { due } => park(context, &due),
        DeferredCommand::Resume { partition, address, now } => resume(context, partition, address, now),
    }
}

pub(super) fn store(
    context: &mut Context<'_>,
    partition: TopicPartition,
    address: Address,
    deferred: Deferred,
    row: &DeferredRow,
) {
    put(context, partition, address, row);
    context.emit(StateEvent::DeferredStored { partition, address, deferred });
}

/// Marks a message as visible after a reference added it to the consume queue.
pub(super) fn make_visible(
    context: &mut Context<'_>,
    slot: &Slot,
    payload: Payload,
    before: Option<DeferredRow>,
) -> Result<(), StateError> {
    let tp = slot.partition;
    let address = payload.address;
    if let Some(row) = &before {
        stop_waiting(context, address, row)?;
    }
    let reason = before.and_then(|row| row.state.waiting()).unwrap_or(DeferredReason::Half);
    let checks = before.map_or(0, |row| row.state.checks());
    let state = DeferredState::Visible { reason, offset: slot.base_offset, checks };
    let Payload { term, start, size_bytes, .. } = payload;
    let filter = before.map_or(BatchFilter::ANY, |row| row.filter);
    let has_light_queues = before.is_some_and(|row| row.has_light_queues);
    put(context, tp, address, &DeferredRow { term, start, size_bytes, state, filter, has_light_queues });
    context.put(TableId::References, keys::reference(tp, slot.base_offset), &ReferenceRow(address));
    Ok(())
}

/// Ends a deferred message without making it visible.
pub(super) fn close(context: &mut Context<'_>, tp: TopicPartition, close: Close) -> Result<(), StateError> {
    let Close { address, closing, keep_until } = close;
    let Some(row) = reader::deferred(&context.tables, tp, address)?.filter(|row| row.state.waiting().is_some()) else {
        return Ok(());
    };
    stop_waiting(context, address, &row)?;
    if row.has_light_queues {
        context.tables.delete(TableId::LightQueues, keys::light::deferred(tp, address));
    }
    match closing {
        Closing::RolledBack | Closing::GivenUp => {
            put(context, tp, address, &DeferredRow { state: DeferredState::RolledBack { keep_until }, ..row });
            if closing == Closing::GivenUp && context.level.is_legacy() {
                context.put(TableId::DeferredMessages, keys::deferred(tp, address), &GivenUpRow::new(row, keep_until));
            }
        }
        Closing::Recalled => delete(context, tp, address),
    }
    Ok(())
}

fn stop_waiting(context: &mut Context<'_>, address: Address, row: &DeferredRow) -> Result<(), StateError> {
    delete_timer(context, address, row);
    if context.level.is_legacy() { Ok(()) } else { remove_from_counts(context, row) }
}

/// Deletes the rows that pinned the payloads of deleted consume queue rows.
pub(super) fn unpin(context: &mut Context<'_>, tp: TopicPartition, gone: Range<Offset>) -> Result<(), StateError> {
    for (offset, address) in reader::references(&context.tables, tp, gone)? {
        context.tables.delete(TableId::References, keys::reference(tp, offset));
        delete(context, tp, address);
    }
    Ok(())
}

pub(super) fn delete_topic(context: &mut Context<'_>, topic: TopicId) -> Result<(), StateError> {
    for (_, address, row) in reader::deferred_of_topic(&context.tables, topic, |row| row.state.timer().is_some())? {
        delete_timer(context, address, &row);
        remove_from_counts(context, &row)?;
    }
    // The expiry rows of decided ids are not sorted by topic, so they stay until their time.
    let (from, end) = keys::check_back::ids_of_topic(topic);
    context.delete_rows(TableId::PreparedIds, from, end)?;
    for table in [TableId::DeferredMessages, TableId::References] {
        context.delete_rows(table, topic.0.to_vec(), keys::topic_end(topic))?;
    }
    Ok(())
}

/// Reschedules transaction checks and increases each check count by `increment`.
fn check_back(context: &mut Context<'_>, due: &[CheckBack], increment: u32) -> Result<Response, StateError> {
    let mut counted = Vec::new();
    for (check, number) in due.iter().zip(0_u32..) {
        let CheckBack { partition, address, checks: seen, next } = *check;
        let Some(row) = reader::deferred(&context.tables, partition, address)? else { continue };
        if let DeferredState::Half { checks, resumed_at, .. } = row.state
            && checks == seen
        {
            delete_timer(context, address, &row);
            let state = DeferredState::Half { check_at: next, checks: seen.saturating_add(increment), resumed_at };
            put(context, partition, address, &DeferredRow { state, ..row });
            counted.push(number);
        } else if let DeferredState::Visible { reason: reason @ DeferredReason::Half, offset, checks } = row.state
            && checks == seen
        {
            // The producer's commit was applied before the count of the check that triggered it.
            let state = DeferredState::Visible { reason, offset, checks: seen.saturating_add(increment) };
            put(context, partition, address, &DeferredRow { state, ..row });
        }
    }
    Ok(Response::CheckBacks { counted })
}

fn park(context: &mut Context<'_>, due: &[CheckBack]) -> Result<Response, StateError> {
    let mut counted = Vec::new();
    for (&CheckBack { partition, address, checks, next }, number) in due.iter().zip(0_u32..) {
        let Some(row) = reader::deferred(&context.tables, partition, address)? else { continue };
        if matches!(row.state, DeferredState::Half { .. }) && row.state.checks() == checks {
            set_state(context, partition, address, row, DeferredState::ParkedHalf { parked_at: next, checks });
            count(context, |counts| counts.parked += 1)?;
            counted.push(number);
        }
    }
    Ok(Response::CheckBacks { counted })
}

fn resume(
    context: &mut Context<'_>,
    tp: TopicPartition,
    address: Address,
    now: TimestampMs,
) -> Result<Response, StateError> {
    let Some(row) = reader::deferred(&context.tables, tp, address)? else { return Ok(Response::Unchanged) };
    let resumed_at = Some(now);
    let state = match row.state {
        DeferredState::ParkedHalf { .. } => DeferredState::Half { check_at: now, checks: 0, resumed_at },
        DeferredState::Prepared { id, prepared_at, check_at: None, .. } => {
            count(context, |counts| counts.in_doubt += 1)?;
            DeferredState::Prepared { id, prepared_at, check_at: Some(now), checks: 0, resumed_at }
        }
        _ => return Ok(Response::Unchanged),
    };
    remove_from_counts(context, &row)?;
    set_state(context, tp, address, row, state);
    Ok(Response::Ok)
}

fn delete_expired(context: &mut Context<'_>, now: TimestampMs) -> Result<Response, StateError> {
    let oldest = reader::timers(&context.tables, TimerKind::Expiry, TimestampMs(i64::MIN), EXPIRED_ROWS_MAX)?;
    let is_expired = |timer: &&reader::Timer| timer.time <= now;
    let mut response = Response::Unchanged;
    for timer in oldest.iter().take_while(is_expired) {
        context.tables.delete(TableId::Timers, keys::timer(TimerKind::Expiry, timer.time, timer.address));
        delete(context, timer.partition, timer.address);
        response = Response::Ok;
    }
    Ok(response)
}

/// Writes the row and its timer.
pub(super) fn put(context: &mut Context<'_>, tp: TopicPartition, address: Address, row: &DeferredRow) {
    context.put(TableId::DeferredMessages, keys::deferred(tp, address), row);
    if let Some((kind, time)) = row.state.timer() {
        context.put(TableId::Timers, keys::timer(kind, time, address), &TimerRow(tp));
    }
}

/// Deletes the row, which releases the payload.
pub(super) fn delete(context: &mut Context<'_>, tp: TopicPartition, address: Address) {
    context.tables.delete(TableId::DeferredMessages, keys::deferred(tp, address));
    context.released.push(address.index..=address.index);
}

pub(super) fn delete_timer(context: &mut Context<'_>, address: Address, row: &DeferredRow) {
    if let Some((kind, time)) = row.state.timer() {
        context.tables.delete(TableId::Timers, keys::timer(kind, time, address));
    }
}
