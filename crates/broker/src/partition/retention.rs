//! Retention: leaders advance log start offsets.
//!
//! They are replicated, which deletes rows. The log cleaner of each replica then frees the disk.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_replication::blocking;
use duolog_state::rows::TopicRow;
use duolog_state::{StateError, reader};
use duolog_types::{Offset, TimestampMs, TopicPartition};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};

use crate::partition::log_start::{self, Start};
use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;

/// After this time, the remaining work is left to the next check.
const ADVANCE_TIMEOUT: Duration = Duration::from_secs(60);
const ADVANCED_AT_ONCE: usize = 256;

/// Periodically applies retention to one broker group.
pub(crate) async fn run(replicas: Arc<ReplicaManager>, replica: Arc<Replica>, interval: Duration) {
    let mut tick = tokio::time::interval(interval);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        if replica.subscribe_serving().borrow().is_some() {
            let (group, expiry_time) = (replica.clone(), replicas.expiry_time());
            match blocking(move || overdue(&group, expiry_time).map_err(io::Error::other)).await {
                Ok(starts) => _ = advance(&replica, Start::Log, starts).await,
                Err(error) => tracing::error!(broker_group = %replica.id(), %error, "failed to check retention"),
            }
        }
    }
}

/// The number of offsets that retention would delete from each partition at `now`.
pub(crate) fn overdue_records(replica: &Replica, now: TimestampMs) -> Result<Vec<(TopicPartition, u64)>, StateError> {
    let mut counts = Vec::new();
    for (partition, offset) in overdue(replica, Some(now))? {
        let count = offset.0 - reader::log_start(&*replica.tables(), partition)?.0;
        if count > 0 {
            counts.push((partition, count.unsigned_abs()));
        }
    }
    Ok(counts)
}

/// The new log starts that retention requires.
fn overdue(replica: &Replica, expiry_time: Option<TimestampMs>) -> Result<Vec<(TopicPartition, Offset)>, StateError> {
    let tables = replica.tables();
    let mut starts = Vec::new();
    for (topic, row) in reader::hosted_topics(&*tables)? {
        let TopicRow::Live { partitions, config, .. } = row else { continue };
        for partition in partitions.into_iter().map(|partition| TopicPartition { topic, partition }) {
            let Some(row) = reader::partition_row(&*tables, partition)? else { continue };
            let by_time = match config.retention_ms().zip(expiry_time) {
                Some((ms, now)) => reader::expired_end(&*tables, partition, TimestampMs(now.0.saturating_sub(ms)))?,
                None => None,
            };
            let by_size = match config.retention_bytes().and_then(|bytes| u64::try_from(bytes).ok()) {
                Some(bytes) => reader::oversize_end(&*tables, partition, bytes)?,
                None => None,
            };
            // `None` is below every offset.
            if let Some(offset) = by_time.max(by_size).filter(|offset| *offset > row.log_start) {
                starts.push((partition, offset));
            }
        }
    }
    Ok(starts)
}

/// Bounded by a timeout, because a proposal waits for ever without a quorum. Returns whether it has finished.
pub(crate) async fn advance(replica: &Replica, start: Start, starts: Vec<(TopicPartition, Offset)>) -> bool {
    // Advances that are applied together cost little more than one.
    let late_max = log_start::LATE_MAX / starts.len().clamp(1, ADVANCED_AT_ONCE);
    let advanced = stream::iter(starts).map(Ok).try_for_each_concurrent(ADVANCED_AT_ONCE, |(partition, offset)| {
        log_start::advance(replica, partition, start, offset, late_max).map_ok(drop)
    });
    match tokio::time::timeout(ADVANCE_TIMEOUT, advanced).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => {
            tracing::debug!(broker_group = %replica.id(), %error, "failed to advance a log start offset");
        }
        Err(_) => {
            tracing::warn!(broker_group = %replica.id(), "timed out advancing log start offsets: no quorum, or much to delete");
        }
    }
    false
}
