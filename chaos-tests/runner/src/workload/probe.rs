//! The probe after the faults: produces and consumes one record per partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::{Event, PartitionKey, Value};
use duolog_checker::recorder::wait_until;

use super::{Shared, producer};

/// The time limit for a topic to recover.
pub const LIMIT: Duration = Duration::from_secs(30);

/// Probes a topic. The tail readers must still be running, because they consume the records.
pub fn run(shared: &Arc<Shared>, topic: u16, producer_id: u32) -> Result<()> {
    let settings = producer::Settings { topic, producer: producer_id, records_per_second: 1, has_acks_1: false };
    let from = shared.recorder.len();
    let begin = Instant::now();
    let kafka = producer::connect(shared, &settings)?;
    let partition_count = shared.topics[usize::from(topic)].partition_count as usize;
    for partition in 0..partition_count {
        producer::send(&kafka, shared, &settings, partition, partition as u64)?;
    }
    shared.recorder.record(Event::ProducerEnded { topic, producer: producer_id, sent: partition_count as u64 });
    let is_mine = |value: &Value| matches!(value, Value::Sent { producer, .. } if *producer == producer_id);
    let count = |pick: &dyn Fn(&Event) -> Option<PartitionKey>| {
        shared.recorder.with_events(from, |events| events.iter().filter_map(pick).collect::<BTreeSet<_>>().len())
    };
    let acked = || {
        let covered_count = count(&|event| match event {
            Event::Acked { partition_key, value, .. } if is_mine(value) => Some(*partition_key),
            _ => None,
        });
        covered_count == partition_count
    };
    let seen = || {
        let covered_count = count(&|event| match event {
            Event::Seen { partition_key, value, .. } if is_mine(value) => Some(*partition_key),
            _ => None,
        });
        covered_count == partition_count
    };
    wait_until(shared.load.timeout(LIMIT), || acked() && seen());
    let waited_ms = begin.elapsed().as_millis() as u64;
    shared.recorder.record(Event::Probe { topic, waited_ms, acked: acked(), seen: seen() });
    Ok(())
}
