//! The broker API for front ends: the boundary between protocols and the core.
//!
//! This module names no wire types. A front end translates a request into these types, calls the trait, and maps
//! [`BrokerError`] to its own codes in one exhaustive `match`. The simulation drives the same trait.

mod access;
mod configs;
mod groups;
pub mod messages;
pub mod properties;
pub mod queues;
mod quotas;
pub mod search;
mod transactions;

use std::future::Future;

use bytes::Bytes;
use duolog_types::{
    BrokerGroupId, ConfigValue, Endpoint, GroupConfig, IsolationLevel, LeaderEpoch, NodeId, Offset, ProducerEpoch,
    ProducerId, Protocol, Term, TimestampMs, TopicConfig, TopicId,
};

use crate::error::BrokerError;
use crate::memory_pool::MemoryPermit;

pub use access::{AccessApi, Signer, UserError, VerifierChanges};
pub use configs::{BrokerConfigValue, ConfigChange, ConfigEdit};
pub use duolog_coordinator::groups::{
    ConsumerGroupDescription, ConsumerHeartbeatReply, ConsumerHeartbeatRequest, ConsumerPhase, GroupDescription,
    GroupError, GroupListing, GroupStatus, HeartbeatRequest, JoinReply, JoinRequest, JoinedMember, LEAVE_EPOCH,
    LeaveRequest, LeavingMember, MemberDescription, Phase, SyncReply, SyncRequest,
};
pub use duolog_record::consumer_group::{Assignor, ConsumerMember, Partitions};
pub use duolog_record::group::{CommittedOffset, GroupId, InstanceId, MemberId, MemberProtocol};
pub use duolog_record::{NameFilter, NameSearch};
pub use duolog_state::rows::{AbortedTransaction, TransactionPhase};
pub use duolog_types::ProducerIdentity;
pub use groups::{GroupOffset, JoinError, OffsetCommits, PartitionOffset};
pub use quotas::QuotaApi;
pub use transactions::{TransactionApi, TransactionView, TransactionalProducer};

/// The result of an operation on one item.
pub type ItemResult<T> = Result<T, BrokerError>;

/// A node that clients may connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeView {
    /// Its id.
    pub id: NodeId,
    /// Host name or address for other nodes.
    pub host: String,
    /// The addresses of its client listeners.
    pub endpoints: Vec<Endpoint>,
}

impl NodeView {
    /// The address of a listener, if the node has it.
    #[must_use]
    pub fn endpoint(&self, protocol: Protocol, listener: &str) -> Option<&Endpoint> {
        Endpoint::find(&self.endpoints, protocol, listener)
    }
}

/// The cluster as this node sees it now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterView {
    /// Id of the cluster, once it was initialized.
    pub cluster_id: String,
    /// Members of the cluster, by id; some may be unreachable.
    pub nodes: Vec<NodeView>,
    /// The leader of the system group, if known: Kafka's controller.
    pub controller: Option<NodeId>,
}

/// A partition as metadata shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionView {
    /// Its number within the topic.
    pub partition: u32,
    /// The broker group that holds it.
    pub broker_group: BrokerGroupId,
    /// The leader, if known and reachable.
    pub leader: Option<NodeId>,
    /// The leader's term.
    pub leader_epoch: LeaderEpoch,
    /// Voters of the broker group.
    pub replicas: Vec<NodeId>,
    /// Voters that are reachable.
    pub in_sync_replicas: Vec<NodeId>,
}

/// A topic as metadata shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicView {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: TopicId,
    /// Its partitions, by number.
    pub partitions: Vec<PartitionView>,
    /// Its explicit and inherited configs.
    pub config: TopicConfig,
}

/// A topic reference, by name or by id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicRef {
    /// By name.
    Name(String),
    /// By id.
    Id(TopicId),
}

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name; checked by the broker.
    pub name: String,
    /// Number of partitions; `None` means the default (`num.partitions`).
    pub partitions: Option<i32>,
    /// Replication factor; `None` means the default. Any from 1 to the number of nodes is accepted.
    pub replication_factor: Option<i16>,
    /// Manual replica assignment by partition number: node ids, the preferred leader first.
    pub assignments: Vec<(i32, Vec<i32>)>,
    /// Explicit configs, not yet validated.
    pub configs: Vec<(String, Option<String>)>,
}

/// A topic that was created (or would be, when only validated).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    /// Its id.
    pub id: TopicId,
    /// Its number of partitions.
    pub partitions: i32,
    /// Voters per partition.
    pub replication_factor: i16,
    /// Its configs with their effective values.
    pub configs: Vec<ConfigValue>,
}

/// One partition's record batches of a produce request.
#[derive(Debug, Clone)]
pub struct ProducePartition {
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// The record batch as received: a slice that MUST cover at least half of the request buffer. A queued batch is
    /// charged only its own size but keeps the whole buffer alive, even after the request is abandoned.
    pub records: Bytes,
}

/// The `acks` setting of a Kafka producer. A topic may require more: see `docs/concepts/durability.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0` or `acks=1`.
    Leader,
    /// `acks=all`.
    All {
        /// How long to wait for other replicas, in milliseconds.
        timeout_ms: i32,
    },
}

/// The produce response for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Produced {
    /// Offset of the first record. If the records have no offsets yet, it and all offsets derived from it are negative.
    pub base_offset: Offset,
    /// The time that the leader stamped, with `message.timestamp.type=LogAppendTime`.
    pub log_append_time: Option<TimestampMs>,
    /// First retained offset.
    pub log_start_offset: Offset,
    /// Set if the acknowledgement does not require a quorum; see [`BrokerApi::confirm`].
    pub lease: Option<AckLease>,
}

/// An acknowledgement under `async` replication is valid only while the acknowledging node is the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AckLease {
    /// The partition's broker group.
    pub broker_group: BrokerGroupId,
    /// The term in which the records were appended.
    pub term: Term,
}

/// The client's leader epoch, for fencing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EpochCheck {
    /// The leader epoch that the client believes to be current; `None` means no check.
    pub current_leader_epoch: Option<LeaderEpoch>,
}

/// One partition of a fetch request.
#[derive(Debug, Clone)]
pub struct FetchPartition {
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// First offset to fetch.
    pub fetch_offset: Offset,
    /// Byte limit for this partition; the first batch is always returned.
    pub bytes_max: i32,
    /// Fencing.
    pub epoch: EpochCheck,
    /// Leader epoch of the last record that the client has, to detect divergence (KIP-595).
    pub last_fetched_epoch: Option<LeaderEpoch>,
}

/// A fetch request.
#[derive(Debug, Clone)]
pub struct Fetch {
    /// The partitions, in the order in which they are filled.
    pub partitions: Vec<FetchPartition>,
    /// Respond as soon as this many bytes are available.
    pub bytes_min: i32,
    /// Byte limit of the response; the first batch is always returned.
    pub bytes_max: i32,
    /// Longest wait in milliseconds.
    pub wait_ms_max: i32,
    /// Whether the read stops at the last stable offset.
    pub isolation: IsolationLevel,
}

/// The point where a client's log diverges from the leader's (KIP-320).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch that is not above the requested one.
    pub epoch: LeaderEpoch,
    /// First offset after that epoch.
    pub end_offset: Offset,
}

/// The fetch response for one partition.
#[derive(Debug, Clone, Default)]
pub struct Fetched {
    /// First offset that consumers may not see yet.
    pub high_watermark: Offset,
    /// First offset of an undecided transaction, or the high watermark.
    pub last_stable_offset: Offset,
    /// First retained offset.
    pub log_start_offset: Offset,
    /// Set when the client's log diverged; then there are no records.
    pub diverging: Option<EpochEnd>,
    /// Under `read_committed`: the aborted transactions whose batches the consumer must skip in `records`.
    pub aborted: Vec<AbortedTransaction>,
    /// Complete record batches in order, as chunks to write in sequence (a patched header, a body, …).
    pub records: Vec<Bytes>,
}

/// The offset to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// The last stable offset: the first offset of an open transaction, or the high watermark.
    LastStable,
    /// The record with the greatest timestamp.
    MaxTimestamp,
    /// The first record whose timestamp is at or after this.
    AtOrAfter(TimestampMs),
    /// The first offset, from a start offset, that may hold a record with a name, or the offset where the scan stopped.
    MayHold(NameSearch),
}

/// An offset that was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset, or −1 when no record matches a time.
    pub offset: Offset,
    /// Timestamp of the record, or −1.
    pub timestamp: TimestampMs,
    /// Leader epoch of the record, if known.
    pub leader_epoch: Option<LeaderEpoch>,
}

/// Partitions to add to a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewPartitions {
    /// The topic's name.
    pub topic: String,
    /// The new total number of partitions.
    pub count: i32,
    /// Manual replica assignment of each new partition: node ids, the preferred leader first.
    pub assignments: Vec<Vec<i32>>,
}

/// The data directory of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirView {
    /// Its path.
    pub path: String,
    /// Size of its file system.
    pub total_bytes: u64,
    /// Free bytes available to this process.
    pub usable_bytes: u64,
    /// Every partition that this node has a replica of, by topic and number.
    pub partitions: Vec<PartitionSize>,
}

/// The size of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionSize {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// Bytes of its record batches.
    pub size_bytes: u64,
}

/// The state of an idempotent producer in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerView {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
    /// Sequence of its last record; −1 if its epoch has none.
    pub last_sequence: i32,
    /// Greatest timestamp of its last batch or marker.
    pub last_timestamp: TimestampMs,
    /// The epoch of the coordinator that sent its last marker.
    pub coordinator_epoch: Option<LeaderEpoch>,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

/// The type of a leader election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// The first replica, which is the preferred leader.
    Preferred,
    /// Any replica, even one that may lack records.
    Unclean,
}

/// The outcome of a successful election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Elected {
    /// The requested leader was already the leader.
    NotNeeded,
    /// The requested leader was elected.
    Done,
}

/// The Raft group of the catalog. Positions are exclusive log indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumView {
    /// Its leader.
    pub leader: NodeId,
    /// The leader's term.
    pub leader_epoch: LeaderEpoch,
    /// The end of the committed log, as known to the leader.
    pub committed_next: u64,
    /// Its members, by id.
    pub replicas: Vec<QuorumReplica>,
}

/// A member of [`QuorumView`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The node.
    pub node: NodeId,
    /// Whether it votes.
    pub is_voter: bool,
    /// The end of its log; `None` if it is unreachable.
    pub log_end_next: Option<u64>,
}

/// The broker as front ends see it. One implementation serves a node; a fake serves the front ends' tests.
///
/// Any node accepts any request. A request that needs another leader returns [`BrokerError::NotLeader`] or
/// [`BrokerError::NotCoordinator`]. Catalog changes are forwarded.
pub trait BrokerApi: AccessApi + QuotaApi + Clone + Send + Sync + 'static {
    /// This node's id.
    fn node_id(&self) -> NodeId;

    /// The cluster as this node sees it.
    fn cluster(&self) -> ClusterView;

    /// Whether a cluster member has responded to this node in the last few seconds.
    fn is_reachable(&self, _: NodeId) -> bool {
        true
    }

    /// All topics, by name. After a restart, waits briefly for the catalog to load.
    fn topics(&self) -> impl Future<Output = Vec<TopicView>> + Send;

    /// One topic.
    ///
    /// # Errors
    /// `UnknownTopic` or `UnknownTopicId`.
    fn topic(&self, topic: &TopicRef) -> ItemResult<TopicView>;

    /// The name of a topic. Unlike [`BrokerApi::topic`], its cost need not grow with the partitions.
    ///
    /// # Errors
    /// `UnknownTopicId`; `LeaderNotAvailable` while the catalog is loading.
    fn topic_name(&self, id: TopicId) -> ItemResult<String> {
        self.topic(&TopicRef::Id(id)).map(|topic| topic.name)
    }

    /// Whether topics are created on first use.
    fn auto_create_topics(&self) -> bool;

    /// The node's own configs.
    fn broker_configs(&self) -> Vec<BrokerConfigValue>;

    /// Every topic config that can have a cluster default, with its current default.
    fn topic_defaults(&self) -> Vec<ConfigValue>;

    /// Changes the cluster defaults of topic configs, which `edit` names as broker configs. Returns once the hosting
    /// groups of all topics have committed them.
    ///
    /// # Errors
    /// `InvalidRequest` for another broker config. `InvalidConfig` for an invalid value or a conflict with a topic.
    fn alter_topic_defaults(
        &self,
        edit: ConfigEdit,
        validate_only: bool,
    ) -> impl Future<Output = ItemResult<()>> + Send;

    /// Creates topics and returns once the catalog and all hosting groups have applied them. Results in order.
    fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        timeout_ms: i32,
        validate_only: bool,
    ) -> impl Future<Output = Vec<ItemResult<CreatedTopic>>> + Send;

    /// Deletes topics. Results in order.
    fn delete_topics(
        &self,
        topics: Vec<TopicRef>,
        timeout_ms: i32,
    ) -> impl Future<Output = Vec<ItemResult<TopicView>>> + Send;

    /// Changes a topic's configs and returns once every hosting group has committed them.
    fn alter_topic_config(
        &self,
        topic: String,
        edit: ConfigEdit,
        validate_only: bool,
    ) -> impl Future<Output = ItemResult<()>> + Send;

    /// The configs of a consumer group, or the defaults if it has none.
    fn group_config(&self, group: &GroupId) -> GroupConfig;

    /// The group that holds a client's state. In broadcasting mode (`consumption.mode`) each client has its own group,
    /// `group@client id`, with the same coordinator.
    fn member_group(&self, group: &GroupId, client_id: &str) -> GroupId;

    /// The consumer groups with explicit configs, by name.
    fn configured_groups(&self) -> Vec<GroupId>;

    /// Changes a consumer group's configs, even if the group does not exist. Returns once this node has applied them.
    fn alter_group_config(
        &self,
        group: GroupId,
        edit: ConfigEdit,
        validate_only: bool,
    ) -> impl Future<Output = ItemResult<()>> + Send;

    /// Adds partitions and returns once the catalog and all hosting groups have applied them. Results in order.
    fn create_partitions(
        &self,
        topics: Vec<NewPartitions>,
        timeout_ms: i32,
        validate_only: bool,
    ) -> impl Future<Output = Vec<ItemResult<()>>> + Send;

    /// Deletes a partition's records before an offset; `None` means the high watermark. Returns the committed log start
    /// offset.
    ///
    /// # Errors
    /// `OffsetOutOfRange` beyond the high watermark.
    fn delete_records(
        &self,
        topic: TopicRef,
        partition: i32,
        before: Option<Offset>,
        timeout_ms: i32,
    ) -> impl Future<Output = ItemResult<Offset>> + Send;

    /// This node's data directory.
    fn log_dir(&self) -> ItemResult<LogDirView>;

    /// Idempotent producers of a partition that this node leads, by id.
    fn producers(&self, topic: TopicRef, partition: i32) -> impl Future<Output = ItemResult<Vec<ProducerView>>> + Send;

    /// Elects leaders of partitions. A broker group has one leader, so its other partitions move too. Results in order.
    ///
    /// # Errors
    /// `PreferredLeaderNotAvailable`, `EligibleLeadersNotAvailable`.
    fn elect_leaders(
        &self,
        partitions: Vec<(TopicRef, i32)>,
        election: Election,
        timeout_ms: i32,
    ) -> impl Future<Output = Vec<ItemResult<Elected>>> + Send;

    /// The Raft group of the catalog.
    ///
    /// # Errors
    /// `LeaderNotAvailable`.
    fn system_quorum(&self) -> impl Future<Output = ItemResult<QuorumView>> + Send;

    /// Produces; each partition is acknowledged at its topic's ack point. Results in order. Transactional batches
    /// need [`TransactionApi::produce_in_txn`].
    fn produce(
        &self,
        partitions: Vec<ProducePartition>,
        acks: Acks,
    ) -> impl Future<Output = Vec<ItemResult<Produced>>> + Send;

    /// Revalidates a result of [`BrokerApi::produce`]. Call it just before writing the response: while the response was
    /// queued or the process was paused, a node without the records may have become leader.
    ///
    /// # Errors
    /// `RequestTimedOut`: the records may or may not be kept.
    fn confirm(&self, produced: Produced) -> ItemResult<Produced>;

    /// Fetches, waiting up to `wait_ms_max` for `bytes_min`. Results in order.
    fn fetch(&self, fetch: Fetch) -> impl Future<Output = Vec<ItemResult<Fetched>>> + Send;

    /// Finds an offset.
    fn list_offset(
        &self,
        topic: TopicRef,
        partition: i32,
        query: OffsetQuery,
        epoch: EpochCheck,
    ) -> impl Future<Output = ItemResult<FoundOffset>> + Send;

    /// The end of a leader epoch (KIP-320). `None` when the epoch is unknown.
    fn leader_epoch_end(
        &self,
        topic: TopicRef,
        partition: i32,
        leader_epoch: LeaderEpoch,
        epoch: EpochCheck,
    ) -> impl Future<Output = ItemResult<Option<EpochEnd>>> + Send;

    /// Allocates a new producer id with epoch 0. Not for transactional producers.
    fn init_producer_id(&self) -> impl Future<Output = ItemResult<ProducerIdentity>> + Send;

    /// The node that coordinates a consumer group.
    fn find_group_coordinator(&self, group_id: &str) -> ItemResult<NodeView>;

    /// Joins a classic group. The broker chooses the request's `uuid`. Returns when the next generation begins, which
    /// may take minutes, so the memory permit `permit` is released once the coordinator accepts the request.
    fn join_group(
        &self,
        request: JoinRequest,
        permit: Option<MemoryPermit>,
    ) -> impl Future<Output = Result<JoinReply, JoinError>> + Send;

    /// Returns a member's assignment once the leader's assignments are committed. Waits like [`BrokerApi::join_group`].
    ///
    /// # Errors
    /// `Group`, `NotCoordinator`, `CoordinatorLoading`, `CoordinatorNotAvailable`, like all group requests.
    fn sync_group(
        &self,
        request: SyncRequest,
        permit: Option<MemoryPermit>,
    ) -> impl Future<Output = ItemResult<SyncReply>> + Send;

    /// Keeps a member's session alive.
    fn heartbeat(&self, request: HeartbeatRequest) -> impl Future<Output = ItemResult<()>> + Send;

    /// Removes members from a group. Results in order.
    fn leave_group(&self, request: LeaveRequest) -> impl Future<Output = ItemResult<Vec<ItemResult<()>>>> + Send;

    /// Joins, updates or leaves a group of the consumer protocol (KIP-848). Returns once the response's epoch and
    /// assignment are committed.
    fn consumer_heartbeat(
        &self,
        request: ConsumerHeartbeatRequest,
    ) -> impl Future<Output = ItemResult<ConsumerHeartbeatReply>> + Send;

    /// Describes a group of the consumer protocol; `None` if there is none with this id.
    fn describe_consumer_group(
        &self,
        group: GroupId,
    ) -> impl Future<Output = ItemResult<Option<ConsumerGroupDescription>>> + Send;

    /// Checks the member that an OffsetFetch names. Only groups of the consumer protocol check it.
    ///
    /// # Errors
    /// `GroupError::UnknownMemberId`, `StaleMemberEpoch`, `IllegalGeneration`.
    fn check_member_epoch(
        &self,
        group: GroupId,
        member: MemberId,
        epoch: i32,
    ) -> impl Future<Output = ItemResult<()>> + Send;

    /// Commits offsets and returns once Raft has committed them. Results in order.
    fn commit_offsets(&self, request: OffsetCommits) -> impl Future<Output = Vec<ItemResult<()>>> + Send;

    /// Committed offsets of partitions, in order; `None` means all, by topic and partition.
    fn fetch_offsets(
        &self,
        group: GroupId,
        wanted: Option<Vec<(TopicRef, i32)>>,
    ) -> impl Future<Output = ItemResult<Vec<GroupOffset>>> + Send;

    /// Consumer groups that this node coordinates, including those with only committed offsets.
    fn list_groups(&self) -> impl Future<Output = ItemResult<Vec<GroupListing>>> + Send;

    /// Describes a classic group; `None` if there is none with this id.
    fn describe_group(&self, group: GroupId) -> impl Future<Output = ItemResult<Option<GroupDescription>>> + Send;

    /// Deletes a consumer group without members, with its committed offsets.
    ///
    /// # Errors
    /// `GroupError::NonEmptyGroup`, `GroupIdNotFound`.
    fn delete_group(&self, group: GroupId) -> impl Future<Output = ItemResult<()>> + Send;

    /// Deletes committed offsets of topics that no member subscribes to. Results in order.
    fn delete_offsets(
        &self,
        group: GroupId,
        partitions: Vec<(TopicRef, i32)>,
    ) -> impl Future<Output = ItemResult<Vec<ItemResult<()>>>> + Send;

    /// Every config of a topic, with its effective value.
    ///
    /// # Errors
    /// As [`BrokerApi::topic`].
    fn topic_configs(&self, topic: &TopicRef) -> ItemResult<Vec<ConfigValue>>;
}
