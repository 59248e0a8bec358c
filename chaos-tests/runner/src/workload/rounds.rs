//! The librdkafka clients of the share group's topics and of check-back. Their producers wait for each round of records.

use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use duolog_checker::history::Event;
use duolog_checker::recorder::wait_until;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Header, Headers, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Message, Offset, TopicPartitionList};

use super::{Shared, Stop};
use crate::client;

const POLL: Duration = Duration::from_millis(100);
const DRAIN_LIMIT: Duration = Duration::from_secs(60);

/// An idempotent producer of one topic.
pub struct Producer {
    topic: String,
    kafka: ThreadedProducer<Reports>,
    report_limit: Duration,
}

/// A record that was handed to the producer.
pub struct Sent {
    offset: mpsc::Receiver<i64>,
    deadline: Instant,
}

impl Sent {
    /// Waits for the acknowledged offset. `None` if the outcome is unknown.
    pub fn wait(self) -> Option<i64> {
        self.offset.recv_timeout(self.deadline.saturating_duration_since(Instant::now())).ok()
    }
}

struct Reports;

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = Box<Sender<i64>>;

    fn delivery(&self, result: &DeliveryResult<'_>, sender: Box<Sender<i64>>) {
        if let Ok(message) = result {
            // Nobody waits for a verdict.
            let _ = sender.send(message.offset());
        }
    }
}

impl Producer {
    pub fn connect(shared: &Shared, topic: &str) -> Result<Self> {
        let kafka = client::producer(&shared.bootstrap).create_with_context(Reports)?;
        Ok(Self { topic: topic.to_owned(), kafka, report_limit: shared.load.timeout(client::REPORT_LIMIT) })
    }

    /// # Errors
    /// The producer has had a fatal error, which no fault justifies on a `sync/sync` topic.
    pub fn send(&self, partition: i32, payload: &[u8], header: Option<(&str, u64)>) -> Result<Sent> {
        let (sender, receiver) = mpsc::channel();
        let mut record = BaseRecord::<(), [u8], _>::with_opaque_to(&self.topic, Box::new(sender))
            .partition(partition)
            .payload(payload);
        if let Some((key, number)) = header {
            record = record.headers(OwnedHeaders::new().insert(Header { key, value: Some(&number.to_string()) }));
        }
        self.kafka.send(record).map_err(|(error, _)| error)?;
        Ok(Sent { offset: receiver, deadline: Instant::now() + self.report_limit })
    }
}

/// Reads a topic from its start until it is stopped.
///
/// # Errors
/// A position is out of range, which no fault justifies on a `sync/sync` topic. librdkafka then fetches no more.
pub fn follow(
    shared: &Shared,
    topic: &str,
    partition_count: i32,
    stop: &Stop,
    mut handle: impl FnMut(&BorrowedMessage<'_>) -> Result<()>,
) -> Result<()> {
    let consumer: BaseConsumer = client::reader(&shared.bootstrap).create()?;
    let mut partitions = TopicPartitionList::new();
    for partition in 0..partition_count {
        partitions.add_partition_offset(topic, partition, Offset::Offset(0))?;
    }
    consumer.assign(&partitions)?;
    while !stop.is_requested() {
        match consumer.poll(POLL) {
            Some(Ok(message)) => handle(&message)?,
            Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset))) => {
                bail!("a reader of {topic} has lost its position at {} ms", shared.recorder.now_ms())
            }
            // The client retries other errors, such as timeouts or an unavailable broker.
            Some(Err(_)) | None => {}
        }
    }
    Ok(())
}

pub fn header(message: &BorrowedMessage<'_>, key: &str) -> Option<String> {
    let value = message.headers()?.iter().find(|header| header.key == key)?.value?;
    String::from_utf8(value.to_vec()).ok()
}

/// Waits for a limited time. The checkers report what is still missing then.
pub fn drain(shared: &Shared, is_drained: fn(&[Event]) -> bool) {
    wait_until(shared.load.timeout(DRAIN_LIMIT), || shared.recorder.with_events(0, is_drained));
}
