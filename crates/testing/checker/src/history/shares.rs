//! The events of a share group on one `sync/sync` topic. Its dead letters are copies of the records.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Value;

/// The group's `share.delivery.count.limit`.
pub const DELIVERIES_MAX: u32 = 3;

/// The configs of the group.
pub fn group_configs(dead_letter_topic: &str, lock_ms: u64) -> Vec<(String, String)> {
    let configs = [
        ("share.auto.offset.reset", "earliest".to_owned()),
        ("share.isolation.level", "read_committed".to_owned()),
        ("share.record.lock.duration.ms", lock_ms.to_string()),
        ("share.delivery.count.limit", DELIVERIES_MAX.to_string()),
        ("errors.deadletterqueue.topic.name", dead_letter_topic.to_owned()),
        ("errors.deadletterqueue.copy.record.enable", "true".to_owned()),
    ];
    configs.map(|(key, value)| (key.to_owned(), value)).into()
}

/// A record of the topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareRecord {
    pub partition: i32,
    pub offset: i64,
    pub value: Value,
}

/// The values are those of Kafka's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Acknowledgement {
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// One delivery of a record, from its fetch to the next request of its session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Delivery {
    pub record: ShareRecord,
    /// The delivery count of the response.
    pub count: u32,
    /// `None` unless the node led in this epoch before and after the fetch. A new leader releases all records.
    pub leader_epoch: Option<i32>,
    /// When the fetch was sent.
    pub start_ms: u64,
    /// When its response arrived.
    pub acquired_ms: u64,
    /// The earliest time at which the lock may expire.
    pub lock_end_ms: u64,
    /// When the next request was sent. `None` if the session may have ended before.
    pub returned_ms: Option<u64>,
    /// `None` if none was sent, or if the leader refused it.
    pub acknowledgement: Option<Acknowledgement>,
    /// When the leader's confirmation of the acknowledgement arrived.
    pub confirmed_ms: Option<u64>,
}

impl Delivery {
    /// A record that a fetch has just acquired.
    pub fn new(
        record: ShareRecord,
        count: u32,
        leader_epoch: Option<i32>,
        fetch_ms: Range<u64>,
        lock_end_ms: u64,
    ) -> Self {
        let Range { start: start_ms, end: acquired_ms } = fetch_ms;
        let (returned_ms, acknowledgement, confirmed_ms) = (None, None, None);
        Self {
            record,
            count,
            leader_epoch,
            start_ms,
            acquired_ms,
            lock_end_ms,
            returned_ms,
            acknowledgement,
            confirmed_ms,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum ShareEvent {
    /// The run has this workload.
    Started,
    /// The broker acknowledged a record, and the commit of its transaction if it has one.
    Sent(ShareRecord),
    /// A record is about to be written in a transaction that never commits.
    Doomed {
        value: Value,
    },
    Delivered(Delivery),
    /// A dead letter was read. `count` is the delivery count in its header.
    DeadLetter {
        record: ShareRecord,
        count: u32,
    },
}

impl ShareEvent {
    /// The event of a dead letter. `None` if one of Kafka's headers is missing or malformed.
    pub fn of_dead_letter(value: Value, header: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let partition = header("__dlq.errors.partition")?.parse().ok()?;
        let offset = header("__dlq.errors.offset")?.parse().ok()?;
        let count = header("__dlq.errors.delivery.count")?.parse().ok()?;
        Some(Self::DeadLetter { record: ShareRecord { partition, offset, value }, count })
    }
}
