//! Opens a replica and starts its tasks, at startup and while the node runs.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use duolog_node::clock::ClusterClock;
use duolog_node::disk_space::DiskMonitor;
use duolog_node::identity::Identity;
use duolog_node::power_loss_guard::PowerLossGuard;
use duolog_node::{Tasks, blocking, files};
use duolog_raft::group::RaftGroup;
use duolog_raft::group::open::GroupOptions;
use duolog_raft::group::shards::Shards;
use duolog_raft::lifecycle;
use duolog_raft::storage::cleaning::Cleaner;
use duolog_raft::storage::discarded::DiscardedEntries;
use duolog_raft::storage::fork::{Fork, Forks};
use duolog_raft::storage::transfers::Throttle;
use duolog_raft::transport::dialer::Dialer;
use duolog_raft::transport::hooks::Hooks;
use duolog_raft::types::type_config::Member;
use duolog_scheduler::Scheduler;
use duolog_types::BrokerGroupId;
use duolog_types::topology::ReplicaId;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::control::Shared;
use crate::control::membership::member_cache;
use crate::control::peers::routes;
use crate::control::placement::mover;
use crate::options::{ClusterOptions, PrepareReplica, ReplicaParts};

/// What the replicas of a node share.
pub(super) struct Opener {
    pub(super) prepare: PrepareReplica,
    pub(super) identity: Arc<Identity>,
    pub(super) guard: Arc<PowerLossGuard>,
    pub(super) discarded: Arc<DiscardedEntries>,
    pub(super) forks: Arc<Forks>,
    pub(super) disk_monitor: Arc<DiskMonitor>,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) hooks: Hooks,
    pub(super) dialer: Arc<Dialer>,
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) shards: Shards,
    pub(super) tasks: Tasks,
    pub(super) throttle: Arc<Throttle>,
    pub(super) cleaning_turns: Arc<tokio::sync::Semaphore>,
}

/// An open replica whose Raft core does not run yet.
pub(super) struct Opened {
    pub(super) group: Arc<RaftGroup>,
    on_open: Box<dyn FnOnce(Arc<RaftGroup>) + Send>,
}

impl Opener {
    /// Recovers a replica, or creates its files. See [`GroupOptions::founders`] and [`GroupOptions::fork`].
    pub(super) fn open(
        &self,
        options: &ClusterOptions,
        id: BrokerGroupId,
        replica: ReplicaId,
        founders: BTreeMap<ReplicaId, Member>,
        fork: Option<Fork>,
    ) -> BoxFuture<'static, io::Result<Opened>> {
        let ReplicaParts { factory, append_hook, on_open } = (self.prepare)(id);
        let dir = options.group_dir(id);
        let tasks = self.tasks.scope();
        let group_options = GroupOptions {
            id,
            replica,
            founders,
            fork,
            forks: self.forks.clone(),
            node_id: options.node_id,
            disk: options.disk.clone(),
            log: options.log.clone(),
            times: options.times,
            cluster_name: options.cluster_name.clone(),
            append_hook,
            factory,
            identity: self.identity.clone(),
            discarded: self.discarded.clone(),
            guard: self.guard.clone(),
            clock: self.clock.clone(),
            scheduler: self.scheduler.clone(),
            hooks: self.hooks.clone(),
            dialer: self.dialer.clone(),
            tasks,
            nodes: member_cache::nodes_to_probe(options),
            scrub: options.scrub,
            cleaner: Cleaner::new(options.cleaner, self.disk_monitor.clone(), self.cleaning_turns.clone()),
            throttle: self.throttle.clone(),
            shard: self.shards.assign(id),
        };
        Box::pin(async move {
            let created = dir.clone();
            blocking(move || files::create_dir_all(&created)).await?;
            let group = lifecycle::open(&dir, group_options).await?;
            group.allow_elections(true);
            Ok(Opened { group, on_open })
        })
    }
}

impl Opened {
    /// Starts the Raft core and the replica's tasks. The replicas of a node share `epoch`: see [`lifecycle::start_tasks`].
    pub(super) fn launch(self, shared: &Arc<Shared>, epoch: Instant) {
        let Self { group, on_open } = self;
        lifecycle::start_core(&group, shared.watch_topology(), on_open);
        shared.set_group(group.id(), Some(group.clone()));
        let node = shared.clone();
        let is_fit = move || node.fitness.is_fit() && !node.drain.avoids_leadership();
        lifecycle::start_tasks(&group, epoch, Box::new(is_fit));
        let tasks = group.tasks();
        let id = Some(group.id());
        tasks.spawn_optional("replica-mover", id, mover::run(shared.clone(), group.clone()));
        tasks.spawn("leader-announcer", id, routes::announce(shared.clone(), group.clone()));
    }
}
