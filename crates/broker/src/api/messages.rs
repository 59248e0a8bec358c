//! The types of single messages, for the RocketMQ front ends.
//!
//! A message is a batch of exactly one record. The front end maps properties, keys and tags to the record's key and
//! headers. The broker reads only what a [`Filter`] and FIFO delivery need.
//!
//! Delivery state is replicated: which messages are invisible, for which consumer, until when, and their attempts. A
//! request for a partition with another leader returns [`crate::BrokerError::NotLeader`]; the front end forwards it.

use std::time::Duration;

use bytes::Bytes;
pub use duolog_leader::pop::ConnectionId;
use duolog_record::Record;
use duolog_record::entry::Address;
use duolog_record::group::GroupId;
pub use duolog_record::{KEYS_HEADER, MESSAGE_ID_HEADER, TAG_HEADER};
pub use duolog_types::DeliveryId;
use duolog_types::{
    GroupHash, LogIndex, MessageType, Offset, Term, TimestampMs, TimestampType, TopicId, TopicPartition, limits,
};

use crate::api::{AckLease, TopicRef};

/// Header that marks the record's key as a message group, whose messages are delivered in order. In FIFO topics every
/// key is a message group.
pub const FIFO_HEADER: &str = "__FIFO";
/// Header with the time at which a front end received the message, in milliseconds since the epoch.
pub const STORE_TIME_HEADER: &str = "__STORE_TIME";
/// Header with the message's creation time, in milliseconds since the epoch, if the record's timestamp differs.
pub const BORN_TIME_HEADER: &str = "__BORN_TIME";

/// Header with the delivery time, in milliseconds since the epoch.
pub const DELIVER_AT_HEADER: &str = "duolog.deliver-at";

/// The topic metadata needed to handle a single message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicHead {
    /// Its id.
    pub id: TopicId,
    /// Its number of partitions.
    pub partitions: u32,
    /// The message type that it accepts.
    pub message_type: MessageType,
    /// The timestamp type of its records.
    pub timestamp_type: TimestampType,
    /// The hash of its message groups.
    pub group_hash: GroupHash,
}

/// A message to store.
#[derive(Debug, Clone)]
pub struct SendMessage {
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// A record batch without a producer id. Unless it is visible at once, it has exactly one record.
    pub batch: Bytes,
    /// When consumers may see it.
    pub delivery: Delivery,
    /// Whether to add it to the light message queues in its [`super::lite::LIGHT_QUEUES_HEADER`].
    pub has_light_queues: bool,
}

/// When consumers may see a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    /// As soon as it is stored.
    Now,
    /// At this time, not before. Until then it can be recalled.
    At(TimestampMs),
    /// When its transaction commits: a half message.
    OnCommit {
        /// Time of the first transaction check.
        check_at: TimestampMs,
    },
}

/// A stored message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// Its partition, also if it is not visible yet.
    pub partition: TopicPartition,
    /// The offset of its first record, when it is visible at once.
    pub offset: Option<Offset>,
    /// Identifies a deferred message.
    pub handle: Option<DeferredHandle>,
    /// See [`crate::PartitionService::confirm`].
    pub lease: Option<AckLease>,
}

/// Identifies a half or delayed message until it becomes visible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct DeferredHandle {
    /// The target partition.
    pub partition: TopicPartition,
    /// The entry that carries it.
    pub index: LogIndex,
    /// The term of that entry. After an allowed loss, another message may reuse the position.
    pub term: Term,
    /// Its slot in the entry.
    pub slot: u32,
}

impl DeferredHandle {
    pub(crate) fn address(&self) -> Address {
        Address { index: self.index, slot: self.slot }
    }
}

/// How a transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolution {
    /// The message becomes visible.
    Commit,
    /// The message is discarded.
    Rollback,
}

/// A consumer's message filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Filter {
    /// All.
    All,
    /// Those with one of these tags.
    Tags(Vec<String>),
    /// Those whose properties match an SQL92 expression, which the broker parses.
    Sql(String),
}

/// A consumer of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consumer {
    /// The group.
    pub group: GroupId,
    /// Identifies the consumer in its group. In broadcasting mode each consumer has its own offsets.
    pub client_id: String,
}

/// A request for messages.
#[derive(Debug, Clone)]
pub struct Receive {
    /// The consumer. With `auto_renew`, [`crate::PopService::renew`] extends the invisible time of its messages.
    pub consumer: Consumer,
    /// The topic.
    pub topic: TopicRef,
    /// The partition; `None` means any that this node leads.
    pub partition: Option<i32>,
    /// Maximum number of messages.
    pub count_max: u32,
    /// Messages that do not match count as consumed.
    pub filter: Filter,
    /// How long a delivered message is invisible to others.
    pub invisible_ms: u64,
    /// Whether the messages stay invisible as long as the consumer lives.
    pub auto_renew: bool,
    /// The consumer connection that carries the response; `None` for a forwarded request.
    pub connection: Option<ConnectionId>,
    /// A retry with the same id gets the messages of the lost response again. FIFO consumers send one.
    pub attempt_id: Option<String>,
    /// Deliveries of a message before it becomes a dead letter.
    pub attempts_max: u32,
    /// Longest wait for a first message.
    pub wait_max: Duration,
}

/// A request of a consumer that keeps its own offsets.
#[derive(Debug, Clone)]
pub struct Pull {
    /// The consumer group, for the statistics.
    pub group: GroupId,
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// The first offset to read.
    pub offset: Offset,
    /// Maximum number of messages.
    pub count_max: u32,
    /// The read ends with the message that reaches this many bytes. A message counts with its size in memory.
    pub bytes_max: usize,
    /// The consumer's filter.
    pub filter: Filter,
    /// Longest wait for a first message.
    pub wait_max: Duration,
}

/// The response to [`Pull`].
#[derive(Debug, Clone)]
pub struct Pulled {
    /// The partition.
    pub partition: TopicPartition,
    /// The records, with their offsets.
    pub records: Vec<Record>,
    /// The offset for the next pull.
    pub next_offset: Offset,
    /// The first retained offset.
    pub log_start_offset: Offset,
    /// The first offset that consumers may not read yet.
    pub last_stable_offset: Offset,
}

/// A message that was delivered.
#[derive(Debug, Clone)]
pub struct DeliveredMessage {
    /// Its partition.
    pub partition: TopicPartition,
    /// The record, with its offset.
    pub record: Record,
    /// How many times it was delivered, from 1.
    pub attempt: u32,
    /// The receipt handle of this delivery.
    pub receipt: ReceiptHandle,
    /// Its offset within its lite topic, if the group is bound to the parent and the lite topic has not expired.
    pub lite_offset: Option<Offset>,
}

/// A receipt handle. It identifies one delivery and becomes invalid with the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ReceiptHandle {
    /// The partition.
    pub partition: TopicPartition,
    /// The message.
    pub offset: Offset,
    /// The delivery.
    pub delivery: DeliveryId,
}

/// A half message that is due for a transaction check.
#[derive(Debug, Clone)]
pub struct TransactionCheck {
    /// Its handle.
    pub handle: DeferredHandle,
    /// The topic's name.
    pub topic: String,
    /// The message.
    pub record: Record,
    /// The number of earlier checks.
    pub checks: u32,
}

/// The dead-letter topic of a consumer group.
#[must_use]
pub fn dead_letter_topic(group: &GroupId) -> String {
    format!("{}{}", limits::DEAD_LETTER_TOPIC_PREFIX, group.0)
}
