//! The deliveries of Kafka share groups (KIP-932), on the queues and the proposer of pop.
//!
//! ```text
//!  request ─▶ session ─▶ per partition: lock the queue ─▶ acknowledge ─▶ acquire ─▶ one PopUpdate ─▶ response when applied
//! ```
//!
//! Membership is in `crate::group`. It decides which partitions a member asks for, and takes no part in a delivery.

pub(crate) mod acknowledgements;
mod connection;
pub(crate) mod dead_letters;
pub(crate) mod progress;
mod queue;
pub(crate) mod read;
mod request;
pub(crate) mod reset;
pub(crate) mod sessions;
mod timers;

use std::time::Duration;

use bytes::Bytes;
use duolog_leader::pop::{AcquireMode, AcquiredRange};
use duolog_record::group::{GroupId, MemberId};
use duolog_resources::Client;
use duolog_types::TopicId;

use crate::delivery::share::acknowledgements::AcknowledgementBatch;
use crate::error::BrokerError;

pub use connection::ShareConnection;
pub(crate) use sessions::Sessions;
pub(crate) use timers::run as run_timers;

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

/// A request of a share session: acknowledgements, and optionally a fetch.
#[derive(Debug, Clone)]
pub struct ShareRequest {
    /// The share group.
    pub group: GroupId,
    /// The member. As in Kafka, the leader of a partition does not check that it is in the group.
    pub member: MemberId,
    /// [`crate::delivery::share::sessions::OPEN_SESSION_EPOCH`], [`crate::delivery::share::sessions::CLOSE_SESSION_EPOCH`], or one more than in the previous request.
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
    /// Longest wait for records.
    pub wait_max: Duration,
    /// Nothing is acquired until this many bytes are available, the response would be full, or the wait ends.
    pub bytes_min: usize,
    /// Byte limit of the response; the first batch is always returned.
    pub bytes_max: usize,
    /// Record limit of the response; see [`AcquireMode`]. With 0, nothing is acquired.
    pub records_max: usize,
    /// Whether `records_max` is exact.
    pub mode: AcquireMode,
    /// The connection whose share of the memory bounds the response.
    pub client: Client,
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
