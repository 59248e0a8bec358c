//! Retention: leaders move log start offsets, and every replica deletes the segments that no partition wants any more.
//!
//! *What* may go is replicated (`AdvanceLogStart`); *when* it goes is each replica's own. Sealed segments are deleted whole:
//! one wanted batch keeps its segment. Rewriting of segments comes later.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_commit_log::SegmentRole;
use duolog_replication::blocking;
use duolog_state::{StateError, reader};
use duolog_types::{LogIndex, Offset, TimestampMs, TopicPartition};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};

use crate::broker::Broker;
use crate::log_start;
use crate::produce::now;
use crate::runtime::GroupRuntime;

/// After this time the next look goes on with what is left.
const ADVANCE_TIMEOUT: Duration = Duration::from_secs(60);
const ADVANCED_AT_ONCE: usize = 256;

/// Looks at one broker group again and again.
pub(crate) async fn run(broker: Broker, runtime: Arc<GroupRuntime>, interval: Duration) {
    let mut tick = tokio::time::interval(interval);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        if runtime.subscribe_serving().borrow().is_some() {
            let (broker, group) = (broker.clone(), runtime.clone());
            match blocking(move || overdue(&broker, &group).map_err(io::Error::other)).await {
                Ok(log_starts) => advance(&runtime, log_starts).await,
                Err(error) => tracing::error!(broker_group = %runtime.id(), %error, "cannot look at retention"),
            }
        }
        if let Err(error) = delete_unwanted(&runtime).await {
            tracing::error!(broker_group = %runtime.id(), %error, "cannot delete old segments");
        }
    }
}

/// Log starts that the topics' retention moves.
fn overdue(broker: &Broker, runtime: &GroupRuntime) -> Result<Vec<(TopicPartition, Offset)>, StateError> {
    let tables = runtime.tables();
    let mut log_starts = Vec::new();
    for partition in broker.hosted_partitions(runtime.id()) {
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

/// Without a quorum there is no answer, and what is unwanted already must go all the same.
async fn advance(runtime: &GroupRuntime, log_starts: Vec<(TopicPartition, Offset)>) {
    // Those that are applied together cost the state little more than one.
    let late_max = log_start::LATE_MAX / log_starts.len().clamp(1, ADVANCED_AT_ONCE);
    let advanced = stream::iter(log_starts).map(Ok).try_for_each_concurrent(ADVANCED_AT_ONCE, |(partition, offset)| {
        log_start::advance(runtime, partition, offset, late_max).map_ok(drop)
    });
    match tokio::time::timeout(ADVANCE_TIMEOUT, advanced).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::debug!(broker_group = %runtime.id(), %error, "cannot move a log start offset now");
        }
        Err(_) => {
            tracing::warn!(broker_group = %runtime.id(), "log start offsets cannot be moved in time: nobody commits them, or there is much to delete");
        }
    }
}

async fn delete_unwanted(runtime: &Arc<GroupRuntime>) -> Result<(), String> {
    let (log, group) = (runtime.group().log(), runtime.clone());
    let wanted = blocking(move || reader::first_needed_index(&*group.tables()).map_err(io::Error::other)).await;
    let wanted = wanted.map_err(|error| error.to_string())?;
    let is_unwanted = |last: Option<LogIndex>| last.is_some_and(|last| last < wanted);
    let worth_it =
        log.segments().iter().any(|segment| segment.role != SegmentRole::Active && is_unwanted(segment.last_inclusive));
    if !worth_it {
        return Ok(());
    }
    let freed = runtime.group().delete_log_below(wanted).await.map_err(|error| error.to_string())?;
    if freed > 0 {
        tracing::info!(broker_group = %runtime.id(), bytes = freed, log_index = %wanted, "deleted segments that nothing wants");
    }
    Ok(())
}
