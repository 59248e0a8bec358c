//! The types of lite topics and light message queues. Both are *light queues*: indexes of messages that partitions store.

use std::ops::Range;
use std::time::Duration;

use duolog_record::Record;
use duolog_record::group::GroupId;
pub use duolog_record::light::{
    LIGHT_QUEUE_PREFIX, LIGHT_QUEUES_HEADER, LITE_TOPIC_BYTES_MAX, LITE_TOPIC_HEADER, LightQueue, is_light_queue_name,
    is_lite_topic_name,
};
use duolog_types::{BrokerGroupId, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::api::messages::Filter;

/// A change of the lite topics that a consumer subscribes to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LiteSync {
    /// The consumer group. Its `lite.bind.topic` must name the parent.
    pub group: GroupId,
    /// The consumer.
    pub client_id: String,
    /// The name of the parent topic.
    pub topic: String,
    /// What to do with `names`.
    pub action: LiteAction,
    /// Lite topics.
    pub names: Vec<String>,
}

/// How a [`LiteSync`] changes a consumer's set of lite topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LiteAction {
    /// Adds to the set. With a start, the group is first reset in these lite topics, unless the request is a repetition.
    Add(Option<LiteStart>),
    /// Removes from the set.
    Remove,
    /// Replaces the set.
    Replace,
}

/// A position in a lite topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LiteStart {
    /// The first retained message.
    First,
    /// After the last message.
    End,
    /// This offset within the lite topic.
    At(Offset),
    /// This many messages before the group's position.
    Rewind(u64),
}

/// The result of a [`LiteSync`] on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiteSynced {
    /// The client id and the lite topic of each exclusive subscription that the consumer took over.
    pub evicted: Vec<(String, String)>,
    /// The partitions of the parent that this node leads. The start was applied only in these.
    pub partitions: Vec<u32>,
}

/// A read of a light queue by a consumer that keeps its own offsets.
#[derive(Debug, Clone)]
pub struct LightPull {
    /// The consumer group.
    pub group: GroupId,
    /// The client id of a classic broadcasting consumer, which has its own resets.
    pub broadcasting_client: Option<String>,
    /// The broker group that holds the queue.
    pub broker_group: BrokerGroupId,
    /// The queue.
    pub queue: LightQueue,
    /// The first offset to read, within the queue.
    pub offset: Offset,
    /// Maximum number of messages.
    pub count_max: u32,
    /// The read ends with the message that reaches this many bytes.
    pub bytes_max: usize,
    /// The consumer's filter.
    pub filter: Filter,
    /// Longest wait for a first message.
    pub wait_max: Duration,
}

/// The response to [`LightPull`].
#[derive(Debug, Clone)]
pub struct LightPulled {
    /// The messages, in order.
    pub messages: Vec<LightMessage>,
    /// The offset for the next pull.
    pub next_offset: Offset,
    /// The retained offsets of the queue.
    pub offsets: Range<Offset>,
}

/// A message of a light queue.
#[derive(Debug, Clone)]
pub struct LightMessage {
    /// Its offset within the queue.
    pub queue_offset: Offset,
    /// The partition that stores it.
    pub partition: TopicPartition,
    /// The record, with its offset in that partition.
    pub record: Record,
}

/// A light queue as an operator sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LightQueueView {
    /// Its name.
    pub name: String,
    /// Its retained offsets.
    pub offsets: Range<Offset>,
    /// When its last message was added.
    pub last_arrival: TimestampMs,
    /// The first offset that the requested group has not acknowledged, or the one that it has committed; `None` if it has no position.
    pub consumed: Option<Offset>,
}
