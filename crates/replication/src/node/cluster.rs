//! The public handle to the replication layer of one node.
//!
//! Its futures are boxed, so that other crates do not compile openraft and the gRPC client again (ADR 0040).

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_types::{BrokerGroupId, FlushPolicy, LogIndex, NodeId, Term};
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use crate::admin::{self, GroupStatus};
use crate::cluster::calls::Calls;
use crate::cluster::{ClusterOptions, Shared, StartError, context, leader_balancer, rollback, stop_notice};
use crate::model::clock::ClusterClock;
use crate::model::disk_space::{DiskSpace, DiskState};
use crate::model::fitness::Fitness;
use crate::model::identity::Identity;
use crate::model::power_loss_guard::PowerLossGuard;
use crate::model::type_config::{CommandResponse, Member};
use crate::node::{service, start};
use crate::raft::group::{ProposeError, RaftGroup};
use crate::raft::shards::Shards;
use crate::storage::log_store::AppendListener;
use crate::storage::state_dir::StateFactory;
use crate::transport::codec;
use crate::transport::hooks::Hooks;
use crate::util::tasks::Tasks;
use crate::util::thread_safe::ThreadSafe;

/// A member's response to a liveness probe.
#[derive(Debug, Clone, Copy)]
pub struct PeerStatus {
    /// The state of its disk.
    pub disk: DiskState,
    /// Whether it is drained or stopping.
    pub avoids_leadership: bool,
    /// Whether its shutdown has started.
    pub is_stopping: bool,
}

/// The replication layer of one node.
pub struct Cluster {
    pub(crate) shared: ThreadSafe<Arc<Shared>>,
    calls: Calls,
    /// The control runtime, and then those of the shards. Empty in a simulation, and after a stop.
    runtimes: Mutex<Vec<Runtime>>,
    _lock: File,
}

impl Cluster {
    /// Recovers every broker group and starts Raft. Blocks during log recovery.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        options: ClusterOptions,
        factory: Arc<dyn StateFactory>,
        append_hook: &dyn Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
    ) -> Result<Self, StartError> {
        Self::start_with(options, factory, append_hook, Hooks::default())
    }

    /// As [`Cluster::start`], for the tests.
    ///
    /// # Errors
    /// See [`StartError`].
    #[doc(hidden)]
    pub fn start_with(
        options: ClusterOptions,
        factory: Arc<dyn StateFactory>,
        append_hook: &dyn Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
        hooks: Hooks,
    ) -> Result<Self, StartError> {
        let failed = || context("failed to start the Raft threads");
        let control = Builder::new_multi_thread().worker_threads(2).thread_name("control").enable_all().build();
        let control = control.map_err(failed())?;
        let mut runtimes = Shards::start_runtimes(options.broker_groups).map_err(failed())?;
        let shards = Shards::on(runtimes.iter().map(|runtime| runtime.handle().clone()));
        let (shared, lock) = control.block_on(start::start(options, factory, append_hook, hooks, shards))?;
        runtimes.insert(0, control);
        let shared = ThreadSafe::new(shared);
        Ok(Self { calls: Calls(shared.clone()), shared, runtimes: Mutex::new(runtimes), _lock: lock })
    }

    /// Like [`Cluster::start`], but on the caller's runtime, for single-threaded simulations.
    ///
    /// # Errors
    /// See [`StartError`].
    #[cfg(feature = "test-util")]
    pub fn join_here(
        options: ClusterOptions,
        factory: Arc<dyn StateFactory>,
        append_hook: &dyn Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
        hooks: Hooks,
    ) -> futures_util::future::LocalBoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async {
            let (shared, lock) =
                start::start(options, factory, append_hook, hooks, Shards::on([tokio::runtime::Handle::current()]))
                    .await?;
            let shared = ThreadSafe::new(shared);
            Ok(Self { calls: Calls(shared.clone()), shared, runtimes: Mutex::default(), _lock: lock })
        })
    }

    pub(crate) fn take_runtimes(&self) -> Vec<Runtime> {
        std::mem::take(&mut self.runtimes.lock())
    }

    /// The node's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    /// The latest disk usage of the data directory.
    #[must_use]
    pub fn disk_space(&self) -> DiskSpace {
        self.shared.disk_space()
    }

    /// The cluster clock.
    #[must_use]
    pub fn clock(&self) -> &ClusterClock {
        &self.shared.clock
    }

    /// The power-loss guard.
    #[must_use]
    pub fn guard(&self) -> &PowerLossGuard {
        &self.shared.guard
    }

    /// Describes each peer whose TLS settings do not match this node's.
    #[must_use]
    pub fn tls_mismatches(&self) -> Vec<String> {
        self.shared.tls_mismatches.lock().values().cloned().collect()
    }

    /// Whether this node is fit to lead, and why not.
    #[must_use]
    pub fn fitness(&self) -> &Fitness {
        &self.shared.fitness
    }

    /// Whether the node is drained.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.shared.drain.is_on()
    }

    /// Every broker group of this node, by id.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<RaftGroup>> {
        self.shared.groups.values()
    }

    /// A broker group.
    #[must_use]
    pub fn group(&self, id: BrokerGroupId) -> Option<&Arc<RaftGroup>> {
        self.shared.groups.get(&id)
    }

    /// The supervisor of the node's long-lived tasks.
    #[must_use]
    pub fn tasks(&self) -> &Tasks {
        &self.shared.tasks
    }

    /// Watches for a fatal error, such as a disk failure, a panic of a task or an identity that the cluster rejects.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.shared.tasks.fatal()
    }

    /// Whether this node was removed while it ran as a member. [`Cluster::fatal`] then reports a planned end.
    #[must_use]
    pub fn has_left(&self) -> bool {
        self.shared.is_removed.load(Ordering::Acquire) && self.groups().any(|group| group.has_caught_up())
    }

    /// Proposes a command to the leader of a broker group. Retries until the leader has applied it or `deadline`
    /// passes.
    ///
    /// # Errors
    /// [`ProposeError::Unknown`] when the outcome is not known by the deadline.
    pub fn propose(
        &self,
        group: BrokerGroupId,
        command: Bytes,
        flush: FlushPolicy,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(LogIndex, CommandResponse), ProposeError>> {
        Box::pin(self.shared.propose(group, command, flush, deadline))
    }

    /// The handle for calls between nodes.
    #[must_use]
    pub fn calls(&self) -> &Calls {
        &self.calls
    }

    /// Serves calls on the current runtime, until the node stops or that runtime is dropped.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn serve_calls(&self) {
        admin::register(&self.calls);
        service::spawn_call_server(&self.shared);
    }

    /// The members of any broker group. A node that waits to join knows none.
    #[must_use]
    pub fn members(&self) -> BTreeMap<NodeId, Member> {
        self.groups().flat_map(|group| group.members()).map(|view| (view.node_id, view.member)).collect()
    }

    /// This node as a member.
    #[must_use]
    pub fn own_member(&self) -> Member {
        self.shared.own_member()
    }

    /// Whether clients still get the addresses that this node had before its restart.
    #[must_use]
    pub fn has_unpublished_addresses(&self) -> bool {
        self.shared.known_member(self.shared.node_id()).is_some_and(|known| known != self.own_member())
    }

    /// Queries the leader of a broker group for its term and last log index. `None` unless a leader with a valid lease
    /// responds.
    pub fn leader_last(&self, group: BrokerGroupId) -> BoxFuture<'_, Option<(Term, LogIndex)>> {
        Box::pin(async move { self.shared.leader_last(self.group(group)?).await })
    }

    /// Returns the reachable members of the system group.
    pub fn reachable(&self) -> BoxFuture<'_, BTreeMap<NodeId, PeerStatus>> {
        Box::pin(async move {
            let Some(group) = self.shared.group(BrokerGroupId::SYSTEM) else { return BTreeMap::new() };
            let shared = &self.shared;
            let requested = group.members().into_iter().map(|view| async move {
                // A response from before the notice must not cancel it.
                let had_announced_stop = shared.stopping_peers.lock().contains(&view.node_id);
                let response = shared.query_status(BrokerGroupId::SYSTEM, view.node_id, &view.member).await;
                if had_announced_stop && response.as_ref().is_some_and(|status| !status.stopping) {
                    shared.stopping_peers.lock().remove(&view.node_id);
                }
                response.map(|status| {
                    let disk = codec::disk_from_wire(status.disk());
                    (view.node_id, PeerStatus { disk, avoids_leadership: status.drained, is_stopping: status.stopping })
                })
            });
            join_all(requested).await.into_iter().flatten().collect()
        })
    }

    /// Whether a peer has announced a clean shutdown, and [`Cluster::reachable`] has not seen it running since.
    #[must_use]
    pub fn has_announced_stop(&self, node: NodeId) -> bool {
        self.shared.stopping_peers.lock().contains(&node)
    }

    /// Transfers leadership of all groups to other ready nodes. Called before a planned shutdown, while clients can
    /// still be redirected to the new leaders.
    pub fn transfer_leaderships(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shared.drain.stop();
            leader_balancer::transfer_all_leaderships(&self.shared).await;
        })
    }

    /// Whether shutdown has started.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.shared.drain.is_stopping()
    }

    /// Queries every replica of a broker group for its status. `None` if this node has no such group.
    pub fn group_status(&self, group: BrokerGroupId) -> BoxFuture<'_, Option<GroupStatus>> {
        Box::pin(async move { Some(admin::group_status(&self.shared, self.group(group)?).await) })
    }

    /// Transfers leadership, flushes all data and records a clean shutdown. Blocks. A second call does nothing.
    ///
    /// # Errors
    /// A flush failed. The next start is treated as a start after a crash.
    pub fn stop(&self) -> io::Result<()> {
        let result = self.close();
        self.take_runtimes().into_iter().for_each(|runtime| runtime.shutdown_timeout(Duration::from_secs(2)));
        result
    }

    /// Like [`Cluster::stop`], but leaves the threads running, for a process that is about to exit. Call it at most once.
    ///
    /// # Errors
    /// A flush failed.
    pub fn close(&self) -> io::Result<()> {
        let Some(runtime) = self.runtimes.lock().first().map(|runtime| runtime.handle().clone()) else { return Ok(()) };
        self.shared.drain.stop();
        runtime.block_on(stop_notice::send(&self.shared));
        runtime.block_on(self.stop_here())
    }

    /// Like [`Cluster::stop`], but on the caller's runtime, for simulations. The tasks end with that runtime.
    ///
    /// # Errors
    /// A flush failed.
    #[doc(hidden)]
    pub fn stop_here(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.shared.drain.stop();
            leader_balancer::transfer_all_leaderships(&self.shared).await;
            rollback::finish(&self.shared).await;
            for group in self.shared.groups.values() {
                group.close().await?;
            }
            self.shared.guard.mark_clean()
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.take_runtimes().into_iter().for_each(Runtime::shutdown_background);
    }
}
