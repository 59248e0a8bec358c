//! The durable records of classic consumer groups, which a failover restores.
//!
//! The leader's group machine proposes them and every replica stores them. A full snapshot is written after each
//! completed rebalance, when a static member rejoins under a new id, and when a group becomes empty. States between two
//! generations exist only on the leader; after a failover the members rejoin.

use std::borrow::Borrow;

use bytes::Bytes;
use duolog_types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};

/// Kafka's `group.id`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct GroupId(pub String);

/// Equality, ordering and hashing match those of the string.
impl Borrow<str> for GroupId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// Id of a member, given by the coordinator: `<client id or instance id>-<uuid>`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct MemberId(pub String);

/// Kafka's `group.instance.id` of a static member (KIP-345).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct InstanceId(pub String);

macro_rules! shown {
    ($($name:ident),*) => { $(
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }
    )* };
}
shown!(GroupId, MemberId, InstanceId);

/// A replicated group record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupRecord {
    /// Replaces the group's metadata.
    Snapshot(GroupMetadata),
    /// The group is deleted, with its committed offsets.
    Tombstone(GroupId),
}

impl GroupRecord {
    /// The record's group.
    #[must_use]
    pub fn group(&self) -> &GroupId {
        match self {
            Self::Snapshot(metadata) => &metadata.group,
            Self::Tombstone(group) => group,
        }
    }
}

/// A durable state of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupState {
    /// No members; it may have committed offsets.
    Empty,
    /// Every member has its assignment.
    Stable,
}

/// A group between two rebalances. `state == Empty` exactly when `members` is empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMetadata {
    /// The group.
    pub group: GroupId,
    /// Empty or stable.
    pub state: GroupState,
    /// Completed rebalances; grows by one with each.
    pub generation: i32,
    /// `consumer`, `connect` and the like; `None` before the first member.
    pub protocol_type: Option<String>,
    /// The selected assignor; `None` without members.
    pub protocol_name: Option<String>,
    /// The member that computes assignments; `None` without members.
    pub leader: Option<MemberId>,
    /// Ordered by member id, each at most once.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    /// Its id.
    pub member_id: MemberId,
    /// Its instance id, if it is a static member.
    pub instance_id: Option<InstanceId>,
    /// The `client.id` that it joined with.
    pub client_id: String,
    /// The address that it joined from.
    pub client_host: String,
    /// The member is removed after this long without a heartbeat.
    pub session_timeout_ms: u32,
    /// How long a rebalance waits for it.
    pub rebalance_timeout_ms: u32,
    /// Its protocols in order of preference. All are stored, so that a failover changes no vote.
    pub protocols: Vec<MemberProtocol>,
    /// Its assignment from the group leader; opaque.
    pub assignment: Bytes,
}

/// An assignor that a member supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProtocol {
    /// Its name, such as `range`.
    pub name: String,
    /// The member's subscription for it; opaque.
    pub metadata: Bytes,
}

/// Offsets that a group commits atomically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCommit {
    /// The group.
    pub group: GroupId,
    /// Per partition, each at most once.
    pub offsets: Vec<(TopicPartition, CommittedOffset)>,
}

/// A committed offset of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    /// The next offset to consume.
    pub offset: Offset,
    /// Leader epoch of the last consumed record, if the client sent it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether the partition's log showed the epoch to be wrong when it was committed. Such an epoch proves no loss.
    /// Without an epoch, it marks a link's copy: see [`Self::is_copied`].
    pub is_epoch_stale: bool,
    /// Client-defined metadata.
    pub metadata: String,
    /// The leader's wall clock when it proposed the commit.
    pub commit_timestamp: TimestampMs,
    /// When it may expire, if the client gave a retention time (OffsetCommit up to version 4).
    pub expire_timestamp: Option<TimestampMs>,
}

impl CommittedOffset {
    /// The metadata of the commits of RocketMQ's pull consumers. Such a commit does not replace a pending reset.
    pub const PULL_METADATA: &str = "duolog.pull";
    const RESET_PREFIX: &str = "duolog.reset:";

    /// The metadata of a pending reset that has redirected this many pulls.
    #[must_use]
    pub fn reset_metadata(redirects: u32) -> String {
        format!("{}{redirects}", Self::RESET_PREFIX)
    }

    /// If this is a pending reset, the number of pulls that it has redirected.
    #[must_use]
    pub fn redirects(&self) -> Option<u32> {
        self.metadata.strip_prefix(Self::RESET_PREFIX)?.parse().ok()
    }

    /// An offset without a leader epoch and with the broker's retention time.
    #[must_use]
    pub fn new(offset: Offset, metadata: String, commit_timestamp: TimestampMs) -> Self {
        Self { offset, leader_epoch: None, is_epoch_stale: false, metadata, commit_timestamp, expire_timestamp: None }
    }

    /// An offset that a link has copied from another cluster, whose epochs mean nothing here.
    #[must_use]
    pub fn copied(offset: Offset, metadata: String, commit_timestamp: TimestampMs) -> Self {
        Self { is_epoch_stale: true, ..Self::new(offset, metadata, commit_timestamp) }
    }

    /// Whether a link has stored it. No client can commit such an offset.
    #[must_use]
    pub fn is_copied(&self) -> bool {
        self.is_epoch_stale && self.leader_epoch.is_none()
    }
}
