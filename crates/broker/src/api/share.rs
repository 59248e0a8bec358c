//! Share consumption (KIP-932): fetches, acknowledgements, and the progress of a share group.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use duolog_record::group::{GroupId, MemberId};
use duolog_types::{Offset, TopicId};
use serde::{Deserialize, Serialize};

use crate::error::BrokerError;

pub use duolog_leader::pop::{AcknowledgeType, AcquireMode, AcquiredRange, DeadLetterCause};

/// The session epoch of the fetch that opens a share session.
pub const OPEN_SESSION_EPOCH: i32 = 0;
/// The session epoch of the request that closes a share session.
pub const CLOSE_SESSION_EPOCH: i32 = -1;

/// The prefix of the headers that describe a dead letter (KIP-1191).
pub const DEAD_LETTER_HEADER_PREFIX: &str = "__dlq.errors.";
/// Header of a dead letter with the topic of its record.
pub const DEAD_LETTER_TOPIC_HEADER: &str = duolog_record::SHARE_ORIGIN_TOPIC_HEADER;
/// Header of a dead letter with the partition of its record.
pub const DEAD_LETTER_PARTITION_HEADER: &str = "__dlq.errors.partition";
/// Header of a dead letter with the offset of its record.
pub const DEAD_LETTER_OFFSET_HEADER: &str = "__dlq.errors.offset";

/// Why a share request, or the acknowledgement of one partition, failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShareError {
    /// This node has no session of the member.
    #[error("the member has no share session on this node: open one with a fetch of epoch 0")]
    SessionNotFound,
    /// The request is not the next one of its session.
    #[error("the request does not have the next epoch of its share session: open a new session")]
    InvalidSessionEpoch,
    /// This node has its maximum number of sessions.
    #[error("this node has reached its limit of share sessions: close other share consumers, or try again later")]
    SessionLimitReached,
    /// The member does not hold an acknowledged record.
    #[error("the member does not hold the record: it was acknowledged before, or its lock has expired")]
    InvalidRecordState,
    /// Any other error.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

/// A partition as a client names it. It may not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: i32,
}

/// Acknowledgements as a client sends them. The broker validates them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcknowledgementBatch {
    /// The first offset.
    pub first_offset: Offset,
    /// The last offset.
    pub last_offset_inclusive: Offset,
    /// Values of [`AcknowledgeType`]: one for all offsets, or one per offset.
    pub types: Vec<i8>,
}

impl AcknowledgementBatch {
    /// The same acknowledgement for all offsets of a range.
    #[must_use]
    pub fn of(offsets: Range<Offset>, kind: AcknowledgeType) -> Self {
        Self { first_offset: offsets.start, last_offset_inclusive: offsets.end.plus(-1), types: vec![kind as i8] }
    }
}

/// A request of a share session: acknowledgements, and optionally a fetch.
#[derive(Debug, Clone)]
pub struct ShareRequest {
    /// The share group.
    pub group: GroupId,
    /// The member. As in Kafka, the leader of a partition does not check that it is in the group.
    pub member: MemberId,
    /// [`OPEN_SESSION_EPOCH`], [`CLOSE_SESSION_EPOCH`], or one more than in the previous request.
    pub session_epoch: i32,
    /// Partitions with their acknowledgements, if any. A fetch adds them to the session.
    pub partitions: Vec<(SharePartition, Vec<AcknowledgementBatch>)>,
    /// Whether the acknowledgements may renew locks (KIP-1222). Such a fetch acquires nothing.
    pub is_renewal: bool,
    /// `None` only acknowledges.
    pub fetch: Option<ShareFetch>,
}

/// What a request acquires from the partitions of its session.
#[derive(Debug, Clone)]
pub struct ShareFetch {
    /// Partitions to remove from the session.
    pub forgotten: Vec<SharePartition>,
    /// Longest wait for the first record.
    pub wait_max: Duration,
    /// Byte limit of the response; the first batch is always returned.
    pub bytes_max: usize,
    /// Record limit of the response; see [`AcquireMode`]. With 0, nothing is acquired.
    pub records_max: usize,
    /// Whether `records_max` is exact.
    pub mode: AcquireMode,
}

/// The response to a [`ShareRequest`].
#[derive(Debug, Clone)]
pub struct ShareResponse {
    /// How long acquired and renewed records are locked.
    pub lock_duration: Duration,
    /// In order: the partitions that the request names, and those of the session with records or an error.
    pub partitions: Vec<SharePartitionResponse>,
}

/// The response for one partition.
#[derive(Debug, Clone)]
pub struct SharePartitionResponse {
    /// The partition.
    pub partition: SharePartition,
    /// The result of all its acknowledgements; `Ok` if there were none.
    pub acknowledged: Result<(), ShareError>,
    /// What was acquired; empty without a fetch.
    pub fetched: Result<ShareRecords, BrokerError>,
}

/// Records that a member has acquired.
#[derive(Debug, Clone, Default)]
pub struct ShareRecords {
    /// Complete record batches in order, as stored. They may hold records that are not acquired.
    pub batches: Vec<Bytes>,
    /// The acquired offsets, in order. They may include markers and offsets that compaction has removed.
    pub acquired: Vec<AcquiredRange>,
}

/// The progress of a share group in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareProgress {
    /// Every record below this offset is settled.
    pub start_offset: Offset,
    /// The high watermark.
    pub end_offset: Offset,
    /// The offsets below the high watermark that are not settled.
    pub lag: u64,
    /// The offsets that members hold.
    pub in_flight: u64,
}

/// The share sessions of a node, and the offsets that it has counted since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ShareCounts {
    /// Open sessions.
    pub sessions: u64,
    /// Deliveries to members.
    pub acquired: u64,
    /// Accepted by members.
    pub accepted: u64,
    /// Released by members, or at the end of their sessions.
    pub released: u64,
    /// Rejected by members.
    pub rejected: u64,
    /// Locks that were renewed.
    pub renewed: u64,
    /// Locks that expired.
    pub expired: u64,
    /// Offsets that reached the delivery limit.
    pub exhausted: u64,
    /// Failed attempts to store dead letters.
    pub dead_letter_failures: u64,
}
