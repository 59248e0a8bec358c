//! The final read: a topic from its start to the high watermark, at the end of the run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use duolog_checker::history::{Event, PartitionKey, Value};
use duolog_checker::recorder::wait_until;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;

use super::{Shared, batches, tail};
use crate::client;

/// A partition is unreadable if no record arrives for this long.
const SILENCE_LIMIT: Duration = Duration::from_secs(20);

pub fn run(shared: &Shared, topic: u16) -> Result<()> {
    let consumer: BaseConsumer = client::reader(&shared.bootstrap).create()?;
    let mut bounds = BTreeMap::new();
    for place in shared.partition_keys_of(topic) {
        bounds.insert(place, watermarks(&consumer, shared, place)?);
    }
    let mut next: BTreeMap<PartitionKey, i64> =
        bounds.iter().map(|(place, (log_start_offset, _))| (*place, *log_start_offset)).collect();
    tail::assign(&consumer, shared, &next)?;
    let mut received_at = Instant::now();
    while next.iter().any(|(place, next)| *next < bounds[place].1) && received_at.elapsed() < SILENCE_LIMIT {
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else { continue };
        let place = PartitionKey { topic, partition: message.partition() };
        let offset = message.offset();
        // Producers have stopped, so no record is expected beyond the high watermark.
        if offset < bounds[&place].1 {
            let value = Value::of_payload(message.payload().unwrap_or_default());
            shared.recorder.record(Event::FinalRecord { place, offset, value });
            next.insert(place, offset + 1);
            received_at = Instant::now();
        }
    }
    for (&place, &(log_start_offset, high_watermark)) in &bounds {
        let read_all = next[&place] >= high_watermark;
        shared.recorder.record(Event::FinalEnd { place, log_start_offset, high_watermark, read_all });
    }
    bounds
        .into_iter()
        .try_for_each(|(place, (start, _))| batches::record(&consumer, shared, place, start..next[&place]))
}

fn watermarks(consumer: &BaseConsumer, shared: &Shared, place: PartitionKey) -> Result<(i64, i64)> {
    let mut response = None;
    wait_until(SILENCE_LIMIT, || {
        response = consumer.fetch_watermarks(shared.name(place.topic), place.partition, client::REQUEST_TIMEOUT).ok();
        response.is_some()
    });
    response.with_context(|| {
        format!("cannot query the offsets of {} partition {}", shared.name(place.topic), place.partition)
    })
}
