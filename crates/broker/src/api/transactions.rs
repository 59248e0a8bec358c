//! The types of Kafka transactions. RocketMQ's are in [`super::messages`].

use duolog_types::{ProducerIdentity, TimestampMs, TransactionalId};
use serde::{Deserialize, Serialize};

use super::{GroupId, TransactionPhase};

/// The producer that a request names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalProducer {
    /// Its transactional id.
    pub id: TransactionalId,
    /// Its producer id and epoch.
    pub identity: ProducerIdentity,
}

/// A transactional id and its current or last transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionView {
    /// The current producer.
    pub producer: TransactionalProducer,
    /// The state.
    pub phase: TransactionPhase,
    /// The timeout of its transactions, in milliseconds.
    pub timeout_ms: i32,
    /// When the transaction began.
    pub started: Option<TimestampMs>,
    /// The partitions of an ongoing or prepared transaction, by topic name and number.
    pub partitions: Vec<(String, u32)>,
    /// The consumer groups whose offsets it commits.
    pub groups: Vec<GroupId>,
}
