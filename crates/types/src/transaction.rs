//! The vocabulary of Kafka transactions (KIP-98, KIP-360, KIP-890).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ProducerEpoch, ProducerId};

/// A producer's `transactional.id`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionalId(pub String);

impl fmt::Display for TransactionalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A producer id with its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProducerIdentity {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
}

/// Counts the transactions of a transactional id, from 1. Clients never see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct TransactionNumber(pub u64);

/// How a transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TransactionOutcome {
    /// Its records and offsets are discarded.
    Abort,
    /// Its records and offsets become visible.
    Commit,
}

/// The end of one transaction, as every participant stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionMarker {
    /// The producer. An epoch above that of the transaction's batches fences that epoch.
    pub producer: ProducerIdentity,
    /// The transaction. A participant ignores a marker unless the number is above all that it has ended.
    pub number: TransactionNumber,
    /// Commit or abort.
    pub outcome: TransactionOutcome,
}

/// The transaction protocol of a request (KIP-890).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionVersion {
    /// The client adds partitions and groups before it writes to them. The epoch outlives a transaction.
    V1,
    /// A write adds its partition or group. Every transaction ends its epoch.
    V2,
}

/// The records that a consumer may read: Kafka's `isolation.level`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IsolationLevel {
    /// All records below the high watermark.
    #[default]
    ReadUncommitted,
    /// The records below the last stable offset, without those of aborted transactions.
    ReadCommitted,
}

/// Why a transactional request was rejected. Nothing of the request was stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TransactionError {
    /// The transactional id is unknown or has another producer id.
    #[error("the producer id does not belong to the transactional id, which may have expired: start a new producer")]
    InvalidProducerIdMapping,
    /// The epoch is not the current one.
    #[error("the producer is fenced: another producer has its transactional id, or its transaction timed out")]
    ProducerFenced,
    /// The transaction's state does not allow the request.
    #[error("the request is not allowed in the current state of the producer's transaction")]
    InvalidState,
    /// The partition or consumer group is not part of an open transaction.
    #[error("the partition or consumer group was not added to the transaction: abort the transaction")]
    NotAdded,
    /// The previous transaction is still ending. Retriable.
    #[error("the producer's previous transaction is still ending: retry")]
    Concurrent,
    /// The timeout is not positive or above `transaction.max.timeout.ms`.
    #[error("transaction.timeout.ms must be between 1 and the broker's transaction.max.timeout.ms")]
    InvalidTimeout,
    /// The transactional id is unknown.
    #[error("the transactional id does not exist")]
    NotFound,
    /// A transactional batch came without a transactional id.
    #[error("a transactional batch needs a transactional id in its request")]
    MissingTransactionalId,
    /// Another partition of the request was rejected.
    #[error("the partition was not added, because another partition of the request was rejected")]
    NotAttempted,
    /// The transaction has reached [`crate::limits::TRANSACTION_GROUPS_MAX`].
    #[error("a transaction can commit offsets of at most {} consumer groups", crate::limits::TRANSACTION_GROUPS_MAX)]
    TooManyGroups,
}
