//! Cleanup of deferred messages that never became visible, and of decided ids, after their retention time.

use std::sync::Arc;
use std::time::Duration;

use duolog_state::command::{Command, DeferredCommand};
use duolog_state::keys::TimerKind;
use duolog_state::{Response, StateError, reader};
use duolog_types::TimestampMs;

use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;

const SCAN_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the term ends.
pub(crate) async fn clean_up(replicas: Arc<ReplicaManager>, term: Arc<LeaderTerm>) {
    let mut tick = term.ticks(SCAN_INTERVAL);
    let mut ids_from = TimestampMs(i64::MIN);
    loop {
        tick.tick().await;
        // One command deletes a limited number.
        while let Some(now) = replicas.expiry_time() {
            match next_command(&term.replica, now, &mut ids_from) {
                Ok(Some(command)) if propose(&term, command.clone()).await => {}
                Ok(_) => break,
                Err(error) => {
                    tracing::error!(broker_group = %term.replica.id(), %error, "failed to scan for expired half and delayed messages");
                    break;
                }
            }
        }
    }
}

/// `None` if nothing has expired. `ids_from` is a lower bound for the expiry of ids, which spares the scan their tombstones.
fn next_command(
    replica: &Replica,
    now: TimestampMs,
    ids_from: &mut TimestampMs,
) -> Result<Option<DeferredCommand>, StateError> {
    let tables = replica.tables();
    let first = reader::timers(&*tables, TimerKind::Expiry, TimestampMs(i64::MIN), 1)?;
    if first.first().is_some_and(|timer| timer.time <= now) {
        return Ok(Some(DeferredCommand::Expire { now }));
    }
    let first = reader::expiring_ids(&*tables, *ids_from, 1)?.pop().map(|(time, ..)| time).filter(|time| *time <= now);
    *ids_from = first.unwrap_or(*ids_from);
    Ok(first.map(|from| DeferredCommand::ExpireIds { from, now }))
}

/// Returns whether anything was deleted.
async fn propose(term: &LeaderTerm, command: DeferredCommand) -> bool {
    let command = Command::Deferred(command);
    match term.propose(&command).await {
        Ok(response) => response == Response::Ok,
        Err(error) => {
            tracing::debug!(broker_group = %term.replica.id(), %error, "failed to delete expired half and delayed messages");
            false
        }
    }
}
