//! The broker of a node: connects broker groups, the catalog and background tasks, and serves front ends.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use duolog_coordinator::groups::{
    GroupError, HeartbeatRequest, JoinReply, JoinRequest, LeaveRequest, SyncReply, SyncRequest,
};
use duolog_record::group::GroupId;
use duolog_replication::admin::{AdminReply, AdminRequest};
use duolog_replication::{Cluster, ProposeError};
use duolog_state::Response;
use duolog_state::command::Command;
use duolog_types::GroupConfig as ConsumerGroupConfig;
use duolog_types::{BrokerGroupId, ConfigValue, FlushPolicy, LeaderEpoch, NodeId, Offset};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::api::messages::Consumer;
use crate::api::{
    Acks, BrokerApi, BrokerConfigValue, ClusterView, ConfigEdit, CreatedTopic, Elected, Election, EpochCheck, EpochEnd,
    Fetch, Fetched, FoundOffset, GroupDescription, GroupListing, GroupOffset, ItemResult, JoinError, LogDirView,
    NewPartitions, NewTopic, NodeView, OffsetCommits, OffsetQuery, ProducePartition, Produced, ProducerIdentity,
    ProducerView, QuorumView, TopicRef, TopicView,
};
use crate::controller::access::BootstrapUser;
use crate::controller::producer_ids::ProducerIds;
use crate::controller::{elections, group_configs, partitions, producer_ids, topics};
use crate::error::BrokerError;
use crate::group::{self, Coordinator};
use crate::memory_pool::MemoryPermit;
use crate::metadata::image::{MetadataImage, PartitionLocation};
use crate::metadata::liveness::{LEADER_MISSED_MAX, UNREACHABLE_AFTER_PROBES};
use crate::metadata::{consumers, describe};
use crate::partition::{delete_records, fetch, list_offsets, produce};
use crate::pop::trace::Traces;
use crate::replica::{Replica, storage};

/// Settings of a node's broker.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Default number of partitions (`num.partitions`).
    pub num_partitions: u32,
    /// Whether topics are created on first use (`auto.create.topics.enable`).
    pub auto_create_topics: bool,
    /// Interval of the retention check, in milliseconds.
    pub retention_check_interval_ms: u64,
    /// How long committed offsets of empty groups are kept, in milliseconds (`offsets.retention.minutes`).
    pub offsets_retention_ms: u64,
    /// Interval of the offset expiry check, in milliseconds (`offsets.retention.check.interval.ms`).
    pub offsets_retention_check_interval_ms: u64,
    /// Idle time after which an idempotent producer expires, in milliseconds (`producer.id.expiration.ms`).
    pub producer_id_expiration_ms: u64,
    /// Interval of the producer expiry check, in milliseconds (`producer.id.expiration.check.interval.ms`).
    pub producer_id_expiration_check_interval_ms: u64,
    /// Interval at which pop progress is synced to committed offsets, in milliseconds.
    pub consumer_offset_interval_ms: u64,
    /// How long a delivery is renewed for a live consumer, at most, in milliseconds.
    pub renew_max_ms: u64,
    /// Bytes of all RocksDB write buffers.
    pub write_buffer_bytes: usize,
    /// Bytes of all RocksDB block caches.
    pub block_cache_bytes: usize,
    /// How long an empty consumer group waits for more members after the first (`group.initial.rebalance.delay.ms`).
    pub group_initial_rebalance_delay_ms: u32,
    /// The node's configs by Kafka's names.
    pub broker_configs: Vec<BrokerConfigValue>,
    /// The super user that is created when there are no users.
    pub bootstrap_user: Option<BootstrapUser>,
}

/// The broker of a node; a clone is a handle.
#[derive(Clone)]
pub struct Broker(Arc<Inner>);

struct Inner {
    settings: Settings,
    own_id: NodeId,
    data_dir: PathBuf,
    cluster: Cluster,
    runtimes: BTreeMap<BrokerGroupId, Arc<Replica>>,
    coordinators: BTreeMap<BrokerGroupId, Arc<Coordinator>>,
    catalog: RwLock<Arc<MetadataImage>>,
    catalog_version: watch::Sender<u64>,
    producer_ids: ProducerIds,
    recovered_catalog_version: OnceLock<u64>,
    /// Unreachable nodes with their consecutive missed probes. A node that was never probed counts as alive.
    silent: RwLock<BTreeMap<NodeId, u32>>,
    traces: Traces,
}

impl Broker {
    pub(crate) fn of(
        settings: Settings,
        (own_id, data_dir): (NodeId, PathBuf),
        cluster: Cluster,
        runtimes: BTreeMap<BrokerGroupId, Arc<Replica>>,
        coordinators: BTreeMap<BrokerGroupId, Arc<Coordinator>>,
        traces: Traces,
    ) -> Self {
        Self(Arc::new(Inner {
            settings,
            own_id,
            data_dir,
            cluster,
            runtimes,
            coordinators,
            catalog: RwLock::new(Arc::new(MetadataImage::default())),
            catalog_version: watch::channel(0).0,
            producer_ids: ProducerIds::default(),
            recovered_catalog_version: OnceLock::new(),
            silent: RwLock::default(),
            traces,
        }))
    }

    pub(crate) fn traces(&self) -> &Traces {
        &self.0.traces
    }

    /// Set when the node must stop.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.cluster_handle().fatal()
    }

    /// Transfers all leaderships before a planned stop, and notifies waiting requests.
    pub async fn hand_over(&self) {
        self.cluster_handle().hand_over().await;
    }

    /// Stops cleanly: transfers leadership, flushes, and marks the stop as clean. Blocks.
    ///
    /// # Errors
    /// A flush failed.
    pub fn stop(&self) -> std::io::Result<()> {
        self.0.cluster.stop()
    }

    /// Like [`Broker::stop`], but on the caller's runtime. For the simulation.
    ///
    /// # Errors
    /// A flush failed.
    #[doc(hidden)]
    pub async fn stop_here(&self) -> std::io::Result<()> {
        self.0.cluster.stop_here().await
    }

    /// A local replica. The simulation uses it to move leaders.
    #[doc(hidden)]
    #[must_use]
    pub fn replica(&self, group: BrokerGroupId) -> Option<Arc<duolog_replication::RaftGroup>> {
        self.0.cluster.group(group).cloned()
    }

    /// Handles an admin request without a connection. For the simulation.
    ///
    /// # Errors
    /// The response cannot be decoded.
    #[doc(hidden)]
    pub async fn admin(&self, request: AdminRequest) -> Result<AdminReply, String> {
        duolog_replication::testing::admin(&self.0.cluster, &request).await
    }

    /// Whether the power-loss guard keeps a local replica from voting. For the simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        !self.0.cluster.guard().guarded().is_empty()
    }

    /// The reasons why this node is not ready; empty if it is. A ready node is a cluster member, knows a leader of
    /// every broker group, and has all entries that were committed when it started.
    #[must_use]
    pub fn unready(&self) -> Vec<String> {
        if self.cluster_handle().is_stopping() {
            return vec!["this node is stopping".to_owned()];
        }
        if !self.catalog().initialized {
            return vec!["this node is waiting to form or join a cluster".to_owned()];
        }
        let reason = |runtime: &Replica| match runtime.leadership().leader {
            None => Some(format!("broker group {} has no known leader", runtime.id())),
            Some(leader) if runtime.others().leader_missed >= LEADER_MISSED_MAX => Some(format!(
                "broker group {} has no reachable leader with a quorum: the last leader was node {leader}",
                runtime.id()
            )),
            Some(_) if !runtime.group().has_caught_up() => {
                Some(format!("this node has not caught up in broker group {}", runtime.id()))
            }
            Some(_) => None,
        };
        self.0.runtimes.values().filter_map(|runtime| reason(runtime)).collect()
    }

    /// Whether this node serves clients, see [`Broker::unready`].
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.unready().is_empty()
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    pub(crate) fn own_id(&self) -> NodeId {
        self.0.own_id
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.0.data_dir
    }

    pub(crate) fn cluster_handle(&self) -> &Cluster {
        &self.0.cluster
    }

    /// The catalog version when this node first caught up after starting.
    pub(crate) fn recovered_catalog_version(&self) -> &OnceLock<u64> {
        &self.0.recovered_catalog_version
    }

    pub(crate) fn producer_ids(&self) -> &ProducerIds {
        &self.0.producer_ids
    }

    pub(crate) fn runtimes(&self) -> impl Iterator<Item = &Arc<Replica>> {
        self.0.runtimes.values()
    }

    pub(crate) fn runtime(&self, id: BrokerGroupId) -> ItemResult<Arc<Replica>> {
        self.0.runtimes.get(&id).cloned().ok_or(BrokerError::LeaderNotAvailable)
    }

    pub(crate) fn coordinators(&self) -> impl Iterator<Item = (&BrokerGroupId, &Arc<Coordinator>)> {
        self.0.coordinators.iter()
    }

    pub(crate) fn coordinator(&self, id: BrokerGroupId) -> ItemResult<Arc<Coordinator>> {
        self.0.coordinators.get(&id).cloned().ok_or(BrokerError::CoordinatorNotAvailable)
    }

    /// The group that holds a consumer's state.
    pub(crate) fn group_of(&self, consumer: &Consumer) -> GroupId {
        consumers::member(&self.catalog(), &consumer.group, &consumer.client_id)
    }

    /// The broker group that coordinates a consumer group, once the catalog is initialized.
    pub(crate) fn coordinating_group(&self, group_id: &str) -> ItemResult<BrokerGroupId> {
        if group_id.len() > group::GROUP_ID_BYTES_MAX {
            return Err(GroupError::InvalidGroupId.into());
        }
        let catalog = self.catalog();
        let broadcasting = consumers::broadcasting(&catalog, &GroupId(group_id.to_owned()));
        let name = broadcasting.as_ref().map_or(group_id, |group| &group.0);
        let slot = slot_of(name, catalog.coordinator_slots.len());
        let group = slot.and_then(|slot| catalog.coordinator_slots.get(slot));
        group.copied().ok_or(BrokerError::CoordinatorNotAvailable)
    }

    pub(crate) fn system(&self) -> Arc<Replica> {
        self.0.runtimes[&BrokerGroupId::SYSTEM].clone()
    }

    pub(crate) fn catalog(&self) -> Arc<MetadataImage> {
        self.0.catalog.read().clone()
    }

    /// Finds a partition. While the catalog is loading after a restart, an unknown topic is a retriable error.
    pub(crate) fn locate(&self, topic: &TopicRef, partition: i32) -> ItemResult<PartitionLocation> {
        let catalog = self.catalog();
        let place = self.retriable_if_loading(&catalog, catalog.partition(topic, partition))?;
        let Some(hosting) = self.0.runtimes.get(&place.group) else { return Ok(place) };
        // Read this first, so that the check below sees anything applied in between.
        let place = PartitionLocation { is_settled: hosting.serves(), ..place };
        if hosting.topics_version() > catalog.version {
            let place = place.with_newest_config(&*hosting.tables()).map_err(storage)?;
            return place.ok_or(BrokerError::LeaderNotAvailable);
        }
        Ok(place)
    }

    pub(crate) fn publish_catalog(&self, catalog: MetadataImage) {
        let version = catalog.version;
        *self.0.catalog.write() = Arc::new(catalog);
        self.0.catalog_version.send_replace(version);
    }

    pub(crate) fn subscribe_catalog(&self) -> watch::Receiver<u64> {
        self.0.catalog_version.subscribe()
    }

    /// Marks these nodes as unreachable and all others as reachable.
    pub(crate) fn set_unreachable(&self, nodes: BTreeSet<NodeId>) {
        let mut silent = self.0.silent.write();
        *silent = nodes.into_iter().map(|node| (node, silent.get(&node).map_or(1, |missed| missed + 1))).collect();
    }

    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        !self.0.silent.read().contains_key(&node)
    }

    /// Proposes a command to a group's leader, wherever it is.
    pub(crate) async fn propose(
        &self,
        group: BrokerGroupId,
        command: &Command,
        flush: FlushPolicy,
        deadline: Instant,
    ) -> ItemResult<Response> {
        match self.cluster_handle().propose(group, command.encode(), flush, deadline.into_std()).await {
            Ok((_, response)) => Ok(response.0),
            Err(ProposeError::NotLeader { .. }) => Err(BrokerError::LeaderNotAvailable),
            Err(ProposeError::Unknown(reason)) => Err(BrokerError::RequestTimedOut(reason)),
        }
    }
}

/// Stops the node when a replica fails.
pub(crate) async fn watch_failure(broker: Broker, runtime: Arc<Replica>) {
    let mut failed = runtime.subscribe_failed();
    if let Ok(reason) = failed.wait_for(Option::is_some).await {
        broker.cluster_handle().fail(reason.clone().unwrap_or_default());
    }
}

impl BrokerApi for Broker {
    fn node_id(&self) -> NodeId {
        self.own_id()
    }

    fn cluster(&self) -> ClusterView {
        describe::cluster(self)
    }

    fn answers(&self, node: NodeId) -> bool {
        self.0.silent.read().get(&node).is_none_or(|missed| *missed < UNREACHABLE_AFTER_PROBES)
    }

    async fn topics(&self) -> Vec<TopicView> {
        let catalog = self.loaded_catalog().await;
        catalog.topics().map(|topic| describe::topic(self, topic)).collect()
    }

    fn topic(&self, topic: &TopicRef) -> ItemResult<TopicView> {
        let catalog = self.catalog();
        Ok(describe::topic(self, self.retriable_if_loading(&catalog, catalog.find(topic))?))
    }

    fn auto_create_topics(&self) -> bool {
        self.settings().auto_create_topics
    }

    fn broker_configs(&self) -> Vec<BrokerConfigValue> {
        self.settings().broker_configs.clone()
    }

    async fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        timeout_ms: i32,
        validate_only: bool,
    ) -> Vec<ItemResult<CreatedTopic>> {
        topics::create(self, topics, timeout_ms, validate_only).await
    }

    async fn delete_topics(&self, topics: Vec<TopicRef>, timeout_ms: i32) -> Vec<ItemResult<TopicView>> {
        topics::delete(self, topics, timeout_ms).await
    }

    async fn alter_topic_config(&self, topic: String, edit: ConfigEdit, validate_only: bool) -> ItemResult<()> {
        topics::alter(self, topic, edit, validate_only).await
    }

    fn group_config(&self, group: &GroupId) -> ConsumerGroupConfig {
        self.catalog().group(&group.0).map(|row| row.config.clone()).unwrap_or_default()
    }

    fn member_group(&self, group: &GroupId, client_id: &str) -> GroupId {
        consumers::member(&self.catalog(), group, client_id)
    }

    fn configured_groups(&self) -> Vec<GroupId> {
        self.catalog().groups().map(|(group, _)| group.clone()).collect()
    }

    async fn alter_group_config(&self, group: GroupId, edit: ConfigEdit, validate_only: bool) -> ItemResult<()> {
        group_configs::alter(self, group, edit, validate_only).await
    }

    async fn create_partitions(
        &self,
        topics: Vec<NewPartitions>,
        timeout_ms: i32,
        validate_only: bool,
    ) -> Vec<ItemResult<()>> {
        partitions::create(self, topics, timeout_ms, validate_only).await
    }

    async fn delete_records(
        &self,
        topic: TopicRef,
        partition: i32,
        before: Option<Offset>,
        timeout_ms: i32,
    ) -> ItemResult<Offset> {
        delete_records::delete_before(self, &topic, partition, before, timeout_ms).await
    }

    fn log_dir(&self) -> ItemResult<LogDirView> {
        crate::partition::describe::log_dir(self)
    }

    async fn producers(&self, topic: TopicRef, partition: i32) -> ItemResult<Vec<ProducerView>> {
        crate::partition::describe::producers(self, &topic, partition).await
    }

    async fn elect_leaders(
        &self,
        partitions: Vec<(TopicRef, i32)>,
        election: Election,
        timeout_ms: i32,
    ) -> Vec<ItemResult<Elected>> {
        elections::elect(self, partitions, election, timeout_ms).await
    }

    async fn system_quorum(&self) -> ItemResult<QuorumView> {
        elections::system_quorum(self).await
    }

    async fn produce(&self, partitions: Vec<ProducePartition>, acks: Acks) -> Vec<ItemResult<Produced>> {
        produce::produce(self, partitions, acks).await
    }

    fn confirm(&self, produced: Produced) -> ItemResult<Produced> {
        produce::confirm(self, produced)
    }

    async fn fetch(&self, fetch: Fetch) -> Vec<ItemResult<Fetched>> {
        fetch::fetch(self, fetch).await
    }

    async fn list_offset(
        &self,
        topic: TopicRef,
        partition: i32,
        query: OffsetQuery,
        epoch: EpochCheck,
    ) -> ItemResult<FoundOffset> {
        list_offsets::list_offset(self, topic, partition, query, epoch).await
    }

    async fn leader_epoch_end(
        &self,
        topic: TopicRef,
        partition: i32,
        leader_epoch: LeaderEpoch,
        epoch: EpochCheck,
    ) -> ItemResult<Option<EpochEnd>> {
        list_offsets::leader_epoch_end(self, topic, partition, leader_epoch, epoch).await
    }

    async fn init_producer_id(&self) -> ItemResult<ProducerIdentity> {
        producer_ids::init(self).await
    }

    fn find_group_coordinator(&self, group_id: &str) -> ItemResult<NodeView> {
        let group = self.coordinating_group(group_id)?;
        let leader = self.runtime(group)?.leadership().leader.ok_or(BrokerError::CoordinatorNotAvailable)?;
        let nodes = describe::cluster(self).nodes;
        nodes.into_iter().find(|node| node.id == leader).ok_or(BrokerError::CoordinatorNotAvailable)
    }

    async fn join_group(&self, request: JoinRequest, share: Option<MemoryPermit>) -> Result<JoinReply, JoinError> {
        group::join(self, request, share).await
    }

    async fn sync_group(&self, request: SyncRequest, share: Option<MemoryPermit>) -> ItemResult<SyncReply> {
        group::sync(self, request, share).await
    }

    async fn heartbeat(&self, request: HeartbeatRequest) -> ItemResult<()> {
        group::heartbeat(self, request).await
    }

    async fn leave_group(&self, request: LeaveRequest) -> ItemResult<Vec<ItemResult<()>>> {
        group::leave(self, request).await
    }

    async fn commit_offsets(&self, request: OffsetCommits) -> Vec<ItemResult<()>> {
        group::commit(self, request).await
    }

    async fn fetch_offsets(
        &self,
        group: GroupId,
        wanted: Option<Vec<(TopicRef, i32)>>,
    ) -> ItemResult<Vec<GroupOffset>> {
        group::fetch(self, group, wanted).await
    }

    async fn list_groups(&self) -> ItemResult<Vec<GroupListing>> {
        group::list(self).await
    }

    async fn describe_group(&self, group: GroupId) -> ItemResult<Option<GroupDescription>> {
        group::describe(self, group).await
    }

    async fn delete_group(&self, group: GroupId) -> ItemResult<()> {
        group::delete(self, group).await
    }

    async fn delete_offsets(
        &self,
        group: GroupId,
        partitions: Vec<(TopicRef, i32)>,
    ) -> ItemResult<Vec<ItemResult<()>>> {
        group::delete_offsets(self, group, partitions).await
    }

    fn topic_configs(&self, topic: &TopicRef) -> ItemResult<Vec<ConfigValue>> {
        let catalog = self.catalog();
        if let (TopicRef::Name(name), Err(_)) = (topic, catalog.find(topic)) {
            topics::check_name(name, false)?;
        }
        Ok(self.retriable_if_loading(&catalog, catalog.find(topic))?.row.config.describe(self.topic_environment()))
    }
}

/// The slot that a consumer group's id or a topic's name hashes to (FNV-1a); `None` when there are no slots yet.
pub(crate) fn slot_of(name: &str, slots: usize) -> Option<usize> {
    let hash = name
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    let slots = u64::try_from(slots).ok().filter(|slots| *slots > 0)?;
    usize::try_from(hash % slots).ok()
}
