//! A reader that starts at random offsets of the tiered topics, so that reads of the bucket meet the faults.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use duolog_checker::history::{Event, PartitionKey, Value};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;

use super::{Shared, Stop, tail};
use crate::client;

/// Each read counts as a new reader. No other reader uses this range.
const FIRST_READER: u32 = 1_000_000;
/// More than a run holds at the default rate, so that a read crosses into the next one.
const RECORDS_MAX: usize = 400;
const INTERVAL: Duration = Duration::from_millis(300);

pub fn run(shared: &Shared, stop: &Stop) -> Result<()> {
    // The client would otherwise prefetch the whole partition.
    let consumer: BaseConsumer =
        client::reader(&shared.bootstrap).set("queued.min.messages", RECORDS_MAX.to_string()).create()?;
    let tiered: Vec<_> = shared.tiered_topics().into_iter().flat_map(|topic| shared.partition_keys_of(topic)).collect();
    for (reader, partition_key) in (FIRST_READER..).zip(tiered.into_iter().cycle()).take_while(|_| !stop.is_requested())
    {
        sleep(shared.load.interval(INTERVAL));
        let PartitionKey { topic, partition } = partition_key;
        let Ok((_, end @ 1..)) = consumer.fetch_watermarks(shared.name(topic), partition, client::REQUEST_TIMEOUT)
        else {
            continue;
        };
        let start = rand::random_range(0..end);
        tail::assign(&consumer, shared, &BTreeMap::from([(partition_key, start)]))?;
        for _ in (start..end).take(RECORDS_MAX) {
            let Some(Ok(message)) = consumer.poll(client::REQUEST_TIMEOUT) else { break };
            let value = Value::of_payload(message.payload().unwrap_or_default());
            let (time_ms, offset) = (shared.recorder.now_ms(), message.offset());
            shared.recorder.record(Event::Seen { time_ms, reader, partition_key, offset, value });
        }
        consumer.unassign()?;
    }
    Ok(())
}
