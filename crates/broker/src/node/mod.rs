//! The broker of a node: it builds the services, and reports their state.

pub mod admin;
pub mod clients;
mod events;
mod leader_tasks;
mod replicas;
pub(crate) mod reports;
pub(crate) mod start;
#[cfg(feature = "test-util")]
pub(crate) mod term_probe;

use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{CallService, Calls};
use duolog_node::ThreadSafe;
use duolog_resources::{Admission, Client, Resources, TooManyConnections};
use duolog_types::{NodeId, Principal, Protocol, Session, UserType};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::backup::BucketService;
use crate::config::{BrokerConfigValue, Settings};
use crate::controller::Controller;
use crate::deferred::DeferredService;
use crate::delivery::PopService;
use crate::delivery::locks::LockService;
use crate::error::BrokerError;
use crate::group::GroupCoordinator;
use crate::loss::LossService;
use crate::metadata::authorizer::Authorizer;
use crate::metadata::cache::MetadataCache;
use crate::mirror::MirrorService;
use crate::node::reports::sampler::History;
use crate::partition::PartitionService;
use crate::replica::manager::ReplicaManager;
use crate::transaction::TransactionService;

/// The broker of a node; a clone is a handle. Its operations are the methods of its services.
///
/// Any node accepts any request. A request that needs another leader returns [`crate::BrokerError::NotLeader`] or
/// [`crate::BrokerError::NotCoordinator`]. Catalog changes are forwarded.
#[derive(Clone)]
pub struct Broker(Arc<ThreadSafe<Services>>);

/// The services of a node. Each uses only those above it.
struct Services {
    settings: Arc<Settings>,
    resources: Resources,
    replicas: Arc<ReplicaManager>,
    metadata: Arc<MetadataCache>,
    authorizer: Authorizer,
    controller: Controller,
    partitions: PartitionService,
    groups: GroupCoordinator,
    stored_figures: Arc<crate::node::reports::ranges::StoredFigures>,
    transactions: Arc<TransactionService>,
    deferred: DeferredService,
    pop: PopService,
    locks: LockService,
    bucket: BucketService,
    mirrors: MirrorService,
    losses: LossService,
    lag_sources: Mutex<Arc<reports::progress::sources::LagSources>>,
    unread_deletions: Arc<reports::progress::unread::UnreadDeletions>,
    history: Arc<Mutex<History>>,
    dependency_problems: Mutex<Vec<admin::health::Problem>>,
    started_at: tokio::time::Instant,
}

impl Broker {
    /// Longest time that the client ports stay closed while the node loads topics, groups and users. Until then its
    /// metadata may be as old as its previous start. Kafka brokers also wait, so clients treat an unknown topic as deleted.
    /// Without a quorum the ports open after this timeout, and clients get an error.
    pub const METADATA_LOAD_TIMEOUT: Duration = Duration::from_secs(5);

    /// The config among [`Settings::broker_configs`] whose value follows the topology.
    pub const REPLICATION_FACTOR_CONFIG: &'static str = "default.replication.factor";

    /// The node's configs under their Kafka names.
    #[must_use]
    pub fn broker_configs(&self) -> Vec<BrokerConfigValue> {
        let mut configs = self.0.settings.broker_configs.clone();
        if let Some(factor) = configs.iter_mut().find(|config| config.name == Self::REPLICATION_FACTOR_CONFIG) {
            factor.value = self.0.replicas.topic_environment().replicas.to_string();
            factor.default = Some(factor.value.clone());
        }
        configs
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.0.replicas.node_id
    }

    /// This node's settings.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// The memory pools and the connections of clients.
    #[must_use]
    pub fn resources(&self) -> &Resources {
        &self.0.resources
    }

    /// Registers an authenticated connection of a protocol that allows `connections_max`. No limit applies to a super user.
    ///
    /// # Errors
    /// It is over a limit, and must be closed.
    pub fn connect(
        &self,
        session: &Session,
        protocol: Protocol,
        connections_max: usize,
    ) -> Result<Client, TooManyConnections> {
        let is_super =
            |name| self.0.metadata.catalog().user(name).is_some_and(|row| row.user.user_type == UserType::Super);
        let admission = match &session.principal {
            // All of them may come through one proxy.
            Principal::Anonymous => Admission::Limited,
            Principal::User(name) if !is_super(name) => Admission::ShareOf(connections_max),
            Principal::User(_) | Principal::Node => Admission::Always,
        };
        self.0.resources.connect(session, protocol, admission)
    }

    /// Nodes, topics, queues, leaders and coordinators.
    #[must_use]
    pub fn metadata(&self) -> &MetadataCache {
        &self.0.metadata
    }

    /// Users and permissions.
    #[must_use]
    pub fn authorizer(&self) -> &Authorizer {
        &self.0.authorizer
    }

    /// Changes of topics, configs, users, ACLs and quotas.
    #[must_use]
    pub fn controller(&self) -> &Controller {
        &self.0.controller
    }

    /// Produce, RocketMQ's sends, fetch and offset lookups.
    #[must_use]
    pub fn partitions(&self) -> &PartitionService {
        &self.0.partitions
    }

    /// Consumer groups and committed offsets.
    #[must_use]
    pub fn groups(&self) -> &GroupCoordinator {
        &self.0.groups
    }

    /// Kafka transactions.
    #[must_use]
    pub fn transactions(&self) -> &TransactionService {
        &self.0.transactions
    }

    /// Half and delayed messages, once they are stored.
    #[must_use]
    pub fn deferred(&self) -> &DeferredService {
        &self.0.deferred
    }

    /// RocketMQ consumption.
    #[must_use]
    pub fn pop(&self) -> &PopService {
        &self.0.pop
    }

    /// The queue locks of orderly consumers.
    #[must_use]
    pub fn locks(&self) -> &LockService {
        &self.0.locks
    }

    /// Backups and the bucket.
    #[must_use]
    pub fn bucket(&self) -> &BucketService {
        &self.0.bucket
    }

    /// Cluster links and their mirror topics.
    #[must_use]
    pub fn mirrors(&self) -> &MirrorService {
        &self.0.mirrors
    }

    /// Loss reports.
    #[must_use]
    pub fn losses(&self) -> &LossService {
        &self.0.losses
    }

    /// The cluster clock.
    #[must_use]
    pub fn clock(&self) -> &duolog_node::clock::ClusterClock {
        self.0.replicas.clock()
    }

    /// The replication layer, for the admin API.
    #[must_use]
    pub fn replication(&self) -> &duolog_cluster::Cluster {
        &self.0.replicas.cluster
    }

    /// The reasons why this node cannot serve clients; empty if it is ready.
    #[must_use]
    pub fn unready(&self) -> Vec<String> {
        let mut reasons = self.0.metadata.unready();
        // A mismatch with a minority explains nothing, and does not make this node unready.
        if !reasons.is_empty() {
            reasons.extend(self.0.replicas.cluster.tls_mismatches());
        }
        if self.0.replicas.cluster.has_unpublished_addresses() {
            reasons.push("not ready: the cluster has not stored the new addresses of this node yet".to_owned());
        }
        reasons
    }

    /// Sets what the cluster's health says about the dependencies of this process, such as its certificate files.
    pub fn set_dependency_problems(&self, problems: Vec<admin::health::Problem>) {
        *self.0.dependency_problems.lock() = problems;
    }

    /// Waits up to `limit` until the metadata cache has caught up after the start.
    pub async fn wait_until_loaded(&self, limit: Duration) {
        self.0.metadata.wait_until_loaded(limit).await;
    }

    /// Set when the node must stop.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.0.replicas.cluster.fatal()
    }

    /// Transfers all leaderships before a planned stop, and notifies waiting requests.
    pub async fn transfer_leaderships(&self) {
        self.0.replicas.cluster.transfer_leaderships().await;
    }

    /// Stops cleanly: transfers leadership, flushes, and marks the stop as clean. Blocks.
    ///
    /// # Errors
    /// A flush failed.
    pub fn stop(&self) -> std::io::Result<()> {
        self.0.replicas.cluster.stop().inspect(|()| self.record_exit(None))
    }

    /// Like [`Broker::stop`], but on the caller's runtime. For the simulation.
    ///
    /// # Errors
    /// A flush failed.
    #[cfg(feature = "test-util")]
    pub async fn stop_here(&self) -> std::io::Result<()> {
        self.0.replicas.cluster.stop_here().await.inspect(|()| self.record_exit(None))
    }

    /// The handle for calls between nodes.
    #[must_use]
    pub fn calls(&self) -> &Calls {
        self.0.replicas.cluster.calls()
    }

    /// Whether the power-loss guard keeps a local replica from voting. For the simulation.
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        !self.0.replicas.cluster.guard().guarded().is_empty()
    }

    /// Whether this node serves clients, see [`Broker::unready`].
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.unready().is_empty()
    }
}

impl CallService for Broker {
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        error.is_transient()
    }
}
