//! Cleanup of deferred messages that never became visible, after their retention time.

use std::sync::Arc;
use std::time::Duration;

use duolog_replication::CommandResponse;
use duolog_state::command::{Command, DeferredCommand};
use duolog_state::keys::TimerKind;
use duolog_state::{Response, StateError, reader};
use duolog_types::{FlushPolicy, TimestampMs};

use crate::replica::Replica;

const SCAN_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the broker group stops.
pub(crate) async fn clean_up(replica: Arc<Replica>) {
    let mut tick = tokio::time::interval(SCAN_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        // One command deletes a limited number.
        while replica.subscribe_serving().borrow().is_some() {
            let Some(now) = replica.clock().confirmed() else { break };
            match is_any_expired(&replica, now) {
                Ok(true) if propose(&replica, now).await => {}
                Ok(_) => break,
                Err(error) => {
                    tracing::error!(broker_group = %replica.id(), %error, "failed to scan for expired half and delayed messages");
                    break;
                }
            }
        }
    }
}

fn is_any_expired(replica: &Replica, now: TimestampMs) -> Result<bool, StateError> {
    let first = reader::timers(&*replica.tables(), TimerKind::Expiry, TimestampMs(i64::MIN), 1)?;
    Ok(first.first().is_some_and(|timer| timer.time <= now))
}

/// Returns whether anything was deleted.
async fn propose(replica: &Replica, now: TimestampMs) -> bool {
    let command = Command::Deferred(DeferredCommand::Expire { now });
    match replica.group().propose_command(command.encode(), FlushPolicy::Now).await {
        Ok((_, CommandResponse(response))) => response == Response::Ok,
        Err(error) => {
            tracing::debug!(broker_group = %replica.id(), %error, "failed to delete expired half and delayed messages");
            false
        }
    }
}
