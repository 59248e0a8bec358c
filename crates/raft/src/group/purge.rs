//! The purge of the Raft log, and the replicas that hold it back.

use std::io;
use std::time::{Duration, Instant};

use duolog_types::LogIndex;
use openraft::async_runtime::watch::WatchReceiver;

use crate::group::followers::lagging_replicas::LEARNER_SILENCE_MAX;
use crate::group::{RaftGroup, error_text};
use crate::types::type_config::term_of;

/// Longest wait for openraft to take a snapshot and purge, and the poll interval.
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
const PURGE_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl RaftGroup {
    /// Makes the applied state durable and purges the applied entries below `end`, whether or not other replicas have them. Returns
    /// when the purge mark has moved, or after a timeout.
    ///
    /// # Errors
    /// The Raft core has stopped.
    pub async fn purge_below(&self, end: LogIndex) -> io::Result<()> {
        let Some(last) = end.min(self.applied_next()).0.checked_sub(1) else { return Ok(()) };
        let deadline = tokio::time::Instant::now() + PURGE_TIMEOUT;
        while self.log.purged().is_none_or(|(_, purged)| purged.0 < last) && tokio::time::Instant::now() < deadline {
            // openraft purges only what its snapshot covers.
            let snapshot = self.cell.last_snapshot().and_then(|meta| meta.last_log_id).filter(|id| id.index >= last);
            if snapshot.is_some() {
                self.raft
                    .trigger()
                    .purge_log(last)
                    .await
                    .map_err(|error| io::Error::other(error_text::fatal(&error)))?;
                self.purging.send_replace(last);
            }
            // A leader postpones a purge of entries in flight. If its term ends first, only a newer snapshot resumes it.
            let applied_term = self.applied().borrow().map(|mark| mark.term);
            if snapshot.is_none_or(|id| Some(term_of(&id)) < applied_term) {
                self.raft.trigger().snapshot().await.map_err(|error| io::Error::other(error_text::fatal(&error)))?;
            }
            tokio::time::sleep(PURGE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// On the leader, the index below which every replica has all entries, except those that lag too far (see `lagging_replicas`).
    #[must_use]
    pub fn purge_limit(&self) -> LogIndex {
        LogIndex(self.slowest_replica_index().map_or(u64::MAX, |index| index + 1))
    }

    /// Whether another replica may hold back the purge mark.
    fn is_awaited(&self, replica: u64) -> bool {
        let responds = || self.lease.confirmed_at(replica).is_some_and(|at| at.elapsed() < LEARNER_SILENCE_MAX);
        // A full follower may have no room for the log. A snapshot brings it the deletions, without the deleted records.
        !self.lease.is_full(replica)
            && !self.transfers.is_lost(replica)
            && (self.transfers.is_voter(replica) || responds())
    }

    /// On the leader, the lowest index of the replicas that hold back the purge mark.
    fn slowest_replica_index(&self) -> Option<u64> {
        let replicas: Vec<u64> = {
            let metrics = self.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let replication = metrics.replication.as_ref()?;
            let awaited = replication.iter().filter(|(replica, _)| self.is_awaited(**replica));
            let indexes = awaited
                .map(|(replica, matched)| matched.map(|id| id.index).max(self.transfers.snapshot_index(*replica)));
            indexes.map(Option::unwrap_or_default).collect()
        };
        let last_index = self.log.last().map_or(0, |(_, index)| index.0);
        let segments = self.log.segments();
        let behind_bytes = |index: u64| {
            let above = segments.iter().filter(|segment| segment.range.end.0 > index + 1);
            above.map(|segment| segment.size_bytes).sum()
        };
        self.lagging_replicas.lock().slowest(replicas, last_index, Instant::now(), behind_bytes)
    }
}
