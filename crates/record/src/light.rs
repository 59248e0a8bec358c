//! Light queues: the lite topics and light message queues that a record names in its headers.
//!
//! Apply uses these rules, so they may not change after the first release.

use std::collections::BTreeSet;

use duolog_types::{BrokerGroupId, Offset, TopicId, TopicPartition, fnv1a};
use serde::{Deserialize, Serialize};

use crate::entry::Slot;
use crate::{BatchError, Record, RecordBatch};

/// Header with the name of the record's lite topic.
pub const LITE_TOPIC_HEADER: &str = "duolog.lite-topic";
/// Header with the comma-separated names of the record's light message queues. Names without the prefix are ignored.
pub const LIGHT_QUEUES_HEADER: &str = "INNER_MULTI_DISPATCH";
/// RocketMQ's prefix of a light message queue.
pub const LIGHT_QUEUE_PREFIX: &str = "%LMQ%";
/// Maximum length of a lite topic's name.
pub const LITE_TOPIC_BYTES_MAX: usize = 64;

/// Maximum length of a light message queue's name. In RocketMQ it is the name of a directory.
const LIGHT_QUEUE_BYTES_MAX: usize = 255;
/// Maximum decompressed size of a batch. Every replica decompresses it in apply.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// Maximum records of a batch, and maximum index rows that it adds.
const ROWS_MAX: usize = 10_000;

/// A lite topic in one partition of its parent, or a light message queue of a broker group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LightQueue {
    /// `None` for a light message queue, whose messages may be in any partition of the broker group.
    pub parent: Option<TopicPartition>,
    /// The name. That of a light message queue includes [`LIGHT_QUEUE_PREFIX`].
    pub name: String,
}

impl LightQueue {
    /// A lite topic.
    #[must_use]
    pub fn lite(parent: TopicPartition, name: &str) -> Self {
        Self { parent: Some(parent), name: name.to_owned() }
    }
}

/// The key of a light queue in the table of queue locks. No topic has this partition.
///
/// The upper half of the topic id is the broker group, and the lower half a hash of the name that clients use.
#[must_use]
pub fn lock_key(host: BrokerGroupId, name: &str) -> TopicPartition {
    let id = (u128::from(host.0) << 64) | u128::from(fnv1a(name.as_bytes()));
    TopicPartition { topic: TopicId(id.to_be_bytes()), partition: u32::MAX }
}

/// The broker group in a [`lock_key`]; `None` for a partition of a topic.
#[must_use]
pub fn lock_host(key: TopicPartition) -> Option<BrokerGroupId> {
    let host = (u128::from_be_bytes(key.topic.0) >> 64).try_into().ok()?;
    (key.partition == u32::MAX).then_some(BrokerGroupId(host))
}

/// Whether a lite topic may have this name.
#[must_use]
pub fn is_lite_topic_name(name: &str) -> bool {
    (1..=LITE_TOPIC_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// Whether a light message queue may have this name.
#[must_use]
pub fn is_light_queue_name(name: &str) -> bool {
    name.starts_with(LIGHT_QUEUE_PREFIX) && name.len() <= LIGHT_QUEUE_BYTES_MAX && !name.contains(char::is_control)
}

/// The error message for a name that fails [`is_lite_topic_name`].
#[must_use]
pub fn invalid_lite_topic(name: &str) -> String {
    format!("invalid lite topic {:?}: use 1 to {LITE_TOPIC_BYTES_MAX} letters, digits, - and _", excerpt(name))
}

/// Why a batch cannot be added to its light queues. The text is for the producer.
#[derive(Debug, thiserror::Error)]
pub enum LightQueueError {
    /// Its records cannot be read.
    #[error(transparent)]
    Unreadable(#[from] BatchError),
    /// A lite topic has this invalid name.
    #[error("{}", invalid_lite_topic(.0))]
    InvalidLiteTopic(String),
    /// A light message queue has this invalid name.
    #[error("invalid light message queue {:?}: use at most {LIGHT_QUEUE_BYTES_MAX} bytes and no control characters", excerpt(.0))]
    InvalidQueue(String),
    /// It exceeds the limit of one batch.
    #[error("a batch adds at most {ROWS_MAX} messages to lite topics and light message queues: send smaller batches")]
    TooManyMessages,
}

/// The offset and the light queues of each record of a batch. `flags` are those of its [`Slot`], and select the headers.
///
/// # Errors
/// A name is invalid, or the batch exceeds a limit.
pub fn queues_of_batch(
    batch: &RecordBatch,
    partition: TopicPartition,
    flags: u8,
) -> Result<Vec<(Offset, BTreeSet<LightQueue>)>, LightQueueError> {
    let mut all = Vec::new();
    let mut rows = 0;
    for record in batch.records(BATCH_BYTES_MAX)? {
        let record = record?;
        let queues = queues_of_record(&record, partition, flags)?;
        rows += queues.len().max(1);
        if rows > ROWS_MAX {
            return Err(LightQueueError::TooManyMessages);
        }
        all.push((record.offset, queues));
    }
    Ok(all)
}

fn queues_of_record(
    record: &Record,
    partition: TopicPartition,
    flags: u8,
) -> Result<BTreeSet<LightQueue>, LightQueueError> {
    let text = |flag: u8, name: &str| {
        let header = record.headers.iter().rfind(|header| flags & flag != 0 && header.key == name.as_bytes())?;
        Some(String::from_utf8_lossy(header.value.as_deref().unwrap_or_default()))
    };
    let mut queues = BTreeSet::new();
    if let Some(name) = text(Slot::LITE_TOPICS, LITE_TOPIC_HEADER) {
        if !is_lite_topic_name(&name) {
            return Err(LightQueueError::InvalidLiteTopic(name.into_owned()));
        }
        queues.insert(LightQueue::lite(partition, &name));
    }
    let names = text(Slot::LIGHT_MESSAGE_QUEUES, LIGHT_QUEUES_HEADER).unwrap_or_default();
    for name in names.split(',').filter(|name| name.starts_with(LIGHT_QUEUE_PREFIX)) {
        if !is_light_queue_name(name) {
            return Err(LightQueueError::InvalidQueue(name.to_owned()));
        }
        queues.insert(LightQueue { parent: None, name: name.to_owned() });
    }
    Ok(queues)
}

fn excerpt(name: &str) -> String {
    name.chars().take(2 * LITE_TOPIC_BYTES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use duolog_types::{TimestampMs, TopicId};

    use super::*;
    use crate::{BatchBuilder, Compression, RecordHeader};

    fn names(flags: u8, lite_topic: &str, queues: &str) -> Result<Vec<String>, LightQueueError> {
        let headers =
            [RecordHeader::text(LITE_TOPIC_HEADER, lite_topic), RecordHeader::text(LIGHT_QUEUES_HEADER, queues)];
        let mut builder = BatchBuilder::new().compression(Compression::Lz4);
        builder.push_with_headers(TimestampMs(1), None, None, &headers).unwrap();
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let queues = queues_of_batch(&builder.build().unwrap(), partition, flags)?;
        Ok(queues.into_iter().flat_map(|(_, queues)| queues).map(|queue| queue.name).collect())
    }

    #[test]
    fn flags_select_the_headers() {
        assert_eq!(names(Slot::LITE_TOPICS, "a-_1", "%LMQ%b").unwrap(), ["a-_1"]);
        let queues = names(Slot::LIGHT_MESSAGE_QUEUES, "a", "%LMQ%b,plain,,%LMQ%c%d,%LMQ%b");
        assert_eq!(queues.unwrap(), ["%LMQ%b", "%LMQ%c%d"]);
    }

    #[test]
    fn invalid_names_and_too_many_queues_are_rejected() {
        for name in ["", "a b", "ä", &"a".repeat(65)] {
            names(Slot::LITE_TOPICS, name, "").unwrap_err();
        }
        let many: Vec<String> = (0..=ROWS_MAX).map(|number| format!("%LMQ%{number}")).collect();
        for queues in ["%LMQ%a\0", &"%LMQ%".repeat(52), &many.join(",")] {
            names(Slot::LIGHT_MESSAGE_QUEUES, "", queues).unwrap_err();
        }
    }
}
