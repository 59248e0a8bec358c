//! Prepares, verdicts and checks. The first prepare of an id and its first verdict win.
//!
//! Invariant: an id is in doubt exactly while its message is `Prepared`. Only a verdict or the topic's deletion ends that.

use duolog_record::check_back::{IdHash, Step, Verdict};
use duolog_record::entry::{Address, SLOT_BYTES};
use duolog_types::{TimestampMs, TopicPartition, limits};

use super::context::Context;
use super::deferred;
use crate::command::{CheckBack, CheckOutcome, Response};
use crate::event::StateEvent;
use crate::keys::{TimerKind, check_back as key};
use crate::rows::{CheckBackCounts, DeferredRow, DeferredState, ExpiringIdRow, PreparedIdRow};
use crate::tables::TableId;
use crate::{StateError, reader};

/// The bits of a verdict's position that hold its slot.
const SLOT_BITS: u32 = 16;
const _: () = assert!(limits::ENTRY_BYTES_TARGET / SLOT_BYTES < 1 << SLOT_BITS);

/// Applies the step in the slot at `own`. Returns whether the caller must store the slot's record as a half message.
pub(super) fn apply_step(
    context: &mut Context<'_>,
    tp: TopicPartition,
    own: Address,
    (id, step): (IdHash, Step),
    time: TimestampMs,
) -> Result<bool, StateError> {
    match (step, reader::prepared_id(&context.tables, tp, id)?) {
        (Step::Prepare { checksum }, None) => {
            context.put(TableId::PreparedIds, key::id(tp, id), &PreparedIdRow::InDoubt { address: own, checksum });
            count(context, |counts| counts.in_doubt += 1)?;
            return Ok(true);
        }
        (Step::Decide(verdict), Some(PreparedIdRow::InDoubt { address, .. })) => {
            context.put(TableId::PreparedIds, key::id(tp, id), &PreparedIdRow::Decided(verdict));
            context.put(TableId::PreparedIds, key::expiry(time, address), &ExpiringIdRow(tp, id));
            decide(context, tp, address, verdict, own)?;
        }
        (Step::Decide(verdict), Some(PreparedIdRow::Decided(first))) if verdict != first => {
            count(context, |counts| counts.contradicting_verdicts += 1)?;
        }
        (Step::Decide(_), None) => count(context, |counts| counts.unknown_verdicts += 1)?,
        // A repetition. The sequencer refuses every other prepare of a known id.
        (_, Some(_)) => {}
    }
    Ok(false)
}

fn decide(
    context: &mut Context<'_>,
    tp: TopicPartition,
    address: Address,
    verdict: Verdict,
    verdict_at: Address,
) -> Result<(), StateError> {
    let Some(row) = reader::deferred(&context.tables, tp, address)? else { return Ok(()) };
    remove_from_counts(context, &row)?;
    match verdict {
        Verdict::Commit => {
            let position = ((verdict_at.index.0 << SLOT_BITS) | u64::from(verdict_at.slot)).cast_signed();
            set_state(context, tp, address, row, DeferredState::Committed { position });
            count(context, |counts| counts.committed += 1)
        }
        Verdict::Rollback => {
            deferred::delete_timer(context, address, &row);
            deferred::delete(context, tp, address);
            count(context, |counts| counts.rolled_back += 1)
        }
    }
}

pub(super) fn record_checks(
    context: &mut Context<'_>,
    due: &[(CheckBack, CheckOutcome)],
) -> Result<Response, StateError> {
    for &(CheckBack { partition, address, checks: seen, next }, outcome) in due {
        // The verdict that answers a check may be applied before the check is counted.
        count(context, |counts| {
            counts.checks += u64::from(outcome == CheckOutcome::Sent);
            counts.failed_checks += u64::from(outcome == CheckOutcome::Failed);
        })?;
        let Some(row) = reader::deferred(&context.tables, partition, address)? else { continue };
        let DeferredState::Prepared { id, prepared_at, check_at: Some(_), checks, resumed_at } = row.state else {
            continue;
        };
        let (check_at, checks) = match outcome {
            _ if checks != seen => continue,
            CheckOutcome::Sent => (Some(next), checks.saturating_add(1)),
            CheckOutcome::Failed => (Some(next), checks),
            CheckOutcome::Parked => {
                remove_from_counts(context, &row)?;
                count(context, |counts| counts.parked += 1)?;
                (None, checks)
            }
        };
        set_state(
            context,
            partition,
            address,
            row,
            DeferredState::Prepared { id, prepared_at, check_at, checks, resumed_at },
        );
    }
    Ok(Response::Ok)
}

pub(super) fn expire_ids(
    context: &mut Context<'_>,
    from: TimestampMs,
    now: TimestampMs,
) -> Result<Response, StateError> {
    let oldest = reader::expiring_ids(&context.tables, from, deferred::EXPIRED_ROWS_MAX)?;
    let mut response = Response::Unchanged;
    for (time, address, ExpiringIdRow(tp, id)) in oldest.into_iter().take_while(|(time, ..)| *time <= now) {
        context.tables.delete(TableId::PreparedIds, key::expiry(time, address));
        context.tables.delete(TableId::PreparedIds, key::id(tp, id));
        response = Response::Ok;
    }
    Ok(response)
}

/// Stops counting a message as in doubt or parked, if it is either.
pub(super) fn remove_from_counts(context: &mut Context<'_>, row: &DeferredRow) -> Result<(), StateError> {
    match row.state.timer() {
        Some((TimerKind::InDoubt, _)) => count(context, |counts| counts.in_doubt = counts.in_doubt.saturating_sub(1)),
        Some((TimerKind::Parked, _)) => count(context, |counts| counts.parked = counts.parked.saturating_sub(1)),
        Some(_) | None => Ok(()),
    }
}

pub(super) fn set_state(
    context: &mut Context<'_>,
    tp: TopicPartition,
    address: Address,
    row: DeferredRow,
    state: DeferredState,
) {
    deferred::delete_timer(context, address, &row);
    deferred::put(context, tp, address, &DeferredRow { state, ..row });
    if let Some((kind, time)) = state.timer() {
        context.emit(StateEvent::TimerSet { kind, time });
    }
}

pub(super) fn count(context: &mut Context<'_>, change: impl FnOnce(&mut CheckBackCounts)) -> Result<(), StateError> {
    let mut counts = reader::check_back_counts(&context.tables)?;
    change(&mut counts);
    context.put(TableId::PreparedIds, key::COUNTS.to_vec(), &counts);
    Ok(())
}
