//! Opens a replica and starts its tasks, at startup and while the node runs.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use duolog_types::BrokerGroupId;
use duolog_types::topology::ReplicaId;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::cluster::{ClusterOptions, Shared, guard_release, member_cache, mover, routes};
use crate::maintenance::scrubber::Scrubber;
use crate::maintenance::{cleaner, holes};
use crate::model::clock::ClusterClock;
use crate::model::disk_space::DiskMonitor;
use crate::model::identity::Identity;
use crate::model::power_loss_guard::PowerLossGuard;
use crate::model::transfers::Throttle;
use crate::model::type_config::Member;
use crate::raft::group::{GroupOptions, RaftGroup};
use crate::raft::heartbeat;
use crate::raft::shards::Shards;
use crate::storage::cleaning::Cleaner;
use crate::storage::log_store::AppendListener;
use crate::storage::state_dir::StateFactory;
use crate::transport::dialer::Dialer;
use crate::transport::hooks::Hooks;
use crate::util::blocking::blocking;
use crate::util::files;
use crate::util::tasks::Tasks;

/// What the layer above contributes to one replica.
pub struct ReplicaParts {
    /// Opens its state. The replica owns the state, so the state must not own the replica.
    pub factory: Arc<dyn StateFactory>,
    /// Sees the entries that are appended to its log.
    pub append_hook: Arc<dyn AppendListener>,
    /// Gets the open replica before its Raft core runs. Drop the handle when [`RaftGroup::tasks`] end: the files of a
    /// replica are deleted only after its last handle is gone.
    pub on_open: Box<dyn FnOnce(Arc<RaftGroup>) + Send>,
}

/// Called for every attempt to open a replica. A broker group may leave the node and return.
pub type PrepareReplica = Box<dyn Fn(BrokerGroupId) -> ReplicaParts + Send + Sync>;

/// What the replicas of a node share.
pub(super) struct Opener {
    pub(super) prepare: PrepareReplica,
    pub(super) identity: Arc<Identity>,
    pub(super) guard: Arc<PowerLossGuard>,
    pub(super) disk_monitor: Arc<DiskMonitor>,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) hooks: Hooks,
    pub(super) dialer: Arc<Dialer>,
    pub(super) shards: Shards,
    pub(super) tasks: Tasks,
    pub(super) throttle: Arc<Throttle>,
    pub(super) cleaning_turn: Arc<tokio::sync::Mutex<()>>,
}

/// An open replica whose Raft core does not run yet.
pub(super) struct Opened {
    pub(super) group: Arc<RaftGroup>,
    on_open: Box<dyn FnOnce(Arc<RaftGroup>) + Send>,
}

impl Opener {
    /// Recovers a replica, or creates its files. See [`GroupOptions::founders`].
    pub(super) fn open(
        &self,
        options: &ClusterOptions,
        id: BrokerGroupId,
        replica: ReplicaId,
        founders: BTreeMap<ReplicaId, Member>,
    ) -> BoxFuture<'static, io::Result<Opened>> {
        let ReplicaParts { factory, append_hook, on_open } = (self.prepare)(id);
        let (dir, tasks) = (options.group_dir(id), self.tasks.scope());
        let group_options = GroupOptions {
            id,
            replica,
            founders,
            node_id: options.node_id,
            disk: options.disk.clone(),
            log: options.log.clone(),
            times: options.times,
            cluster_name: options.cluster_name.clone(),
            append_hook,
            factory,
            identity: self.identity.clone(),
            guard: self.guard.clone(),
            clock: self.clock.clone(),
            hooks: self.hooks.clone(),
            dialer: self.dialer.clone(),
            tasks: tasks.clone(),
            nodes: member_cache::nodes_to_probe(options),
            scrub: options.scrub,
            cleaner: Cleaner::new(options.cleaner, self.disk_monitor.clone(), self.cleaning_turn.clone()),
            throttle: self.throttle.clone(),
            shard: self.shards.of(id),
        };
        Box::pin(async move {
            let created = dir.clone();
            blocking(move || files::create_dir_all(&created)).await?;
            let spawn_scrubber = |state, peers, scrub| {
                tasks.spawn("log-scrubber", Some(id), Scrubber::new(id, state, peers, scrub).run());
            };
            let opened = RaftGroup::open(&dir, group_options, spawn_scrubber).await;
            if opened.is_err() {
                tasks.end().await;
            }
            let group = opened?;
            guard_release::update_election_flag(&group, false);
            Ok(Opened { group, on_open })
        })
    }
}

impl Opened {
    /// Starts the Raft core and the replica's tasks. The replicas of a node share `epoch`: see [`heartbeat::run`].
    pub(super) fn launch(self, shared: &Arc<Shared>, epoch: Instant) {
        let Self { group, on_open } = self;
        group.topology.get_or_init(|| shared.watch_topology());
        group.transfers.throttle.topology.get_or_init(|| shared.watch_topology());
        on_open(group.clone());
        let on_shard = group.shard.enter();
        group.raft.run();
        drop(on_shard);
        shared.set_group(group.id(), Some(group.clone()));
        group.spawn("heartbeat", heartbeat::run(group.clone(), epoch, shared.options.times, shared.fitness.clone()));
        let (tasks, id) = (group.tasks(), Some(group.id()));
        tasks.spawn("log-failure-watcher", id, watch_failure(group.clone()));
        tasks.spawn("raft-core-watcher", id, watch_core(group.clone()));
        tasks.spawn("log-recovery", id, holes::fill(group.clone()));
        tasks.spawn("log-cleaner", id, cleaner::run(group.clone()));
        tasks.spawn("replica-mover", id, mover::run(shared.clone(), group.clone()));
        tasks.spawn("leader-announcer", id, routes::announce(shared.clone(), group.clone()));
    }
}

/// Stops the node on the first failed write or flush, which is treated as a power loss.
async fn watch_failure(group: Arc<RaftGroup>) {
    let mut failed = group.progress.failed.clone();
    if let Ok(reason) = failed.wait_for(Option::is_some).await {
        let reason = reason.clone().unwrap_or_default();
        group.guard.mark_io_error();
        group.fail(format!("the commit log of broker group {} failed: {reason}", group.id()));
    }
}

/// Stops the node if a Raft core fails, for example on a full disk or a corrupt state.
async fn watch_core(group: Arc<RaftGroup>) {
    if let Some(reason) = group.core_failure().await {
        // This task may see an I/O error before `watch_failure`, and the process exits on the first reason.
        if group.log().failure().is_some() {
            group.guard.mark_io_error();
        }
        group.fail(format!("the Raft core of broker group {} has stopped: {reason}", group.id()));
    }
}
