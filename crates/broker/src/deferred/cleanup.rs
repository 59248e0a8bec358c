//! Cleanup of deferred messages that never became visible, and of decided ids, after their retention time.

use std::sync::Arc;
use std::time::Duration;

use duolog_replication::CommandResponse;
use duolog_state::command::{Command, DeferredCommand};
use duolog_state::keys::TimerKind;
use duolog_state::{Response, StateError, reader};
use duolog_types::TimestampMs;

use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;

const SCAN_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the broker group stops.
pub(crate) async fn clean_up(replicas: Arc<ReplicaManager>, replica: Arc<Replica>) {
    let mut tick = tokio::time::interval(SCAN_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut ids_from = TimestampMs(i64::MIN);
    loop {
        tick.tick().await;
        // One command deletes a limited number.
        while replica.subscribe_serving().borrow().is_some() {
            let Some(now) = replicas.expiry_time() else { break };
            match next_command(&replica, now, &mut ids_from) {
                Ok(Some(command)) if propose(&replica, command.clone()).await => {}
                Ok(_) => break,
                Err(error) => {
                    tracing::error!(broker_group = %replica.id(), %error, "failed to scan for expired half and delayed messages");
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
async fn propose(replica: &Replica, command: DeferredCommand) -> bool {
    let command = Command::Deferred(command);
    match replica.group().propose(&command).await {
        Ok((_, CommandResponse(response))) => response == Response::Ok,
        Err(error) => {
            tracing::debug!(broker_group = %replica.id(), %error, "failed to delete expired half and delayed messages");
            false
        }
    }
}
