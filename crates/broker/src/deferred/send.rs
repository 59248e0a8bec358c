//! The send path for single messages, immediate or deferred.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use duolog_cluster::{Call, CallOptions, CallResult, TimeEstimate, Traffic};
use duolog_record::entry::{Deferred, DeferredReason};
use duolog_record::{CodecCost, RecordBatch, ValidationRules};
use duolog_types::{Offset, ProducerId, TimestampMs, TopicPartition};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::controller::internal_topics::TIMEOUT;
use crate::deferred::{DeferredService, light_admission};
use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::metadata::image::{TopicRef, Writer};
use crate::monitoring::activity::Volume;
use crate::partition::append::{read_bytes, write_bytes};
use crate::partition::batch_parts::{Part, delayed};
use crate::partition::produce::{Acks, ExtraReplicas, effective_durability, submit_batch, validate_batch, wait};
use crate::partition::validator::rocketmq_rules;
use crate::partition::{PartitionService, codecs, light_flags};
use crate::replica::Stored;
use crate::replica::unconfirmed::Unconfirmed;

/// The latest first check of a half message, whatever its producer has requested.
const FIRST_CHECK_MAX: Duration = Duration::from_secs(72 * 3_600);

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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
}

impl DeferredService {
    /// Stores messages; each is acknowledged at its topic's ack point. Results in order.
    pub async fn send_messages(
        &self,
        messages: Vec<SendMessage>,
        timeout: Duration,
    ) -> Vec<ItemResult<Unconfirmed<Sent>>> {
        let mut light_partitions = BTreeSet::new();
        let send = |message: SendMessage| {
            let mut follows_light = false;
            if (message.has_light_queues || !light_partitions.is_empty())
                && let Ok(location) = self.partitions.metadata.locate(&message.topic, message.partition)
            {
                follows_light = light_partitions.contains(&location.partition);
                light_partitions.extend(message.has_light_queues.then_some(location.partition));
            }
            send_one(&self.partitions, message, Writer::RocketMq, follows_light, timeout)
        };
        join_all(messages.into_iter().map(send)).await
    }
}

/// Stores a retry or a dead letter. After a split, its queue may have another leader than the original.
pub(crate) async fn send_copy(service: &PartitionService, message: SendMessage) -> ItemResult<Sent> {
    let location = service.metadata.locate(&message.topic, message.partition)?;
    let partition = location.partition;
    let broker = location.topic.broker_of(location.partition.partition);
    if service.metadata.hosts_of(broker).len() == 1 {
        return service.confirm(send_one(service, message, Writer::Broker, false, TIMEOUT).await?);
    }
    let call = SendCopy { partition, batch: message.batch, delivery: message.delivery };
    let (offset, handle) = service.call_host(partition, call).await?;
    Ok(Sent { partition, offset, handle })
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SendCopy {
    partition: TopicPartition,
    #[serde(serialize_with = "write_bytes", deserialize_with = "read_bytes")]
    batch: Bytes,
    delivery: Delivery,
}

impl Call for SendCopy {
    const NAME: &'static str = "partitions.send_copy";
    type Service = PartitionService;
    type Response = (Option<Offset>, Option<DeferredHandle>);

    fn options(&self) -> CallOptions {
        CallOptions::at_most_once(TIMEOUT).with_traffic(Traffic::Messages)
    }

    async fn serve(self, service: &PartitionService) -> CallResult<Self> {
        let Self { partition, batch, delivery } = self;
        // The caller may have just created the queue.
        service.reader_by_id(partition).map_err(|_| BrokerError::LeaderNotAvailable)?;
        let topic = TopicRef::Id(partition.topic);
        let partition = partition.partition.cast_signed();
        let message = SendMessage { topic, partition, batch, delivery, has_light_queues: false };
        let sent = service.confirm(send_one(service, message, Writer::Broker, false, TIMEOUT).await?)?;
        Ok((sent.offset, sent.handle))
    }
}

/// Stores a message. The topic's limits apply only to a producer's. No header defers it: only its [`Delivery`] does.
/// With `follows_light`, it stays behind an earlier message that waits for [`light_admission`].
async fn send_one(
    service: &PartitionService,
    message: SendMessage,
    writer: Writer,
    follows_light: bool,
    timeout: Duration,
) -> ItemResult<Unconfirmed<Sent>> {
    let started_at = Instant::now();
    let deadline = started_at + timeout.max(Duration::from_millis(1));
    let location = service.metadata.locate(&message.topic, message.partition)?;
    let location = location.check_write(writer)?;
    let replica = service.replicas.get(location.group)?;
    let now = replica.clock().estimate();
    let deferred = deferred(message.delivery, now)?;
    let rules = match writer {
        Writer::Kafka | Writer::RocketMq => {
            rocketmq_rules(&location.topic.row.name, &location.topic.produce_config, now)
        }
        Writer::Broker => ValidationRules::default(),
    };
    // A message's batch is not compressed, so only the topic's codec can be costly.
    let mut turn = None;
    let mut reservation = None;
    if rules.compression.is_some() {
        turn = Some(service.codecs.turn(location.partition).await);
        let cost = CodecCost::of(&message.batch, location.topic.produce_config.compression);
        reservation = service.codecs.reserve(service.codecs.reservation_bytes(cost)).await;
    }
    let batch = codecs::run(reservation, || validate_batch(service, &replica, message.batch, &rules))?;
    check_batch(&batch, message.delivery)?;
    let needs_admission = (message.has_light_queues || follows_light)
        && service.metadata.light_queue_partition(location.partition) == Some(location.partition);
    if message.has_light_queues && !needs_admission {
        return Err(BrokerError::PolicyViolation(format!(
            "a split has separated partition {} of topic {} from the light message queues of its broker: send single messages, and \
             add queues to the topic if that fails too",
            message.partition, location.topic.row.name
        )));
    }
    let light_flags = light_flags::of_message(&location, &batch, message.has_light_queues)?;
    let extra_replicas = ExtraReplicas::required(&location, &replica)?;
    let acks = Acks::All { timeout };
    let volume = Volume::of_batch(batch.bytes());
    let part = Part { batch, deferred, split_position: None, batch_steps: None, light_flags, is_pipelined: false };
    let submit = || submit_batch(&location, &replica, part, acks, None);
    let response = match needs_admission {
        // Boxed, because this large future would otherwise be part of every send.
        true => Box::pin(light_admission::admit(service, &replica, location.partition, deadline, submit)).await?,
        false => submit()?,
    };
    drop(turn);
    let sequenced = wait(&replica, response, deadline).await?;
    let entry = sequenced.entry;
    extra_replicas.wait(&replica, entry, deadline).await?;
    let (durability, _) = effective_durability(&location, acks, false);
    service.counters.count_produced(&location.topic.counters, location.group, volume, durability, started_at.elapsed());
    let partition = location.partition;
    Ok(sequenced.stored().map(|Stored { base_offset, deferred_slot, .. }| {
        let handle =
            entry.zip(deferred_slot).map(|((term, index), slot)| DeferredHandle { partition, index, term, slot });
        Sent { partition, offset: handle.is_none().then_some(base_offset), handle }
    }))
}

/// The deferral of a message; `None` if it is already due.
fn deferred(delivery: Delivery, now: TimeEstimate) -> ItemResult<Option<Deferred>> {
    match delivery {
        Delivery::Now => Ok(None),
        Delivery::At(time) => delayed(time, now).map_err(BrokerError::InvalidRecord),
        // A later first check would let the message outlive the maximum age and pin the log.
        Delivery::OnCommit { check_at } => {
            let time = check_at.min(now.time + FIRST_CHECK_MAX);
            Ok(Some(Deferred { reason: DeferredReason::Half, time }))
        }
    }
}

fn check_batch(batch: &RecordBatch, delivery: Delivery) -> ItemResult<()> {
    let view = batch.view();
    if view.producer_id() != ProducerId::NONE {
        return Err(BrokerError::InvalidRecord("a message must not have a producer id".to_owned()));
    }
    match (view.record_count(), delivery) {
        (1, _) | (_, Delivery::Now) => Ok(()),
        (found, _) => Err(BrokerError::InvalidRecord(format!(
            "a delayed or transactional message must be one record, found {found}: send them one by one"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::limits;

    use super::*;

    #[test]
    fn due_message_is_not_deferred_and_delay_is_limited() {
        let now = TimestampMs(1_000);
        let max = limits::DELAY_MS_MAX;
        let estimate = TimeEstimate { time: now, uncertainty_ms: 0 };
        for due in [Delivery::Now, Delivery::At(TimestampMs(-5)), Delivery::At(now)] {
            assert_eq!(deferred(due, estimate), Ok(None), "{due:?}");
        }
        let at = |time| deferred(Delivery::At(TimestampMs(time)), estimate);
        assert_eq!(at(1_001), Ok(Some(Deferred { reason: DeferredReason::Delayed, time: TimestampMs(1_001) })));
        assert!(at(1_000 + max).is_ok());
        assert!(matches!(at(1_001 + max), Err(BrokerError::InvalidRecord(_))));
        let check_at = TimestampMs(7);
        let half = Deferred { reason: DeferredReason::Half, time: check_at };
        assert_eq!(deferred(Delivery::OnCommit { check_at }, estimate), Ok(Some(half)));
        let far = Deferred { reason: DeferredReason::Half, time: TimestampMs(1_000) + FIRST_CHECK_MAX };
        assert_eq!(deferred(Delivery::OnCommit { check_at: TimestampMs(i64::MAX) }, estimate), Ok(Some(far)));
    }
}
