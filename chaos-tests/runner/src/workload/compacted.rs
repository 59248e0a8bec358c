//! A producer that overwrites a few keys of a compacted topic, one record at a time.
//!
//! The records are large. So segments fill quickly, and followers write them directly.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Sender};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use duolog_checker::history::{Event, Value};
use duolog_checker::recorder::wait_until;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Message, Offset, TopicPartitionList};

use super::{Shared, Stop, Threads, topics};
use crate::client;

const TOPIC: &str = "chaos-compacted";
const PARTITIONS: i32 = 2;
const KEYS: u32 = 6;
/// A record is its payload, padded with spaces to this size.
const RECORD_BYTES: usize = 300_000;
const PAUSE: Duration = Duration::from_millis(700);
const POLL: Duration = Duration::from_millis(100);
const READ_LIMIT: Duration = Duration::from_secs(120);

/// The running producer.
pub struct Compacted {
    shared: Arc<Shared>,
    threads: Threads,
}

impl Compacted {
    pub fn create_topic(shared: &Shared) -> Result<()> {
        let configs = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
        topics::create_durable(shared, &shared.prefixed(TOPIC), PARTITIONS, &configs)
    }

    pub fn start(shared: &Arc<Shared>) -> Self {
        let mut threads = Threads::default();
        let of_thread = Arc::clone(shared);
        threads.spawn("the producer of the compacted topic".into(), move |stop| produce(&of_thread, stop));
        Self { shared: Arc::clone(shared), threads }
    }

    /// Tells the producer to stop. Its records are most of the bytes that the nodes write.
    pub fn end_load(&self) {
        self.threads.stop.now();
    }

    /// Stops the producer, and reads the topic.
    pub fn finish(self) -> Result<()> {
        self.threads.join()?;
        read(&self.shared).context("cannot read the compacted topic")
    }
}

fn produce(shared: &Shared, stop: &Stop) -> Result<()> {
    let (sender, reports) = mpsc::channel();
    let mut config = client::producer(&shared.bootstrap);
    let producer: ThreadedProducer<Reports> =
        config.set("message.timeout.ms", "0").create_with_context(Reports(sender))?;
    let topic = shared.prefixed(TOPIC);
    for (key, sequence) in (0..).flat_map(|sequence| (0..KEYS).map(move |key| (key, sequence))) {
        let mut payload = Value::Sent { producer: key, sequence }.payload();
        payload.resize(RECORD_BYTES, b' ');
        let key_bytes = key.to_be_bytes();
        let record = BaseRecord::to(&topic).partition(key as i32 % PARTITIONS).key(&key_bytes).payload(&payload);
        producer.send(record).map_err(|(error, _)| error)?;
        while !stop.is_requested() {
            if let Ok(report) = reports.recv_timeout(POLL) {
                report?;
                shared.recorder.record(Event::KeyAcked { key, sequence });
                break;
            }
        }
        wait_until(PAUSE, || stop.is_requested());
        while shared.is_compacted_paused.load(Ordering::Relaxed) && !stop.is_requested() {
            sleep(POLL);
        }
        if stop.is_requested() {
            break;
        }
    }
    Ok(())
}

fn read(shared: &Shared) -> Result<()> {
    let consumer: BaseConsumer = client::reader(&shared.bootstrap).set("enable.partition.eof", "true").create()?;
    let end = Instant::now() + READ_LIMIT;
    for partition in 0..PARTITIONS {
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset(&shared.prefixed(TOPIC), partition, Offset::Beginning)?;
        consumer.assign(&partitions)?;
        loop {
            ensure!(Instant::now() < end, "partition {partition} did not end within {} s", READ_LIMIT.as_secs());
            match consumer.poll(POLL) {
                Some(Ok(record)) => {
                    let key = u32::from_be_bytes(record.key().unwrap_or_default().try_into()?);
                    let payload = record.payload().filter(|bytes| bytes.len() == RECORD_BYTES).unwrap_or_default();
                    shared.recorder.record(Event::KeyRead { key, value: Value::of_payload(payload.trim_ascii_end()) });
                }
                Some(Err(KafkaError::PartitionEOF(_))) => break,
                // The client retries other errors.
                Some(Err(_)) | None => {}
            }
        }
    }
    Ok(())
}

/// Forwards the outcome of each record.
struct Reports(Sender<Result<(), KafkaError>>);

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        // The receiver is gone once the producer has stopped.
        let _ = self.0.send(result.as_ref().map(drop).map_err(|(error, _)| error.clone()));
    }
}
