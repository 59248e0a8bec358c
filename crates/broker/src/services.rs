//! The services of the message path.

use std::sync::Arc;

use duolog_cluster::Calls;
use duolog_resources::Resources;
use duolog_types::NodeId;

use crate::config::Settings;
use crate::controller::Controller;
use crate::deferred::DeferredService;
use crate::delivery::PopService;
use crate::delivery::locks::LockService;
use crate::group::GroupCoordinator;
use crate::metadata::authorizer::Authorizer;
use crate::metadata::cache::MetadataCache;
use crate::mirror::MirrorService;
use crate::partition::PartitionService;
use crate::replica::manager::ReplicaManager;
use crate::transaction::TransactionService;

/// The services of a node. Each uses only those above it.
pub struct Services {
    pub(crate) settings: Arc<Settings>,
    pub(crate) resources: Resources,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) authorizer: Authorizer,
    pub(crate) controller: Controller,
    pub(crate) partitions: PartitionService,
    pub(crate) groups: GroupCoordinator,
    pub(crate) transactions: Arc<TransactionService>,
    pub(crate) deferred: DeferredService,
    pub(crate) pop: PopService,
    pub(crate) locks: LockService,
    pub(crate) mirrors: MirrorService,
}

impl Services {
    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.replicas.node_id
    }

    /// This node's settings.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The memory pools and the connections of clients.
    #[must_use]
    pub fn resources(&self) -> &Resources {
        &self.resources
    }

    /// Nodes, topics, queues, leaders and coordinators.
    #[must_use]
    pub fn metadata(&self) -> &MetadataCache {
        &self.metadata
    }

    /// Users and permissions.
    #[must_use]
    pub fn authorizer(&self) -> &Authorizer {
        &self.authorizer
    }

    /// Changes of topics, configs, users, ACLs and quotas.
    #[must_use]
    pub fn controller(&self) -> &Controller {
        &self.controller
    }

    /// Produce, RocketMQ's sends, fetch and offset lookups.
    #[must_use]
    pub fn partitions(&self) -> &PartitionService {
        &self.partitions
    }

    /// Consumer groups and committed offsets.
    #[must_use]
    pub fn groups(&self) -> &GroupCoordinator {
        &self.groups
    }

    /// Kafka transactions.
    #[must_use]
    pub fn transactions(&self) -> &TransactionService {
        &self.transactions
    }

    /// Half and delayed messages, once they are stored.
    #[must_use]
    pub fn deferred(&self) -> &DeferredService {
        &self.deferred
    }

    /// RocketMQ consumption.
    #[must_use]
    pub fn pop(&self) -> &PopService {
        &self.pop
    }

    /// The queue locks of orderly consumers.
    #[must_use]
    pub fn locks(&self) -> &LockService {
        &self.locks
    }

    /// Cluster links and their mirror topics.
    #[must_use]
    pub fn mirrors(&self) -> &MirrorService {
        &self.mirrors
    }

    /// The cluster clock.
    #[must_use]
    pub fn clock(&self) -> &duolog_node::clock::ClusterClock {
        self.replicas.clock()
    }

    /// The replication layer, for the admin API.
    #[must_use]
    pub fn replication(&self) -> &duolog_cluster::Cluster {
        &self.replicas.cluster
    }

    /// The handle for calls between nodes.
    #[must_use]
    pub fn calls(&self) -> &Calls {
        self.replicas.cluster.calls()
    }
}
