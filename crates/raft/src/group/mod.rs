//! One replica of a broker group: its log, Raft core, state and replication progress.

pub mod election;
mod error_text;
pub(crate) mod followers;
pub(crate) mod heartbeat;
pub mod leader_transfer;
pub(crate) mod log_recovery;
pub mod membership;
pub(crate) mod network;
pub mod open;
pub(crate) mod progress;
pub mod proposals;
pub(crate) mod purge;
pub(crate) mod repair_source;
pub mod seal;
pub mod shards;
pub(crate) mod state_recovery;
pub(crate) mod suspension;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use duolog_commit_log::{CommitLog, Recovered};
use duolog_node::clock::ClusterClock;
use duolog_node::power_loss_guard::PowerLossGuard;
use duolog_node::{InjectedBugs, Tasks, ThreadSafe};
use duolog_scheduler::Scheduler;
use duolog_types::topology::{ReplicaId, Topology};
use duolog_types::{BrokerGroupId, FeatureLevel, LogIndex, NodeId, Term};
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::group::election::machine::Election;
use crate::group::followers::in_sync::InSyncTracker;
use crate::group::followers::lagging_replicas::LaggingReplicas;
use crate::group::followers::lease::{Lease, Support};
use crate::group::followers::received_marks::ReceivedMarks;
use crate::group::network::renewals::Renewals;
use crate::group::repair_source::Peers;
use crate::group::suspension::Suspension;
use crate::storage::apply_pacer::ApplyPacer;
use crate::storage::discarded::TailSaver;
use crate::storage::log_store::LogProgress;
use crate::storage::maintenance::Maintenance;
use crate::storage::state_dir::StateDir;
use crate::storage::state_machine::StateMachine;
use crate::storage::transfers::Transfers;
use crate::types::raft_times::RaftTimes;
use crate::types::type_config::{RaftVote, TypeConfig};
use crate::types::watermarks::{Mark, Watermarks};

/// After a read of a follower's state, further reads are expected for this long.
const READS_EXPECTED_FOR: Duration = Duration::from_secs(60);

pub(crate) type GroupRaft = Raft<TypeConfig, StateMachine>;

/// This node's view of a broker group's leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The term of the newest vote that this node knows.
    pub term: Term,
    /// The leader of that term, once it is elected.
    pub leader: Option<NodeId>,
    /// Whether this node is that leader.
    pub is_self: bool,
}

/// A replica of a broker group on this node.
pub struct RaftGroup {
    id: BrokerGroupId,
    replica: ReplicaId,
    tasks: Tasks,
    /// Set before the Raft core runs.
    pub(crate) topology: OnceLock<watch::Receiver<Arc<Topology>>>,
    pub(crate) shard: Arc<shards::Shard>,
    /// The Raft core. It knows neither renewals nor the power-loss guard, so only this module may call it.
    raft: ThreadSafe<GroupRaft>,
    /// See [`RaftGroup::stop_core`].
    is_stopping: AtomicBool,
    log: CommitLog,
    pub(crate) clock: Arc<ClusterClock>,
    scheduler: Arc<Scheduler>,
    /// How far the local log is written and flushed.
    pub progress: LogProgress,
    /// The applied state and its directory.
    pub cell: Arc<StateDir>,
    apply_pacer: Arc<ApplyPacer>,
    /// The node's power-loss guard.
    pub guard: Arc<PowerLossGuard>,
    pub(crate) lease: Arc<Lease>,
    times: RaftTimes,
    renewals: Arc<Renewals>,
    idle_after: Duration,
    election: watch::Sender<Election>,
    may_stand: watch::Sender<bool>,
    suspension: Suspension,
    /// See [`RaftGroup::note_read`].
    read_at: Mutex<Option<tokio::time::Instant>>,
    pub(crate) watermarks: watch::Receiver<Watermarks>,
    marks: Arc<ReceivedMarks>,
    /// Which replicas are in sync.
    pub in_sync: Arc<InSyncTracker>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    recovered: Recovered,
    pub(crate) caught_up: watch::Receiver<bool>,
    /// The copies to new replicas.
    pub transfers: Arc<Transfers>,
    lagging_replicas: Mutex<LaggingReplicas>,
    /// See [`crate::group::network::GroupNetwork::purging`].
    purging: watch::Sender<u64>,
    /// The log's cleaner and scrubber.
    pub maintenance: Maintenance,
    pub(crate) peers: Arc<Peers>,
    pub(crate) transferring_leadership: watch::Sender<bool>,
    /// Proposals wait until this time, or until it is reset. The cut of a backup sets it.
    held_until: watch::Sender<Option<tokio::time::Instant>>,
    seal: watch::Sender<seal::Seal>,
    tail_saver: TailSaver,
    /// Serializes leadership transfers.
    pub(crate) transfer: tokio::sync::Mutex<()>,
    injected_bugs: InjectedBugs,
}

impl RaftGroup {
    /// The number of the shard that runs this replica.
    #[must_use]
    pub fn shard_number(&self) -> usize {
        self.shard.number
    }

    /// Invites the connection of the current task to this group's shard.
    pub fn invite_visitor(&self) {
        duolog_net::visitor::invite(&self.shard.runtime);
    }

    /// Spawns a supervised task on this group's shard; see [`Tasks::spawn`]. The task must never block, because the
    /// shard's thread also serves heartbeats. Its span has the level DEBUG, so its log lines must name the broker group.
    pub fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        self.spawn_in(&self.tasks, name, future);
    }

    /// As [`RaftGroup::spawn`], for a task that ends with another scope than the replica's.
    pub fn spawn_in(&self, scope: &Tasks, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        let _shard = self.shard.runtime.enter();
        scope.spawn_busy(name, self.id, Box::pin(future));
    }

    /// The supervisor of this replica's tasks. They are cancelled when the replica is deleted.
    #[must_use]
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// This replica's id in Raft.
    #[must_use]
    pub fn replica_id(&self) -> ReplicaId {
        self.replica
    }

    /// The feature level that this replica has applied.
    #[must_use]
    pub fn applied_level(&self) -> FeatureLevel {
        self.cell.feature_level()
    }

    /// The level at which this node writes for the group. It is the cluster's, which either replica may apply first.
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevel {
        self.applied_level().continued().max(self.topology().feature_level.continued())
    }

    /// The topology that this node has applied.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        self.topology.get().map(|topology| topology.borrow().clone()).unwrap_or_default()
    }

    /// Reports a fatal error, which stops the node. Only the first reason is kept.
    pub fn fail(&self, reason: String) {
        self.tasks.fail(reason);
    }

    /// The bugs injected by a test.
    #[doc(hidden)]
    #[must_use]
    pub fn injected_bugs(&self) -> InjectedBugs {
        self.injected_bugs
    }

    /// The node's cluster clock.
    #[must_use]
    pub fn clock(&self) -> &ClusterClock {
        &self.clock
    }

    /// The node's scheduler of background work.
    #[must_use]
    pub fn scheduler(&self) -> &Arc<Scheduler> {
        &self.scheduler
    }

    /// The group's id.
    #[must_use]
    pub fn id(&self) -> BrokerGroupId {
        self.id
    }

    /// The commit log, for readers that serve consumers.
    #[must_use]
    pub fn log(&self) -> &CommitLog {
        &self.log
    }

    /// The result of log recovery at startup.
    #[must_use]
    pub fn recovered(&self) -> &Recovered {
        &self.recovered
    }

    /// Watches the four watermarks; zero while this node does not lead. For entries that are flushed at once and
    /// acknowledged only when committed, `appended` and `received` may move as late as the flush.
    /// A move of `appended` or `flushed` over them may be announced as late as the commit.
    #[must_use]
    pub fn watermarks(&self) -> watch::Receiver<Watermarks> {
        self.watermarks.clone()
    }

    /// The current leadership.
    #[must_use]
    pub fn current_leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// Watches leadership changes.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Watches the last applied entry.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Option<Mark>> {
        self.cell.applied()
    }

    /// Waits until an entry is applied, and ends a leader's pause for that. False if the replica closes first.
    pub async fn wait_applied(&self, index: LogIndex) -> bool {
        let is_applied = |mark: &Option<Mark>| mark.is_some_and(|mark| mark.index >= index.0);
        let mut applied = self.applied();
        if !is_applied(&applied.borrow()) {
            self.apply_pacer.hurry();
        }
        applied.wait_for(is_applied).await.is_ok()
    }

    /// Notes that a reader needs a recent state of this follower. From the next append on, it applies entries in short runs.
    pub fn note_read(&self) {
        *self.read_at.lock() = Some(tokio::time::Instant::now());
    }

    /// Whether [`RaftGroup::note_read`] was called recently.
    #[must_use]
    pub fn has_readers(&self) -> bool {
        self.read_at.lock().is_some_and(|at| at.elapsed() < READS_EXPECTED_FOR)
    }

    /// Number of snapshots installed since startup.
    #[must_use]
    pub fn installed_snapshots(&self) -> u64 {
        self.cell.installed_snapshots()
    }

    /// Whether every entry that was in the log at startup is either applied or truncated. From then on, the state is at
    /// least as new as before the restart.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        *self.caught_up.borrow()
    }

    /// Waits for [`RaftGroup::has_caught_up`]; `false` if the Raft core stops first.
    pub(crate) async fn wait_caught_up(&self) -> bool {
        self.caught_up.clone().wait_for(|caught_up| *caught_up).await.is_ok()
    }

    /// The index of the next entry to apply.
    pub fn applied_next(&self) -> LogIndex {
        LogIndex(self.applied().borrow().map_or(0, |mark| mark.index + 1))
    }

    /// The size of the log's files and of the pack that it is receiving, without preallocated space and the other half of a split.
    /// It does no I/O.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.log.file_bytes().saturating_sub(self.maintenance.cleaner.other_half_bytes.load(Ordering::Relaxed))
            + self.transfers.staged_bytes.load(Ordering::Relaxed)
    }

    /// Waits until the Raft core stops. Returns the cause, or `None` after a requested shutdown.
    pub(crate) async fn core_failure(&self) -> Option<String> {
        // The metrics change with every entry, so they are watched only after the progress tracker has ended.
        let mut leadership = self.leadership();
        while leadership.changed().await.is_ok() {}
        let mut metrics = self.raft.metrics();
        while metrics.changed().await.is_ok() {}
        match &metrics.borrow_watched().running_state {
            Err(Fatal::Stopped) if self.is_stopping.load(Ordering::SeqCst) => None,
            Err(Fatal::Stopped) => Some("the task that applies entries has ended".to_owned()),
            Err(other) => Some(error_text::fatal(other)),
            // A failed core reports its error, unless it panicked.
            Ok(()) => Some("it panicked".to_owned()),
        }
    }

    /// The replica's current vote.
    pub fn current_vote(&self) -> RaftVote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Whether this node leads `term` and a quorum has confirmed it within the minimum election timeout. If so, no
    /// other leader can have been elected.
    #[must_use]
    pub fn lease_is_valid(&self, term: Term) -> bool {
        self.has_support(term, Support::Follows)
    }

    /// Like [`RaftGroup::lease_is_valid`], but the quorum must also have free disk space. Required to acknowledge an
    /// entry before a quorum has it.
    #[must_use]
    pub fn can_replicate(&self, term: Term) -> bool {
        self.has_support(term, Support::TakesEntries)
    }

    /// The network's round trip from this leader to its nearest quorum. Zero during the first heartbeats of a term.
    #[must_use]
    pub fn quorum_round_trip(&self) -> Duration {
        self.lease.quorum_round_trip()
    }

    fn has_support(&self, term: Term, support: Support) -> bool {
        let leadership = *self.leadership.borrow();
        leadership.is_self
            && leadership.term == term
            && (self.lease.is_valid(term.0, tokio::time::Instant::now(), self.times.lease(), support)
                || self.injected_bugs.leases())
    }

    /// Whether this node leads, and a quorum has confirmed it within the maximum election timeout.
    fn leads_quorum(&self, now: tokio::time::Instant) -> bool {
        let leadership = self.current_leadership();
        leadership.is_self && self.lease.is_valid(leadership.term.0, now, self.times.silence_max(), Support::Follows)
    }

    /// The last entry of the log, even if it is purged.
    #[must_use]
    pub fn last_entry(&self) -> Option<(Term, LogIndex)> {
        self.log.last().max(self.log.purged())
    }

    /// The Raft core, for tests of its own behaviour.
    #[cfg(feature = "test-util")]
    #[must_use]
    pub fn core_for_tests(&self) -> &GroupRaft {
        &self.raft
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.replica.node()
    }
}
