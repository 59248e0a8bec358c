//! Inputs of the group state machine. Identifiers that Kafka leaves empty are `None` here.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use duolog_record::consumer_group::Partitions;
use duolog_record::consumer_group::RestrictedUser;
use duolog_record::group::{GroupId, InstanceId, MemberId, MemberProtocol};
use duolog_types::{LeaderEpoch, Offset, ProducerId, TimestampMs, TopicId, TopicPartition, TransactionNumber};

use super::catalog::{Catalog, CatalogTopic};

/// Identifies a request. The driver chooses it; it is unique among pending requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Identifies a proposal whose outcome the driver reports; unique for the machine's lifetime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// An input event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// This node became leader and has replayed everything committed before its term.
    Lead,
    /// This node lost leadership: every pending request fails with `NotCoordinator`.
    Resign,
    /// The catalog has changed. Each consumer group reacts in its next heartbeat.
    Catalog(Catalog),
    /// As `Catalog`, if only topics have changed.
    TopicsChanged {
        /// The new version of the catalog.
        version: u64,
        /// The changed topics by name; `None` for a deleted one.
        topics: Vec<(String, Option<CatalogTopic>)>,
    },
    /// ConsumerGroupHeartbeat.
    ConsumerHeartbeat {
        /// The request id.
        reply_to: RequestId,
        /// The request.
        request: ConsumerHeartbeatRequest,
    },
    /// ShareGroupHeartbeat.
    ShareHeartbeat {
        /// The request id.
        reply_to: RequestId,
        /// The request.
        request: ShareHeartbeatRequest,
    },
    /// AlterShareGroupOffsets or DeleteShareGroupOffsets.
    ChangeShareOffsets {
        /// The request id.
        reply_to: RequestId,
        /// The group.
        group: GroupId,
        /// The change.
        change: ShareOffsetsChange,
    },
    /// All partitions have applied an item of [`super::Output::share_resets`].
    ShareResetPushed {
        /// The group.
        group: GroupId,
        /// The epoch of the reset.
        state_epoch: u64,
    },
    /// JoinGroup.
    Join {
        /// The request id.
        reply_to: RequestId,
        /// The request.
        request: JoinRequest,
    },
    /// SyncGroup.
    Sync {
        /// The request id.
        reply_to: RequestId,
        /// The request.
        request: SyncRequest,
    },
    /// Heartbeat.
    Heartbeat {
        /// The request id.
        reply_to: RequestId,
        /// The request.
        request: HeartbeatRequest,
    },
    /// LeaveGroup.
    Leave {
        /// The request id.
        reply_to: RequestId,
        /// The request.
        request: LeaveRequest,
    },
    /// OffsetCommit.
    CommitOffsets {
        /// The request id.
        reply_to: RequestId,
        /// The request.
        request: OffsetCommitRequest,
    },
    /// DeleteGroups, for one group.
    Delete {
        /// The request id.
        reply_to: RequestId,
        /// The group.
        group: GroupId,
    },
    /// OffsetDelete.
    DeleteOffsets {
        /// The request id.
        reply_to: RequestId,
        /// The request.
        request: OffsetDeleteRequest,
    },
    /// Expired offsets, just returned by [`super::GroupMachine::expired`]. No request waits for the outcome.
    Expire(Expired),
    /// The proposal is committed and has been passed to [`super::GroupMachine::replay`].
    Committed {
        /// The proposal.
        proposal: ProposalId,
    },
    /// The proposal failed, or its outcome is unknown.
    ProposalFailed {
        /// The proposal.
        proposal: ProposalId,
        /// The cause.
        reason: ProposalFailure,
    },
    /// Processes due deadlines. Safe to send at any time.
    Tick,
}

/// Why a proposal was not committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalFailure {
    /// This node is no longer the leader.
    NotLeader,
    /// It may still be committed.
    Unknown,
    /// It does not fit an entry.
    TooLarge,
    /// It had no effect, because its transaction had ended.
    TransactionEnded,
}

/// ConsumerGroupHeartbeat, any version. `None` means unchanged since the member's last heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConsumerHeartbeatRequest {
    /// The group.
    pub group: GroupId,
    /// The member.
    pub member_id: MemberId,
    /// 0 to join, [`super::LEAVE_EPOCH`] or [`super::STATIC_LEAVE_EPOCH`] to leave, otherwise from the last response.
    pub member_epoch: i32,
    /// Set for a static member.
    pub instance_id: Option<InstanceId>,
    /// The client's rack.
    pub rack: Option<String>,
    /// The request's client id.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The client's user, if ACLs restrict the client.
    pub restricted_user: Option<RestrictedUser>,
    /// How long the member may take to revoke partitions.
    pub rebalance_timeout_ms: Option<u32>,
    /// The topics that it subscribes to by name.
    pub topics: Option<BTreeSet<String>>,
    /// A regular expression for further topics; empty for none.
    pub regex: Option<String>,
    /// The name of the assignor that it votes for.
    pub assignor: Option<String>,
    /// The partitions that it owns.
    pub owned: Option<Partitions>,
}

/// ShareGroupHeartbeat. `None` means unchanged since the member's last heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShareHeartbeatRequest {
    /// The group.
    pub group: GroupId,
    /// The member.
    pub member_id: MemberId,
    /// 0 to join, [`super::LEAVE_EPOCH`] to leave, otherwise from the last response.
    pub member_epoch: i32,
    /// The client's rack.
    pub rack: Option<String>,
    /// The request's client id.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The topics that it subscribes to.
    pub topics: Option<BTreeSet<String>>,
}

/// An operator's change to a share group without members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareOffsetsChange {
    /// Sets start offsets, and creates the group if needed. After a negative one, `share.auto.offset.reset` applies again.
    Alter(BTreeMap<TopicPartition, Offset>),
    /// Deletes the state in these topics.
    Delete(BTreeSet<TopicId>),
}

/// JoinGroup, any version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRequest {
    /// The group.
    pub group: GroupId,
    /// `None` for a member that has no id yet.
    pub member_id: Option<MemberId>,
    /// Set for a static member.
    pub instance_id: Option<InstanceId>,
    /// The request's client id, used as the prefix of a new member id.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The member is removed after this long without a heartbeat.
    pub session_timeout_ms: u32,
    /// How long a rebalance waits for the member. Version 0 lacks the field and uses the session timeout.
    pub rebalance_timeout_ms: u32,
    /// `consumer`, `connect` and the like.
    pub protocol_type: String,
    /// In the member's order of preference.
    pub protocols: Vec<MemberProtocol>,
    /// A fresh UUID, used if the member needs an id: randomness is an input.
    pub uuid: String,
    /// Version 4 and later: the client can rejoin with an assigned id (KIP-394).
    pub requires_member_id: bool,
    /// Version 9 and later: the client understands that the leader need not assign (KIP-814).
    pub supports_skipping_assignment: bool,
}

/// SyncGroup, any version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncRequest {
    /// The group.
    pub group: GroupId,
    /// The member.
    pub member_id: MemberId,
    /// Set for a static member.
    pub instance_id: Option<InstanceId>,
    /// From the JoinGroup response.
    pub generation: i32,
    /// Version 5 and later (KIP-559).
    pub protocol_type: Option<String>,
    /// Version 5 and later (KIP-559).
    pub protocol_name: Option<String>,
    /// From the leader: one per member. Omitted members get an empty assignment.
    pub assignments: Vec<(MemberId, Bytes)>,
}

/// Heartbeat, any version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatRequest {
    /// The group.
    pub group: GroupId,
    /// The member.
    pub member_id: MemberId,
    /// Set for a static member.
    pub instance_id: Option<InstanceId>,
    /// From the JoinGroup response.
    pub generation: i32,
}

/// LeaveGroup, any version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaveRequest {
    /// The group.
    pub group: GroupId,
    /// Version 3 and later may name several.
    pub members: Vec<LeavingMember>,
}

/// A leaving member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingMember {
    /// `None` when an administrator removes a static member by its instance id.
    pub member_id: Option<MemberId>,
    /// Set for a static member.
    pub instance_id: Option<InstanceId>,
}

/// OffsetCommit, any version, with topics resolved to ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetCommitRequest {
    /// The group.
    pub group: GroupId,
    /// `None` for a client that does not use group management.
    pub member_id: Option<MemberId>,
    /// Set for a static member.
    pub instance_id: Option<InstanceId>,
    /// The generation or member epoch; −1 for a client that does not use group management.
    pub generation: i32,
    /// Version 9 and later: the client understands the errors of member epochs (KIP-848).
    pub supports_member_epochs: bool,
    /// The leader's wall clock: becomes the commit timestamp.
    pub commit_timestamp: TimestampMs,
    /// Overrides the broker's retention time for these offsets, in milliseconds.
    pub retention_ms: Option<i64>,
    /// For TxnOffsetCommit: the transaction that the group was added to.
    pub transaction: Option<(ProducerId, TransactionNumber)>,
    /// Each partition at most once.
    pub partitions: Vec<PartitionCommit>,
}

/// A partition of an OffsetCommit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionCommit {
    /// The partition.
    pub partition: TopicPartition,
    /// The next offset to consume.
    pub offset: Offset,
    /// Leader epoch of the last consumed record.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether the partition's log shows that epoch to be wrong.
    pub is_epoch_stale: bool,
    /// Client-defined metadata.
    pub metadata: String,
}

/// OffsetDelete (KIP-496), with topics resolved to ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetDeleteRequest {
    /// The group.
    pub group: GroupId,
    /// Each partition at most once, with the name of its topic.
    pub partitions: Vec<(String, TopicPartition)>,
}

/// Expired committed offsets of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expired {
    /// The group.
    pub group: GroupId,
    /// The offsets, each with the commit timestamp seen by the scan. An offset committed again since is kept.
    pub offsets: Vec<(TopicPartition, TimestampMs)>,
    /// The group has nothing else left and is deleted too.
    pub removes_group: bool,
}
