//! Progress tracker of a replica: the current leader and, on the leader, the four watermarks.

use std::collections::BTreeSet;
use std::sync::Arc;

use duolog_node::InjectedBugs;
use duolog_types::Term;
use duolog_types::topology::ReplicaId;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;

use crate::group::followers::lease::Lease;
use crate::group::followers::received_marks::ReceivedMarks;
use crate::group::{GroupRaft, Leadership};
use crate::storage::log_store::{LogProgress, ProgressObserver};
use crate::storage::transfers::Transfers;
use crate::types::type_config::{TypeConfig, raft_log_id};
use crate::types::watermarks::{Mark, Watermarks, quorum_received_next};

/// Watches openraft, the log and the received marks, and publishes leadership and watermarks.
pub(crate) struct ProgressTracker {
    pub(crate) replica: ReplicaId,
    pub(crate) raft: GroupRaft,
    pub(crate) progress: LogProgress,
    pub(crate) log_observer: Arc<ProgressObserver>,
    pub(crate) marks: Arc<ReceivedMarks>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) watermarks: watch::Sender<Watermarks>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) injected_bugs: InjectedBugs,
}

impl ProgressTracker {
    pub(crate) async fn run(mut self) {
        let mut server = self.raft.server_metrics();
        let mut commit = self.raft.watch_commit_progress();
        // The log's thread wakes the Raft core after a flush. A wait for the log itself would wake the shard a second time.
        let mut flush = self.raft.watch_log_progress();
        let mut marks = self.marks.subscribe();
        loop {
            let metrics = server.borrow_watched().clone();
            let (leadership, configurations) = {
                let is_self = metrics.state == ServerState::Leader && metrics.current_leader == Some(self.replica.0);
                // A restarted leader still has its own vote, but is no longer the leader.
                let leader = metrics
                    .current_leader
                    .map(|id| ReplicaId(id).node())
                    .filter(|id| is_self || *id != self.replica.node());
                let leadership = Leadership { term: Term(metrics.vote.leader_id.term), leader, is_self };
                self.transfers.lead(is_self.then(|| metrics.membership_config.clone()));
                (leadership, metrics.membership_config.get_joint_config().clone())
            };
            if leadership.is_self {
                self.lease.lead(leadership.term.0, &configurations);
            }
            if *self.leadership.borrow() != leadership {
                // Marks of an earlier term are ignored anyway, and a new stream starts with the current mark.
                if self.leadership.borrow().term != leadership.term {
                    self.marks.reset();
                }
                self.leadership.send_replace(leadership);
            }
            let open = loop {
                self.publish(leadership, &configurations, commit.get().map_or(0, |id| id.index + 1));
                // Only the leader has watermarks, so followers do not wake up for each entry.
                let open = tokio::select! {
                    biased;
                    changed = server.changed() => {
                        if !has_same_roles(&metrics, &server.borrow_watched()) {
                            break changed.is_ok();
                        }
                        changed.is_ok()
                    }
                    changed = commit.changed(), if leadership.is_self => changed.is_ok(),
                    changed = self.progress.written.changed(), if leadership.is_self => changed.is_ok(),
                    changed = flush.changed(), if leadership.is_self => changed.is_ok(),
                    changed = marks.changed(), if leadership.is_self => changed.is_ok(),
                };
                if !open {
                    break false;
                }
            };
            if !open {
                self.leadership.send_replace(Leadership { is_self: false, leader: None, ..leadership });
                self.watermarks.send_replace(Watermarks::default());
                self.transfers.lead(None);
                return;
            }
        }
    }

    fn publish(&self, leadership: Leadership, configurations: &[BTreeSet<u64>], committed_next: u64) {
        if !leadership.is_self {
            if self.watermarks.borrow().term != 0 {
                self.watermarks.send_replace(Watermarks::default());
            }
            return;
        }
        let term = leadership.term.0;
        let written = *self.progress.written.borrow();
        let next_in_term = |mark: Option<Mark>| mark.filter(|mark| mark.term == term).map_or(0, |mark| mark.index + 1);
        let mut marks = self.marks.get();
        if let Some(own) = written {
            marks.insert(self.replica.0, own);
        }
        let committed_next = if self.injected_bugs.acks() {
            next_in_term(written).max(committed_next).max(self.watermarks.borrow().committed_next)
        } else {
            committed_next
        };
        let new = Watermarks {
            term,
            appended_next: next_in_term(written),
            flushed_next: next_in_term(*self.progress.flushed.borrow()),
            received_next: quorum_received_next(configurations, &marks, term).max(committed_next),
            committed_next,
        };
        self.watermarks.send_if_modified(|current| {
            let old = *current;
            *current = old.advance(new);
            let is_awaited = |index| self.log_observer.is_awaited(&raft_log_id(term, index));
            *current != old && current.only_local_progress_since(old).is_none_or(is_awaited)
        });
    }
}

/// A follower's metrics also change with each request of its leader.
fn has_same_roles(old: &RaftServerMetrics<TypeConfig>, new: &RaftServerMetrics<TypeConfig>) -> bool {
    old.vote == new.vote
        && old.state == new.state
        && old.current_leader == new.current_leader
        && Arc::ptr_eq(&old.membership_config, &new.membership_config)
}
