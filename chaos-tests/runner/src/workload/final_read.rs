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
    for partition_key in shared.partition_keys_of(topic) {
        bounds.insert(partition_key, watermarks(&consumer, shared, partition_key)?);
    }
    let mut next: BTreeMap<PartitionKey, i64> =
        bounds.iter().map(|(partition_key, (log_start_offset, _))| (*partition_key, *log_start_offset)).collect();
    tail::assign(&consumer, shared, &next)?;
    let mut received_at = Instant::now();
    while next.iter().any(|(partition_key, next)| *next < bounds[partition_key].1)
        && received_at.elapsed() < SILENCE_LIMIT
    {
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else { continue };
        let partition_key = PartitionKey { topic, partition: message.partition() };
        let offset = message.offset();
        // Producers have stopped, so no record is expected beyond the high watermark.
        if offset < bounds[&partition_key].1 {
            let value = Value::of_payload(message.payload().unwrap_or_default());
            shared.recorder.record(Event::FinalRecord { partition_key, offset, value });
            next.insert(partition_key, offset + 1);
            received_at = Instant::now();
        }
    }
    for (&partition_key, &(log_start_offset, high_watermark)) in &bounds {
        let read_all = next[&partition_key] >= high_watermark;
        shared.recorder.record(Event::FinalEnd { partition_key, log_start_offset, high_watermark, read_all });
    }
    bounds.into_iter().try_for_each(|(partition_key, (start, _))| {
        batches::record(&consumer, shared, partition_key, start..next[&partition_key])
    })
}

fn watermarks(consumer: &BaseConsumer, shared: &Shared, partition_key: PartitionKey) -> Result<(i64, i64)> {
    let mut response = None;
    wait_until(SILENCE_LIMIT, || {
        response = consumer
            .fetch_watermarks(shared.name(partition_key.topic), partition_key.partition, client::REQUEST_TIMEOUT)
            .ok();
        response.is_some()
    });
    response.with_context(|| {
        format!(
            "cannot query the offsets of {} partition {}",
            shared.name(partition_key.topic),
            partition_key.partition
        )
    })
}
