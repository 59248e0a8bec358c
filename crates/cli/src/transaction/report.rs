//! The HTTP responses about transactions, shared by the server and the commands.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::durability::report::NodeHttp;

/// `GET /transactions`: half messages of the partitions that the node leads, and the Kafka transactions that it
/// coordinates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionReport {
    /// The responding node.
    pub node_id: u64,
    /// All nodes of its config whose HTTP port is known.
    pub nodes: Vec<NodeHttp>,
    /// Sorted by the time of the transaction check, oldest first.
    pub transactions: Vec<TransactionRow>,
    /// The Kafka transactions that are not complete.
    pub kafka: Vec<KafkaTransaction>,
}

/// A Kafka transactional id and its current or last transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaTransaction {
    /// The transactional id.
    pub id: String,
    /// Kafka's name of the state.
    pub state: String,
    /// The current producer's id.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// The transaction timeout.
    pub timeout_ms: i32,
    /// When the transaction began, in milliseconds since the epoch.
    pub started_ms: Option<i64>,
    /// Its partitions, as `TOPIC-NUMBER`.
    pub partitions: Vec<String>,
    /// The consumer groups whose offsets it commits.
    pub groups: Vec<String>,
}

/// A half message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionRow {
    /// Its transaction's id, as the producer knows it.
    pub id: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The message's id.
    pub message_id: String,
    /// When the producer created it, in milliseconds since the epoch.
    pub born_ms: Option<i64>,
    /// Its state.
    #[serde(flatten)]
    pub state: State,
}

/// The state of a half message. Times are milliseconds since the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum State {
    /// Neither committed nor rolled back.
    Open {
        /// The number of transaction checks so far.
        checks: u32,
        /// The time of the next transaction check.
        next_check_ms: i64,
    },
    /// Its producer never resolved it.
    GivenUp {
        /// When it expires.
        kept_until_ms: i64,
    },
    /// It was rolled back.
    RolledBack {
        /// When it expires.
        kept_until_ms: i64,
    },
}

/// `GET /transactions/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionDetails {
    /// The half message.
    #[serde(flatten)]
    pub transaction: TransactionRow,
    /// Its keys.
    pub keys: Vec<String>,
    /// Its tag.
    pub tag: Option<String>,
    /// The host reported by the producer.
    pub born_host: String,
    /// User properties.
    pub properties: BTreeMap<String, String>,
    /// Size of the body.
    pub body_bytes: usize,
    /// The body, if it is UTF-8.
    pub body: Option<String>,
}
