//! Retention: leaders advance log start offsets.
//!
//! They are replicated, which deletes rows. The log cleaner of each replica then frees the disk.

use std::sync::Arc;

use duolog_cluster::blocking;
use duolog_state::rows::TopicRow;
use duolog_state::{StateError, reader};
use duolog_types::{Offset, TimestampMs, TopicPartition};

use crate::log_start::{self, Start};
use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;

/// Applies retention to one broker group.
pub(crate) async fn check(replicas: Arc<ReplicaManager>, term: Arc<LeaderTerm>) {
    let (replica, expiry_time) = (term.replica.clone(), replicas.expiry_time());
    match blocking(move || Ok(overdue(&replica, expiry_time)?)).await {
        Ok(starts) => _ = log_start::advance_all(&term, Start::Log, starts).await,
        Err(error) => tracing::error!(broker_group = %term.replica.id(), %error, "failed to check retention"),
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
