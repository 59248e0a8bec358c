//! The purge of the Raft log, and the replicas that hold it back.

use std::io;
use std::iter::successors;
use std::time::Duration;

use duolog_types::LogIndex;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::group::followers::lagging_replicas::{LEARNER_SILENCE_MAX, PurgeLimits, ReplicaProgress};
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
        let deadline = Instant::now() + PURGE_TIMEOUT;
        while self.log.purged().is_none_or(|(_, purged)| purged.0 < last) && Instant::now() < deadline {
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
        let limits = self.purge_limits();
        if self.maintenance.cleaner.disk_monitor.has_room_for_receivers() {
            limits.with_room
        } else {
            limits.without_room
        }
    }

    /// On the leader, the limits from which each replica chooses by its own disk.
    #[must_use]
    pub fn purge_limits(&self) -> PurgeLimits {
        let replicas = self.awaited_replicas();
        let last_index = self.log.last().map_or(0, |(_, index)| index.0);
        let log = &self.log;
        let files_above = |index: u64| {
            successors(log.next_file(LogIndex(index + 1)), move |file| log.next_file(file.range.end))
                // The active segment may grow between two look-ups, and must count once.
                .scan(None::<LogIndex>, |previous, file| {
                    Some(if previous.replace(file.range.start) == Some(file.range.start) { 0 } else { file.size_bytes })
                })
        };
        self.lagging_replicas.lock().limits(&replicas, last_index, Instant::now(), files_above)
    }

    /// On the leader, the replicas that may hold back the purge mark.
    fn awaited_replicas(&self) -> Vec<ReplicaProgress> {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let mut replicas = Vec::new();
        for (&id, matched) in metrics.replication.iter().flatten() {
            let responds = self.lease.confirmed_at(id).is_some_and(|at| at.elapsed() < LEARNER_SILENCE_MAX);
            let is_voter = self.transfers.is_voter(id);
            // A full follower may have no room for the log. A snapshot brings it the deletions, without the deleted records.
            if !self.lease.is_full(id) && !self.transfers.is_lost(id) && (is_voter || responds) {
                let matched = matched.map(|last| last.index);
                let snapshot = self.transfers.snapshot_index(id);
                let index = matched.max(snapshot).unwrap_or_default();
                replicas.push(ReplicaProgress {
                    id,
                    index,
                    is_voter,
                    receives_snapshot: responds && matched < snapshot,
                });
            }
        }
        replicas
    }
}
