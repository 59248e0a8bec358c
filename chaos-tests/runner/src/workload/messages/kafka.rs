//! Kafka readers of the RocketMQ topics: a tail reader during the run, and the final read.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use duolog_checker::history::messages::{MessageEvent, MessagePosition};
use duolog_checker::history::{Event, Value};
use duolog_checker::recorder::wait_until;
use duolog_workloads::value_of_record;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::{Offset, TopicPartitionList};

use crate::client;
use crate::workload::{Shared, Stop};

const POLL: Duration = Duration::from_millis(100);
/// A topic is unreadable if no record arrives for this long.
const SILENCE_LIMIT: Duration = Duration::from_secs(20);

/// Follows a topic from the start until stopped.
pub fn follow(shared: &Shared, topic: u16, stop: &Stop) -> Result<()> {
    let of_topic = &shared.message_topics[usize::from(topic)];
    let consumer: BaseConsumer = client::reader(&shared.bootstrap).create()?;
    let starts: BTreeMap<i32, i64> = (0..of_topic.partition_count).map(|partition| (partition, 0)).collect();
    assign(&consumer, &of_topic.name, &starts)?;
    while !stop.is_requested() {
        // The client retries errors such as timeouts or an unavailable broker.
        if let Some(Ok(message)) = consumer.poll(POLL) {
            let spot = MessagePosition { topic, partition: message.partition(), offset: message.offset() };
            let (time_ms, value) = (shared.recorder.now_ms(), value(&message));
            shared.recorder.record(Event::Message(MessageEvent::Read { time_ms, spot, value }));
        }
    }
    Ok(())
}

/// Reads a topic from the start to the end.
pub fn read_back(shared: &Shared, topic: u16) -> Result<()> {
    let record = |event| shared.recorder.record(Event::Message(event));
    let of_topic = &shared.message_topics[usize::from(topic)];
    let ends = read_all(shared, &of_topic.name, of_topic.partition_count, |message| {
        let spot = MessagePosition { topic, partition: message.partition(), offset: message.offset() };
        record(MessageEvent::FinalRecord { spot, value: value(message) });
    })?;
    for (partition, high_watermark, read_all) in ends {
        record(MessageEvent::FinalEnd { topic, partition, high_watermark, read_all });
    }
    Ok(())
}

/// (partition, high watermark, whether it was reached) of each partition.
pub fn read_all(
    shared: &Shared,
    topic: &str,
    partition_count: i32,
    mut each: impl FnMut(&BorrowedMessage<'_>),
) -> Result<Vec<(i32, i64, bool)>> {
    let consumer: BaseConsumer = client::reader(&shared.bootstrap).create()?;
    let (mut next, mut ends) = (BTreeMap::new(), BTreeMap::new());
    for partition in 0..partition_count {
        let mut response = None;
        wait_until(SILENCE_LIMIT, || {
            response = consumer.fetch_watermarks(topic, partition, client::REQUEST_TIMEOUT).ok();
            response.is_some()
        });
        let (start, end) =
            response.with_context(|| format!("cannot query the offsets of {topic} partition {partition}"))?;
        next.insert(partition, start);
        ends.insert(partition, end);
    }
    assign(&consumer, topic, &next)?;
    let mut received_at = Instant::now();
    while next.iter().any(|(partition, next)| *next < ends[partition]) && received_at.elapsed() < SILENCE_LIMIT {
        let Some(Ok(message)) = consumer.poll(POLL) else { continue };
        if message.offset() < ends[&message.partition()] {
            each(&message);
            next.insert(message.partition(), message.offset() + 1);
            received_at = Instant::now();
        }
    }
    Ok(ends.into_iter().map(|(partition, end)| (partition, end, next[&partition] >= end)).collect())
}

fn assign(consumer: &BaseConsumer, topic: &str, next: &BTreeMap<i32, i64>) -> Result<()> {
    let mut partition_list = TopicPartitionList::new();
    for (partition, offset) in next {
        partition_list.add_partition_offset(topic, *partition, Offset::Offset(*offset))?;
    }
    Ok(consumer.assign(&partition_list)?)
}

fn value(message: &BorrowedMessage<'_>) -> Value {
    value_of_record(message.payload().unwrap_or_default(), |name| header(message, name))
}

fn header<'a>(message: &'a BorrowedMessage<'_>, name: &str) -> Option<&'a [u8]> {
    let headers = message.headers()?;
    headers.iter().find(|header| header.key == name).and_then(|header| header.value)
}
