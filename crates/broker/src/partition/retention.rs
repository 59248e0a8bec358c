//! Retention: leaders advance log start offsets, and every replica deletes the segments that no partition needs.
//!
//! Log start offsets are replicated (`AdvanceLogStart`); each replica decides when to delete. Only complete sealed
//! segments are deleted, so one retained batch keeps its segment. Segments are not rewritten yet.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_commit_log::SegmentRole;
use duolog_replication::blocking;
use duolog_state::{StateError, reader};
use duolog_types::{LogIndex, Offset, TimestampMs, TopicPartition};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};

use crate::clock::now;
use crate::partition::log_start;
use crate::replica::Replica;

/// After this time, the remaining work is left to the next check.
const ADVANCE_TIMEOUT: Duration = Duration::from_secs(60);
const ADVANCED_AT_ONCE: usize = 256;

/// Periodically applies retention to one broker group.
pub(crate) async fn run(replica: Arc<Replica>, interval: Duration) {
    let mut tick = tokio::time::interval(interval);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        if replica.subscribe_serving().borrow().is_some() {
            let group = replica.clone();
            match blocking(move || overdue(&group).map_err(io::Error::other)).await {
                Ok(log_starts) => advance(&replica, log_starts).await,
                Err(error) => tracing::error!(broker_group = %replica.id(), %error, "failed to check retention"),
            }
        }
        if let Err(error) = delete_obsolete(&replica).await {
            tracing::error!(broker_group = %replica.id(), %error, "failed to delete old segments");
        }
    }
}

/// The new log start offsets that retention requires.
fn overdue(replica: &Replica) -> Result<Vec<(TopicPartition, Offset)>, StateError> {
    let tables = replica.tables();
    let mut log_starts = Vec::new();
    for partition in replica.hosted_partitions() {
        let Some(state) = reader::partition_state(&*tables, partition)? else { continue };
        let by_time = match state.config.retention_ms() {
            Some(ms) => reader::expired_end(&*tables, partition, TimestampMs(now().0.saturating_sub(ms)))?,
            None => None,
        };
        let by_size = match state.config.retention_bytes().and_then(|bytes| u64::try_from(bytes).ok()) {
            Some(bytes) => reader::oversize_end(&*tables, partition, bytes)?,
            None => None,
        };
        // `None` is below every offset.
        if let Some(offset) = by_time.max(by_size).filter(|offset| *offset > state.log_start) {
            log_starts.push((partition, offset));
        }
    }
    Ok(log_starts)
}

/// Bounded by a timeout, so that obsolete segments are still deleted without a quorum.
async fn advance(replica: &Replica, log_starts: Vec<(TopicPartition, Offset)>) {
    // Advances that are applied together cost little more than one.
    let late_max = log_start::LATE_MAX / log_starts.len().clamp(1, ADVANCED_AT_ONCE);
    let advanced = stream::iter(log_starts).map(Ok).try_for_each_concurrent(ADVANCED_AT_ONCE, |(partition, offset)| {
        log_start::advance(replica, partition, offset, late_max).map_ok(drop)
    });
    match tokio::time::timeout(ADVANCE_TIMEOUT, advanced).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::debug!(broker_group = %replica.id(), %error, "failed to advance a log start offset");
        }
        Err(_) => {
            tracing::warn!(broker_group = %replica.id(), "timed out advancing log start offsets: no quorum, or much to delete");
        }
    }
}

async fn delete_obsolete(replica: &Arc<Replica>) -> Result<(), String> {
    let (log, group) = (replica.group().log(), replica.clone());
    let wanted = blocking(move || reader::first_needed_index(&*group.tables()).map_err(io::Error::other)).await;
    let wanted = wanted.map_err(|error| error.to_string())?;
    let is_obsolete = |last: Option<LogIndex>| last.is_some_and(|last| last < wanted);
    let worth_it =
        log.segments().iter().any(|segment| segment.role != SegmentRole::Active && is_obsolete(segment.last_inclusive));
    if !worth_it {
        return Ok(());
    }
    let freed = replica.group().delete_log_below(wanted).await.map_err(|error| error.to_string())?;
    if freed > 0 {
        tracing::info!(broker_group = %replica.id(), bytes = freed, log_index = %wanted, "deleted obsolete segments");
    }
    Ok(())
}
