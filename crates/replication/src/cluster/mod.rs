//! The replication layer of one node: its broker groups, inter-node RPCs, startup and shutdown.

pub(crate) mod bootstrap;
pub(crate) mod decommission;
pub(crate) mod group_count;
pub(crate) mod guard_release;
pub(crate) mod leader_balancer;
pub(crate) mod member_cache;
pub(crate) mod membership;
pub(crate) mod peer_client;
pub(crate) mod relay;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_commit_log::{Disk, LogOptions};
use duolog_types::{BrokerGroupId, FlushPolicy, LogIndex, NodeId, Term};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::cluster::guard_release::PeerLogIds;
use crate::cluster::relay::RelayRequests;
use crate::model::drain::Drain;
use crate::model::identity::{Identity, IdentityError};
use crate::model::power_loss_guard::PowerLossGuard;
use crate::model::type_config::{CommandResponse, Member, RaftLogId};
use crate::node::service;
use crate::raft::group::{GroupOptions, ProposeError, RaftGroup};
use crate::raft::scrubber::ScrubOptions;
use crate::storage::log_store::AppendListener;
use crate::storage::state_dir::StateFactory;
use crate::testing::Hooks;
use crate::transport::codec::{self, proto};
use crate::util::disk_space::{self, DiskSpace, DiskState};
use crate::util::files;

/// Raft timeouts, in milliseconds. Fixed at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTimes {
    /// Heartbeat interval.
    pub heartbeat_interval_ms: u64,
    /// Minimum election timeout; also the length of the leader lease.
    pub election_timeout_min_ms: u64,
    /// Maximum election timeout.
    pub election_timeout_max_ms: u64,
}

/// A configured node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    /// Its id.
    pub id: NodeId,
    /// Host for inter-node RPCs and for clients.
    pub host: String,
    /// Port for inter-node RPCs.
    pub grpc_port: u16,
    /// Port of the Kafka front end.
    pub kafka_port: u16,
    /// Port of the RocketMQ front end; 0 when it has none.
    pub rocketmq_port: u16,
    /// HTTP port; 0 if not advertised.
    pub http_port: u16,
}

impl NodeAddress {
    /// The node as a member, with the incarnation of its data directory.
    pub(crate) fn member(&self, incarnation: String) -> Member {
        Member {
            host: self.host.clone(),
            grpc_port: self.grpc_port,
            kafka_port: self.kafka_port,
            rocketmq_port: self.rocketmq_port,
            http_port: self.http_port,
            incarnation,
        }
    }
}

/// Options for [`Cluster::start`].
pub struct ClusterOptions {
    /// Name of the cluster.
    pub cluster_name: String,
    /// This node.
    pub node_id: NodeId,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Number of broker groups, the system group included.
    pub broker_groups: u32,
    /// Where the boot id is read.
    pub boot_id_path: PathBuf,
    /// Listen address for inter-node RPCs.
    pub grpc_listen: SocketAddr,
    /// All configured nodes, this one included.
    pub nodes: Vec<NodeAddress>,
    /// The commit logs' options.
    pub log: LogOptions,
    /// The file layer.
    pub disk: Arc<dyn Disk>,
    /// The node is read-only while the data directory's disk has fewer free bytes.
    pub disk_free_bytes_min: u64,
    /// Scrubber options.
    pub scrub: ScrubOptions,
    /// Raft timeouts.
    pub times: RaftTimes,
    /// Test only: do not send *received* marks.
    pub drop_received_marks: bool,
}

/// A startup failure.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process uses the data directory.
    #[error("{0} is in use by another process; stop it first, or choose another data_dir")]
    InUse(PathBuf),
    /// The data directory belongs to another node or cluster, or cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// This node is not in its own list of nodes.
    #[error("node {0} is not in the list of [[nodes]]")]
    NotListed(NodeId),
    /// The data directory has more broker groups than the config.
    #[error(
        "broker_groups = {configured}, but the data directory has {found}: the number cannot be changed; correct node.toml"
    )]
    GroupCount {
        /// In the data directory.
        found: u32,
        /// In the config.
        configured: u32,
    },
    /// The inter-node address cannot be bound.
    #[error(
        "cannot listen on {address} (listen.grpc in node.toml): check that the port is free and the address is local"
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// An I/O error in the data directory, the log or the state.
    #[error("{context}")]
    Io {
        /// The failed operation.
        context: String,
        /// The cause.
        source: io::Error,
    },
}

/// State shared by the node's background tasks and its gRPC service.
pub(crate) struct Shared {
    pub(crate) identity: Arc<Identity>,
    pub(crate) guard: Arc<PowerLossGuard>,
    pub(crate) options: ClusterOptions,
    pub(crate) drop_received_marks: bool,
    pub(crate) hooks: Hooks,
    pub(crate) questions: RelayRequests,
    pub(crate) drain: Drain,
    groups: BTreeMap<BrokerGroupId, Arc<RaftGroup>>,
    started: Instant,
    had_data: bool,
    heard: Mutex<PeerLogIds>,
    pub(crate) announced: Mutex<BTreeMap<u64, proto::Member>>,
    disk_space: watch::Receiver<DiskSpace>,
    fatal: watch::Sender<Option<String>>,
}

/// The replication layer of one node.
pub struct Cluster {
    shared: Arc<Shared>,
    runtime: Mutex<Option<Runtime>>,
    _lock: File,
}

pub(crate) fn context(what: impl Into<String>) -> impl FnOnce(io::Error) -> StartError {
    move |source| StartError::Io { context: what.into(), source }
}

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

impl Cluster {
    /// Recovers every broker group and starts Raft. Blocks during log recovery.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        options: ClusterOptions,
        factory: Arc<dyn StateFactory>,
        tap: impl Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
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
        tap: impl Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
        hooks: Hooks,
    ) -> Result<Self, StartError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name("raft")
            .enable_all()
            .build()
            .map_err(context("failed to start the Raft runtime"))?;
        let cluster = runtime.block_on(Self::join_here(options, factory, tap, hooks))?;
        *cluster.runtime.lock() = Some(runtime);
        Ok(cluster)
    }

    /// Like [`Cluster::start`], but on the caller's runtime, for single-threaded simulations.
    ///
    /// # Errors
    /// See [`StartError`].
    #[doc(hidden)]
    pub async fn join_here(
        options: ClusterOptions,
        factory: Arc<dyn StateFactory>,
        tap: impl Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
        hooks: Hooks,
    ) -> Result<Self, StartError> {
        if !options.nodes.iter().any(|node| node.id == options.node_id) {
            return Err(StartError::NotListed(options.node_id));
        }
        let lock = lock_data_dir(&options.data_dir)?;
        group_count::check(&options)?;
        let identity = Arc::new(Identity::open(&options.data_dir, &options.cluster_name, options.node_id)?);
        let ids: Vec<BrokerGroupId> = (0..options.broker_groups).map(BrokerGroupId).collect();
        let guard = PowerLossGuard::open(&options.data_dir, &options.boot_id_path, &ids)
            .map_err(context("failed to open the power-loss guard"))?;
        let guard = Arc::new(guard);
        let drain = Drain::open(&options.data_dir).map_err(context("failed to read the drain marker"))?;
        let groups = recover(&options, &ids, (identity.clone(), guard.clone()), factory, tap, &hooks).await?;
        let watcher = disk_space::Watcher {
            disk: options.disk.clone(),
            data_dir: options.data_dir.clone(),
            free_bytes_min: options.disk_free_bytes_min,
        };
        let space = watcher.look(DiskState::Writable).map_err(context("failed to check free disk space"))?;
        let (space_tx, disk_space) = watch::channel(space);
        tokio::spawn(watcher.run(space_tx));
        let had_data = groups.values().any(|group| group.log().vote().is_some() || group.log().last().is_some());
        let shared = Arc::new(Shared {
            identity,
            guard,
            drop_received_marks: options.drop_received_marks,
            hooks,
            questions: RelayRequests::default(),
            drain,
            groups,
            started: Instant::now(),
            had_data,
            heard: Mutex::new(PeerLogIds::default()),
            announced: Mutex::new(BTreeMap::new()),
            disk_space,
            fatal: watch::channel(None).0,
            options,
        });
        // Start the Raft cores before accepting RPCs.
        for group in shared.groups.values() {
            group.raft.run();
            tokio::spawn(watch_failure(shared.clone(), group.clone()));
            tokio::spawn(watch_core(shared.clone(), group.clone()));
            tokio::spawn(crate::raft::log_recovery::fill_holes(shared.clone(), group.clone()));
        }
        service::listen(shared.clone()).await?;
        tokio::spawn(bootstrap::run(shared.clone()));
        tokio::spawn(decommission::watch(shared.clone()));
        tokio::spawn(guard_release::run(shared.clone()));
        tokio::spawn(leader_balancer::run(shared.clone()));
        Ok(Self { shared, runtime: Mutex::new(None), _lock: lock })
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(crate) fn take_runtime(&self) -> Option<Runtime> {
        self.runtime.lock().take()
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

    /// Reports a fatal error. Only the first reason is kept.
    pub fn fail(&self, reason: String) {
        self.shared.fail(reason);
    }

    /// Watches for a fatal error, such as a disk failure or an identity that the cluster rejects.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.shared.fatal.subscribe()
    }

    /// Proposes a command to the leader of a broker group. Retries until the leader has applied it or `deadline`
    /// passes.
    ///
    /// # Errors
    /// [`ProposeError::Unknown`] when the outcome is not known by the deadline.
    pub async fn propose(
        &self,
        group: BrokerGroupId,
        command: Bytes,
        flush: FlushPolicy,
        deadline: Instant,
    ) -> Result<(LogIndex, CommandResponse), ProposeError> {
        self.shared.propose(group, command, flush, deadline).await
    }

    /// Queries the leader of a broker group for its term and last log index. `None` unless a leader with a valid lease
    /// responds.
    pub async fn leader_last(&self, group: BrokerGroupId) -> Option<(Term, LogIndex)> {
        self.shared.leader_last(self.group(group)?).await
    }

    /// Returns the reachable members of the system group and their disk states.
    pub async fn reachable(&self) -> BTreeMap<NodeId, DiskState> {
        let Some(group) = self.shared.group(BrokerGroupId::SYSTEM) else { return BTreeMap::new() };
        let shared = &self.shared;
        let asked = group.members().into_iter().map(|view| async move {
            let answer = shared.query_status(BrokerGroupId::SYSTEM, view.node_id, &view.member).await;
            answer.map(|status| (view.node_id, codec::disk_from_wire(status.disk())))
        });
        futures_util::future::join_all(asked).await.into_iter().flatten().collect()
    }

    /// Transfers leadership, flushes all data and records a clean shutdown. Blocks. A second call does nothing.
    ///
    /// # Errors
    /// A flush failed. The next start is treated as a start after a crash.
    pub fn stop(&self) -> io::Result<()> {
        let Some(runtime) = self.take_runtime() else { return Ok(()) };
        let result = runtime.block_on(self.stop_here());
        runtime.shutdown_timeout(Duration::from_secs(2));
        result
    }

    /// Like [`Cluster::stop`], but on the caller's runtime, for simulations. The tasks end with that runtime.
    ///
    /// # Errors
    /// A flush failed.
    #[doc(hidden)]
    pub async fn stop_here(&self) -> io::Result<()> {
        self.shared.drain.stop();
        leader_balancer::hand_over_everything(&self.shared).await;
        for group in self.shared.groups.values() {
            group.close().await?;
        }
        self.shared.guard.mark_clean()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(runtime) = self.take_runtime() {
            runtime.shutdown_background();
        }
    }
}

/// Opens all broker groups concurrently, because recovery is I/O-bound.
async fn recover(
    options: &ClusterOptions,
    ids: &[BrokerGroupId],
    (identity, guard): (Arc<Identity>, Arc<PowerLossGuard>),
    factory: Arc<dyn StateFactory>,
    tap: impl Fn(BrokerGroupId) -> Arc<dyn AppendListener>,
    hooks: &Hooks,
) -> Result<BTreeMap<BrokerGroupId, Arc<RaftGroup>>, StartError> {
    let nodes = member_cache::to_ask(options);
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
            tap: tap(id),
            factory: factory.clone(),
            identity: identity.clone(),
            guard: guard.clone(),
            hooks: hooks.clone(),
            nodes: nodes.clone(),
            scrub: ScrubOptions {
                bytes_per_second: options.scrub.bytes_per_second / u64::from(options.broker_groups.max(1)),
                ..options.scrub
            },
        };
        let opened = tokio::spawn(async move {
            let group = RaftGroup::open(&dir, group_options).await;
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
async fn watch_failure(shared: Arc<Shared>, group: Arc<RaftGroup>) {
    let mut failed = group.progress.failed.clone();
    if let Ok(reason) = failed.wait_for(Option::is_some).await {
        let reason = reason.clone().unwrap_or_default();
        shared.guard.mark_io_error();
        shared.fail(format!("the commit log of broker group {} failed: {reason}", group.id()));
    }
}

/// Stops the node if a Raft core fails, for example on a full disk or a corrupt state.
async fn watch_core(shared: Arc<Shared>, group: Arc<RaftGroup>) {
    if let Some(reason) = group.core_failure().await {
        // This task may see an I/O error before `watch_failure`, and the process exits on the first reason.
        if group.log().failure().is_some() {
            shared.guard.mark_io_error();
        }
        shared.fail(format!("the Raft core of broker group {} has stopped: {reason}", group.id()));
    }
}

impl Shared {
    pub(crate) fn group(&self, id: BrokerGroupId) -> Option<Arc<RaftGroup>> {
        self.groups.get(&id).cloned()
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &Arc<RaftGroup>> {
        self.groups.values()
    }

    pub(crate) fn group_dir(&self, id: BrokerGroupId) -> PathBuf {
        self.options.data_dir.join("groups").join(id.to_string())
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.options.node_id
    }

    /// Reports a fatal error.
    pub(crate) fn fail(&self, reason: String) {
        self.fatal.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                *current = Some(reason);
            }
            first
        });
    }

    /// Whether a lease that this node granted before its restart may still be valid.
    pub(crate) fn pre_restart_lease_may_be_valid(&self) -> bool {
        self.had_data && self.started.elapsed() < Duration::from_millis(self.options.times.election_timeout_max_ms)
    }

    /// A member of any group, if this node knows it.
    pub(crate) fn known_member(&self, node: NodeId) -> Option<Member> {
        self.groups
            .values()
            .find_map(|group| group.members().into_iter().find(|member| member.node_id == node))
            .map(|view| view.member)
    }

    pub(crate) fn known_incarnation(&self, node: NodeId) -> Option<String> {
        self.known_member(node).map(|member| member.incarnation)
    }

    /// This node as a member.
    pub(crate) fn own_member(&self) -> Member {
        let own = self.options.nodes.iter().find(|node| node.id == self.node_id()).expect("checked at the start");
        own.member(self.identity.get().incarnation.0)
    }

    pub(crate) fn is_initialized(&self) -> bool {
        self.groups.values().any(|group| group.log().vote().is_some() || group.log().last().is_some())
    }

    pub(crate) fn probe_reply(&self) -> proto::ProbeReply {
        let file = self.identity.get();
        let members = self.groups.get(&BrokerGroupId::SYSTEM).map(|group| group.members()).unwrap_or_default();
        proto::ProbeReply {
            cluster_name: file.cluster_name,
            cluster_id: file.cluster_id.unwrap_or_default(),
            node_id: file.node_id.0,
            incarnation: file.incarnation.0,
            initialized: self.is_initialized(),
            members: members.into_iter().map(|view| codec::member_to_wire(view.node_id, view.member)).collect(),
            broker_groups: self.options.broker_groups,
            retired: self.retired_nodes().into_iter().map(|node| node.0).collect(),
        }
    }

    pub(crate) fn replica_status(&self, group: &RaftGroup) -> proto::ReplicaStatusReply {
        let leadership = *group.leadership().borrow();
        let applied = *group.applied().borrow();
        let wire = |mark: crate::Mark| proto::LogId { term: mark.term, index: mark.index };
        let last = group.log().last().or(group.log().purged());
        proto::ReplicaStatusReply {
            vote: Some(codec::vote_to_wire(&crate::node::service::current_vote(group))),
            last: last.map(|(term, index)| proto::LogId { term: term.0, index: index.0 }),
            flushed: group.progress.flushed.borrow().map(wire),
            applied_next: applied.map_or(0, |mark| mark.index + 1),
            is_leader: leadership.is_self && group.lease_is_valid(leadership.term),
            guarded: self.guard.is_guarded(group.id()),
            applied: applied.map(wire),
            boot: self.guard.boot(),
            drained: self.drain.avoids_leadership(),
            disk: codec::disk_to_wire(self.disk_space().state).into(),
            flushes_slowly: false,
            recovering: !group.has_caught_up(),
        }
    }

    /// See [`Cluster::leader_last`].
    pub(crate) async fn leader_last(&self, group: &RaftGroup) -> Option<(Term, LogIndex)> {
        let leader = group.leadership().borrow().leader?;
        let member = group.members().into_iter().find(|view| view.node_id == leader)?.member;
        let status = self.query_status(group.id(), leader, &member).await.filter(|status| status.is_leader)?;
        Some((Term(status.vote?.term), LogIndex(status.last?.index)))
    }

    pub(crate) fn disk_space(&self) -> DiskSpace {
        *self.disk_space.borrow()
    }

    pub(crate) fn heard(&self) -> &Mutex<PeerLogIds> {
        &self.heard
    }

    /// Whether a guarded node may vote for this candidate: every voter responded recently, and none has a newer log.
    pub(crate) fn guarded_may_grant(&self, group: BrokerGroupId, candidate_last: Option<&RaftLogId>) -> bool {
        let members = self.groups.get(&group).map(|group| group.members()).unwrap_or_default();
        self.heard.lock().candidate_has_everything(group, &members, candidate_last)
    }
}
