//! A reader that follows every partition of a topic from offset 0 and records each record.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use duolog_checker::history::{Event, PartitionKey, Value};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};

use super::{Shared, Stop};
use crate::client;

const POLL: Duration = Duration::from_millis(100);

pub fn run(shared: &Shared, topic: u16, reader: u32, stop: &Stop) -> Result<()> {
    let consumer: BaseConsumer = client::reader(&shared.bootstrap).create()?;
    let mut next: BTreeMap<PartitionKey, i64> =
        shared.partition_keys_of(topic).map(|partition_key| (partition_key, 0)).collect();
    assign(&consumer, shared, &next)?;
    while !stop.is_requested() {
        match consumer.poll(POLL) {
            None => {}
            Some(Ok(message)) => {
                let partition_key = PartitionKey { topic, partition: message.partition() };
                let value = Value::of_payload(message.payload().unwrap_or_default());
                let (time_ms, offset) = (shared.recorder.now_ms(), message.offset());
                shared.recorder.record(Event::Seen { time_ms, reader, partition_key, offset, value });
                next.insert(partition_key, offset + 1);
            }
            Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset))) => {
                lost_position(&consumer, shared, reader, &mut next)?;
                assign(&consumer, shared, &next)?;
            }
            // The client retries other errors, such as timeouts or an unavailable broker.
            Some(Err(_)) => {}
        }
    }
    Ok(())
}

/// Restarts each partition whose end is below its position. The client does not report which one is out of range.
fn lost_position(
    consumer: &BaseConsumer,
    shared: &Shared,
    reader: u32,
    next: &mut BTreeMap<PartitionKey, i64>,
) -> Result<()> {
    for (partition_key, next) in next {
        let name = shared.name(partition_key.topic);
        let end = consumer
            .fetch_watermarks(name, partition_key.partition, client::REQUEST_TIMEOUT)
            .map(|(_, high_watermark)| high_watermark);
        if let Ok(end) = end
            && end < *next
        {
            let error = format!("position {next} is beyond the end {end}");
            let time_ms = shared.recorder.now_ms();
            shared.recorder.record(Event::ReaderReset { time_ms, reader, partition_key: *partition_key, error });
            *next = 0;
        }
    }
    Ok(())
}

pub fn assign(consumer: &BaseConsumer, shared: &Shared, next: &BTreeMap<PartitionKey, i64>) -> Result<()> {
    let mut partition_list = TopicPartitionList::new();
    for (partition_key, offset) in next {
        partition_list.add_partition_offset(
            shared.name(partition_key.topic),
            partition_key.partition,
            Offset::Offset(*offset),
        )?;
    }
    Ok(consumer.assign(&partition_list)?)
}
