//! Startup: locks the data directory, recovers the broker groups and spawns the node's tasks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use duolog_types::BrokerGroupId;
use parking_lot::Mutex;

use crate::cluster::calls::CallRegistry;
use crate::cluster::guard_release::{self, PeerLogIds};
use crate::cluster::{ClusterOptions, Shared, StartError, context};
use crate::cluster::{
    addresses, bootstrap, clock_monitor, config_check, decommission, group_count, leader_balancer, member_cache,
    rollback,
};
use crate::maintenance::scrubber::Scrubber;
use crate::maintenance::{cleaner, holes};
use crate::model::clock::ClusterClock;
use crate::model::disk_space::DiskMonitor;
use crate::model::drain::Drain;
use crate::model::fitness::Fitness;
use crate::model::identity::Identity;
use crate::model::power_loss_guard::PowerLossGuard;
use crate::node::service;
use crate::raft::group::{GroupOptions, RaftGroup};
use crate::raft::heartbeat;
use crate::raft::shards::Shards;
use crate::storage::cleaning::Cleaner;
use crate::storage::log_store::AppendListener;
use crate::storage::scrub::ScrubOptions;
use crate::storage::state_dir::StateFactory;
use crate::transport::dialer::Dialer;
use crate::transport::hooks::Hooks;
use crate::util::files;
use crate::util::tasks::Tasks;

/// Locks a data directory until the returned file is dropped.
///
/// # Errors
/// Another process holds the lock, or the directory cannot be created or opened.
pub fn lock_data_dir(data_dir: &Path) -> Result<File, StartError> {
    files::create_dir_all(data_dir)
        .map_err(context(format!("cannot create {} (data_dir in node.toml)", data_dir.display())))?;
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

/// Starts the node with the current runtime as its control runtime. Returns its shared state and the lock on its data directory.
pub(crate) async fn start(
    options: ClusterOptions,
    factory: Arc<dyn StateFactory>,
    append_hook: &dyn Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
    hooks: Hooks,
    shards: Shards,
) -> Result<(Arc<Shared>, File), StartError> {
    if !options.nodes.iter().any(|node| node.id == options.node_id) {
        return Err(StartError::NotListed(options.node_id));
    }
    let lock = lock_data_dir(&options.data_dir)?;
    let fitness = Fitness::default();
    // This comes before the first write, which may need the space of the reserve file.
    let disk_monitor = DiskMonitor::open(
        options.disk.clone(),
        options.data_dir.clone(),
        options.disk_free_bytes_min,
        options.broker_groups,
        fitness.clone(),
    );
    let disk_monitor = Arc::new(disk_monitor.map_err(context("failed to check free disk space"))?);
    group_count::check(&options)?;
    let identity = Arc::new(Identity::open(&options.data_dir, &options.cluster_name, options.node_id)?);
    let ids: Vec<BrokerGroupId> = (0..options.broker_groups).map(BrokerGroupId).collect();
    let guard = PowerLossGuard::open(&options.data_dir, &options.boot_id_path, &ids)
        .map_err(context("failed to open the power-loss guard"))?;
    let guard = Arc::new(guard);
    let drain = Drain::open(&options.data_dir).map_err(context("failed to read the drain marker"))?;
    let tasks = Tasks::default();
    tasks.spawn("disk-space-watcher", None, disk_monitor.clone().run());
    let others = options.nodes.iter().filter(|node| node.id != options.node_id);
    let configured = others.map(|node| (node.host.clone(), node.grpc_port)).collect();
    let connector = options.tls.as_ref().map(|tls| tls.connector.clone());
    let dialer = Arc::new(Dialer::new(hooks.clone(), connector, configured));
    let saved_time = clock_monitor::saved_time(&options.data_dir);
    let clock = Arc::new(ClusterClock::new(options.node_id, saved_time, hooks.injected_bugs));
    let node = NodeParts {
        clock: &clock,
        identity: identity.clone(),
        guard: guard.clone(),
        disk_monitor: disk_monitor.clone(),
        hooks: &hooks,
        dialer: &dialer,
        shards: &shards,
    };
    let groups = recover(&options, &ids, node, factory, append_hook, &tasks).await?;
    let had_data = groups.values().any(|group| group.log().vote().is_some() || group.log().last().is_some());
    let shared = Arc::new(Shared {
        clock,
        identity,
        guard,
        drop_received_marks: options.drop_received_marks,
        hooks,
        call_registry: CallRegistry::default(),
        call_connections: Mutex::default(),
        drain,
        fitness,
        balancer_rounds: 0.into(),
        groups,
        started: Instant::now(),
        had_data,
        is_removed: false.into(),
        peer_log_ids: Mutex::new(PeerLogIds::default()),
        dialer,
        probe_replies: Mutex::default(),
        stopping_peers: Mutex::default(),
        tls_mismatches: Mutex::default(),
        disk_monitor,
        tasks: tasks.clone(),
        options,
    });
    let epoch = tokio::time::Instant::now();
    // Start the Raft cores before accepting RPCs.
    for group in shared.groups.values() {
        let on_shard = group.shard.enter();
        group.raft.run();
        drop(on_shard);
        group.spawn("heartbeat", heartbeat::run(group.clone(), epoch, shared.options.times, shared.fitness.clone()));
        let id = Some(group.id());
        tasks.spawn("log-failure-watcher", id, watch_failure(tasks.clone(), group.clone()));
        tasks.spawn("raft-core-watcher", id, watch_core(tasks.clone(), group.clone()));
        tasks.spawn("log-recovery", id, holes::fill(group.clone()));
        tasks.spawn("log-cleaner", id, cleaner::run(group.clone()));
    }
    service::listen(shared.clone()).await?;
    tasks.spawn("clock-monitor", None, clock_monitor::run(shared.clone(), saved_time));
    tasks.spawn("bootstrap", None, bootstrap::run(shared.clone()));
    tasks.spawn("announcement", None, addresses::announce(shared.clone()));
    tasks.spawn("address-updater", None, addresses::update_members(shared.clone()));
    tasks.spawn("removal-watcher", None, decommission::watch(shared.clone()));
    tasks.spawn("config-check", None, config_check::run(shared.clone()));
    tasks.spawn("generations", None, rollback::run(shared.clone()));
    tasks.spawn("guard-release", None, guard_release::run(shared.clone()));
    tasks.spawn("leader-balancer", None, leader_balancer::run(shared.clone()));
    Ok((shared, lock))
}

/// What the broker groups of a node share.
struct NodeParts<'a> {
    identity: Arc<Identity>,
    guard: Arc<PowerLossGuard>,
    disk_monitor: Arc<DiskMonitor>,
    clock: &'a Arc<ClusterClock>,
    hooks: &'a Hooks,
    dialer: &'a Arc<Dialer>,
    shards: &'a Shards,
}

/// Opens all broker groups concurrently, because recovery is I/O-bound.
async fn recover(
    options: &ClusterOptions,
    ids: &[BrokerGroupId],
    node: NodeParts<'_>,
    factory: Arc<dyn StateFactory>,
    append_hook: &dyn Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
    tasks: &Tasks,
) -> Result<BTreeMap<BrokerGroupId, Arc<RaftGroup>>, StartError> {
    let NodeParts { clock, identity, guard, disk_monitor, hooks, dialer, shards } = node;
    let nodes = member_cache::nodes_to_probe(options);
    let cleaning_turn = Arc::default();
    let mut opening = Vec::new();
    for id in ids.iter().copied() {
        let dir = options.data_dir.join("groups").join(id.to_string());
        files::create_dir_all(&dir).map_err(context(format!("failed to create {}", dir.display())))?;
        let group_options = GroupOptions {
            id,
            node_id: options.node_id,
            disk: options.disk.clone(),
            log: options.log.clone(),
            times: options.times,
            cluster_name: options.cluster_name.clone(),
            append_hook: append_hook(id),
            factory: factory.clone(),
            identity: identity.clone(),
            guard: guard.clone(),
            clock: clock.clone(),
            hooks: hooks.clone(),
            dialer: dialer.clone(),
            tasks: tasks.clone(),
            nodes: nodes.clone(),
            scrub: ScrubOptions {
                bytes_per_second: options.scrub.bytes_per_second / u64::from(options.broker_groups.max(1)),
                ..options.scrub
            },
            cleaner: Cleaner::new(options.cleaner, disk_monitor.clone(), Arc::clone(&cleaning_turn)),
            shard: shards.of(id),
        };
        let tasks = tasks.clone();
        let spawn_scrubber = move |state, peers, scrub| {
            tasks.spawn("log-scrubber", Some(id), Scrubber::new(id, state, peers, scrub).run());
        };
        let opened = tokio::spawn(async move {
            let group = RaftGroup::open(&dir, group_options, spawn_scrubber).await;
            group.map_err(context(format!("failed to open broker group {id} in {}", dir.display())))
        });
        opening.push((id, opened));
    }
    let mut groups = BTreeMap::new();
    for (id, opened) in opening {
        let group = opened.await.map_err(|panic| context("log recovery failed")(io::Error::other(panic)))??;
        guard_release::update_election_flag(&group, false);
        groups.insert(id, group);
    }
    Ok(groups)
}

/// Stops the node on the first failed write or flush, which is treated as a power loss.
async fn watch_failure(tasks: Tasks, group: Arc<RaftGroup>) {
    let mut failed = group.progress.failed.clone();
    if let Ok(reason) = failed.wait_for(Option::is_some).await {
        let reason = reason.clone().unwrap_or_default();
        group.guard.mark_io_error();
        tasks.fail(format!("the commit log of broker group {} failed: {reason}", group.id()));
    }
}

/// Stops the node if a Raft core fails, for example on a full disk or a corrupt state.
async fn watch_core(tasks: Tasks, group: Arc<RaftGroup>) {
    if let Some(reason) = group.core_failure().await {
        // This task may see an I/O error before `watch_failure`, and the process exits on the first reason.
        if group.log().failure().is_some() {
            group.guard.mark_io_error();
        }
        tasks.fail(format!("the Raft core of broker group {} has stopped: {reason}", group.id()));
    }
}
