//! The start and the stop of a replica, and the settings of its Raft core.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use duolog_commit_log::{Activity, CommitLog, Disk, LogOptions};
use duolog_node::clock::ClusterClock;
use duolog_node::identity::Identity;
use duolog_node::power_loss_guard::PowerLossGuard;
use duolog_node::{Tasks, ThreadSafe, blocking};
use duolog_scheduler::Scheduler;
use duolog_types::topology::ReplicaId;
use duolog_types::{BrokerGroupId, LogIndex, NodeId};
use openraft::{Config, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::group::election::machine::Election;
use crate::group::followers::in_sync::InSyncTracker;
use crate::group::followers::lagging_replicas::LaggingReplicas;
use crate::group::followers::lease::Lease;
use crate::group::followers::received_marks::ReceivedMarks;
use crate::group::network::renewals::Renewals;
use crate::group::network::{GroupNetwork, PeerFactory};
use crate::group::progress::ProgressTracker;
use crate::group::repair_source::Peers;
use crate::group::shards::Shard;
use crate::group::suspension::Suspension;
use crate::group::{GroupRaft, Leadership, RaftGroup, error_text, heartbeat, log_recovery, state_recovery};
use crate::storage::cleaning::Cleaner;
use crate::storage::copy::BatchSources;
use crate::storage::discarded::{DiscardedEntries, TailSaver};
use crate::storage::fork::{Fork, Forks};
use crate::storage::log_store::{AppendListener, LogStore, ProgressObserver, flushed};
use crate::storage::maintenance::Maintenance;
use crate::storage::scrub::{Scrub, ScrubOptions};
use crate::storage::scrub_schedule::ScrubSchedule;
use crate::storage::snapshot;
use crate::storage::state_dir::{StateDir, StateFactory};
use crate::storage::state_machine::StateMachine;
use crate::storage::transfers::{Throttle, Transfers};
use crate::transport::codec::to_log_entry;
use crate::transport::dialer::Dialer;
use crate::transport::hooks::Hooks;
use crate::types::raft_times::RaftTimes;
use crate::types::type_config::{Member, RaftEntry, founding_payload, raft_log_id};
use crate::types::watermarks::{Mark, Watermarks};

/// How often a discarded replica checks for other handles, and after which time it reports them.
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);
const RELEASE_WARN_AFTER: Duration = Duration::from_secs(120);

/// Options for opening a replica.
pub struct GroupOptions {
    /// The broker group.
    pub id: BrokerGroupId,
    /// This replica's id in Raft.
    pub replica: ReplicaId,
    /// The first membership, if the replica is being created as a founder of its group. Otherwise empty.
    pub founders: BTreeMap<ReplicaId, Member>,
    /// The fork in its directory, if the replica is being created from one.
    pub fork: Option<Fork>,
    /// Where it forks when its group splits.
    pub forks: Arc<Forks>,
    /// This node.
    pub node_id: NodeId,
    /// The file layer.
    pub disk: Arc<dyn Disk>,
    /// The options of the commit log.
    pub log: LogOptions,
    /// The Raft timeouts.
    pub times: RaftTimes,
    /// The name in the Raft config.
    pub cluster_name: String,
    /// Sees the entries that are appended.
    pub append_hook: Arc<dyn AppendListener>,
    /// Opens the state.
    pub factory: Arc<dyn StateFactory>,
    /// What each request says about this node.
    pub identity: Arc<Identity>,
    /// The node's power-loss guard.
    pub guard: Arc<PowerLossGuard>,
    /// Where it saves the entries that it drops.
    pub discarded: Arc<DiscardedEntries>,
    /// The cluster clock.
    pub clock: Arc<ClusterClock>,
    /// The network, and what tests replace.
    pub hooks: Hooks,
    /// The connections to other nodes.
    pub dialer: Arc<Dialer>,
    /// A scope for this replica alone.
    pub tasks: Tasks,
    /// Nodes that the scrubber queries until the membership is known.
    pub nodes: Vec<(NodeId, Member)>,
    /// The options of the scrubber.
    pub scrub: ScrubOptions,
    /// The replica's log cleaner.
    pub cleaner: Cleaner,
    /// The node's limit on copies to new replicas.
    pub throttle: Arc<Throttle>,
    /// The node's scheduler of background work.
    pub scheduler: Arc<Scheduler>,
    /// The thread of the Raft core.
    pub shard: Arc<Shard>,
}

impl GroupOptions {
    pub(super) fn tail_saver(&self) -> TailSaver {
        TailSaver { store: self.discarded.clone(), owner: (self.id, self.replica), clock: self.clock.clone() }
    }
}

impl RaftGroup {
    /// Recovers the log and the state, and builds the Raft core without running it. The core reads the log while it is
    /// built and may need a repair, so `spawn_scrubber` is called before that.
    pub(crate) async fn open(
        dir: &Path,
        options: GroupOptions,
        spawn_scrubber: impl FnOnce(Arc<StateDir>, Arc<Peers>, Arc<Scrub>, Arc<ScrubSchedule>),
    ) -> io::Result<Arc<Self>> {
        let _activity = Activity::begin("recovery");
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
        let election = Election::new(options.times, log.vote().is_some(), tokio::time::Instant::now());
        if !options.founders.is_empty() {
            write_founders(&log, &options.founders).await?;
        }
        if let Some(fork) = &options.fork {
            fork.begin_log(&log).await?;
        }
        let cell = state_recovery::open_state(dir, &log, &options).await?;
        if let Some(fork) = options.fork.clone() {
            let cell = cell.clone();
            blocking(move || fork.begin_state(&cell)).await?;
        }
        observer.recovered(log.last().map(|(term, index)| Mark { term: term.0, index: index.0 }));
        let marks = Arc::new(ReceivedMarks::new());
        let lease = Arc::new(Lease::new(options.replica.0));
        let in_sync = Arc::new(InSyncTracker::new(options.replica.0, options.times.silence_max()));
        let renewals = Arc::new(Renewals::new(options.id.0, lease.clone(), in_sync.clone()));
        let scrub = Arc::new(Scrub::new());
        let scrub_schedule =
            Arc::new(ScrubSchedule::new(options.scrub, dir, options.scheduler.clone(), options.clock.now()));
        let purging = watch::Sender::new(0);
        let peers = Arc::new(Peers::new(&options));
        let sources = BatchSources {
            log: log.clone(),
            peers: peers.clone(),
            scrub: Some(scrub.clone()),
            scheduler: options.scheduler.clone(),
        };
        let transfers = Arc::new(Transfers::new(options.id, options.throttle.clone()));
        let (leadership_tx, leadership) = watch::channel(Leadership::default());
        let network = Arc::new(GroupNetwork {
            group: options.id.0,
            leadership: leadership.clone(),
            clock: options.clock.clone(),
            identity: options.identity.clone(),
            marks: marks.clone(),
            lease: lease.clone(),
            in_sync: in_sync.clone(),
            renewals: renewals.clone(),
            log_observer: observer.clone(),
            times: options.times,
            checksums: Default::default(),
            snapshots: cell.clone(),
            transfers: transfers.clone(),
            sources: sources.clone(),
            disk_monitor: options.cleaner.disk_monitor.clone(),
            dialer: options.dialer.clone(),
            heartbeat_lanes: options.shard.heartbeat_lanes.clone(),
            lane_threads: options.shard.lane_threads.clone(),
            tasks: options.tasks.of_node(),
            purging: purging.clone(),
        });
        spawn_scrubber(cell.clone(), peers.clone(), scrub.clone(), scrub_schedule.clone());
        let config = raft_config(&options.cluster_name, options.times, &options.hooks).map_err(io::Error::other)?;
        let known = leadership.clone();
        let is_follower = move || matches!(*known.borrow(), Leadership { leader: Some(_), is_self: false, .. });
        let tail_saver = options.tail_saver();
        let log_store = LogStore::new(
            log.clone(),
            observer.clone(),
            options.append_hook,
            options.guard.clone(),
            scrub.clone(),
            tail_saver.clone(),
            Arc::new(is_follower),
        );
        let state_machine = StateMachine::new(
            options.id,
            options.forks.clone(),
            cell.clone(),
            progress.clone(),
            log_store.clone(),
            options.scheduler.clone(),
            options.hooks.injected_bugs,
        );
        options.tasks.spawn("state-flusher", Some(options.id), state_machine.flusher());
        let apply_pacer = log_store.apply_pacer.clone();
        let shard = options.shard;
        // openraft spawns the task that applies entries on the runtime that builds it.
        let building = Raft::build(options.replica.0, Arc::new(config), PeerFactory(network), log_store, state_machine);
        let raft =
            shard.runtime.spawn(building).await?.map_err(|error| {
                io::Error::other(error.fatal().map_or_else(|| error.to_string(), error_text::fatal))
            })?;
        let (watermarks_tx, watermarks) = watch::channel(Watermarks::default());
        let tracker = ProgressTracker {
            replica: options.replica,
            raft: raft.clone(),
            progress: progress.clone(),
            log_observer: observer,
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
            scheduler: options.scheduler,
            replica: options.replica,
            tasks: options.tasks,
            topology: OnceLock::new(),
            shard,
            raft: ThreadSafe::new(raft),
            is_stopping: AtomicBool::new(false),
            log,
            progress,
            maintenance: Maintenance { cell: cell.clone(), cleaner: options.cleaner, sources, scrub, scrub_schedule },
            cell,
            apply_pacer,
            guard: options.guard,
            lease,
            times: options.times,
            renewals,
            idle_after: options.hooks.idle_after.unwrap_or(heartbeat::IDLE_AFTER),
            election: watch::Sender::new(election),
            may_stand: watch::Sender::new(false),
            suspension: Suspension::default(),
            read_at: Mutex::default(),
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
            peers,
            transferring_leadership: watch::channel(false).0,
            seal: Default::default(),
            tail_saver,
            held_until: watch::Sender::new(None),
            transfer: tokio::sync::Mutex::default(),
            injected_bugs: options.hooks.injected_bugs,
        });
        // This is the only writer.
        let _ = group.peers.group.set(Arc::downgrade(&group));
        // It ends with the Raft core and not with the other tasks, because it must publish that nobody leads.
        let on_shard = group.shard.runtime.enter();
        group.tasks.of_node().spawn_busy("progress-tracker", group.id, Box::pin(tracker.run()));
        drop(on_shard);
        Ok(group)
    }

    /// Runs the Raft core on its shard.
    pub(crate) fn run_core(&self) {
        let _shard = self.shard.runtime.enter();
        // The core would inherit the caller's span, and enter it in every poll.
        tracing::dispatcher::with_default(&tracing::Dispatch::none(), || self.raft.run());
    }

    /// Stops the Raft core. The log and the state stay open.
    pub async fn stop_core(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        // See `core_failure` for a core that has failed.
        let _ = self.raft.try_shutdown().await;
    }

    /// Stops the Raft core and closes the log; everything is flushed when this returns.
    pub async fn close(&self) -> io::Result<()> {
        self.stop_core().await;
        let cell = self.cell.clone();
        let log = self.log.clone();
        let close = move || {
            cell.make_durable()?;
            log.close().map_err(io::Error::other)
        };
        blocking(close).await
    }

    /// Saves the unapplied entries of a replica that its group has removed. Without this, its loss reports stay at "possible".
    pub async fn save_tail(&self) {
        let applied = self.applied().borrow().map(|mark| LogIndex(mark.index));
        if let Err(error) = self.tail_saver.retire(&self.log, applied).await {
            tracing::warn!(broker_group = %self.id, %error, "failed to save the last entries of a replica that has moved away");
        }
    }

    /// Stops a replica that its group has removed. Returns when its log and its state are closed, so that nothing touches its
    /// directory again. That needs all other handles to be dropped.
    pub async fn discard(self: Arc<Self>) {
        self.tasks.end().await;
        self.stop_core().await;
        let broker_group = self.id;
        let cell = self.cell.clone();
        let log = self.log.clone();
        drop(self);
        // Requests in flight still read both. The last handles are dropped on a blocking thread, because closing does I/O.
        until_released(broker_group, || Arc::strong_count(&cell) == 1).await;
        let close_state = move || {
            drop(cell);
            Ok(())
        };
        // Errors no longer matter: the data is deleted.
        let _ = blocking(close_state).await;
        until_released(broker_group, || log.is_last_handle()).await;
        let _ = blocking(move || log.close().map_err(io::Error::other)).await;
    }
}

/// Builds the openraft configuration. `docs/internals/openraft.md` has the rules that it must keep.
pub(crate) fn raft_config(cluster_name: &str, times: RaftTimes, hooks: &Hooks) -> Result<Config, String> {
    let mut config = Config {
        cluster_name: cluster_name.to_owned(),
        // See `heartbeat`.
        heartbeat_interval: times.heartbeat_timeout_ms(),
        enable_heartbeat: false,
        // See `election`. The minimum is the timeout of a vote request, and the maximum is the core's lease.
        enable_elect: false,
        enable_tick: false,
        election_timeout_min: times.election_timeout_min_ms,
        election_timeout_max: times.promise_ms(),
        // A restarted leader would stand at once, also after a power loss.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // The cleaner purges the log and triggers the snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        // A snapshot must not trigger a purge. Only `purge_log` purges, and never past the slowest voter.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX / 2,
        max_payload_entries: 1_024,
        backoff: Some("20ms 50ms 100ms ...500ms".to_owned()),
        ..Config::default()
    };
    if let Some(configure) = hooks.configure {
        configure(&mut config);
    }
    check_raft_config(&config)?;
    config.validate().map_err(|error| error.to_string())
}

/// Rejects settings that can lose acknowledged writes.
pub(crate) fn check_raft_config(config: &Config) -> Result<(), String> {
    if config.enable_leader_restore != Some(false) {
        return Err(
            "enable_leader_restore must be off: with it a restarted leader ignores the power-loss guard".to_owned()
        );
    }
    if config.enable_elect {
        return Err("enable_elect must be off: openraft's timer ignores renewals and the power-loss guard".to_owned());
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
    let entry = RaftEntry { log_id: raft_log_id(0, 0), payload: founding_payload(founders) };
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
