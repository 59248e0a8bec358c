//! One replica of a broker group: its log, Raft core, state and replication progress.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_commit_log::{CommitLog, Disk, LogOptions, Recovered};
use duolog_state::EntryKind;
use duolog_types::{BrokerGroupId, FlushPolicy, LogIndex, NodeId, Term};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::{Config, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::model::clock::ClusterClock;
use crate::model::identity::Identity;
use crate::model::in_sync::InSyncTracker;
use crate::model::injected_bugs::InjectedBugs;
use crate::model::lagging_replicas::LaggingReplicas;
use crate::model::lease::{Lease, Support};
use crate::model::power_loss_guard::PowerLossGuard;
use crate::model::raft_times::RaftTimes;
use crate::model::received_marks::ReceivedMarks;
use crate::model::type_config::{CommandResponse, CommittedLeaderId, Member, Proposal, RaftVote, TypeConfig, term_of};
use crate::model::watermarks::{Mark, Watermarks};
use crate::raft::error_text;
use crate::raft::network::{GroupNetwork, PeerFactory};
use crate::raft::progress::ProgressTracker;
use crate::raft::repair_source::Peers;
use crate::raft::shards::Shard;
use crate::raft::{heartbeat, log_recovery, state_recovery};
use crate::storage::cleaning::{Cleaner, CleanerStatus};
use crate::storage::copy::{BatchSources, LiveBatches};
use crate::storage::log_store::{AppendListener, LogProgress, LogStore, ProgressObserver};
use crate::storage::scrub::{Scrub, ScrubCounts, ScrubOptions};
use crate::storage::snapshot::{self, SnapshotSource};
use crate::storage::state_dir::{StateDir, StateFactory};
use crate::storage::state_machine::StateMachine;
use crate::transport::dialer::Dialer;
use crate::transport::hooks::Hooks;
use crate::util::blocking::blocking;
use crate::util::tasks::Tasks;
use crate::util::thread_safe::ThreadSafe;

/// Longest wait for openraft to take a snapshot and purge, and the poll interval.
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
const PURGE_POLL_INTERVAL: Duration = Duration::from_millis(20);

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
    pub(crate) tasks: Tasks,
    /// Nodes that the scrubber queries until the membership is known.
    pub(crate) nodes: Vec<(NodeId, Member)>,
    pub(crate) scrub: ScrubOptions,
    pub(crate) cleaner: Cleaner,
    pub(crate) shard: Shard,
}

/// A replica of a broker group on this node.
pub struct RaftGroup {
    id: BrokerGroupId,
    node_id: NodeId,
    tasks: Tasks,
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
    lagging_replicas: Mutex<LaggingReplicas>,
    /// See [`GroupNetwork::purging`].
    purging: watch::Sender<u64>,
    pub(crate) cleaner: Cleaner,
    pub(crate) peers: Arc<Peers>,
    pub(crate) sources: BatchSources,
    pub(crate) scrub: Arc<Scrub>,
    pub(crate) transferring_leadership: watch::Sender<bool>,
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
        install_snapshot_timeout: 600_000,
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
        let cell = state_recovery::open_state(dir, &log, &options).await?;
        observer.recovered(log.last().map(|(term, index)| Mark { term: term.0, index: index.0 }));
        let marks = Arc::new(ReceivedMarks::new());
        let lease = Arc::new(Lease::new(options.node_id.0));
        let election_timeout_max = Duration::from_millis(options.times.election_timeout_max_ms);
        let in_sync = Arc::new(InSyncTracker::new(options.node_id.0, election_timeout_max));
        let scrub = Arc::new(Scrub::new(options.scrub));
        let purging = watch::Sender::new(0);
        let peers = Arc::new(Peers::new(&options));
        let sources = BatchSources { log: log.clone(), peers: peers.clone(), scrub: Some(scrub.clone()) };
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
            sources: sources.clone(),
            dialer: options.dialer.clone(),
            heartbeat_lanes: options.shard.heartbeat_lanes.clone(),
            tasks: options.tasks.clone(),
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
        let building = Raft::build(options.node_id.0, Arc::new(config), PeerFactory(network), log_store, state_machine);
        let raft = shard.spawn(building).await?.map_err(|error| io::Error::other(error_text::fatal(&error)))?;
        let (watermarks_tx, watermarks) = watch::channel(Watermarks::default());
        let tracker = ProgressTracker {
            node_id: options.node_id,
            raft: raft.clone(),
            progress: progress.clone(),
            marks: marks.clone(),
            lease: lease.clone(),
            watermarks: watermarks_tx,
            leadership: leadership_tx,
            injected_bugs: options.hooks.injected_bugs,
        };
        let (caught_up_tx, caught_up) = watch::channel(false);
        options.tasks.spawn("recovery-watcher", Some(options.id), watch_recovery(raft.clone(), caught_up_tx));
        let group = Arc::new(Self {
            id: options.id,
            clock: options.clock,
            node_id: options.node_id,
            tasks: options.tasks,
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
            purging,
            cleaner: options.cleaner,
            peers,
            sources,
            scrub,
            transferring_leadership: watch::channel(false).0,
            transfer: tokio::sync::Mutex::default(),
            injected_bugs: options.hooks.injected_bugs,
        });
        // This is the only writer.
        let _ = group.peers.group.set(Arc::downgrade(&group));
        group.spawn("progress-tracker", tracker.run());
        Ok(group)
    }

    /// Spawns a supervised task on this group's shard; see [`Tasks::spawn`]. The task must never block, because the
    /// shard's thread also serves heartbeats. Its span has the level DEBUG, so its log lines must name the broker group.
    pub fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        let _shard = self.shard.enter();
        self.tasks.spawn_busy(name, self.id, Box::pin(future));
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
        self.scrub.options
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

    /// Members of the effective membership.
    #[must_use]
    pub fn members(&self) -> Vec<MemberView> {
        members_of(&self.raft)
    }

    /// The voter sets. A joint configuration has two, the new one last, and needs a quorum of each.
    #[must_use]
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.raft.server_metrics();
        let sets = metrics.borrow_watched().membership_config.membership().get_joint_config().clone();
        sets.into_iter().map(|set| set.into_iter().map(NodeId).collect()).collect()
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
            let voters = self.voter_sets().pop().unwrap_or_default();
            let received = self
                .marks
                .get()
                .into_iter()
                .filter(|(id, mark)| voters.contains(&NodeId(*id)) && mark.term == term.0 && mark.index >= index.0);
            if 1 + received.count() >= count.min(voters.len()) {
                return true;
            }
            tokio::select! {
                _ = marks.changed() => {}
                changed = leadership.changed() => if changed.is_err() { return false },
            }
        }
    }

    /// Voters in the order in which the group prefers them as leader.
    #[must_use]
    pub fn voters_by_preference(&self) -> Vec<NodeId> {
        by_preference(self.id, &self.members())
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
        let (responder, receiver) = ProgressResponder::complete_only();
        self.raft
            .write(proposal)
            .with_leader(CommittedLeaderId::new(term.0))
            .responder(responder)
            .await
            .map_err(|fatal| ProposeError::Unknown(fatal.to_string()))?;
        Ok(receiver)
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
        voters.retain(|node| decided.contains(&node.0) || Some(*node) == leader);
        voters
    }

    /// Whether this node is a voter that is not among [`RaftGroup::in_sync_replicas`].
    #[must_use]
    pub fn is_out_of_sync(&self) -> bool {
        self.voters_by_preference().contains(&self.node_id) && !self.in_sync_replicas().contains(&self.node_id)
    }

    /// On the leader, the index below which every replica has all entries, except those that lag too far (see `lagging_replicas`).
    #[must_use]
    pub fn purge_limit(&self) -> LogIndex {
        LogIndex(self.slowest_voter_index().map_or(u64::MAX, |index| index + 1))
    }

    /// On the leader, the lowest match index of the voters that hold back the purge mark.
    fn slowest_voter_index(&self) -> Option<u64> {
        let voters: Vec<u64> = {
            let metrics = self.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let replication = metrics.replication.as_ref()?;
            // A full follower may have no room for the log. A snapshot brings it the deletions, without the deleted records.
            let waited_for = replication.iter().filter(|(node, _)| !self.lease.is_full(**node));
            waited_for.map(|(_, log_id)| log_id.as_ref().map_or(0, |id| id.index)).collect()
        };
        let last_index = self.log.last().map_or(0, |(_, index)| index.0);
        let segments = self.log.segments();
        let behind_bytes = |index: u64| {
            let above = segments.iter().filter(|segment| segment.range.end.0 > index + 1);
            above.map(|segment| segment.size_bytes).sum()
        };
        self.lagging_replicas.lock().slowest(voters, last_index, Instant::now(), behind_bytes)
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

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.node_id
    }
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
        .map(|(id, member)| MemberView { node_id: NodeId(*id), member: member.clone(), voter: voters.contains(id) })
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
                ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => forward.leader_id.map(NodeId),
            },
        }),
        Err(error) => Err(ProposeError::Unknown(error_text::write_error(&error))),
    }
}

/// Like [`outcome`], for openraft methods that await the result themselves.
pub(crate) fn raft_error(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ProposeError::NotLeader { leader: forward.leader_id.map(NodeId) }
        }
        RaftError::APIError(error) => ProposeError::Unknown(error_text::write_error(error)),
        RaftError::Fatal(error) => ProposeError::Unknown(error_text::fatal(error)),
    }
}

/// Returns the voters in order of leader preference. Groups are assigned round-robin by node id.
pub(crate) fn by_preference(group: BrokerGroupId, members: &[MemberView]) -> Vec<NodeId> {
    let mut voters: Vec<NodeId> = members.iter().filter(|view| view.voter).map(|view| view.node_id).collect();
    voters.sort_unstable();
    let turn = group.0 as usize % voters.len().max(1);
    voters.rotate_left(turn);
    voters
}
