//! The requests and responses of the broker's services.
//!
//! This module names no wire types. A front end translates a request into these types, calls a service, and maps
//! [`BrokerError`] to its own codes in one exhaustive `match`. The simulation calls the same services.

mod access;
pub mod bucket;
mod configs;
mod groups;
pub mod lite;
pub mod messages;
pub mod queues;
pub mod search;
pub mod share;
mod transactions;

use std::time::Duration;

use bytes::Bytes;
use duolog_types::{
    BrokerGroupId, ConfigValue, Endpoint, IsolationLevel, LeaderEpoch, NodeId, Offset, PartitionAccess, ProducerEpoch,
    ProducerId, Protocol, Term, TimestampMs, TopicConfig, TopicId,
};

use crate::error::BrokerError;

pub use crate::message::delay_levels::DelayLevels;
pub use crate::message::properties;
pub use access::{Signer, UserError, VerifierChanges};
pub use configs::{BrokerConfigValue, ConfigChange, ConfigEdit};
pub use duolog_leader::groups::{
    ConsumerGroupDescription, ConsumerHeartbeatReply, ConsumerHeartbeatRequest, ConsumerPhase, GroupDescription,
    GroupError, GroupListing, GroupStatus, HeartbeatRequest, JoinReply, JoinRequest, JoinedMember, LEAVE_EPOCH,
    LeaveRequest, LeavingMember, MemberDescription, Phase, ShareHeartbeatRequest, SyncReply, SyncRequest,
};
pub use duolog_leader::pattern::Pattern;
pub use duolog_record::consumer_group::{Assignor, ConsumerMember, Partitions};
pub use duolog_record::group::{CommittedOffset, GroupId, InstanceId, MemberId, MemberProtocol};
pub use duolog_record::{NameFilter, NameSearch};
pub use duolog_state::rows::{AbortedTransaction, TransactionPhase};
pub use duolog_types::ProducerIdentity;
pub use groups::{GroupOffset, JoinError, OffsetCommits, PartitionOffset, PullPosition, Redirect, RunningConsumers};
pub use transactions::{TransactionView, TransactionalProducer};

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
    /// Its rack, if it has one.
    pub rack: Option<String>,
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
    /// Voters that the leader finds in sync.
    pub in_sync_replicas: Vec<NodeId>,
    /// Voters that missed this node's last probe.
    pub unreachable_replicas: Vec<NodeId>,
    /// What the topic's permission and queue counts allow.
    pub access: PartitionAccess,
}

impl PartitionView {
    /// The voters that responded to this node's last probe.
    pub fn reachable_replicas(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|node| !self.unreachable_replicas.contains(node))
    }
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

impl TopicView {
    /// Keeps only the partitions that RocketMQ consumers may read. A position is then no partition number.
    ///
    /// # Errors
    /// `PolicyViolation` if there is none.
    pub fn into_readable(mut self) -> ItemResult<Self> {
        self.partitions.retain(|partition| partition.access.rocketmq.may_read);
        if self.partitions.is_empty() { Err(BrokerError::switched_off("reading", &self.name)) } else { Ok(self) }
    }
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
#[derive(Debug, Clone, PartialEq, Eq, Default)]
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
        /// How long to wait for other replicas.
        timeout: Duration,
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
    /// Set if the acknowledgement does not require a quorum; see [`crate::PartitionService::confirm`].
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
    /// Whether a follower may answer from its applied state. With an epoch, it must be in sync with the leader of that epoch.
    pub allows_follower: bool,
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
    /// Longest wait.
    pub wait_max: Duration,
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
    /// A follower in the client's rack, from which it should fetch instead (KIP-392); then there are no records.
    pub preferred_replica: Option<NodeId>,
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
    /// The local start offset (KIP-405).
    EarliestLocal,
    /// The last uploaded offset, if there is one (KIP-1005).
    LatestTiered,
    /// The first offset that is not uploaded (KIP-1023). None without tiering, or if all records are only in the bucket.
    EarliestPendingUpload,
    /// The high watermark.
    Latest,
    /// The last stable offset: the first offset of an open transaction, or the high watermark.
    LastStable,
    /// The record with the greatest timestamp.
    MaxTimestamp,
    /// The first record whose timestamp is at or after this.
    AtOrAfter(TimestampMs),
    /// The first record that arrived at or after this, with its arrival time. Without one, the last stable offset.
    ArrivedSince(TimestampMs),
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
    /// The end offset of this node's replica, if that is not in sync.
    pub lagging_end: Option<Offset>,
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

/// A request to move a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// Node ids, the preferred leader first. `None` cancels the move in progress.
    pub replicas: Option<Vec<i32>>,
}

/// The outcome of a valid [`Reassignment`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reassigned {
    /// The partition has these replicas, or moves to them.
    Accepted,
    /// There is no move to cancel.
    NotMoving,
}

/// The move of a broker group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveView {
    /// The target, and then `removing`.
    pub replicas: Vec<NodeId>,
    /// The nodes that get a new replica. A node that is refilled is among them.
    pub adding: Vec<NodeId>,
    /// The nodes that have no replica afterwards.
    pub removing: Vec<NodeId>,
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
