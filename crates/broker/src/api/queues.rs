//! The API for RocketMQ's classic clients, in addition to [`MessageApi`].
//!
//! These clients see each data broker group as one broker. A topic's *queues* on that broker are its partitions in that
//! group, numbered from 0 in the order of the partitions. Partitions never move between groups, so a queue is stable.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, NodeId, Offset, TimestampMs, TopicPartition, limits};

use crate::api::ItemResult;
use crate::api::messages::{Filter, MessageApi, Sent, TopicHead};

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
    /// The id that the copy gets if the record has none.
    pub message_id: String,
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

/// The broker as the front end of the remoting protocol sees it.
pub trait QueueApi: MessageApi {
    /// The broker groups that host partitions, ascending.
    ///
    /// # Errors
    /// `LeaderNotAvailable` while the catalog is loading.
    fn data_groups(&self) -> ItemResult<Vec<BrokerGroupId>>;

    /// The node that leads a broker group, as far as this node knows.
    fn group_leader(&self, group: BrokerGroupId) -> Option<NodeId>;

    /// Resolves once this node knows a leader of the broker group other than `leader`, or does not run that group.
    fn leader_replaced(&self, group: BrokerGroupId, leader: NodeId) -> impl Future<Output = ()> + Send;

    /// The names of all topics, ascending.
    fn topic_names(&self) -> Vec<String>;

    /// One queue. The cost is independent of the partition count.
    ///
    /// # Errors
    /// `UnknownTopic`; `UnknownPartition` with the queue id; `LeaderNotAvailable` while the catalog is loading.
    fn queue(&self, topic: &str, group: BrokerGroupId, id: u32) -> ItemResult<Queue>;

    /// All queues of a topic, by broker group and id.
    ///
    /// # Errors
    /// `UnknownTopic`; `LeaderNotAvailable` while the catalog is loading.
    fn queues(&self, topic: &str) -> ItemResult<Vec<Queue>>;

    /// The number of queues in each broker group that has any, by broker group.
    ///
    /// # Errors
    /// As [`QueueApi::queues`].
    fn queue_counts(&self, topic: &str) -> ItemResult<Vec<(BrokerGroupId, u32)>>;

    /// The queue of a partition; `None` if it does not exist.
    fn queue_of(&self, partition: TopicPartition) -> Option<Queue>;

    /// The queue with a [`Queue::number`]; `None` if there is none.
    fn queue_by_number(&self, number: u32) -> Option<Queue>;

    /// Validates a filter.
    ///
    /// # Errors
    /// `InvalidRequest`.
    fn check_filter(&self, filter: &Filter) -> ItemResult<()>;

    /// Locks queues for a consumer, or renews its locks. Returns those that it holds now. Queues that this node does
    /// not lead are an error.
    ///
    /// A lock expires 60 s after its last renewal. Its owner is replicated, and a new leader counts that time from the
    /// start of its term. A queue that does not exist is not held, and neither is one beyond the limits of
    /// [`duolog_coordinator::locks`].
    ///
    /// # Errors
    /// `NotLeader`, `LeaderNotAvailable`, `RequestTimedOut`.
    fn lock_queues(
        &self,
        group: GroupId,
        owner: String,
        partitions: Vec<TopicPartition>,
    ) -> impl Future<Output = ItemResult<Vec<TopicPartition>>> + Send;

    /// Releases the locks that a consumer holds among these queues.
    ///
    /// # Errors
    /// As [`QueueApi::lock_queues`].
    fn unlock_queues(
        &self,
        group: GroupId,
        owner: String,
        partitions: Vec<TopicPartition>,
    ) -> impl Future<Output = ItemResult<()>> + Send;

    /// Creates a consumer group's [retry topic](retry_topic), with a queue in each data group, unless it has one. Works
    /// on any node.
    ///
    /// # Errors
    /// `InvalidRequest` at the limit of retry topics; `InvalidTopicName`, `LeaderNotAvailable`, `RequestTimedOut`.
    fn ensure_retry_topic(&self, group: &GroupId) -> impl Future<Output = ItemResult<()>> + Send;

    /// Stores a delayed copy of a message in the group's retry topic. After the last retry, it stores a dead letter
    /// instead. Both are in the broker group of the message, which this node must lead.
    ///
    /// # Errors
    /// `NotLeader`, `LeaderNotAvailable`, `RequestTimedOut`; `OffsetOutOfRange` if the message is not stored. The consumer
    /// then keeps its own copy.
    fn send_back(&self, request: SendBack) -> impl Future<Output = ItemResult<()>> + Send;

    /// Stores a message in the group's retry topic or dead-letter topic. It is always a dead letter if the group holds
    /// the lock of that retry queue, because an orderly consumer resends only after its last retry.
    ///
    /// # Errors
    /// As [`MessageApi::send_messages`].
    fn resend(&self, request: Resend) -> impl Future<Output = ItemResult<Sent>> + Send;
}

/// The retry topic of a consumer group.
#[must_use]
pub fn retry_topic(group: &GroupId) -> String {
    format!("{}{}", limits::RETRY_TOPIC_PREFIX, group.0)
}

/// The delay of a RocketMQ delay level, in milliseconds: `messageDelayLevel` of RocketMQ 5.5.0. Levels begin at 1, and
/// those beyond the last one are the last one.
#[must_use]
pub fn delay_of_level_ms(level: u32) -> i64 {
    const SECONDS: [i64; 18] =
        [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600, 7_200];
    1_000 * SECONDS[(level as usize).clamp(1, SECONDS.len()) - 1]
}
