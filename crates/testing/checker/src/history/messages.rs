//! The events of RocketMQ clients: sends, deliveries, acknowledgements, transactions and recalls.
//!
//! These clients use separate topics, [`History::message_topics`](super::History::message_topics). Each topic has one
//! consumer group, [`MessageTopic::group`].

use serde::{Deserialize, Serialize};

use super::remoting::RemotingEvent;
use super::{Sync, Value};

/// A topic that RocketMQ clients use.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MessageTopic {
    pub name: String,
    pub kind: Kind,
    pub replication: Sync,
    pub flush: Sync,
    pub partition_count: i32,
    /// The consumer group.
    pub group: String,
    /// The number of consumers in the topic's broadcasting group.
    pub broadcast_members: u32,
}

impl MessageTopic {
    pub fn broadcasting_group(&self) -> String {
        format!("{}-broadcast", self.name)
    }

    /// Whether the failure of a leader may lose acknowledged messages.
    pub fn may_lose(&self) -> bool {
        self.replication == Sync::Async
    }

    /// Whether a message matches the filter of the topic's consumer group.
    pub fn wants(&self, value: Value) -> bool {
        self.kind != Kind::Filtered || tag(value) == SUBSCRIBED_TAG
    }
}

/// The purpose of a topic. Except for `Letters`, `Filtered` and `Remoting`, this is its `message.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Normal,
    Fifo,
    Delay,
    Transaction,
    /// Normal messages, some of which are never acknowledged.
    Letters,
    /// Normal messages. The group subscribes to [`SUBSCRIBED_TAG`] only.
    Filtered,
    /// Ordered and half messages of the remoting protocol. The `order` of a message is the partition of its queue.
    Remoting,
}

/// The tag that the group of a filtered topic subscribes to.
pub const SUBSCRIBED_TAG: &str = "tag-1";

/// The id of a value's message.
pub fn id(value: Value) -> String {
    let Value::Sent { producer, sequence } = value else { return String::new() };
    format!("01{producer:08X}{sequence:024X}")
}

/// The tag of a value's message. Three tags rotate.
pub fn tag(value: Value) -> String {
    let Value::Sent { sequence, .. } = value else { return String::new() };
    format!("tag-{}", sequence % 3)
}

/// The position of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MessagePosition {
    /// Index into [`History::message_topics`](super::History::message_topics).
    pub topic: u16,
    pub partition: i32,
    pub offset: i64,
}

/// The delivery semantics that a producer requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Form {
    /// Delivered immediately.
    Plain,
    /// Delivered in send order within message group `order`, which has one send in flight and increasing sequences.
    Ordered { order: u32 },
    /// Visible from `due_ms`, on the history's clock.
    Delayed { due_ms: u64 },
    /// A half message whose transaction ends with `end`. If `checked`, the producer waits for a transaction check.
    Half { end: End, checked: bool },
    /// Never acknowledged, so that it becomes a dead letter.
    Doomed,
}

/// The resolution of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    Commit,
    RollBack,
}

/// The outcome of a request, as its client observed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Ok,
    /// The request did not take effect and never will.
    Rejected(String),
    /// The request may have taken effect, or may do so later.
    Open(String),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "message", rename_all = "snake_case")]
pub enum MessageEvent {
    /// One send attempt. `offset` is from the response, for messages that are visible immediately.
    Sent { start_ms: u64, time_ms: u64, topic: u16, value: Value, form: Form, outcome: Outcome, offset: Option<i64> },
    /// Consumer `reader` received a message in receive request `call`. The messages of one request are recorded in
    /// response order. `receipt` is a digest of the receipt handle.
    Delivered {
        start_ms: u64,
        time_ms: u64,
        reader: u32,
        call: u64,
        spot: MessagePosition,
        value: Value,
        attempt: i32,
        receipt: u64,
        invisible_ms: u64,
    },
    /// Member `member` of the topic's broadcasting group received a message.
    Copied { time_ms: u64, member: u32, spot: MessagePosition, value: Value },
    /// One attempt to acknowledge a delivery.
    AckSent { start_ms: u64, time_ms: u64, spot: MessagePosition, receipt: u64, outcome: Outcome },
    /// One attempt to change a message's invisible time to `invisible_ms` from the request. `next` is the new receipt
    /// handle, if the response had one.
    Moved {
        start_ms: u64,
        time_ms: u64,
        spot: MessagePosition,
        receipt: u64,
        invisible_ms: u64,
        outcome: Outcome,
        next: Option<u64>,
    },
    /// One attempt to end a transaction. `transaction` is a digest of the transaction id; a half message that is stored
    /// twice has two ids. `checked`: the attempt follows a transaction check.
    Ended {
        start_ms: u64,
        time_ms: u64,
        topic: u16,
        value: Value,
        transaction: u64,
        end: End,
        checked: bool,
        outcome: Outcome,
    },
    /// One attempt to recall a delayed message.
    Recalled { start_ms: u64, time_ms: u64, topic: u16, value: Value, outcome: Outcome },
    /// A Kafka reader of the topic received a record.
    Read { time_ms: u64, spot: MessagePosition, value: Value },
    /// A record of the final read, which uses a Kafka client.
    FinalRecord { spot: MessagePosition, value: Value },
    /// The end of the final read. `read_all`: it reached the high watermark in time.
    FinalEnd { topic: u16, partition: i32, high_watermark: i64, read_all: bool },
    /// A record in the group's dead-letter topic, with its reported `origin`.
    DeadLetter { origin: MessagePosition, value: Value },
    /// A client got a response that is wrong in any history.
    WrongResponse { time_ms: u64, topic: u16, text: String },
    /// The drain phase, which follows the faults, finished after `waited_ms` with `owed` items outstanding.
    Drained { waited_ms: u64, owed: u64 },
    /// An event of a remoting consumer. The JSON object has a `step` field next to `message`.
    Remoting(RemotingEvent),
}
