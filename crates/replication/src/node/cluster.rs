//! The public handle to the replication layer of one node.
//!
//! Its futures are boxed, so that other crates do not compile openraft and the gRPC client again (ADR 0040).

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_types::{Action, BrokerGroupId, FlushPolicy, LogIndex, NodeId, Session, Term};
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};

use crate::admin::{self, AdminReply, AdminRequest, GroupStatus};
use crate::cluster::calls::{self, Call, CallError, CallService};
use crate::cluster::{ClusterOptions, Shared, StartError, context, leader_balancer, stop_notice};
use crate::model::identity::Identity;
use crate::model::power_loss_guard::PowerLossGuard;
use crate::model::type_config::{CommandResponse, Member};
use crate::node::start;
use crate::raft::group::{ProposeError, RaftGroup};
use crate::raft::shards::Shards;
use crate::storage::log_store::AppendListener;
use crate::storage::state_dir::StateFactory;
use crate::transport::codec;
use crate::transport::codec::proto::call_request::Target;
use crate::transport::hooks::Hooks;
use crate::util::disk_space::{DiskSpace, DiskState};
use crate::util::tasks::Tasks;
use crate::util::thread_safe::ThreadSafe;

/// The replication layer of one node.
pub struct Cluster {
    pub(crate) shared: ThreadSafe<Arc<Shared>>,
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
        tap: &dyn Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
    ) -> Result<Self, StartError> {
        Self::start_with(options, factory, tap, Hooks::default())
    }

    /// As [`Cluster::start`], for the tests.
    ///
    /// # Errors
    /// See [`StartError`].
    #[doc(hidden)]
    pub fn start_with(
        options: ClusterOptions,
        factory: Arc<dyn StateFactory>,
        tap: &dyn Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
        hooks: Hooks,
    ) -> Result<Self, StartError> {
        let failed = || context("failed to start the Raft threads");
        let control = Builder::new_multi_thread().worker_threads(2).thread_name("control").enable_all().build();
        let control = control.map_err(failed())?;
        let mut runtimes = Shards::start_runtimes(options.broker_groups).map_err(failed())?;
        let shards = Shards::on(runtimes.iter().map(|runtime| runtime.handle().clone()));
        let (shared, lock) = control.block_on(start::start(options, factory, tap, hooks, shards))?;
        runtimes.insert(0, control);
        Ok(Self { shared: ThreadSafe::new(shared), runtimes: Mutex::new(runtimes), _lock: lock })
    }

    /// Like [`Cluster::start`], but on the caller's runtime, for single-threaded simulations.
    ///
    /// # Errors
    /// See [`StartError`].
    #[cfg(feature = "test-util")]
    pub fn join_here(
        options: ClusterOptions,
        factory: Arc<dyn StateFactory>,
        tap: &dyn Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
        hooks: Hooks,
    ) -> futures_util::future::LocalBoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async {
            let (shared, lock) =
                start::start(options, factory, tap, hooks, Shards::on([tokio::runtime::Handle::current()])).await?;
            Ok(Self { shared: ThreadSafe::new(shared), runtimes: Mutex::default(), _lock: lock })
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

    /// The power-loss guard.
    #[must_use]
    pub fn guard(&self) -> &PowerLossGuard {
        &self.shared.guard
    }

    /// Installs the authorizer of users' admin requests. It gets the request's name, writes the audit log, and returns
    /// `None` while it cannot decide. Until it is installed, users get a retriable error. A second call does nothing.
    pub fn set_authorizer(
        &self,
        authorize: impl Fn(&Session, Action<'_>, &str) -> Option<bool> + Send + Sync + 'static,
    ) {
        self.shared.authorizer.get_or_init(|| Box::new(authorize));
    }

    /// Describes each peer whose TLS settings do not match this node's.
    #[must_use]
    pub fn tls_mismatches(&self) -> Vec<String> {
        self.shared.tls_mismatches.lock().values().cloned().collect()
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

    /// Sends one request to the broker that leads a broker group, which may be this node's. Returns `None` if there is
    /// no leader, it fails to respond, or its term ends; the request may still take effect. There is no timeout.
    pub fn call(&self, group: BrokerGroupId, payload: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(calls::call(&self.shared, group, payload))
    }

    /// Subscribes to the requests of [`Cluster::call`], replacing any earlier subscriber.
    #[must_use]
    pub fn calls(&self) -> mpsc::Receiver<Call> {
        self.shared.calls.subscribe(Target::Leader)
    }

    /// Sends one request to a service of a member, and returns its response. Each may have up to 128 MiB. There is no
    /// timeout. The caller's runtime drives the connection, which only calls to that service share.
    ///
    /// # Errors
    /// See [`CallError`].
    ///
    /// # Cancel safety
    /// Dropping the future closes [`Call::reply`] at the receiver. The request may still take effect.
    pub fn call_node(
        &self,
        node: NodeId,
        service: CallService,
        payload: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(calls::send(&self.shared, node, service.into(), BrokerGroupId::SYSTEM, payload))
    }

    /// Subscribes to the requests of [`Cluster::call_node`] for a service, replacing any earlier subscriber.
    #[must_use]
    pub fn node_calls(&self, service: CallService) -> mpsc::Receiver<Call> {
        self.shared.calls.subscribe(service.into())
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

    /// Handles an admin request. The caller has authorized it.
    pub fn admin(&self, request: AdminRequest) -> BoxFuture<'_, AdminReply> {
        Box::pin(async move {
            admin::dispatch(&self.shared, request).await.unwrap_or_else(|reason| AdminReply::Failed { reason })
        })
    }

    /// Queries the leader of a broker group for its term and last log index. `None` unless a leader with a valid lease
    /// responds.
    pub fn leader_last(&self, group: BrokerGroupId) -> BoxFuture<'_, Option<(Term, LogIndex)>> {
        Box::pin(async move { self.shared.leader_last(self.group(group)?).await })
    }

    /// Returns the reachable members of the system group and their disk states.
    pub fn reachable(&self) -> BoxFuture<'_, BTreeMap<NodeId, DiskState>> {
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
                response.map(|status| (view.node_id, codec::disk_from_wire(status.disk())))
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

    /// Requests a transfer to the preferred leader from the group's current leader. Waits for it, with a timeout.
    ///
    /// # Errors
    /// The reason why leadership was not transferred.
    pub fn transfer_to_preferred(&self, group: BrokerGroupId, deadline: Instant) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let replica = self.group(group).ok_or_else(|| format!("no broker group {group}"))?;
            let leader = replica.leadership().borrow().leader;
            let leader = leader.ok_or_else(|| format!("broker group {group} has no leader at the moment"))?;
            if leader == self.shared.node_id() {
                return leader_balancer::transfer_to_preferred(&self.shared, replica).await;
            }
            let members = replica.members();
            let member = members.iter().find(|view| view.node_id == leader).map(|view| &view.member);
            let member = member.ok_or_else(|| format!("node {leader} is not a member of broker group {group}"))?;
            let request = AdminRequest::HandToPreferred { broker_group: group.0 };
            let client = self.shared.dialer.connect(leader, member);
            match admin::call_within(client, &member.to_string(), &request, deadline).await? {
                AdminReply::Failed { reason } | AdminReply::Unavailable { reason } => Err(reason),
                AdminReply::NotLeader { .. } => Err(format!("node {leader} no longer leads broker group {group}")),
                AdminReply::Done { .. }
                | AdminReply::Status(_)
                | AdminReply::Announced { .. }
                | AdminReply::Cleaners { .. } => Ok(()),
            }
        })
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
        let runtimes = self.take_runtimes();
        let Some(runtime) = runtimes.first() else { return Ok(()) };
        self.shared.drain.stop();
        runtime.block_on(stop_notice::send(&self.shared));
        let result = runtime.block_on(self.stop_here());
        runtimes.into_iter().for_each(|runtime| runtime.shutdown_timeout(Duration::from_secs(2)));
        result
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
