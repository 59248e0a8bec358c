//! Node-local metadata cache. Until it has caught up after a restart, unknown topics return a retriable error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use duolog_cluster::NodeReport;
use duolog_node::disk_space::DiskState;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, NodeId, TopicId, TopicPartition};
use futures_util::FutureExt;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::clock::POLL_INTERVAL;
use crate::error::{BrokerError, ItemResult, NotLoaded, StorageError};
use crate::metadata::image::{MetadataImage, PartitionLocation, TopicRef};
use crate::metadata::liveness::UNREACHABLE_AFTER_PROBES;
use crate::metadata::readiness::Readiness;
use crate::metadata::route_refresh::RouteHistory;
use crate::quota::QuotaLimiter;
use crate::replica::PARK_MAX;
use crate::replica::catalog_journal::CatalogDelta;
use crate::replica::manager::ReplicaManager;

/// The catalog as this node has applied it, and which other nodes are reachable.
pub struct MetadataCache {
    pub(super) replicas: Arc<ReplicaManager>,
    image: RwLock<Arc<MetadataImage>>,
    version: watch::Sender<u64>,
    /// The catalog version that the system group had applied when it first caught up after the start.
    recovered_version: OnceLock<u64>,
    /// Consecutive missed probes of each node that missed the last one.
    unreachable: RwLock<BTreeMap<NodeId, u32>>,
    /// The last response of each node to a probe.
    pub(super) peers: RwLock<BTreeMap<NodeId, NodeReport>>,
    pub(super) readiness: Mutex<Readiness>,
    pub(super) route_history: Mutex<RouteHistory>,
    /// Enforces the quotas of `image`.
    pub(crate) quota_limiter: QuotaLimiter,
}

impl MetadataCache {
    pub(crate) fn new(replicas: Arc<ReplicaManager>) -> Self {
        let version = watch::Sender::new(0);
        Self {
            replicas,
            image: RwLock::default(),
            version,
            recovered_version: OnceLock::new(),
            unreachable: RwLock::default(),
            peers: RwLock::default(),
            readiness: Mutex::default(),
            route_history: Mutex::default(),
            quota_limiter: QuotaLimiter::default(),
        }
    }

    /// Whether the node has missed too few probes to be left out of Metadata responses.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.unreachable.read().get(&node).is_none_or(|missed| *missed < UNREACHABLE_AFTER_PROBES)
    }

    /// Whether a node was drained or stopping when it last responded to a probe.
    pub fn avoids_leadership(&self, node: NodeId) -> bool {
        self.peers.read().get(&node).is_some_and(|peer| peer.is_drained || peer.is_stopping)
    }

    /// Whether the other voters that are reachable and not stopping are a majority.
    pub fn has_majority_without_this_node(&self) -> bool {
        let members = self.replicas.system().group().members();
        let voters = || members.iter().filter(|view| view.voter).map(|view| view.node_id);
        let is_stopping = |node: &NodeId| self.peers.read().get(node).is_some_and(|peer| peer.is_stopping);
        let others = voters().filter(|node| *node != self.replicas.node_id);
        2 * others.filter(|node| self.is_reachable(*node) && !is_stopping(node)).count() > voters().count()
    }

    /// This node's quota limiter, which all front ends share.
    pub fn quota_limiter(&self) -> &QuotaLimiter {
        &self.quota_limiter
    }

    pub(crate) fn catalog(&self) -> Arc<MetadataImage> {
        self.image.read().clone()
    }

    /// Finds a partition. While the catalog is loading after a restart, an unknown topic is a retriable error.
    pub(crate) fn locate(&self, topic: &TopicRef, partition: i32) -> ItemResult<PartitionLocation> {
        let catalog = self.catalog();
        let location = self.retriable_if_loading(&catalog, catalog.partition(topic, partition))?;
        let Some(hosting) = self.replicas.local(location.group) else { return Ok(location) };
        // Read this first, so that the check below sees anything applied in between.
        let location = PartitionLocation { is_settled: hosting.serves(), ..location };
        if hosting.topics_version() > catalog.version {
            let location = location.with_newest_config(&*hosting.tables())?;
            return location.ok_or(BrokerError::LeaderNotAvailable);
        }
        Ok(location)
    }

    /// As [`Self::locate`], by topic id.
    pub(crate) fn locate_by_id(&self, partition: TopicPartition) -> ItemResult<PartitionLocation> {
        self.locate(&TopicRef::Id(partition.topic), partition.partition.cast_signed())
    }

    pub(crate) fn publish_catalog(&self, catalog: MetadataImage) {
        let version = catalog.version;
        if !Arc::ptr_eq(&catalog.quotas, &self.catalog().quotas) {
            self.quota_limiter.configure(&catalog.quotas);
        }
        *self.image.write() = Arc::new(catalog);
        self.version.send_replace(version);
    }

    /// What differs between an image and a later one. `None` if anything may differ.
    pub(crate) fn delta(&self, before: &MetadataImage, after: &MetadataImage) -> Option<CatalogDelta> {
        if before.full_reads != after.full_reads {
            return None;
        }
        if before.version == after.version {
            return Some(CatalogDelta::default());
        }
        self.replicas.system().catalog_journal().lock().between(before.version, after.version)
    }

    pub(crate) fn subscribe_catalog(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Marks these nodes as unreachable and all others as reachable.
    pub(crate) fn set_unreachable(&self, nodes: BTreeSet<NodeId>) {
        let mut unreachable = self.unreachable.write();
        *unreachable =
            nodes.into_iter().map(|node| (node, unreachable.get(&node).map_or(1, |missed| missed + 1))).collect();
    }

    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        !self.unreachable.read().contains_key(&node)
    }

    /// Turns an unknown topic or partition into a retriable error while the catalog is loading.
    pub(crate) fn retriable_if_loading<T>(&self, catalog: &MetadataImage, found: ItemResult<T>) -> ItemResult<T> {
        match found {
            Err(
                BrokerError::UnknownTopic(_) | BrokerError::UnknownTopicId(_) | BrokerError::UnknownPartition { .. },
            ) if self.is_behind(catalog) => Err(BrokerError::LeaderNotAvailable),
            found => found,
        }
    }

    /// Whether `catalog` may lack state from before the restart, because the log is not yet applied or loaded.
    pub(crate) fn is_behind(&self, catalog: &MetadataImage) -> bool {
        let system = self.replicas.system();
        if !system.group().has_caught_up() {
            return true;
        }
        // Ignore later changes, or every topic creation would make all unknown topics retriable.
        let applied = || reader::catalog_version(&*system.tables()).unwrap_or(0);
        catalog.version < *self.recovered_version.get_or_init(applied)
    }

    /// Whether the catalog has caught up since the start. Until then it may lack any topic, user or config, or have old ones.
    pub fn is_loaded(&self) -> bool {
        !self.is_behind(&self.catalog())
    }

    /// Waits briefly for [`Self::is_loaded`]. A front end calls it before it describes the catalog to a client.
    ///
    /// # Errors
    /// [`NotLoaded`].
    pub async fn require_loaded(&self) -> Result<(), NotLoaded> {
        if !self.is_loaded() {
            self.wait_until_loaded(PARK_MAX).await;
        }
        if self.is_loaded() { Ok(()) } else { Err(NotLoaded) }
    }

    /// Waits briefly for the catalog to load, then returns it even if it is incomplete.
    pub(crate) async fn loaded_catalog(&self) -> Arc<MetadataImage> {
        self.wait_until_loaded(PARK_MAX).await;
        self.catalog()
    }

    /// Waits up to `limit` until the catalog has all state from before the restart.
    pub(crate) async fn wait_until_loaded(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        while !self.replicas.system().group().has_caught_up() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        // Ignore entries applied meanwhile: a busy catalog always lags slightly.
        if let Ok(applied) = reader::catalog_version(&*self.replicas.system().tables()) {
            let _ = self.wait_catalog(applied, deadline).await;
        }
    }

    /// Waits until the local catalog has caught up with its leader, so that a change is not rejected on stale state.
    pub(crate) async fn catch_up_catalog(&self, deadline: Instant) -> ItemResult<()> {
        let system = self.replicas.system();
        if self.replicas.cluster.disk_space().state == DiskState::Exhausted
            && system.group().is_out_of_sync()
            && system.leadership().leader.is_some()
        {
            let node = self.replicas.node_id;
            return Err(StorageError::Full(format!(
                "the catalog of node {node} is behind, because its disk is full: send the request to another node"
            ))
            .into());
        }
        if self.with_catalog_quorum(self.replicas.catch_up(&system, deadline).map(Ok)).await?.is_none() {
            return Err(BrokerError::RequestTimedOut("this node's catalog is behind".to_owned()));
        }
        let version = reader::catalog_version(&*system.tables())?;
        self.wait_catalog(version, deadline).await
    }

    /// The data groups, once the catalog is initialized.
    pub(crate) async fn wait_data_groups(&self, deadline: Instant) -> ItemResult<Vec<BrokerGroupId>> {
        let initialized = self.wait_for(&|catalog| catalog.initialized, deadline).await;
        initialized.map_err(|_| BrokerError::RequestTimedOut("the cluster is not ready yet".to_owned()))?;
        self.data_groups()
    }

    /// Waits until this node's catalog has a version.
    pub(crate) async fn wait_catalog(&self, version: u64, deadline: Instant) -> ItemResult<()> {
        self.wait_for(&|catalog| catalog.version >= version, deadline).await
    }

    /// Waits until a topic appears in, or disappears from, the local catalog.
    pub(crate) async fn wait_topic(&self, id: TopicId, should_exist: bool, deadline: Instant) -> ItemResult<()> {
        self.wait_for(&|catalog| catalog.by_id(id).is_some() == should_exist, deadline).await
    }

    /// Waits until this node's catalog has a topic at a version.
    pub(crate) async fn wait_topic_version(&self, id: TopicId, version: u64, deadline: Instant) -> ItemResult<()> {
        self.wait_for(&|catalog| catalog.by_id(id).is_none_or(|topic| topic.row.version >= version), deadline).await
    }

    async fn wait_for(&self, condition: &(dyn Fn(&MetadataImage) -> bool + Sync), deadline: Instant) -> ItemResult<()> {
        let mut changed = self.subscribe_catalog();
        match tokio::time::timeout_at(deadline, changed.wait_for(|_| condition(&self.catalog()))).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(BrokerError::RequestTimedOut("this node's catalog is behind".to_owned())),
        }
    }
}
