//! Startup: locks the data directory, recovers the replicas and spawns the node's tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use duolog_commit_log::has_segments;
use duolog_node::clock::ClusterClock;
use duolog_node::disk_space::DiskMonitor;
use duolog_node::fitness::Fitness;
use duolog_node::identity::{Identity, IdentityError, NodeFile};
use duolog_node::power_loss_guard::PowerLossGuard;
use duolog_node::{Tasks, files};
use duolog_raft::group::shards::Shards;
use duolog_raft::storage::discarded::DiscardedEntries;
use duolog_raft::storage::fork::{FORK_FILE, Forks};
use duolog_raft::storage::transfers::Throttle;
use duolog_raft::transport::codec::level_from_wire;
use duolog_raft::transport::connector::Incoming;
use duolog_raft::transport::dialer::Dialer;
use duolog_raft::transport::hooks::Hooks;
use duolog_scheduler::Scheduler;
use duolog_types::BrokerGroupId;
use duolog_types::topology::{BROKER_GROUPS_MAX, ReplicaId};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;

use crate::backup::{self, restore};
use crate::control::calls::CallRegistry;
use crate::control::membership::{addresses, bootstrap, config_check, decommission, rollback, set_aside};
use crate::control::peers::discovery;
use crate::control::peers::reports::{self, Reports};
use crate::control::peers::routes::Routes;
use crate::control::placement::drain::Drain;
use crate::control::placement::{leader_balancer, replica_balancer};
use crate::control::{PeerStates, Shared, clock_monitor, flush_monitor, guard_release};
use crate::node::opener::{Opened, Opener};
use crate::node::replicas::Replicas;
use crate::node::service;
use crate::options::{ClusterOptions, PrepareReplica, StartError, context};
use crate::replica_list::{self, ReplicaList};

/// Locks a data directory until the returned file is dropped.
///
/// # Errors
/// Another process holds the lock, or the directory cannot be created or opened.
pub fn lock_data_dir(data_dir: &Path) -> Result<File, StartError> {
    files::create_dir_all(data_dir)
        .map_err(context(format!("cannot create {} (config key data_dir)", data_dir.display())))?;
    let path = data_dir.join("LOCK");
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(context(format!("failed to open {}", path.display())))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => Err(StartError::InUse(data_dir.to_owned())),
        Err(std::fs::TryLockError::Error(source)) => Err(context(format!("failed to lock {}", path.display()))(source)),
    }
}

/// Raises a data directory of feature level 1 or 2, unless a peer still runs at that level. That peer would exit at the first request.
async fn leave_legacy_level(
    options: &ClusterOptions,
    dialer: &Dialer,
    identity: &Identity,
) -> Result<(), IdentityError> {
    if !identity.level().is_legacy() {
        return Ok(());
    }
    for peer in discovery::probe_members(options, dialer).await {
        if identity.get().cluster_id == Some(peer.cluster_id) {
            level_from_wire(peer.stored_level).check_peer(format_args!("node {}", peer.node_id))?;
        }
    }
    identity.raise_level(identity.level().continued())
}

/// A node whose tasks run.
pub(crate) struct Started {
    pub(crate) shared: Arc<Shared>,
    /// The lock on its data directory.
    pub(crate) lock: File,
    pub(crate) call_connections: Incoming,
}

/// Starts the node with the current runtime as its control runtime.
pub(crate) async fn start(
    mut options: ClusterOptions,
    prepare: PrepareReplica,
    hooks: Hooks,
    shards: Shards,
    scheduler: Arc<Scheduler>,
) -> Result<Started, StartError> {
    if !options.nodes.iter().any(|node| node.id == options.node_id) {
        return Err(StartError::NotListed(options.node_id));
    }
    options.bucket = options.bucket.take().map(|bucket| bucket.with_scheduler(scheduler.clone()));
    let lock = lock_data_dir(&options.data_dir)?;
    NodeFile::check_level(&options.data_dir).map_err(IdentityError::from)?;
    let dialer = Arc::new(discovery::dialer(&options, hooks.clone()));
    restore::run(&options, &prepare, &dialer)
        .await
        .map_err(context("failed to restore (config key bucket.restore)"))?;
    let fitness = Fitness::default();
    // This comes before the first write, which may need the space of the reserve file.
    let disk_monitor = DiskMonitor::open(
        options.disk.clone(),
        options.data_dir.clone(),
        options.disk_free_bytes_min,
        std::fs::read_dir(options.data_dir.join("groups")).map_or(1, |dirs| dirs.count() as u64),
        fitness.clone(),
    );
    let disk_monitor = Arc::new(disk_monitor.map_err(context("failed to check free disk space"))?);
    // A new incarnation must not inherit the replicas of another.
    let node_file = options.data_dir.join("node.json");
    if options.data_dir.join(replica_list::FILE).exists() && !node_file.exists() {
        return Err(StartError::Missing(node_file));
    }
    let identity = Arc::new(set_aside::open_identity(&options)?);
    leave_legacy_level(&options, &dialer, &identity).await?;
    let list = ReplicaList::open(&options.data_dir).map_err(context("failed to read the list of replicas"))?;
    let mut listed = list.as_ref().map(ReplicaList::replicas).unwrap_or_default();
    listed.insert(BrokerGroupId::SYSTEM, ReplicaId::system(options.node_id, &identity.get().incarnation.0));
    let ids: Vec<BrokerGroupId> = listed.keys().copied().collect();
    let known = list.as_ref().map(ReplicaList::known_groups).unwrap_or_default();
    check_directories(&options, list.is_some().then_some(&ids[..]), &known)?;
    let forks = Arc::new(Forks::new(options.data_dir.join("groups"), identity.get().incarnation.0, known));
    let guard = PowerLossGuard::open(&options.data_dir, &options.boot_id_path, &ids)
        .map_err(context("failed to open the power-loss guard"))?;
    let guard = Arc::new(guard);
    let drain = Drain::open(&options.data_dir).map_err(context("failed to read the drain marker"))?;
    let tasks = Tasks::default();
    tasks.spawn("disk-space-watcher", None, disk_monitor.clone().run());
    let saved_time = clock_monitor::saved_time(&options.data_dir);
    let clock = Arc::new(ClusterClock::new(options.node_id, saved_time, hooks.injected_bugs));
    let disk = disk_monitor.clone();
    let discarded = Arc::new(DiscardedEntries::open(&options.data_dir, move || disk.room_bytes()));
    tasks.spawn_optional("discarded-expiry", None, discarded.clone().expire(clock.clone()));
    let opener = Opener {
        prepare,
        throttle: Arc::new(Throttle::new(scheduler.clone())),
        cleaning_turns: Arc::new(tokio::sync::Semaphore::new(scheduler.slots())),
        scheduler,
        clock: clock.clone(),
        identity: identity.clone(),
        guard: guard.clone(),
        discarded: discarded.clone(),
        forks: forks.clone(),
        disk_monitor: disk_monitor.clone(),
        hooks: hooks.clone(),
        dialer: dialer.clone(),
        shards: shards.clone(),
        tasks: tasks.clone(),
    };
    let opened = recover(&options, &opener, listed).await?;
    let groups: BTreeMap<_, _> = opened.iter().map(|opened| (opened.group.id(), opened.group.clone())).collect();
    let had_data = groups.values().any(|group| group.log().vote().is_some() || group.log().last().is_some());
    let list = match list {
        Some(list) => list,
        None if had_data => return Err(StartError::Missing(options.data_dir.join(replica_list::FILE))),
        None => ReplicaList::create(&options.data_dir, &BTreeMap::new())
            .map_err(context("failed to write the list of replicas"))?,
    };
    let shared = Arc::new(Shared {
        clock,
        identity,
        guard,
        forks,
        discarded,
        seal_holds: Mutex::default(),
        call_registry: CallRegistry::default(),
        drain,
        fitness,
        backup_turns: Arc::new(Semaphore::new(backup::TRANSFERS_MAX)),
        balancer_rounds: 0.into(),
        balancer: Mutex::default(),
        system: groups[&BrokerGroupId::SYSTEM].clone(),
        groups: RwLock::new(groups),
        is_closed: false.into(),
        started: Instant::now(),
        had_data,
        is_removed: false.into(),
        peers: PeerStates::default(),
        dialer,
        routes: Routes::default(),
        reports: Reports::default(),
        disk_monitor,
        tasks: tasks.clone(),
        options,
    });
    let epoch = tokio::time::Instant::now();
    // Start the Raft cores before accepting RPCs.
    opened.into_iter().for_each(|opened| opened.launch(&shared, epoch));
    let call_connections = service::listen(shared.clone(), &hooks, shards).await?;
    tasks.spawn("liveness-probe", None, reports::run(shared.clone()));
    tasks.spawn("replicas", None, Arc::new(Replicas { shared: shared.clone(), opener, list, epoch }).run());
    tasks.spawn("clock-monitor", None, clock_monitor::run(shared.clone(), saved_time));
    tasks.spawn("flush-monitor", None, flush_monitor::run(shared.clone()));
    tasks.spawn("bootstrap", None, bootstrap::run(shared.clone(), hooks.skip_founding_delay));
    tasks.spawn("announcement", None, addresses::announce(shared.clone()));
    tasks.spawn("address-updater", None, addresses::update_members(shared.clone()));
    tasks.spawn("removal-watcher", None, decommission::watch(shared.clone()));
    tasks.spawn_optional("config-check", None, config_check::run(shared.clone()));
    tasks.spawn("generations", None, rollback::run(shared.clone()));
    tasks.spawn_optional("set-aside", None, set_aside::delete_after_refill(shared.clone()));
    tasks.spawn("guard-release", None, guard_release::run(shared.clone()));
    tasks.spawn_optional("replica-balancer", None, replica_balancer::run(shared.clone()));
    tasks.spawn_optional("leader-balancer", None, leader_balancer::run(shared.clone()));
    Ok(Started { shared, lock, call_connections })
}

/// Checks that each listed replica has its log, and deletes what a crash has left of others. `None` if there is no list yet.
fn check_directories(
    options: &ClusterOptions,
    listed: Option<&[BrokerGroupId]>,
    known: &BTreeSet<BrokerGroupId>,
) -> Result<(), StartError> {
    for id in (0..BROKER_GROUPS_MAX).map(BrokerGroupId) {
        let dir = options.group_dir(id);
        let failed = |what: &str| context(format!("failed to {what} {}", dir.display()));
        match listed.map(|listed| listed.contains(&id)) {
            Some(true) => {
                let log_dir = dir.join("log");
                if !has_segments(&*options.disk, &log_dir).map_err(io::Error::other).map_err(failed("read"))? {
                    return Err(StartError::Missing(log_dir));
                }
            }
            // The parent may have passed the split, and would not fork again.
            Some(false) if !known.contains(&id) && dir.join(FORK_FILE).try_exists().map_err(failed("read"))? => {}
            Some(false) => replica_list::remove_files(options, id).map_err(failed("delete"))?,
            None if id.is_system() || !dir.exists() => {}
            None => return Err(StartError::Missing(options.data_dir.join(replica_list::FILE))),
        }
    }
    Ok(())
}

/// Opens the replicas concurrently, because recovery is I/O-bound.
async fn recover(
    options: &ClusterOptions,
    opener: &Opener,
    listed: BTreeMap<BrokerGroupId, ReplicaId>,
) -> Result<Vec<Opened>, StartError> {
    let spawn = |(id, replica)| (id, tokio::spawn(opener.open(options, id, replica, BTreeMap::new(), None)));
    let opening: Vec<_> = listed.into_iter().map(spawn).collect();
    let mut all = Vec::new();
    for (id, opened) in opening {
        let opened = opened.await.map_err(|panic| context("log recovery failed")(io::Error::other(panic)))?;
        all.push(
            opened
                .map_err(context(format!("failed to open broker group {id} in {}", options.group_dir(id).display())))?,
        );
    }
    Ok(all)
}
