//! Retries of classic consumers. A failed message is copied to the group's retry topic, and the consumer commits past
//! the original. After the last retry, the copy goes to the dead-letter topic.
//!
//! A copy stays on the broker of its original. Until that splits, one leader reads the one and writes the other.

use bytes::Bytes;
use duolog_record::group::GroupId;
use duolog_record::{Record, RecordHeader};
use duolog_state::reader;
use duolog_types::{BrokerGroupId, Offset, TimestampMs, TopicPartition, limits};

use super::dead_letters;
use crate::clock::deadline;
use crate::controller::hosting::wait_hosted;
use crate::controller::internal_topics::{TIMEOUT, ensure_queue};
use crate::delivery::PopService;
use crate::error::{BrokerError, ItemResult};
use crate::message::properties::{
    DELAY_LEVEL_HEADER, KIND_HEADER, ORIGIN_TOPIC_HEADER, PRODUCER_GROUP_HEADER, RETRIES_HEADER, TIMER_DELAY_MS_HEADER,
    TIMER_DELAY_SEC_HEADER, holds_copies, text,
};
use crate::message::{DELIVER_AT_HEADER, STORE_TIME_HEADER, retry_topic};
use crate::metadata::image::TopicRef;
use crate::monitoring::activity::Volume;
use crate::send::{Delivery, SendMessage, Sent, send_copy};

/// RocketMQ's `retryMaxTimes`.
const RETRIES_MAX_DEFAULT: u32 = 16;
/// The delay level of a first retry, unless the consumer chooses one.
const FIRST_DELAY_LEVEL: u32 = 3;
/// Compaction as a cluster default would remove retries. The message type permits the `%` in the name.
const CONFIGS: &[(&str, &str)] = &[("cleanup.policy", "delete"), ("message.type", "MIXED")];
/// Headers that describe how the original was stored, and are untrue of a copy.
const DROPPED_HEADERS: [&str; 8] = [
    RETRIES_HEADER,
    STORE_TIME_HEADER,
    DELIVER_AT_HEADER,
    DELAY_LEVEL_HEADER,
    TIMER_DELAY_SEC_HEADER,
    TIMER_DELAY_MS_HEADER,
    KIND_HEADER,
    PRODUCER_GROUP_HEADER,
];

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
    /// The broker that stores it.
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

impl PopService {
    /// Creates a consumer group's [retry topic](retry_topic), with a queue on each available broker, unless it has one. Works
    /// on any node.
    ///
    /// # Errors
    /// `InvalidRequest` at the limit of retry topics; `InvalidTopicName`, `LeaderNotAvailable`, `RequestTimedOut`.
    pub async fn ensure_retry_topic(&self, group: &GroupId) -> ItemResult<()> {
        let catalog = self.metadata.catalog();
        let deadline = deadline(TIMEOUT);
        if let Ok(topic) = catalog.by_name(&retry_topic(group))
            && topic.queue_counts().count() == catalog.brokers().count()
        {
            // Another request may have just created it.
            return wait_hosted(&self.controller, topic.id, topic.row.version, deadline).await;
        }
        self.metadata.wait_data_groups(deadline).await?;
        for host in self.metadata.available_groups() {
            ensure_partition(self, group, self.metadata.broker_of(host)).await?;
        }
        Ok(())
    }

    /// Stores a delayed copy of a message in the group's retry topic. After the last retry, it stores a dead letter
    /// instead. Both are on the broker of the message. This node must lead the partition of the message.
    ///
    /// # Errors
    /// `NotLeader`, `LeaderNotAvailable`, `RequestTimedOut`; `OffsetOutOfRange` if the message is not stored. The consumer
    /// then keeps its own copy.
    pub async fn send_back(&self, request: SendBack) -> ItemResult<()> {
        let SendBack { group, partition, offset, delay_level, retries_max } = request;
        let origin = self.partitions.reader_by_id(partition)?;
        let Some(mut record) = self.partitions.message_at(partition, offset).await? else {
            let start = origin.log_start()?;
            let end = origin.check_leader().await?.last_stable_offset;
            return Err(BrokerError::OffsetOutOfRange { found: offset.0, start: start.0, end_inclusive: end.0 });
        };
        // In any other topic, a producer may have set the header.
        if !holds_copies(&origin.topic.row.name) || text(&record, ORIGIN_TOPIC_HEADER).is_none() {
            dead_letters::add_origin(&mut record, &origin);
        }
        dead_letters::keep_id(&mut record, &origin);
        let retries = count_retry(&mut record);
        let levels = &self.settings.delay_levels;
        let level =
            next_level(retries, limit(self, &group, retries_max), delay_level).map(|level| levels.nearest(level));
        record.headers.extend(level.map(|level| RecordHeader::text(DELAY_LEVEL_HEADER, level.to_string())));
        let broker = origin.topic.broker_of(partition.partition);
        let (topic, partition) = match level {
            Some(_) => ensure_partition(self, &group, broker).await?,
            None => dead_letters::ensure_partition(self, &group, broker).await?,
        };
        let now = self.replicas.clock().now();
        let delivery = level.map_or(Delivery::Now, |level| Delivery::At(TimestampMs(now.0 + levels.delay_ms(level))));
        let catalog = self.metadata.catalog();
        let volume = Volume::of_record(&record);
        let original = text(&record, ORIGIN_TOPIC_HEADER).and_then(|name| catalog.by_name(name).ok());
        send_copy(
            &self.partitions,
            SendMessage {
                topic,
                partition,
                batch: dead_letters::copy(record, now)?,
                delivery,
                has_light_queues: false,
            },
        )
        .await?;
        let counters = &original.unwrap_or(&origin.topic).counters;
        self.partitions.counters.count_sent_back(counters, origin.replica.id(), &group, volume);
        Ok(())
    }

    /// Stores a message in the group's retry topic or dead-letter topic. It is always a dead letter if the group holds
    /// the lock of that retry queue, because an orderly consumer resends only after its last retry. This node must lead that queue.
    ///
    /// # Errors
    /// As [`crate::PartitionService::send_messages`].
    pub async fn resend(&self, request: Resend) -> ItemResult<Sent> {
        let Resend { group, broker_group, batch, retries, retries_max, deliver_at } = request;
        let is_dead = retries > limit(self, &group, retries_max) || is_orderly(self, &group, broker_group)?;
        let ((topic, partition), deliver_at) = match is_dead {
            true => (dead_letters::ensure_partition(self, &group, broker_group).await?, None),
            false => (ensure_partition(self, &group, broker_group).await?, deliver_at),
        };
        let delivery = deliver_at.map_or(Delivery::Now, Delivery::At);
        send_copy(&self.partitions, SendMessage { topic, partition, batch, delivery, has_light_queues: false }).await
    }
}

/// A consumer group's retry topic and its first partition on a broker. Creates them if needed.
async fn ensure_partition(
    service: &PopService,
    group: &GroupId,
    broker_group: BrokerGroupId,
) -> ItemResult<(TopicRef, i32)> {
    let topic = retry_topic(group);
    dead_letters::check_capacity(&service.metadata.catalog(), &topic, limits::RETRY_TOPIC_PREFIX)?;
    let partition = ensure_queue(&service.controller, &topic, CONFIGS, broker_group).await?;
    Ok((TopicRef::Name(topic), partition))
}

/// The most retries of a message. As in RocketMQ 5.5.0, the group's limit applies only if the client sends none.
fn limit(service: &PopService, group: &GroupId, of_client: Option<u32>) -> u32 {
    let attempts_max = service.metadata.catalog().group(&group.0).and_then(|row| row.config.attempts_max());
    of_client.or(attempts_max.map(|attempts| attempts - 1)).unwrap_or(RETRIES_MAX_DEFAULT)
}

/// Whether a consumer group holds the lock of its retry queue on a broker. Only orderly consumers lock queues.
fn is_orderly(service: &PopService, group: &GroupId, broker_group: BrokerGroupId) -> ItemResult<bool> {
    let catalog = service.metadata.catalog();
    let queue = catalog.by_name(&retry_topic(group)).ok().and_then(|topic| topic.queue(broker_group, 0));
    let Some(queue) = queue else { return Ok(false) };
    let replica = service.partitions.reader_by_id(queue.partition)?.replica;
    let lock = reader::queue_lock(&*replica.tables(), queue.partition, group)?;
    Ok(lock.is_some())
}

/// Gives a record the headers of its next retry. Returns the number of earlier retries.
fn count_retry(record: &mut Record) -> u32 {
    let retries: u32 = text(record, RETRIES_HEADER).and_then(|count| count.parse().ok()).unwrap_or(0);
    record.headers.retain(|header| !DROPPED_HEADERS.iter().any(|name| header.key == name.as_bytes()));
    record.headers.push(RecordHeader::text(RETRIES_HEADER, retries.saturating_add(1).to_string()));
    retries
}

/// The delay level of a message's next retry; `None` if it becomes a dead letter.
fn next_level(earlier_retries: u32, retries_max: u32, level: i32) -> Option<u32> {
    let level = match u32::try_from(level).ok()? {
        0 => FIRST_DELAY_LEVEL.saturating_add(earlier_retries),
        level => level,
    };
    (earlier_retries < retries_max).then_some(level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::delay_levels::DelayLevels;

    #[test]
    fn delay_grows_with_each_retry_until_the_limit() {
        for (retries, retries_max, level, expected) in [
            (0, 16, 0, Some(10_000)),
            (1, 16, 0, Some(30_000)),
            (15, 16, 0, Some(7_200_000)),
            (u32::MAX - 1, u32::MAX, 0, Some(7_200_000)),
            (5, 16, 1, Some(1_000)),
            (16, 16, 1, None),
            (0, 0, 0, None),
            (0, 16, -1, None),
        ] {
            let delay_ms = next_level(retries, retries_max, level).map(|level| DelayLevels::default().delay_ms(level));
            assert_eq!(delay_ms, expected, "{retries} of {retries_max}, level {level}");
        }
    }
}
