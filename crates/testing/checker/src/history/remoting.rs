//! The events of consumers that use RocketMQ's remoting protocol. Producers record the same events as those of gRPC.
//!
//! A `partition_key` is the partition behind a queue. Its topic is an index into
//! [`History::message_topics`](super::History::message_topics).

use serde::{Deserialize, Serialize};

use super::messages::{MessagePosition, Outcome};
use super::{PartitionKey, Value};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum RemotingEvent {
    /// The response to a request of `client` to take or renew a queue lock.
    Locked { start_ms: u64, time_ms: u64, partition_key: PartitionKey, client: u64, is_granted: bool },
    /// `client` is about to unlock the queue. It never requests a lock again.
    Unlocking { time_ms: u64, partition_key: PartitionKey, client: u64 },
    /// A consumer read the committed offset, and pulls from there. `None`: there is none, and it pulls from 0.
    Resumed { start_ms: u64, time_ms: u64, reader: u32, partition_key: PartitionKey, offset: Option<i64> },
    /// A consumer received a message.
    Pulled { time_ms: u64, reader: u32, spot: MessagePosition, value: Value },
    /// One attempt to commit an offset.
    Committed { start_ms: u64, time_ms: u64, partition_key: PartitionKey, offset: i64, outcome: Outcome },
    /// One attempt to send a message back.
    SentBack { time_ms: u64, spot: MessagePosition, value: Value, outcome: Outcome },
    /// A message arrived in the retry topic of the topic's group.
    Retried { time_ms: u64, topic: u16, value: Value },
}
