//! Consumer group types of the broker API, in addition to the coordinator's own.

use duolog_record::group::{CommittedOffset, GroupId, InstanceId, MemberId};
use duolog_types::{LeaderEpoch, Offset, TopicPartition};

use super::TopicRef;
use crate::error::BrokerError;

/// A rejected JoinGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinError {
    /// The cause.
    pub error: BrokerError,
    /// The member id for the response: the request's, a new one to rejoin with (KIP-394), or none.
    pub member_id: Option<MemberId>,
}

/// Offsets that a group's member commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetCommits {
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
    /// Milliseconds that replace the broker's retention time for these offsets.
    pub retention_ms: Option<i64>,
    /// The partitions.
    pub partitions: Vec<PartitionOffset>,
}

/// A partition of [`OffsetCommits`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionOffset {
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// The next offset to consume.
    pub offset: Offset,
    /// Leader epoch of the last consumed record, if the client sent it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Opaque client metadata.
    pub metadata: String,
}

/// A partition's committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOffset {
    /// The topic as requested, or by name if all topics were requested.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// `None` when there is none.
    pub committed: Option<CommittedOffset>,
    /// Whether an open transaction commits another offset (KIP-447).
    pub is_unstable: bool,
}

/// The classic RocketMQ consumers of a group that run at the time of a reset.
#[derive(Debug, Clone, Default)]
pub struct RunningConsumers {
    /// Whether any of them shares the group's offsets.
    pub has_clustering: bool,
    /// The client ids of those that keep their own offsets.
    pub broadcasting: Vec<String>,
}

/// The position from which a RocketMQ consumer pulls.
#[derive(Debug, Clone, Copy)]
pub struct PullPosition<'a> {
    /// The group that holds its offsets.
    pub group: &'a GroupId,
    /// The client id of a classic consumer that keeps its own offsets.
    pub broadcasting_client: Option<&'a str>,
    /// The partition.
    pub partition: TopicPartition,
    /// The first offset to read.
    pub offset: Offset,
}

/// The answer to a pull while a reset is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Redirect {
    /// The offset of the next pull.
    pub to: Offset,
    /// Whether this is the reset's first redirect.
    pub is_first: bool,
}
