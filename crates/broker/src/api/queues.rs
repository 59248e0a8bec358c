//! The types of queues and retries, for RocketMQ's classic clients.
//!
//! These clients see each data broker group as one broker. A topic's *queues* on that broker are its partitions in that
//! group, numbered from 0 in the order of the partitions. Partitions never move between groups, so a queue is stable.

use std::sync::Arc;

use bytes::Bytes;
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, Offset, TimestampMs, TopicPartition, limits};

use crate::api::messages::TopicHead;

/// A partition as a classic client addresses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Queue {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's metadata.
    pub head: TopicHead,
    /// The broker group that hosts it.
    pub broker_group: BrokerGroupId,
    /// Its position among the topic's partitions in that broker group.
    pub id: u32,
    /// The partition.
    pub partition: TopicPartition,
    /// Unique among all partitions of the cluster, and below [`limits::PARTITION_NUMBERS`]. Message ids contain it.
    pub number: u32,
}

/// A consumer's request to get a message again later.
#[derive(Debug, Clone)]
pub struct SendBack {
    /// The consumer group.
    pub group: GroupId,
    /// The message's partition, which may belong to the group's retry topic.
    pub partition: TopicPartition,
    /// The message's offset.
    pub offset: Offset,
    /// A RocketMQ delay level. 0 means 3 plus the earlier retries. A negative level means a dead letter.
    pub delay_level: i32,
    /// The client's limit of retries, if it sent one. The group's explicit `retry.max.times` takes precedence.
    pub retries_max: Option<u32>,
}

/// A message that a consumer sends to its group's retry topic itself.
#[derive(Debug, Clone)]
pub struct Resend {
    /// The consumer group.
    pub group: GroupId,
    /// The broker group that stores it.
    pub broker_group: BrokerGroupId,
    /// A record batch of one record. Its headers already count this retry.
    pub batch: Bytes,
    /// The retries including this one.
    pub retries: u32,
    /// As in [`SendBack`]. The message becomes a dead letter if `retries` exceeds the limit.
    pub retries_max: Option<u32>,
    /// When it becomes visible in the retry topic. `None` means at once.
    pub deliver_at: Option<TimestampMs>,
}

/// The retry topic of a consumer group.
#[must_use]
pub fn retry_topic(group: &GroupId) -> String {
    format!("{}{}", limits::RETRY_TOPIC_PREFIX, group.0)
}
