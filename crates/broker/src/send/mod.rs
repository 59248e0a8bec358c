//! The send path of RocketMQ's messages, immediate or deferred.

pub(crate) mod light_admission;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_node::clock::TimeEstimate;
use duolog_raft::transport::dialer::Traffic;
use duolog_record::entry::{Deferred, DeferredReason};
use duolog_record::{CodecCost, RecordBatch, ValidationRules};
use duolog_types::{Offset, ProducerId, TimestampMs, TopicPartition};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::controller::internal_topics::TIMEOUT;
use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::metadata::image::{TopicRef, Writer};
use crate::monitoring::activity::Volume;
use crate::partition::append::{read_bytes, write_bytes};
use crate::partition::batch_parts::{Part, delayed};
use crate::partition::produce::{Acks, ExtraReplicas, effective_durability, submit_parts, validate_batch, wait};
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
    /// Whether to add it to the light message queues in its [`crate::api::lite::LIGHT_QUEUES_HEADER`].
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

impl PartitionService {
    /// Stores a message, and waits for its topic's ack point.
    ///
    /// # Errors
    /// The message is invalid, this node cannot store it, or the outcome is unknown.
    pub async fn send_message(&self, message: SendMessage, timeout: Duration) -> ItemResult<Unconfirmed<Sent>> {
        send_one(self, message, Writer::RocketMq, timeout).await
    }

    /// Stores messages; each is acknowledged at its topic's ack point. Results in order. The messages of one partition are
    /// stored together or not at all.
    pub async fn send_messages(
        &self,
        messages: Vec<SendMessage>,
        timeout: Duration,
    ) -> Vec<ItemResult<Unconfirmed<Sent>>> {
        match <[SendMessage; 1]>::try_from(messages) {
            Ok([message]) => vec![self.send_message(message, timeout).await],
            // Boxed, so that this large future is not part of every send.
            Err(messages) => Box::pin(send_by_partition(self, messages, timeout)).await,
        }
    }
}

async fn send_by_partition(
    service: &PartitionService,
    messages: Vec<SendMessage>,
    timeout: Duration,
) -> Vec<ItemResult<Unconfirmed<Sent>>> {
    let mut results = BTreeMap::new();
    let mut batches = BTreeMap::<TopicPartition, (Vec<usize>, SmallVec<SendMessage, 1>)>::new();
    for (index, message) in messages.into_iter().enumerate() {
        match service.metadata.locate(&message.topic, message.partition) {
            Ok(location) => {
                let (indexes, batch) = batches.entry(location.partition).or_default();
                indexes.push(index);
                batch.push(message);
            }
            Err(error) => _ = results.insert(index, Err(error)),
        }
    }
    let send = |(indexes, batch)| async move { (indexes, send_batch(service, batch, Writer::RocketMq, timeout).await) };
    for (indexes, result) in join_all(batches.into_values().map(send)).await {
        match result {
            Ok(sent) => results.extend(indexes.into_iter().zip(sent.into_iter().map(Ok))),
            Err(error) => results.extend(indexes.into_iter().map(|index| (index, Err(error.clone())))),
        }
    }
    results.into_values().collect()
}

/// Stores a retry or a dead letter. After a split, its queue may have another leader than the original.
pub(crate) async fn send_copy(service: &PartitionService, message: SendMessage) -> ItemResult<Sent> {
    let location = service.metadata.locate(&message.topic, message.partition)?;
    let partition = location.partition;
    let broker = location.topic.broker_of(location.partition.partition);
    if service.metadata.hosts_of(broker).len() == 1 {
        return service.confirm(send_one(service, message, Writer::Broker, TIMEOUT).await?);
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
        let sent = service.confirm(send_one(service, message, Writer::Broker, TIMEOUT).await?)?;
        Ok((sent.offset, sent.handle))
    }
}

async fn send_one(
    service: &PartitionService,
    message: SendMessage,
    writer: Writer,
    timeout: Duration,
) -> ItemResult<Unconfirmed<Sent>> {
    Ok(send_batch(service, SmallVec::inline([message]), writer, timeout).await?.swap_remove(0))
}

/// Stores one or more messages of a partition, all or none. The topic's limits apply only to a producer's. No header defers a
/// message: only its [`Delivery`] does.
async fn send_batch(
    service: &PartitionService,
    messages: SmallVec<SendMessage, 1>,
    writer: Writer,
    timeout: Duration,
) -> ItemResult<SmallVec<Unconfirmed<Sent>, 1>> {
    let started_at = Instant::now();
    let deadline = started_at + timeout.max(Duration::from_millis(1));
    let location = service.metadata.locate(&messages[0].topic, messages[0].partition)?.check_write(writer)?;
    let replica = service.replicas.get(location.group)?;
    let now = replica.clock().estimate();
    let config = &location.topic.produce_config;
    let rules = match writer {
        Writer::Kafka | Writer::RocketMq => rocketmq_rules(&location.topic.row.name, config, now),
        Writer::Broker => ValidationRules::default(),
    };
    // A message's batch has no costly codec, so only the topic's matters.
    let mut turn = None;
    let mut reservation = None;
    if rules.compression.is_some() {
        turn = Some(service.codecs.turn(location.partition).await);
        let costs = messages.iter().map(|message| codecs::cost(&message.batch, config, rules.batch_bytes_max));
        let cost = costs.fold(CodecCost::default(), CodecCost::then);
        reservation = service.codecs.reserve(service.codecs.reservation_bytes(cost)).await;
    }
    let has_light_queues = messages.iter().any(|message| message.has_light_queues);
    let mut growth_bytes = 0;
    let to_part = |message: SendMessage| {
        let deferred = deferred(message.delivery, now)?;
        let received_bytes = message.batch.len();
        let batch = validate_batch(service, &replica, message.batch, &rules)?;
        growth_bytes += batch.size_bytes().saturating_sub(received_bytes);
        check_batch(&batch, message.delivery)?;
        let light_flags = light_flags::of_message(&location, &batch, message.has_light_queues)?;
        Ok(Part { batch, deferred, split_position: None, batch_steps: None, light_flags, is_pipelined: false })
    };
    let validate = || messages.into_iter().map(to_part).collect::<ItemResult<SmallVec<Part, 1>>>();
    let parts = codecs::run(reservation.as_ref(), validate)?;
    let growth = codecs::keep_growth(reservation, growth_bytes);
    let partition = location.partition;
    if has_light_queues && service.metadata.light_queue_partition(partition) != Some(partition) {
        return Err(BrokerError::PolicyViolation(format!(
            "a split has separated partition {} of topic {} from the light message queues of its broker: send single messages, and \
             add queues to the topic if that fails too",
            partition.partition, location.topic.row.name
        )));
    }
    let extra_replicas = ExtraReplicas::required(&location, &replica)?;
    let acks = Acks::All { timeout };
    let volumes: SmallVec<Volume, 1> = parts.iter().map(|part| Volume::of_batch(part.batch.bytes())).collect();
    let submit = || submit_parts(&location, &replica, parts, acks, None, None);
    let responses = match has_light_queues {
        // Boxed, because this large future would otherwise be part of every send.
        true => Box::pin(light_admission::admit(service, &replica, partition, deadline, submit)).await?,
        false => submit()?,
    };
    drop(turn);
    let mut sent = SmallVec::new();
    let mut last_entry = None;
    for response in responses {
        let sequenced = wait(&replica, response, deadline).await?;
        let entry = sequenced.entry;
        last_entry = entry;
        sent.push(sequenced.stored().map(|Stored { base_offset, deferred_slot, .. }| {
            let handle =
                entry.zip(deferred_slot).map(|((term, index), slot)| DeferredHandle { partition, index, term, slot });
            Sent { partition, offset: handle.is_none().then_some(base_offset), handle }
        }));
    }
    drop(growth);
    extra_replicas.wait(&replica, last_entry, deadline).await?;
    let (durability, _) = effective_durability(&location, acks, false);
    let took = started_at.elapsed();
    for volume in volumes {
        service.counters.count_produced(&location.topic.counters, location.group, volume, durability, took);
    }
    Ok(sent)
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
