//! Kafka transactions, half messages and delayed messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::Payload;

/// Selects transactions or delayed messages.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ListQuery {
    /// Default: all topics.
    pub topic: Option<String>,
    /// The maximum number of rows of each kind. Default: 200. At most 10,000.
    pub limit: Option<u32>,
}

/// The transactions that are not complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Transactions {
    /// The responding node's clock.
    pub now_ms: i64,
    /// Oldest first.
    pub kafka: Vec<KafkaTransaction>,
    /// Parked ones first, then open ones, and then oldest first.
    pub half_messages: Vec<HalfMessage>,
    /// Whether a list reached the limit.
    pub truncated: bool,
    /// Why rows may be missing.
    pub warnings: Vec<String>,
}

/// A Kafka transactional id and its current or last transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KafkaTransaction {
    /// The transactional id.
    pub id: String,
    /// Kafka's name of the state, such as `Ongoing`.
    pub state: String,
    /// A decimal number.
    pub producer_id: String,
    pub producer_epoch: i16,
    /// The duration after which the coordinator aborts the transaction.
    pub timeout_ms: i32,
    pub started_ms: Option<i64>,
    /// Its partitions, by topic.
    pub partitions: BTreeMap<String, Vec<u32>>,
    /// The consumer groups whose offsets it commits.
    pub groups: Vec<String>,
}

/// A message of a RocketMQ transaction, or a record that a Kafka producer has prepared. It is not visible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HalfMessage {
    /// Its id in this API. A RocketMQ producer knows it as the transaction id.
    pub id: String,
    /// The value of the header `duolog.prepare`. Null for a RocketMQ message.
    pub prepare_id: Option<String>,
    pub topic: String,
    pub partition: u32,
    pub message_id: String,
    /// When the producer created it, or when the prepared record was stored.
    pub born_ms: Option<i64>,
    pub state: HalfMessageState,
    /// The number of transaction checks so far. Null unless it is open or parked.
    pub checks: Option<u32>,
    /// Null unless it is open.
    pub next_check_ms: Option<i64>,
    /// When it expires. Null while it is open or parked.
    pub kept_until_ms: Option<i64>,
}

/// The state of a half message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HalfMessageState {
    /// Neither committed nor rolled back.
    Open,
    /// It is no longer checked, and is kept until a producer or an operator decides it.
    Parked,
    RolledBack,
}

/// A half message with its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HalfMessageDetails {
    #[serde(flatten)]
    pub half_message: HalfMessage,
    /// The key of the record.
    pub key: Option<Payload>,
    pub keys: Vec<String>,
    pub tag: Option<String>,
    /// The producer's host, as it reported it.
    pub born_host: String,
    /// User properties.
    pub properties: BTreeMap<String, String>,
    pub value: Option<Payload>,
    pub value_bytes: u64,
}

/// The delayed messages that are not due yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DelayedMessages {
    /// The responding node's clock.
    pub now_ms: i64,
    /// The next one first.
    pub messages: Vec<DelayedMessage>,
    /// Whether the list reached the limit.
    pub truncated: bool,
    /// Why rows may be missing.
    pub warnings: Vec<String>,
}

/// A delayed message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DelayedMessage {
    pub topic: String,
    pub partition: u32,
    pub message_id: String,
    pub keys: Vec<String>,
    pub tag: Option<String>,
    /// When the producer created it.
    pub born_ms: Option<i64>,
    pub deliver_at_ms: i64,
    pub value_bytes: u64,
}
