//! One replica of a broker group: its log, Raft core, state and replication progress.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_commit_log::{CommitLog, Disk, LogOptions, Recovered};
use duolog_state::{Command, EntryKind};
use duolog_types::topology::{ReplicaId, Topology};
use duolog_types::{BrokerGroupId, FeatureLevel, FlushPolicy, LogIndex, NodeId, Term};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::{Config, EntryPayload, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::model::clock::ClusterClock;
use crate::model::identity::Identity;
use crate::model::in_sync::InSyncTracker;
use crate::model::injected_bugs::InjectedBugs;
use crate::model::lagging_replicas::{LEARNER_SILENCE_MAX, LaggingReplicas};
use crate::model::lease::{Lease, Support};
use crate::model::power_loss_guard::PowerLossGuard;
use crate::model::raft_times::RaftTimes;
use crate::model::received_marks::ReceivedMarks;
use crate::model::transfers::{Throttle, Transfers};
use crate::model::type_config::{
    CommandResponse, CommittedLeaderId, Member, Proposal, RaftEntry, RaftVote, TypeConfig, raft_log_id, term_of,
};
use crate::model::watermarks::{Mark, Watermarks};
use crate::raft::error_text;
use crate::raft::network::{GroupNetwork, PeerFactory};
use crate::raft::progress::ProgressTracker;
use crate::raft::repair_source::Peers;
use crate::raft::shards::Shard;
use crate::raft::{heartbeat, log_recovery, state_recovery};
use crate::storage::cleaning::{Cleaner, CleanerStatus};
use crate::storage::copy::{BatchSources, LiveBatches};
use crate::storage::log_store::{AppendListener, LogProgress, LogStore, ProgressObserver, flushed};
use crate::storage::scrub::{Scrub, ScrubCounts, ScrubOptions};
use crate::storage::snapshot::{self, SnapshotSource};
use crate::storage::state_dir::{StateDir, StateFactory};
use crate::storage::state_machine::StateMachine;
use crate::transport::codec::to_log_entry;
use crate::transport::dialer::Dialer;
use crate::transport::hooks::Hooks;
use crate::util::blocking::blocking;
use crate::util::tasks::Tasks;
use crate::util::thread_safe::ThreadSafe;

/// Longest wait for openraft to take a snapshot and purge, and the poll interval.
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
const PURGE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often a discarded replica checks for other handles, and after which time it reports them.
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);
const RELEASE_WARN_AFTER: Duration = Duration::from_secs(120);

pub(crate) type GroupRaft = Raft<TypeConfig, StateMachine>;

/// How a proposal ended; see [`outcome`].
pub type ProposalResult = ClientWriteResult<TypeConfig>;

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

/// A failed proposal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Rejected before it was appended. Retry at the leader.
    #[error("this node is not the leader; known leader: {}", duolog_types::list(*leader))]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The proposal may or may not be committed.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// A member of a broker group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    /// Its id in Raft.
    pub replica: ReplicaId,
    /// Its node id.
    pub node_id: NodeId,
    /// Its addresses and incarnation.
    pub member: Member,
    /// Whether it votes.
    pub voter: bool,
}

/// Options for opening a replica.
pub(crate) struct GroupOptions {
    pub(crate) id: BrokerGroupId,
    pub(crate) replica: ReplicaId,
    /// The first membership, if the replica is being created as a founder of its group. Otherwise empty.
    pub(crate) founders: BTreeMap<ReplicaId, Member>,
    pub(crate) node_id: NodeId,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) log: LogOptions,
    pub(crate) times: RaftTimes,
    pub(crate) cluster_name: String,
    pub(crate) append_hook: Arc<dyn AppendListener>,
    pub(crate) factory: Arc<dyn StateFactory>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) guard: Arc<PowerLossGuard>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) hooks: Hooks,
    pub(crate) dialer: Arc<Dialer>,
    /// A scope for this replica alone.
    pub(crate) tasks: Tasks,
    /// Nodes that the scrubber queries until the membership is known.
    pub(crate) nodes: Vec<(NodeId, Member)>,
    pub(crate) scrub: ScrubOptions,
    pub(crate) cleaner: Cleaner,
    pub(crate) throttle: Arc<Throttle>,
    pub(crate) shard: Shard,
}

/// A replica of a broker group on this node.
pub struct RaftGroup {
    id: BrokerGroupId,
    replica: ReplicaId,
    tasks: Tasks,
    /// Set before the Raft core runs.
    pub(crate) topology: OnceLock<watch::Receiver<Arc<Topology>>>,
    pub(crate) shard: tokio::runtime::Handle,
    pub(crate) raft: ThreadSafe<GroupRaft>,
    log: CommitLog,
    clock: Arc<ClusterClock>,
    pub(crate) progress: LogProgress,
    pub(crate) cell: Arc<StateDir>,
    pub(crate) guard: Arc<PowerLossGuard>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) lease_length: Duration,
    /// When the Raft core last accepted a heartbeat.
    pub(crate) leader_heard_at: Mutex<Option<tokio::time::Instant>>,
    pub(crate) watermarks: watch::Receiver<Watermarks>,
    pub(super) marks: Arc<ReceivedMarks>,
    pub(crate) in_sync: Arc<InSyncTracker>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    recovered: Recovered,
    caught_up: watch::Receiver<bool>,
    pub(crate) transfers: Arc<Transfers>,
    lagging_replicas: Mutex<LaggingReplicas>,
    /// See [`GroupNetwork::purging`].
    purging: watch::Sender<u64>,
    pub(crate) cleaner: Cleaner,
    pub(crate) peers: Arc<Peers>,
    pub(crate) sources: BatchSources,
    pub(crate) scrub: Arc<Scrub>,
    pub(crate) transferring_leadership: watch::Sender<bool>,
    /// Proposals wait until this time, or until it is reset. The cut of a backup sets it.
    pub(crate) held_until: watch::Sender<Option<tokio::time::Instant>>,
    /// Serializes leadership transfers.
    pub(crate) transfer: tokio::sync::Mutex<()>,
    injected_bugs: InjectedBugs,
}

/// Builds the openraft configuration. `docs/adr/0002-openraft.md` explains the settings.
pub(crate) fn raft_config(cluster_name: &str, times: RaftTimes, hooks: &Hooks) -> Result<Config, String> {
    let mut config = Config {
        cluster_name: cluster_name.to_owned(),
        // See `heartbeat`.
        heartbeat_interval: heartbeat::timeout_ms(times),
        enable_heartbeat: false,
        election_timeout_min: times.election_timeout_min_ms,
        election_timeout_max: times.election_timeout_max_ms,
        // A leader restored in the same term may lack entries that a quorum committed in that term.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // The cleaner purges the log and triggers the snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        // A snapshot must not trigger a purge. Only `purge_log` purges, and never past the slowest voter.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX / 2,
        max_payload_entries: 1_024,
        backoff: "20ms 50ms 100ms ...500ms".to_owned(),
        ..Config::default()
    };
    if let Some(configure) = hooks.configure {
        configure(&mut config);
    }
    if !hooks.skip_config_check {
        check_raft_config(&config)?;
    }
    config.validate().map_err(|error| error.to_string())
}

/// Rejects settings that can lose acknowledged writes.
pub(crate) fn check_raft_config(config: &Config) -> Result<(), String> {
    if config.enable_leader_restore != Some(false) {
        return Err(
            "enable_leader_restore must be off: with it a restarted leader can overwrite committed entries".to_owned()
        );
    }
    if config.enable_pre_vote != Some(true) {
        return Err("enable_pre_vote must be on: without it a rejoining node disrupts a healthy leader".to_owned());
    }
    if config.snapshot_policy != SnapshotPolicy::Never {
        return Err("snapshot_policy must be Never: the log cleaner decides when the log is purged".to_owned());
    }
    if config.max_in_snapshot_log_to_keep != u64::MAX {
        return Err(
            "max_in_snapshot_log_to_keep must be unlimited: the log cleaner decides how much of the log is purged"
                .to_owned(),
        );
    }
    Ok(())
}

impl RaftGroup {
    /// Recovers the log and the state, and builds the Raft core without running it. The core reads the log while it is
    /// built and may need a repair, so `spawn_scrubber` is called before that.
    pub(crate) async fn open(
        dir: &Path,
        options: GroupOptions,
        spawn_scrubber: impl FnOnce(Arc<StateDir>, Arc<Peers>, Arc<Scrub>),
    ) -> io::Result<Arc<Self>> {
        let scratch = dir.join("snapshot");
        snapshot::clean_scratch(&scratch)?;
        let (observer, progress) = ProgressObserver::new();
        let (log, recovered) = log_recovery::open_log(dir, &options, observer.clone()).await?;
        if let Some(torn) = &recovered.torn {
            tracing::warn!(
                broker_group = %options.id, segment = %torn.segment.display(), position_bytes = torn.position_bytes,
                truncated_bytes = torn.bytes_cut, reason = torn.reason,
                "truncated an incomplete write at the end of the log"
            );
        }
        if !options.founders.is_empty() {
            write_founders(&log, &options.founders).await?;
        }
        let cell = state_recovery::open_state(dir, &log, &options).await?;
        observer.recovered(log.last().map(|(term, index)| Mark { term: term.0, index: index.0 }));
        let marks = Arc::new(ReceivedMarks::new());
        let lease = Arc::new(Lease::new(options.replica.0));
        let election_timeout_max = Duration::from_millis(options.times.election_timeout_max_ms);
        let in_sync = Arc::new(InSyncTracker::new(options.replica.0, election_timeout_max));
        let scrub = Arc::new(Scrub::new(options.scrub));
        let purging = watch::Sender::new(0);
        let peers = Arc::new(Peers::new(&options));
        let sources = BatchSources { log: log.clone(), peers: peers.clone(), scrub: Some(scrub.clone()) };
        let transfers = Arc::new(Transfers::new(options.id, options.throttle.clone()));
        let network = Arc::new(GroupNetwork {
            group: options.id.0,
            clock: options.clock.clone(),
            identity: options.identity.clone(),
            marks: marks.clone(),
            lease: lease.clone(),
            in_sync: in_sync.clone(),
            log_observer: observer.clone(),
            lease_length: Duration::from_millis(options.times.election_timeout_min_ms),
            snapshots: cell.clone(),
            transfers: transfers.clone(),
            sources: sources.clone(),
            dialer: options.dialer.clone(),
            heartbeat_lanes: options.shard.heartbeat_lanes.clone(),
            tasks: options.tasks.of_node(),
            purging: purging.clone(),
        });
        spawn_scrubber(cell.clone(), peers.clone(), scrub.clone());
        let config = raft_config(&options.cluster_name, options.times, &options.hooks).map_err(io::Error::other)?;
        let (leadership_tx, leadership) = watch::channel(Leadership::default());
        let known = leadership.clone();
        let is_follower = move || matches!(*known.borrow(), Leadership { leader: Some(_), is_self: false, .. });
        let state_machine = StateMachine::new(
            cell.clone(),
            progress.clone(),
            Box::new(is_follower.clone()),
            options.hooks.injected_bugs,
        );
        options.tasks.spawn("state-flusher", Some(options.id), state_machine.flusher());
        let log_store = LogStore::new(
            log.clone(),
            observer,
            options.append_hook,
            options.guard.clone(),
            scrub.clone(),
            Arc::new(is_follower),
        );
        let shard = options.shard.runtime;
        // openraft spawns the task that applies entries on the runtime that builds it.
        let building = Raft::build(options.replica.0, Arc::new(config), PeerFactory(network), log_store, state_machine);
        let raft = shard.spawn(building).await?.map_err(|error| io::Error::other(error_text::fatal(&error)))?;
        let (watermarks_tx, watermarks) = watch::channel(Watermarks::default());
        let tracker = ProgressTracker {
            replica: options.replica,
            raft: raft.clone(),
            progress: progress.clone(),
            marks: marks.clone(),
            lease: lease.clone(),
            transfers: transfers.clone(),
            watermarks: watermarks_tx,
            leadership: leadership_tx,
            injected_bugs: options.hooks.injected_bugs,
        };
        let (caught_up_tx, caught_up) = watch::channel(false);
        options.tasks.spawn("recovery-watcher", Some(options.id), watch_recovery(raft.clone(), caught_up_tx));
        let group = Arc::new(Self {
            id: options.id,
            clock: options.clock,
            replica: options.replica,
            tasks: options.tasks,
            topology: OnceLock::new(),
            shard,
            raft: ThreadSafe::new(raft),
            log,
            progress,
            cell,
            guard: options.guard,
            lease,
            lease_length: Duration::from_millis(options.times.election_timeout_min_ms),
            leader_heard_at: Mutex::default(),
            watermarks,
            marks,
            in_sync,
            leadership,
            recovered,
            caught_up,
            lagging_replicas: Mutex::new(
                options.hooks.behind_bytes_max.map_or_else(LaggingReplicas::default, LaggingReplicas::new),
            ),
            transfers,
            purging,
            cleaner: options.cleaner,
            peers,
            sources,
            scrub,
            transferring_leadership: watch::channel(false).0,
            held_until: watch::Sender::new(None),
            transfer: tokio::sync::Mutex::default(),
            injected_bugs: options.hooks.injected_bugs,
        });
        // This is the only writer.
        let _ = group.peers.group.set(Arc::downgrade(&group));
        // It ends with the Raft core and not with the other tasks, because it must publish that nobody leads.
        let on_shard = group.shard.enter();
        group.tasks.of_node().spawn_busy("progress-tracker", group.id, Box::pin(tracker.run()));
        drop(on_shard);
        Ok(group)
    }

    /// Spawns a supervised task on this group's shard; see [`Tasks::spawn`]. The task must never block, because the
    /// shard's thread also serves heartbeats. Its span has the level DEBUG, so its log lines must name the broker group.
    pub fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        self.spawn_in(&self.tasks, name, future);
    }

    /// As [`RaftGroup::spawn`], for a task that ends with another scope than the replica's.
    pub fn spawn_in(&self, scope: &Tasks, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        let _shard = self.shard.enter();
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
        self.applied_level().max(self.topology().feature_level)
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

    /// Reports a corrupt or missing batch of the entry at `index`. The scrubber repairs it from another replica in the background.
    pub fn suspect(&self, index: LogIndex) {
        self.scrub.suspect(index);
    }

    /// The scrubber's counters.
    #[must_use]
    pub fn scrub_counts(&self) -> &ScrubCounts {
        &self.scrub.counts
    }

    /// Describes a missing log file or a corrupt entry that is not repaired yet. Its records are not served.
    #[must_use]
    pub fn log_corruption(&self) -> Option<String> {
        self.scrub.corruption()
    }

    /// The scrubber's options, with this group's share of the read rate.
    #[must_use]
    pub fn scrub_options(&self) -> ScrubOptions {
        self.scrub.options()
    }

    /// The result of log recovery at startup.
    #[must_use]
    pub fn recovered(&self) -> &Recovered {
        &self.recovered
    }

    /// Watches the four watermarks; zero while this node does not lead. For entries that are flushed at once and
    /// acknowledged only when committed, `appended` and `received` may move as late as the flush.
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

    /// The batches that the current state points to.
    pub(crate) fn live_batches(&self) -> LiveBatches {
        LiveBatches { state: self.cell.files(), sources: self.sources.clone() }
    }

    /// The index of the next entry to apply.
    pub(crate) fn applied_next(&self) -> LogIndex {
        LogIndex(self.applied().borrow().map_or(0, |mark| mark.index + 1))
    }

    /// The size of the log's files and of the pack that it is receiving, without preallocated space. It does no I/O.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        let file_bytes: u64 = self.log.segments().iter().map(|file| file.size_bytes).sum();
        file_bytes + self.transfers.staged_bytes.load(Ordering::Relaxed)
    }

    /// Watches the log's disk use and the cleaner's work.
    #[must_use]
    pub fn cleaner_status(&self) -> watch::Receiver<CleanerStatus> {
        self.cleaner.status.subscribe()
    }

    /// Makes the cleaner seal the active segment and pack every file now. Returns the number that [`CleanerStatus::completed`]
    /// reaches when it is done.
    pub fn request_cleaning(&self) -> u64 {
        self.cleaner.request()
    }

    /// Waits until the Raft core stops. Returns the cause, or `None` after a requested shutdown.
    pub(crate) async fn core_failure(&self) -> Option<String> {
        // Server metrics rarely change and close with the core. The full metrics have the cause, but change with every
        // entry.
        let mut seldom = self.raft.server_metrics();
        while seldom.changed().await.is_ok() {}
        match &self.raft.metrics().borrow_watched().running_state {
            Err(openraft::errors::Fatal::Stopped) => None,
            Err(other) => Some(error_text::fatal(other)),
            // A failed core reports its error, unless it panicked.
            Ok(()) => Some("it panicked".to_owned()),
        }
    }

    /// The replica's current vote.
    pub(crate) fn current_vote(&self) -> RaftVote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Members of the effective membership, by node. A node that has lost its disk may have two: the current one comes first.
    #[must_use]
    pub fn members(&self) -> Vec<MemberView> {
        let mut members = members_of(&self.raft);
        // The number of a system replica says nothing about its age. The replacement begins as a learner.
        let age = |view: &MemberView| {
            let has_departed = self.topology().departed.contains_key(&view.member.incarnation);
            (view.replica != self.replica, has_departed, self.id.is_system() && view.voter, Reverse(view.replica))
        };
        members.sort_by(|a, b| a.node_id.cmp(&b.node_id).then_with(|| age(a).cmp(&age(b))));
        members
    }

    /// The newest replica of a node in the effective membership.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<MemberView> {
        self.members().into_iter().find(|view| view.node_id == node)
    }

    /// The voter sets. A joint configuration has two, the new one last, and needs a quorum of each.
    #[must_use]
    pub fn voting_replicas(&self) -> Vec<BTreeSet<ReplicaId>> {
        let metrics = self.raft.server_metrics();
        let sets = metrics.borrow_watched().membership_config.membership().get_joint_config().clone();
        sets.into_iter().map(|set| set.into_iter().map(ReplicaId).collect()).collect()
    }

    /// The nodes of [`RaftGroup::voting_replicas`].
    #[must_use]
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        self.voting_replicas().into_iter().map(|set| set.into_iter().map(ReplicaId::node).collect()).collect()
    }

    /// Whether this replica votes, in either half of a joint configuration.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.voting_replicas().iter().any(|voters| voters.contains(&self.replica))
    }

    /// Number of voters, old and new ones in a joint configuration.
    #[must_use]
    pub fn voter_count(&self) -> usize {
        let receiver = self.raft.server_metrics();
        let metrics = receiver.borrow_watched();
        let membership = metrics.membership_config.membership();
        match membership.get_joint_config().as_slice() {
            // `voter_ids` allocates a set.
            [voters] => voters.len(),
            _ => membership.voter_ids().count(),
        }
    }

    /// Waits until `count` voters, this leader among them, have written the entry at `index` of its `term` to their logs.
    /// Returns `false` when the term ends first.
    pub async fn received_by(&self, count: usize, term: Term, index: LogIndex) -> bool {
        self.marks.await_all(tokio::time::Instant::now());
        let (mut marks, mut leadership) = (self.marks.subscribe(), self.leadership());
        loop {
            let current = *leadership.borrow_and_update();
            if !current.is_self || current.term != term {
                return false;
            }
            let voters = self.voting_replicas().pop().unwrap_or_default();
            let received =
                self.marks.get().into_iter().filter(|(id, mark)| {
                    voters.contains(&ReplicaId(*id)) && mark.term == term.0 && mark.index >= index.0
                });
            if 1 + received.count() >= count.min(voters.len()) {
                return true;
            }
            tokio::select! {
                _ = marks.changed() => {}
                changed = leadership.changed() => if changed.is_err() { return false },
            }
        }
    }

    /// The nodes with a voter, each once, in the order in which the placement prefers them as leader.
    #[must_use]
    pub fn voters_by_preference(&self) -> Vec<NodeId> {
        let voters: BTreeSet<NodeId> = self.voting_replicas().into_iter().flatten().map(ReplicaId::node).collect();
        let mut voters = Vec::from_iter(voters);
        if let Some(placement) = self.topology().groups.get(&self.id) {
            voters
                .sort_by_key(|node| placement.all().position(|replica| replica.node() == *node).unwrap_or(usize::MAX));
        }
        voters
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

    fn has_support(&self, term: Term, support: Support) -> bool {
        let leadership = *self.leadership.borrow();
        leadership.is_self
            && leadership.term == term
            && (self.lease.is_valid(term.0, tokio::time::Instant::now(), self.lease_length, support)
                || self.injected_bugs.leases())
    }

    /// Proposes an entry as leader of `term`. It is rejected if the term has ended. The receiver yields the response
    /// once the entry is applied, or an error.
    ///
    /// # Errors
    /// The Raft core has stopped.
    pub async fn propose_as(
        &self,
        term: Term,
        proposal: Proposal,
    ) -> Result<oneshot::Receiver<ProposalResult>, ProposeError> {
        let held_until = self.held_until.borrow().filter(|until| *until > tokio::time::Instant::now());
        if let Some(until) = held_until {
            drop(tokio::time::timeout_at(until, self.held_until.subscribe().wait_for(Option::is_none)).await);
        }
        let (responder, receiver) = ProgressResponder::complete_only();
        self.raft
            .write(proposal)
            .with_leader(CommittedLeaderId::new(term.0))
            .responder(responder)
            .await
            .map_err(|fatal| ProposeError::Unknown(fatal.to_string()))?;
        Ok(receiver)
    }

    /// [`RaftGroup::propose_command`] at the group's level, with an immediate flush.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, command: &Command) -> Result<(LogIndex, CommandResponse), ProposeError> {
        self.propose_command(command.encode(self.feature_level()), FlushPolicy::Now).await
    }

    /// The proposal of a command, encoded for this group's feature level. It is flushed at once.
    #[must_use]
    pub fn proposal(&self, command: &Command) -> Proposal {
        Proposal::command(command.encode(self.feature_level()))
    }

    /// Proposes a command on this node, which must lead; waits until it is applied here.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose_command(
        &self,
        command: Bytes,
        flush: FlushPolicy,
    ) -> Result<(LogIndex, CommandResponse), ProposeError> {
        let leadership = *self.leadership.borrow();
        if !leadership.is_self {
            return Err(ProposeError::NotLeader { leader: leadership.leader });
        }
        let proposal = Proposal { kind: EntryKind::Command, flush, body: command };
        let receiver = self.propose_as(leadership.term, proposal).await?;
        match receiver.await {
            Ok(result) => outcome(result),
            Err(_) => Err(ProposeError::Unknown("the Raft core has stopped".to_owned())),
        }
    }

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

    /// The voters that the leader finds in sync, by preference. The leader is always among them. No other voter is, if this node
    /// has not heard from a leader for some seconds.
    #[must_use]
    pub fn in_sync_replicas(&self) -> Vec<NodeId> {
        let (decided, leader) = (self.in_sync.replicas(tokio::time::Instant::now()), self.current_leadership().leader);
        let mut voters = self.voters_by_preference();
        voters.retain(|node| decided.iter().any(|id| ReplicaId(*id).node() == *node) || Some(*node) == leader);
        voters
    }

    /// Whether the leader has recently found this replica in sync.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.in_sync.has_own(tokio::time::Instant::now())
    }

    /// Whether this replica has accepted a heartbeat within the minimum election timeout.
    #[must_use]
    pub fn hears_leader(&self) -> bool {
        self.leader_heard_at.lock().is_some_and(|at| at.elapsed() < self.lease_length)
    }

    /// On the leader, the other voters that are in sync and less than a second behind.
    #[must_use]
    pub fn close_followers(&self) -> Vec<NodeId> {
        let followers = self.in_sync.close_followers(tokio::time::Instant::now());
        followers.into_iter().map(|id| ReplicaId(id).node()).collect()
    }

    /// Whether this node is a voter that is not among [`RaftGroup::in_sync_replicas`].
    #[must_use]
    pub fn is_out_of_sync(&self) -> bool {
        self.is_voter() && !self.in_sync_replicas().contains(&self.node_id())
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

    /// Stops the Raft core and closes the log; everything is flushed when this returns.
    pub(crate) async fn close(&self) -> io::Result<()> {
        self.raft.shutdown().await.map_err(io::Error::other)?;
        let (cell, log) = (self.cell.clone(), self.log.clone());
        let close = move || {
            cell.make_durable()?;
            log.close().map_err(io::Error::other)
        };
        blocking(close).await
    }

    /// Stops a replica that its group has removed. Returns when its log and its state are closed, so that nothing touches its
    /// directory again. That needs all other handles to be dropped.
    pub(crate) async fn discard(self: Arc<Self>) {
        self.tasks.end().await;
        // Errors no longer matter, here and below: the data is deleted.
        let _ = self.raft.shutdown().await;
        let (broker_group, cell, log) = (self.id, self.cell.clone(), self.log.clone());
        drop(self);
        // Requests in flight still read both. The last handles are dropped on a blocking thread, because closing does I/O.
        until_released(broker_group, || Arc::strong_count(&cell) == 1).await;
        let close_state = move || {
            drop(cell);
            Ok(())
        };
        let _ = blocking(close_state).await;
        until_released(broker_group, || log.is_last_handle()).await;
        let _ = blocking(move || log.close().map_err(io::Error::other)).await;
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.replica.node()
    }
}

async fn until_released(broker_group: BrokerGroupId, is_released: impl Fn() -> bool) {
    let mut warn_at = Some(tokio::time::Instant::now() + RELEASE_WARN_AFTER);
    while !is_released() {
        if warn_at.take_if(|at| *at <= tokio::time::Instant::now()).is_some() {
            tracing::warn!(%broker_group, "a request still uses a replica that has moved away; its files stay until it ends or the node restarts");
        }
        tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
    }
}

/// Writes the entry with which openraft initializes a group. Every founder writes the same one before it can vote. openraft
/// would refuse to initialize a replica that has voted, and the group would then depend on the candidate alone.
async fn write_founders(log: &CommitLog, founders: &BTreeMap<ReplicaId, Member>) -> io::Result<()> {
    let members: BTreeMap<u64, Member> = founders.iter().map(|(id, member)| (id.0, member.clone())).collect();
    let entry = RaftEntry { log_id: raft_log_id(0, 0), payload: EntryPayload::Membership(members.into()) };
    log.append(vec![to_log_entry(&entry)], None).map_err(io::Error::other)?;
    flushed(log).await
}

/// After a restart the state lags the log. It has caught up once it has applied a commit that covers the log.
async fn watch_recovery(raft: GroupRaft, caught_up: watch::Sender<bool>) {
    // Wait only once: the target is the end of the log when the call starts.
    tokio::select! {
        recovered = raft.wait_for_recovery(None) => if recovered.is_ok() {
            caught_up.send_replace(true);
        },
        () = caught_up.closed() => {}
    }
}

/// Members of the effective membership.
fn members_of(raft: &GroupRaft) -> Vec<MemberView> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
    let members = metrics.membership_config.nodes();
    members
        .map(|(id, member)| MemberView {
            replica: ReplicaId(*id),
            node_id: ReplicaId(*id).node(),
            member: member.clone(),
            voter: voters.contains(id),
        })
        .collect()
}

/// Converts openraft's write result.
///
/// # Errors
/// See [`ProposeError`].
pub fn outcome(result: ProposalResult) -> Result<(LogIndex, CommandResponse), ProposeError> {
    match result {
        Ok(response) => Ok((LogIndex(response.log_id.index), response.data)),
        Err(ClientWriteError::ForwardToLeader(forward)) => Err(ProposeError::NotLeader {
            leader: match forward.reason {
                // This node is the leader, but its lease has expired.
                ForwardReason::LeaseExpired => None,
                ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                    forward.leader_id.map(|id| ReplicaId(id).node())
                }
            },
        }),
        Err(error) => Err(ProposeError::Unknown(error_text::write_error(&error))),
    }
}

/// Like [`outcome`], for openraft methods that await the result themselves.
pub(crate) fn raft_error(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ProposeError::NotLeader { leader: forward.leader_id.map(|id| ReplicaId(id).node()) }
        }
        RaftError::APIError(error) => ProposeError::Unknown(error_text::write_error(error)),
        RaftError::Fatal(error) => ProposeError::Unknown(error_text::fatal(error)),
    }
}
