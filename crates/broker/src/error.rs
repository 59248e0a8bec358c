//! Client-visible errors. Front ends map each variant to their own code.

use std::fmt::Display;

use duolog_state::StateError;
use duolog_types::{LeaderEpoch, NodeId, ScramMechanism};
use serde::{Deserialize, Serialize};

/// The result of an operation on one item.
pub type ItemResult<T> = Result<T, BrokerError>;

/// Why an operation on one item failed. Calls between nodes encode a variant by its position, so new ones go last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BrokerError {
    /// No topic has this name.
    #[error("topic {0} does not exist")]
    UnknownTopic(String),
    /// No topic has this id.
    #[error("no topic has id {0}")]
    UnknownTopicId(duolog_types::TopicId),
    /// The topic has fewer partitions.
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        topic: String,
        /// The requested partition.
        partition: i32,
    },
    /// This node is not the partition's leader. Also returned to pending requests when a term ends; their outcome is
    /// unknown, and the client should retry.
    #[error("this node does not lead the partition; the leader is {}", .leader.map_or("unknown".to_owned(), |id| format!("node {id}")))]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
        /// Its epoch, if known.
        epoch: Option<LeaderEpoch>,
        /// Why this node does not serve the request. Clients do not see it.
        cause: NotLeaderCause,
    },
    /// There is no leader at the moment.
    #[error("there is no leader at the moment")]
    LeaderNotAvailable,
    /// The client's leader epoch is older than the leader's.
    #[error("leader epoch {found} is older than the current {current}")]
    FencedLeaderEpoch {
        /// The client's.
        found: LeaderEpoch,
        /// The leader's.
        current: LeaderEpoch,
    },
    /// The client's leader epoch is newer than this node's.
    #[error("leader epoch {found} is newer than the known {current}")]
    UnknownLeaderEpoch {
        /// The client's.
        found: LeaderEpoch,
        /// This node's.
        current: LeaderEpoch,
    },
    /// The offset is outside the partition's range.
    #[error("offset {found} is out of range {start}..={end_inclusive}")]
    OffsetOutOfRange {
        /// The requested offset.
        found: i64,
        /// Log start offset.
        start: i64,
        /// High watermark.
        end_inclusive: i64,
    },
    /// A corrupt batch.
    #[error("corrupt record batch: {0}")]
    CorruptMessage(String),
    /// A batch that is well-formed but not allowed.
    #[error("invalid record: {0}")]
    InvalidRecord(String),
    /// A batch that is larger than `max.message.bytes`.
    #[error("a record batch of {found} bytes is larger than max.message.bytes = {limit}")]
    MessageTooLarge {
        /// Bytes of the batch.
        found: usize,
        /// The topic's limit.
        limit: usize,
    },
    /// Timestamps that the topic does not allow.
    #[error("invalid timestamp: {message}")]
    InvalidTimestamp {
        /// The error for the batch.
        message: String,
        /// The invalid records: position in the batch and error (KIP-467).
        records: Vec<(u32, String)>,
    },
    /// Records without a key were sent to a compacted topic.
    #[error(
        "a compacted topic needs a key in every record: set one (in RocketMQ, a message group or key), or remove compact from cleanup.policy"
    )]
    MissingKeys {
        /// The position of each such record in the batch (KIP-467).
        records: Vec<u32>,
    },
    /// The topic's configs forbid the request.
    #[error("{0}")]
    PolicyViolation(String),
    /// Fewer replicas are in sync than `min.insync.replicas` requires. Nothing was stored.
    #[error(
        "only {found} replicas are in sync, and min.insync.replicas is {required}: see `duolog cluster health`, or lower the config"
    )]
    NotEnoughReplicas {
        /// Replicas in sync.
        found: usize,
        /// The topic's config.
        required: usize,
    },
    /// A batch that is neither next in its producer's sequence nor a known duplicate.
    #[error("producer sequence {found} does not follow {last}")]
    OutOfOrderSequence {
        /// First sequence of the batch.
        found: i32,
        /// Last sequence that was accepted.
        last: i32,
    },
    /// The producer was fenced by a newer epoch.
    #[error("producer epoch {found} is older than {current}")]
    InvalidProducerEpoch {
        /// The producer's.
        found: i16,
        /// The newest known.
        current: i16,
    },
    /// A topic with this name already exists.
    #[error("topic {0} already exists")]
    TopicExists(String),
    /// A name that is not allowed.
    #[error("{0}")]
    InvalidTopicName(String),
    /// A number of partitions that is not allowed.
    #[error("{0}")]
    InvalidPartitions(String),
    /// A replication factor that is not allowed.
    #[error("{0}")]
    InvalidReplicationFactor(String),
    /// An invalid manual replica assignment.
    #[error("{0}")]
    InvalidReplicaAssignment(String),
    /// A rejected config.
    #[error("{0}")]
    InvalidConfig(String),
    /// An invalid request.
    #[error("{0}")]
    InvalidRequest(String),
    /// The request timed out; it may still take effect.
    #[error("timed out with unknown outcome: {0}")]
    RequestTimedOut(String),
    /// The consumer group or transactional id is coordinated elsewhere.
    #[error("this node is not the coordinator")]
    NotCoordinator,
    /// The coordinator is not known or reachable at the moment.
    #[error("the coordinator is not available at the moment")]
    CoordinatorNotAvailable,
    /// The group coordinator rejected the request.
    #[error(transparent)]
    Group(#[from] duolog_leader::groups::GroupError),
    /// A request of a Kafka transaction was rejected.
    #[error(transparent)]
    Transaction(#[from] duolog_types::TransactionError),
    /// The coordinator is still applying its log.
    #[error("the coordinator is still loading")]
    CoordinatorLoading,
    /// The preferred leader cannot become leader.
    #[error("{0}")]
    PreferredLeaderNotAvailable(String),
    /// No replica is eligible.
    #[error("no replica is eligible: Raft elects a leader as soon as a majority is reachable")]
    EligibleLeadersNotAvailable,
    /// A receipt or handle that is used, expired or unknown.
    #[error("{0}")]
    InvalidReceipt(String),
    /// The client lacks a permission on a resource of this type.
    #[error("not authorized for the {0}: grant the permission with `duolog acl create`; the audit log names it")]
    Unauthorized(duolog_types::AclResourceType),
    /// Stored data cannot be read or written. Clients retry.
    #[error("storage: {0}")]
    Storage(#[from] StorageError),
    /// A call to the leader or the coordinator has no result.
    #[error(transparent)]
    Call(#[from] duolog_cluster::CallError),
    /// The node deletes no topics.
    #[error("topic deletion is disabled: set broker.delete_topic_enable = true in the node config")]
    TopicDeletionDisabled,
    /// The topic with this name is protected from deletion.
    #[error("topic {0} is protected from deletion: first set its config duolog.deletion.protection=false")]
    TopicProtected(String),
    /// The consumer group with this name is paused.
    #[error("consumer group {0} is paused: resume it with `duolog group resume` or `mqadmin updateSubGroup -s true`")]
    GroupPaused(String),
    /// The client has created or deleted too many partitions.
    #[error("the quota controller_mutation_rate is exceeded: retry in {retry_after_ms} ms")]
    MutationQuotaExceeded {
        /// The time until the client is within its quota.
        retry_after_ms: u64,
    },
}

/// The cause of a [`BrokerError::NotLeader`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotLeaderCause {
    /// No quorum has confirmed the leader in time, or it transfers its leadership.
    NoLease,
    /// The leader is suspended.
    Suspended,
    /// The sequencer's queue is full. Only a node of version 0.1.0 sends it.
    InboxFull,
    /// A split moves or has moved the partition.
    PartitionMoved,
    /// Any other cause at a leader. For example, its term is starting, or an earlier batch of the producer is missing.
    NotReady,
    /// This node is a follower, or has no replica.
    NotElected,
}

/// Why stored data cannot be read or written. The text names the object and the cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StorageError {
    /// A disk lacks free space.
    #[error("{0}")]
    Full(String),
    /// The bytes are not those that were stored.
    #[error("{0}")]
    Corrupt(String),
    /// The records are still on their way from the bucket.
    #[error("{0}")]
    Loading(String),
    /// Any other failure of a disk, the tables or the bucket.
    #[error("{0}")]
    Failed(String),
}

impl From<StateError> for BrokerError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Moved(_) => {
                Self::NotLeader { leader: None, epoch: None, cause: NotLeaderCause::PartitionMoved }
            }
            _ if error.is_corruption() => Self::corrupt(error),
            _ => Self::storage_failed(error),
        }
    }
}

impl BrokerError {
    /// See [`StorageError::Corrupt`].
    pub(crate) fn corrupt(cause: impl Display) -> Self {
        StorageError::Corrupt(cause.to_string()).into()
    }

    /// See [`StorageError::Failed`].
    pub(crate) fn storage_failed(cause: impl Display) -> Self {
        StorageError::Failed(cause.to_string()).into()
    }

    /// The error for an action, such as "reading", that a topic's permission or queue counts forbid.
    pub(crate) fn switched_off(action: &str, topic: &str) -> Self {
        Self::PolicyViolation(format!(
            "{action} topic {topic} is switched off: check its permission and its queues with `duolog topic describe`"
        ))
    }

    /// Whether the leader or the coordinator is missing, not ready or another node. A call is then retried.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::NotLeader { .. }
            | Self::LeaderNotAvailable
            | Self::NotCoordinator
            | Self::CoordinatorNotAvailable
            | Self::CoordinatorLoading => true,
            Self::Call(error) => error.is_transient(),
            _ => false,
        }
    }
}

/// Why a user was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    /// There is no such user.
    #[error("user {0:?} does not exist")]
    Unknown(String),
    /// The user already exists.
    #[error("user {0:?} already exists")]
    Exists(String),
    /// The verifier to delete does not exist.
    #[error("user {0:?} has no credential for {mechanism}", mechanism = .1.name())]
    NoVerifier(String, ScramMechanism),
    /// The change could lock out all administrators.
    #[error(
        "user {name:?} is the only enabled super user{qualifier}; create another first: duolog user create NAME --type super \
         --password-stdin"
    )]
    LastSuperUser {
        /// The user.
        name: String,
        /// The credential that no other super user has, such as " with a password". Empty if there is no other.
        qualifier: &'static str,
    },
    /// An invalid name or credential.
    #[error("{0}")]
    Invalid(String),
    /// The catalog is unavailable.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

/// This node has not caught up with the catalog since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node has not heard from a quorum since its start, so its topics, users and configs may be outdated: start the other nodes, or use one of them"
)]
pub struct NotLoaded;

impl From<NotLoaded> for BrokerError {
    fn from(_: NotLoaded) -> Self {
        Self::LeaderNotAvailable
    }
}
