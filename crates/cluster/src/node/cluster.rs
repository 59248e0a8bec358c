//! The public handle to the replication layer of one node.
//!
//! Its futures are boxed, so that other crates do not compile openraft and the gRPC client again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_bucket::{Bucket, Objects};
use duolog_node::clock::ClusterClock;
use duolog_node::disk_space::DiskSpace;
use duolog_node::fitness::Fitness;
use duolog_node::identity::Identity;
use duolog_node::power_loss_guard::PowerLossGuard;
use duolog_node::{Tasks, ThreadSafe};
use duolog_raft::group::RaftGroup;
use duolog_raft::group::proposals::ProposeError;
use duolog_raft::group::shards::Shards;
use duolog_raft::storage::discarded::DiscardedEntries;
use duolog_raft::transport::append_lane::BUSY_BYTES;
use duolog_raft::transport::connector::Incoming;
use duolog_raft::transport::hooks::Hooks;
use duolog_raft::types::type_config::{CommandResponse, Member};
use duolog_scheduler::Scheduler;
use duolog_types::split::SplitReason;
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, FeatureLevel, FlushPolicy, LogIndex, NodeId, Term, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use crate::admin::{self, AdminError, GroupStatus};
use crate::backup::{self, BackupRequest, Progress};
use crate::control::Shared;
use crate::control::calls::Calls;
use crate::control::membership::rollback;
use crate::control::peers::leader_table::GroupRoute;
use crate::control::peers::reports::NodeReport;
use crate::control::peers::stop_notice;
use crate::control::placement::leader_balancer;
use crate::node::{service, start};
use crate::options::{ClusterOptions, PrepareReplica, StartError, context};

/// How long a stop waits for the blocking tasks of each runtime.
const STOP_WAIT: Duration = Duration::from_secs(2);

/// The replication layer of one node.
pub struct Cluster {
    pub(crate) shared: ThreadSafe<Arc<Shared>>,
    calls: Calls,
    /// The connections that carry calls, until the call server takes them.
    call_connections: Mutex<Option<Incoming>>,
    /// The control runtime. `None` in a simulation, and after a stop.
    control: Mutex<Option<Runtime>>,
    shards: ThreadSafe<Shards>,
    _lock: File,
}

impl Cluster {
    /// Recovers the node's replicas and starts Raft. Blocks during log recovery.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(options: ClusterOptions, prepare: PrepareReplica) -> Result<Self, StartError> {
        Self::start_with(options, prepare, Hooks::default())
    }

    /// As [`Cluster::start`], for the tests.
    ///
    /// # Errors
    /// See [`StartError`].
    #[doc(hidden)]
    pub fn start_with(options: ClusterOptions, prepare: PrepareReplica, hooks: Hooks) -> Result<Self, StartError> {
        let failed = || context("failed to start the Raft threads");
        let control = Builder::new_multi_thread().worker_threads(2).thread_name("control").enable_all().build();
        let control = control.map_err(failed())?;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let scheduler = Arc::new(Scheduler::new(cores));
        // The clients and the logs need the other half.
        let shards_max = options.shards_max.unwrap_or(cores / 2);
        let shards = Shards::start(shards_max, options.busy_lane_bytes.unwrap_or(BUSY_BYTES)).map_err(failed())?;
        let started = control.block_on(start::start(options, prepare, hooks, shards.clone(), scheduler));
        let started = started.inspect_err(|_| shards.shut_down(STOP_WAIT))?;
        Ok(Self::new(started, Some(control), shards))
    }

    /// Like [`Cluster::start`], but on the caller's runtime, for single-threaded simulations.
    ///
    /// # Errors
    /// See [`StartError`].
    #[cfg(feature = "test-util")]
    pub fn join_here(
        options: ClusterOptions,
        prepare: PrepareReplica,
        hooks: Hooks,
    ) -> futures_util::future::LocalBoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async {
            let shards = Shards::on(tokio::runtime::Handle::current());
            let started = start::start(options, prepare, hooks, shards.clone(), Arc::default()).await?;
            Ok(Self::new(started, None, shards))
        })
    }

    fn new(
        start::Started { shared, lock, call_connections }: start::Started,
        control: Option<Runtime>,
        shards: Shards,
    ) -> Self {
        let shared = ThreadSafe::new(shared);
        let call_connections = Mutex::new(Some(call_connections));
        Self {
            calls: Calls(shared.clone()),
            shared,
            call_connections,
            control: Mutex::new(control),
            shards: ThreadSafe::new(shards),
            _lock: lock,
        }
    }

    /// Drops all tasks, and waits for each runtime up to `wait_max`.
    pub(crate) fn shut_down_runtimes(&self, wait_max: Duration) {
        let control = self.control.lock().take();
        control.into_iter().for_each(|runtime| runtime.shutdown_timeout(wait_max));
        self.shards.shut_down(wait_max);
    }

    /// See [`Shards::busy_times`].
    #[must_use]
    pub fn shard_busy_times(&self) -> Vec<Duration> {
        self.shards.busy_times()
    }

    /// The topology as this node has applied it. It may be old or empty after a restart.
    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        self.shared.topology()
    }

    /// [`RaftGroup::feature_level`], also for a group without a local replica.
    #[must_use]
    pub fn feature_level(&self, group: BrokerGroupId) -> FeatureLevel {
        self.group(group).as_ref().unwrap_or(self.system()).feature_level()
    }

    /// Watches [`Cluster::topology`].
    #[must_use]
    pub fn watch_topology(&self) -> watch::Receiver<Arc<Topology>> {
        self.shared.watch_topology()
    }

    /// The balancer's moves and alerts; `None` unless this node leads the system group.
    #[must_use]
    pub fn balance(&self) -> Option<admin::BalanceReport> {
        self.shared.system().current_leadership().is_self.then(|| self.shared.balance_of(&self.topology()))
    }

    /// The balancer's view of splits; `None` unless this node leads the system group.
    #[must_use]
    pub fn split_status(&self) -> Option<admin::SplitStatus> {
        self.shared.system().current_leadership().is_self.then(|| self.shared.splits_of(&self.topology()))
    }

    /// Tells the balancer which groups have partitions to divide, and why measured groups did not split.
    /// The caller must begin the splits that become due.
    pub fn set_splittable(&self, groups: BTreeSet<BrokerGroupId>, obstacles: BTreeMap<BrokerGroupId, &'static str>) {
        let mut seen = self.shared.balancer.lock();
        seen.splittable = groups;
        seen.split_obstacles = obstacles;
    }

    /// Checks that the nodes and the topology allow a split now. Returns the id that the child would get.
    ///
    /// # Errors
    /// `Rejected` has the cause and the remedy. `Unavailable` without a quorum of the system group.
    pub fn check_split(&self, parent: BrokerGroupId) -> BoxFuture<'_, Result<BrokerGroupId, AdminError>> {
        Box::pin(admin::split::check(&self.shared, parent))
    }

    /// Commits the intent to give these partitions to a new group, and returns its id. It does not wait for the split.
    /// `planned_version` is the topology's version from before the group was measured. Another version fails with `Busy`.
    ///
    /// # Errors
    /// Those of [`Self::check_split`]. `Rejected` if an automatic split is not due. After `TimedOut`, the split may have begun.
    pub fn begin_split(
        &self,
        parent: BrokerGroupId,
        partitions: Vec<TopicPartition>,
        reason: SplitReason,
        planned_version: Option<u64>,
    ) -> BoxFuture<'_, Result<BrokerGroupId, AdminError>> {
        Box::pin(admin::split::begin(&self.shared, &self.calls, parent, partitions, reason, planned_version))
    }

    /// Uploads a backup of the whole cluster, except its summary: see [`backup::publish`].
    ///
    /// # Errors
    /// The bucket or a replica failed, a broker group has no leader, or uncommitted entries changed during the backup.
    ///
    /// # Cancel safety
    /// Dropping the future stops the uploads on all nodes. What they have uploaded is garbage.
    pub fn write_backup(
        &self,
        request: BackupRequest,
        progress: Arc<Progress>,
    ) -> BoxFuture<'_, io::Result<backup::WrittenBackup>> {
        Box::pin(async move { backup::write(&self.shared, request, &progress).await })
    }

    /// Lets the replicas of a parent prepare their forks, for at most a few seconds. The split does not depend on it.
    pub fn prepare_split(&self, parent: BrokerGroupId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(intent) = self.topology().splits.intent.clone().filter(|intent| intent.parent == parent) else {
                return;
            };
            let mut nodes: Vec<NodeId> = intent.placement.replicas.iter().map(|replica| replica.node()).collect();
            nodes.retain(|node| !self.shared.reports.silent.borrow().contains(node));
            for reason in self.calls.call_each(nodes, admin::prepare_fork::PrepareFork(intent)).await.warnings {
                tracing::info!(broker_group = %parent, reason, "a replica has not prepared its fork");
            }
        })
    }

    /// The node's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    /// The bucket for backups and tiered storage, if this node has one.
    #[must_use]
    pub fn bucket(&self) -> Option<&Bucket> {
        self.shared.options.bucket.as_ref()
    }

    /// Whether this node's config names a restore.
    #[must_use]
    pub fn is_configured_to_restore(&self) -> bool {
        self.shared.options.restore.is_some()
    }

    /// This cluster's objects; `None` without a bucket, or before the cluster has an id.
    #[must_use]
    pub fn objects(&self) -> Option<Objects> {
        self.shared.objects()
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

    /// The entries that the replicas of this node have dropped.
    #[must_use]
    pub fn discarded(&self) -> &DiscardedEntries {
        &self.shared.discarded
    }

    /// The power-loss guard.
    #[must_use]
    pub fn guard(&self) -> &PowerLossGuard {
        &self.shared.guard
    }

    /// Describes each peer whose TLS settings do not match this node's.
    #[must_use]
    pub fn tls_mismatches(&self) -> Vec<String> {
        self.shared.peers.tls_mismatches.lock().values().cloned().collect()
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

    /// This node's replica of the system group.
    #[must_use]
    pub fn system(&self) -> &Arc<RaftGroup> {
        self.shared.system()
    }

    /// The replicas that this node has now, learners included, by broker group. See [`Cluster::group`].
    #[must_use]
    pub fn groups(&self) -> std::vec::IntoIter<Arc<RaftGroup>> {
        self.shared.groups()
    }

    /// This node's replica of a broker group. Do not keep the handle: it delays the deletion of a replica that has moved away.
    #[must_use]
    pub fn group(&self, id: BrokerGroupId) -> Option<Arc<RaftGroup>> {
        self.shared.group(id)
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
        backup::cut::register(&self.calls);
        let connections = self.call_connections.lock().take().expect("a node has one call server");
        service::spawn_call_server(&self.shared, connections);
    }

    /// Every node of the cluster, with its current data directory. A node that waits to join knows none.
    #[must_use]
    pub fn members(&self) -> BTreeMap<NodeId, Member> {
        self.shared.members()
    }

    /// The groups that still count on a replica in an earlier data directory of this node.
    #[must_use]
    pub fn refilling(&self) -> Vec<BrokerGroupId> {
        self.shared.refilling()
    }

    /// This node as a member.
    #[must_use]
    pub fn own_member(&self) -> Member {
        self.shared.own_member()
    }

    /// Whether clients still get the addresses that this node had before its restart.
    #[must_use]
    pub fn has_unpublished_addresses(&self) -> bool {
        let node = self.shared.node_id();
        let own = self.own_member();
        let registered = self.shared.topology().nodes.get(&node).map(|record| record.member.clone());
        self.shared.known_member(node).into_iter().chain(registered).any(|known| known != own)
    }

    /// Queries the leader of a broker group for its term and last log index. `None` unless a leader with a valid lease
    /// responds.
    pub fn leader_last(&self, group: BrokerGroupId) -> BoxFuture<'_, Option<(Term, LogIndex)>> {
        Box::pin(self.shared.leader_last(group))
    }

    /// All broker groups of the cluster, ascending, whether or not this node has a replica.
    #[must_use]
    pub fn group_ids(&self) -> Vec<BrokerGroupId> {
        self.shared.group_ids()
    }

    /// The leader and the voters of any broker group. Its term never falls while this node runs.
    #[must_use]
    pub fn route(&self, group: BrokerGroupId) -> GroupRoute {
        self.shared.route(group)
    }

    /// The term and the leader of [`Cluster::route`]. It does not allocate.
    #[must_use]
    pub fn leader_of(&self, group: BrokerGroupId) -> (Term, Option<NodeId>) {
        self.shared.leader_of(group)
    }

    /// Signals that a route may have changed.
    #[must_use]
    pub fn watch_routes(&self) -> watch::Receiver<()> {
        self.shared.watch_routes()
    }

    /// The consecutive rounds of probes in which no leader of a broker group has confirmed its quorum.
    #[must_use]
    pub fn leader_missed(&self, group: BrokerGroupId) -> u32 {
        self.shared.routes.missed_rounds(group)
    }

    /// Whether a broker group has had no leader for some seconds, and too few of its voters respond to elect one.
    #[must_use]
    pub fn has_lost_quorum(&self, group: BrokerGroupId) -> bool {
        self.shared.has_lost_quorum(group)
    }

    /// The other members whose host names DNS does not resolve, each with the cause.
    #[must_use]
    pub fn dns_failures(&self) -> BTreeMap<NodeId, String> {
        let peers = self.members().into_iter().filter(|(node, _)| *node != self.shared.node_id());
        peers.filter_map(|(node, member)| Some((node, self.shared.dialer.dns_failure(node, &member)?))).collect()
    }

    /// The last report of each member that has responded to a liveness probe, this node included, and when it arrived.
    #[must_use]
    pub fn reports(&self) -> BTreeMap<NodeId, (NodeReport, tokio::time::Instant)> {
        self.shared.reports()
    }

    /// Watches the members that missed the last liveness probe. It signals the end of every round.
    #[must_use]
    pub fn watch_silent(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.shared.reports.silent.subscribe()
    }

    /// Whether a peer has announced a clean shutdown, and no probe has seen it running since.
    #[must_use]
    pub fn has_announced_stop(&self, node: NodeId) -> bool {
        self.shared.peers.stopping.lock().contains(&node)
    }

    /// Transfers leadership of all groups to other ready nodes. Called before a planned shutdown, while clients can
    /// still be redirected to the new leaders.
    pub fn transfer_leaderships(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shared.drain.stop();
            // There may be no successor, and the other nodes may be stopping too.
            let holds = join_all(self.groups().map(|group| async move { group.seal().await })).await;
            self.shared.seal_holds.lock().extend(holds);
            leader_balancer::transfer_all_leaderships(&self.shared).await;
        })
    }

    /// Whether shutdown has started.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.shared.drain.is_stopping()
    }

    /// Queries every replica of a broker group for its status. `None` if there is no such group.
    pub fn group_status(&self, group: BrokerGroupId) -> BoxFuture<'_, Option<GroupStatus>> {
        Box::pin(admin::group_status(&self.shared, group))
    }

    /// Transfers leadership, flushes all data and records a clean shutdown. Blocks. A second call does nothing.
    ///
    /// # Errors
    /// A flush failed. The next start is treated as a start after a crash.
    pub fn stop(&self) -> io::Result<()> {
        let result = self.close();
        self.shut_down_runtimes(STOP_WAIT);
        result
    }

    /// Like [`Cluster::stop`], but leaves the threads running, for a process that is about to exit. Call it at most once.
    ///
    /// # Errors
    /// A flush failed.
    pub fn close(&self) -> io::Result<()> {
        let Some(runtime) = self.control.lock().as_ref().map(|runtime| runtime.handle().clone()) else { return Ok(()) };
        runtime.block_on(self.stop_here())
    }

    /// Like [`Cluster::stop`], but on the caller's runtime, for simulations. The tasks end with that runtime.
    ///
    /// # Errors
    /// A flush failed.
    #[doc(hidden)]
    pub fn stop_here(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.transfer_leaderships().await;
            stop_notice::send(&self.shared).await;
            rollback::finish(&self.shared).await;
            *self.shared.is_closed.write().await = true;
            for group in self.shared.groups() {
                group.close().await?;
            }
            self.shared.guard.mark_clean()
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.shut_down_runtimes(Duration::ZERO);
    }
}
