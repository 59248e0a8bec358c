//! Leadership transfer that avoids unknown outcomes for in-flight requests.

use std::time::Duration;

use duolog_types::NodeId;
use duolog_types::topology::ReplicaId;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;

use crate::group::RaftGroup;
use crate::storage::log_store::flushed;
use crate::types::watermarks::Watermarks;

/// Time before a transfer for in-flight proposals to reach the log (minimum) and to commit (maximum).
const DRAIN_MIN: Duration = Duration::from_millis(10);
const DRAIN_MAX: Duration = Duration::from_millis(500);
/// Timeout for the target to replicate the last entries.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for the target to take over.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Why leadership was not transferred.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The target does not vote.
    #[error("node {0} has no voting replica of the broker group")]
    NoVoter(NodeId),
    /// The target did not catch up in time.
    #[error("node {0} has not caught up with the log yet")]
    Behind(NodeId),
    /// The Raft core has stopped, for this reason.
    #[error("{0}")]
    Stopped(String),
}

impl RaftGroup {
    /// Transfers leadership to another voter if this node is the leader. Waits until it knows its successor, with a timeout.
    ///
    /// The sequencer pauses ([`RaftGroup::transferring_leadership`]) while pending proposals commit. Those are acknowledged, and
    /// later requests can be rejected as definitely not written.
    ///
    /// # Errors
    /// The target does not vote or did not catch up in time, so this node stays the leader. Or the Raft core has stopped.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), TransferError> {
        let _transfer = self.transfer.lock().await;
        if !self.leadership.borrow().is_self {
            return Ok(());
        }
        let voter = self.member(to).filter(|view| view.voter);
        let replica = voter.ok_or(TransferError::NoVoter(to))?.replica;
        // Let the target catch up before pausing producers.
        if !self.wait_replicated(replica).await {
            return Err(TransferError::Behind(to));
        }
        let _handing_over = TransferGuard::begin(&self.transferring_leadership);
        // Let in-flight proposals reach the log. In an idle group they first wait for the core.
        self.wake_core().await;
        let (_sealed, ()) = tokio::join!(self.seal(), tokio::time::sleep(DRAIN_MIN));
        // On a busy machine, the shard thread may not have run meanwhile. After one request to the Raft core, the sequencer has
        // ended its turn on that thread. After a second one, the core has appended the proposals of that turn.
        for _ in 0..2 {
            let _ = tokio::time::timeout(DRAIN_MAX, self.raft.with_raft_state(|_| ())).await;
        }
        let mut watermarks = self.watermarks.clone();
        let is_drained = |marks: &Watermarks| {
            marks.term == 0 || self.log().last().is_none_or(|(_, last)| last.0 < marks.committed_next)
        };
        // Proposals that do not commit in time get an unknown outcome.
        let _ = tokio::time::timeout(DRAIN_MAX, watermarks.wait_for(is_drained)).await;
        let has_copy = self.wait_replicated(replica).await;
        if !self.leadership.borrow().is_self {
            return Ok(());
        }
        if !has_copy {
            return Err(TransferError::Behind(to));
        }
        let term = self.leadership.borrow().term;
        self.lease.begin_transfer(term.0);
        let triggered = self.raft.trigger().transfer_leader(replica.0).await;
        triggered.map_err(|fatal| TransferError::Stopped(super::error_text::fatal(&fatal)))?;
        let mut leadership = self.leadership.clone();
        // The transfer cannot be cancelled now: the core rejects proposals until any other node is the leader.
        let elected = leadership.wait_for(|now| now.term > term && now.leader.is_some());
        let _ = tokio::time::timeout(TRANSFER_TIMEOUT, elected).await;
        Ok(())
    }

    /// Whether this node's disk can persist a vote in time. A candidate drops a vote that takes longer than the minimum
    /// election timeout. If all disks are that slow, a leader can continue, but no successor can be elected.
    pub async fn flushes_in_time(&self) -> bool {
        matches!(tokio::time::timeout(self.flush_limit(), flushed(self.log())).await, Ok(Ok(())))
    }

    /// Whether a quorum has flushed an entry of the local log that this node has not.
    #[must_use]
    pub fn flush_trails_commit(&self) -> bool {
        let flushed = self.log().flushed();
        flushed != self.log().last()
            && self.raft.watch_commit_progress().get().map(|id| id.index) > flushed.map(|(_, index)| index.0)
    }

    /// Maximum flush time for [`RaftGroup::flushes_in_time`].
    pub fn flush_limit(&self) -> Duration {
        self.times.lease() / 2
    }

    /// Transfers leadership to the first of `nodes` that catches up in time. `None` if this node stays the leader.
    pub async fn transfer_to_any(&self, nodes: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
        for to in nodes {
            match self.transfer_leadership(to).await {
                Ok(()) => return Some(to),
                Err(error) => tracing::info!(broker_group = %self.id(), %to, %error, "leadership was not transferred"),
            }
        }
        None
    }

    /// Waits until a follower has the leader's current log; `false` on timeout. Later entries are sent just before the
    /// transfer.
    async fn wait_replicated(&self, to: ReplicaId) -> bool {
        let last = self.log().last().map(|(_, index)| index.0);
        self.marks.end_hold();
        let mut metrics = self.raft.data_metrics();
        let has_all = async {
            loop {
                let copied = {
                    let metrics = metrics.borrow_watched();
                    let Some(replication) = &metrics.replication else { return };
                    replication.get(&to.0).and_then(|id| id.as_ref().map(|id| id.index))
                };
                if copied >= last || metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::time::timeout(CATCH_UP_TIMEOUT, has_all).await.is_ok()
    }

    /// Watches whether a leadership transfer is in progress. Batches should wait during one.
    #[must_use]
    pub fn transferring_leadership(&self) -> watch::Receiver<bool> {
        self.transferring_leadership.subscribe()
    }
}

/// Guard that marks a leadership transfer as in progress.
struct TransferGuard<'a>(&'a watch::Sender<bool>);

impl<'a> TransferGuard<'a> {
    fn begin(sender: &'a watch::Sender<bool>) -> Self {
        sender.send_replace(true);
        Self(sender)
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}
