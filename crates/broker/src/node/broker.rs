//! The broker of a node: connects broker groups, the catalog and background tasks, and serves front ends.
//!
//! A future is compiled in every crate that polls it, so operations off the message path return boxed ones (ADR 0040).

use std::sync::Arc;
use std::time::Duration;

use duolog_coordinator::groups::{
    ConsumerGroupDescription, ConsumerHeartbeatReply, ConsumerHeartbeatRequest, HeartbeatRequest, JoinReply,
    JoinRequest, LeaveRequest, SyncReply, SyncRequest,
};
use duolog_record::group::{GroupId, MemberId};
use duolog_replication::ThreadSafe;
#[cfg(feature = "test-util")]
use duolog_replication::admin::{AdminReply, AdminRequest};
use duolog_types::GroupConfig as ConsumerGroupConfig;
use duolog_types::{BrokerGroupId, ConfigValue, LeaderEpoch, NodeId, Offset, TopicId};
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::api::{
    Acks, BrokerApi, BrokerConfigValue, ClusterView, ConfigEdit, CreatedTopic, Elected, Election, EpochCheck, EpochEnd,
    Fetch, Fetched, FoundOffset, GroupDescription, GroupListing, GroupOffset, ItemResult, JoinError, LogDirView,
    NewPartitions, NewTopic, NodeView, OffsetCommits, OffsetQuery, ProducePartition, Produced, ProducerIdentity,
    ProducerView, QuorumView, TopicRef, TopicView,
};
use crate::config::Settings;
use crate::controller::producer_ids::{self};
use crate::controller::{Controller, elections, group_configs, partitions, topic_defaults, topics};
use crate::deferred::DeferredService;
use crate::error::BrokerError;
use crate::group::{self, GroupCoordinator};
use crate::locks::LockService;
use crate::memory_pool::MemoryPermit;
use crate::metadata::cache::MetadataCache;
use crate::metadata::{consumers, describe};
use crate::node::sampler::History;
use crate::partition::{PartitionService, delete_records, fetch, list_offsets, produce};
use crate::pop::PopService;
use crate::replica::manager::ReplicaManager;
use crate::transaction::TransactionService;

/// The broker of a node; a clone is a handle.
#[derive(Clone)]
pub struct Broker(pub(super) Arc<ThreadSafe<Services>>);

/// The services of a node. Each uses only those above it.
pub(super) struct Services {
    pub(super) settings: Arc<Settings>,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) metadata: Arc<MetadataCache>,
    pub(super) controller: Controller,
    pub(super) partitions: PartitionService,
    pub(super) groups: GroupCoordinator,
    pub(super) stored_figures: Arc<super::overview::StoredFigures>,
    pub(super) transactions: Arc<TransactionService>,
    pub(super) deferred: DeferredService,
    pub(super) pop: PopService,
    pub(super) locks: LockService,
    pub(super) history: Arc<Mutex<History>>,
}

impl Broker {
    /// The service that changes the catalog, including its users.
    #[must_use]
    pub fn controller(&self) -> &Controller {
        &self.0.controller
    }

    /// The replication layer, for the admin API.
    #[must_use]
    pub fn replication(&self) -> &duolog_replication::Cluster {
        &self.0.replicas.cluster
    }

    /// The service for half and delayed messages.
    #[must_use]
    pub fn deferred(&self) -> &DeferredService {
        &self.0.deferred
    }

    /// The reasons why this node cannot serve clients; empty if it is ready.
    #[must_use]
    pub fn unready(&self) -> Vec<String> {
        let mut reasons = self.0.metadata.unready();
        // A mismatch with a minority explains nothing, and does not make this node unready.
        if !reasons.is_empty() {
            reasons.extend(self.0.replicas.cluster.tls_mismatches());
        }
        reasons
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
        self.0.replicas.cluster.stop()
    }

    /// Like [`Broker::stop`], but on the caller's runtime. For the simulation.
    ///
    /// # Errors
    /// A flush failed.
    #[cfg(feature = "test-util")]
    pub async fn stop_here(&self) -> std::io::Result<()> {
        self.0.replicas.cluster.stop_here().await
    }

    /// A local replica. The simulation uses it to move leaders.
    #[cfg(feature = "test-util")]
    #[must_use]
    pub fn replica(&self, group: BrokerGroupId) -> Option<Arc<duolog_replication::RaftGroup>> {
        self.0.replicas.cluster.group(group).cloned()
    }

    /// Handles an admin request without a connection. For the simulation.
    ///
    /// # Errors
    /// The response cannot be decoded.
    #[cfg(feature = "test-util")]
    pub async fn admin(&self, request: AdminRequest) -> Result<AdminReply, String> {
        duolog_replication::testing::admin(&self.0.replicas.cluster, &request).await
    }

    /// Whether the power-loss guard keeps a local replica from voting. For the simulation.
    #[cfg(feature = "test-util")]
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        !self.0.replicas.cluster.guard().guarded().is_empty()
    }

    /// The leader of a coordinator's broker group.
    pub(super) fn coordinator_node(&self, group: BrokerGroupId) -> ItemResult<NodeView> {
        let leader = self.0.replicas.get(group)?.leadership().leader.ok_or(BrokerError::CoordinatorNotAvailable)?;
        let nodes = describe::cluster(&self.0.metadata).nodes;
        nodes.into_iter().find(|node| node.id == leader).ok_or(BrokerError::CoordinatorNotAvailable)
    }

    /// Whether this node serves clients, see [`Broker::unready`].
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.unready().is_empty()
    }
}

impl BrokerApi for Broker {
    fn node_id(&self) -> NodeId {
        self.0.replicas.node_id
    }

    fn cluster(&self) -> ClusterView {
        describe::cluster(&self.0.metadata)
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        self.0.metadata.is_reachable(node)
    }

    async fn topics(&self) -> Vec<TopicView> {
        let catalog = self.0.metadata.loaded_catalog().await;
        catalog.topics().map(|topic| describe::topic(&self.0.metadata, topic)).collect()
    }

    fn topic(&self, topic: &TopicRef) -> ItemResult<TopicView> {
        let catalog = self.0.metadata.catalog();
        Ok(describe::topic(&self.0.metadata, self.0.metadata.retriable_if_loading(&catalog, catalog.find(topic))?))
    }

    fn topic_name(&self, id: TopicId) -> ItemResult<String> {
        let catalog = self.0.metadata.catalog();
        Ok(self.0.metadata.retriable_if_loading(&catalog, catalog.find(&TopicRef::Id(id)))?.row.name.clone())
    }

    fn auto_create_topics(&self) -> bool {
        self.0.settings.auto_create_topics
    }

    fn broker_configs(&self) -> Vec<BrokerConfigValue> {
        self.0.settings.broker_configs.clone()
    }

    fn topic_defaults(&self) -> Vec<ConfigValue> {
        self.0.metadata.catalog().topic_defaults.config.describe_as_defaults(self.0.replicas.topic_environment())
    }

    fn alter_topic_defaults(&self, edit: ConfigEdit, validate_only: bool) -> impl Future<Output = ItemResult<()>> {
        topic_defaults::alter(&self.0.controller, edit, validate_only).boxed()
    }

    fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        timeout_ms: i32,
        validate_only: bool,
    ) -> impl Future<Output = Vec<ItemResult<CreatedTopic>>> {
        topics::create(&self.0.controller, topics, timeout_ms, validate_only).boxed()
    }

    fn delete_topics(
        &self,
        topics: Vec<TopicRef>,
        timeout_ms: i32,
    ) -> impl Future<Output = Vec<ItemResult<TopicView>>> {
        topics::delete(&self.0.controller, topics, timeout_ms).boxed()
    }

    fn alter_topic_config(
        &self,
        topic: String,
        edit: ConfigEdit,
        validate_only: bool,
    ) -> impl Future<Output = ItemResult<()>> {
        topics::alter(&self.0.controller, topic, edit, validate_only).boxed()
    }

    fn group_config(&self, group: &GroupId) -> ConsumerGroupConfig {
        self.0.metadata.catalog().group(&group.0).map(|row| row.config.clone()).unwrap_or_default()
    }

    fn member_group(&self, group: &GroupId, client_id: &str) -> GroupId {
        consumers::member(&self.0.metadata.catalog(), group, client_id)
    }

    fn configured_groups(&self) -> Vec<GroupId> {
        self.0.metadata.catalog().groups().map(|(group, _)| group.clone()).collect()
    }

    fn alter_group_config(
        &self,
        group: GroupId,
        edit: ConfigEdit,
        validate_only: bool,
    ) -> impl Future<Output = ItemResult<()>> {
        group_configs::alter(&self.0.controller, group, edit, validate_only).boxed()
    }

    fn create_partitions(
        &self,
        topics: Vec<NewPartitions>,
        timeout_ms: i32,
        validate_only: bool,
    ) -> impl Future<Output = Vec<ItemResult<()>>> {
        partitions::create(&self.0.controller, topics, timeout_ms, validate_only).boxed()
    }

    fn delete_records(
        &self,
        topic: TopicRef,
        partition: i32,
        before: Option<Offset>,
        timeout_ms: i32,
    ) -> impl Future<Output = ItemResult<Offset>> {
        async move { delete_records::delete_before(&self.0.partitions, &topic, partition, before, timeout_ms).await }
            .boxed()
    }

    fn log_dir(&self) -> ItemResult<LogDirView> {
        crate::partition::describe::log_dir(&self.0.partitions)
    }

    async fn producers(&self, topic: TopicRef, partition: i32) -> ItemResult<Vec<ProducerView>> {
        crate::partition::describe::producers(&self.0.partitions, &topic, partition).await
    }

    fn elect_leaders(
        &self,
        partitions: Vec<(TopicRef, i32)>,
        election: Election,
        timeout_ms: i32,
    ) -> impl Future<Output = Vec<ItemResult<Elected>>> {
        elections::elect(&self.0.controller, partitions, election, timeout_ms).boxed()
    }

    fn system_quorum(&self) -> impl Future<Output = ItemResult<QuorumView>> {
        elections::system_quorum(&self.0.controller).boxed()
    }

    async fn produce(&self, partitions: Vec<ProducePartition>, acks: Acks) -> Vec<ItemResult<Produced>> {
        produce::produce(&self.0.partitions, partitions, acks).await
    }

    fn confirm(&self, produced: Produced) -> ItemResult<Produced> {
        produce::confirm(&self.0.partitions, produced)
    }

    async fn fetch(&self, fetch: Fetch) -> Vec<ItemResult<Fetched>> {
        fetch::fetch(&self.0.partitions, fetch).await
    }

    fn list_offset(
        &self,
        topic: TopicRef,
        partition: i32,
        query: OffsetQuery,
        epoch: EpochCheck,
    ) -> impl Future<Output = ItemResult<FoundOffset>> {
        list_offsets::list_offset(&self.0.partitions, topic, partition, query, epoch).boxed()
    }

    fn leader_epoch_end(
        &self,
        topic: TopicRef,
        partition: i32,
        leader_epoch: LeaderEpoch,
        epoch: EpochCheck,
    ) -> impl Future<Output = ItemResult<Option<EpochEnd>>> {
        list_offsets::leader_epoch_end(&self.0.partitions, topic, partition, leader_epoch, epoch).boxed()
    }

    fn init_producer_id(&self) -> impl Future<Output = ItemResult<ProducerIdentity>> {
        producer_ids::init(&self.0.controller).boxed()
    }

    fn find_group_coordinator(&self, group_id: &str) -> ItemResult<NodeView> {
        self.coordinator_node(self.0.metadata.coordinating_group(group_id)?)
    }

    fn join_group(
        &self,
        request: JoinRequest,
        permit: Option<MemoryPermit>,
    ) -> impl Future<Output = Result<JoinReply, JoinError>> {
        group::join(&self.0.groups, request, permit).boxed()
    }

    fn sync_group(
        &self,
        request: SyncRequest,
        permit: Option<MemoryPermit>,
    ) -> impl Future<Output = ItemResult<SyncReply>> {
        group::sync(&self.0.groups, request, permit).boxed()
    }

    async fn heartbeat(&self, request: HeartbeatRequest) -> ItemResult<()> {
        group::heartbeat(&self.0.groups, request).await
    }

    fn leave_group(&self, request: LeaveRequest) -> impl Future<Output = ItemResult<Vec<ItemResult<()>>>> {
        group::leave(&self.0.groups, request).boxed()
    }

    fn commit_offsets(&self, request: OffsetCommits) -> impl Future<Output = Vec<ItemResult<()>>> {
        group::commit(&self.0.groups, request, None).boxed()
    }

    fn fetch_offsets(
        &self,
        group: GroupId,
        wanted: Option<Vec<(TopicRef, i32)>>,
    ) -> impl Future<Output = ItemResult<Vec<GroupOffset>>> {
        group::fetch(&self.0.groups, group, wanted).boxed()
    }

    fn list_groups(&self) -> impl Future<Output = ItemResult<Vec<GroupListing>>> {
        group::list(&self.0.groups).boxed()
    }

    fn describe_group(&self, group: GroupId) -> impl Future<Output = ItemResult<Option<GroupDescription>>> {
        group::describe(&self.0.groups, group).boxed()
    }

    async fn consumer_heartbeat(&self, request: ConsumerHeartbeatRequest) -> ItemResult<ConsumerHeartbeatReply> {
        group::consumer_heartbeat(&self.0.groups, request).await
    }

    fn describe_consumer_group(
        &self,
        group: GroupId,
    ) -> impl Future<Output = ItemResult<Option<ConsumerGroupDescription>>> {
        group::describe_consumer_group(&self.0.groups, group).boxed()
    }

    async fn check_member_epoch(&self, group: GroupId, member: MemberId, epoch: i32) -> ItemResult<()> {
        group::check_member_epoch(&self.0.groups, group, member, epoch).await
    }

    fn delete_group(&self, group: GroupId) -> impl Future<Output = ItemResult<()>> {
        group::delete(&self.0.groups, group).boxed()
    }

    fn delete_offsets(
        &self,
        group: GroupId,
        partitions: Vec<(TopicRef, i32)>,
    ) -> impl Future<Output = ItemResult<Vec<ItemResult<()>>>> {
        group::delete_offsets(&self.0.groups, group, partitions).boxed()
    }

    fn topic_configs(&self, topic: &TopicRef) -> ItemResult<Vec<ConfigValue>> {
        let catalog = self.0.metadata.catalog();
        if let (TopicRef::Name(name), Err(_)) = (topic, catalog.find(topic)) {
            topics::check_name(name, false)?;
        }
        Ok(self
            .0
            .metadata
            .retriable_if_loading(&catalog, catalog.find(topic))?
            .row
            .config
            .describe(self.0.replicas.topic_environment()))
    }
}
