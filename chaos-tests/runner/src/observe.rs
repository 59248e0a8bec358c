//! Observers of the cluster: leaders, high watermarks (from ListOffsets and from metrics) and state hashes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::{Event, PartitionKey, WatermarkSource};
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde::Deserialize;

use crate::client;
use crate::cluster::Node;
use crate::load::Load;
use crate::workload::{Shared, Stop};

const EVERY: Duration = Duration::from_millis(500);
const PAGE_LIMIT: Duration = Duration::from_millis(500);
/// A node hashes its entire state, which has millions of rows after an hour.
pub(crate) const STATE_HASH_LIMIT: Duration = Duration::from_secs(60);

/// The metric that carries a partition's high watermark, labelled `topic` and `partition`.
const HIGH_WATERMARK_METRIC: &str = "duolog_partition_high_watermark{";

/// The counts of corrupt and of repaired log entries, labelled `broker_group`.
const CORRUPT_METRIC: &str = "duolog_broker_group_corrupt_entries_total";
const REPAIRED_METRIC: &str = "duolog_broker_group_repaired_entries_total";

/// The last known leader of each partition.
#[derive(Default)]
pub struct Leaders(Mutex<BTreeMap<PartitionKey, u32>>);

impl Leaders {
    pub fn of(&self, partition_key: PartitionKey) -> Option<u32> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&partition_key).copied()
    }

    pub fn led_by(&self, node: u32) -> Vec<PartitionKey> {
        let leaders = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        leaders.iter().filter(|(_, leader)| **leader == node).map(|(partition_key, _)| *partition_key).collect()
    }

    fn set(&self, partition_key: PartitionKey, node: u32) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(partition_key, node);
    }
}

/// Polls the metadata for leaders until stopped.
pub fn follow_leaders(shared: &Shared, leaders: &Leaders, stop: &Stop) -> Result<()> {
    let consumer: BaseConsumer = client::reader(&shared.bootstrap).create()?;
    repeat(stop, if shared.load == Load::Emulated { shared.load.interval(EVERY) } else { EVERY }, || {
        let Ok(metadata) = consumer.fetch_metadata(None, client::REQUEST_TIMEOUT) else { return };
        for (topic, of_topic) in (0u16..).zip(&shared.topics) {
            let found = metadata.topics().iter().find(|found| found.name() == of_topic.name);
            for partition in found.into_iter().flat_map(|found| found.partitions()) {
                if let Ok(node) = u32::try_from(partition.leader()) {
                    leaders.set(PartitionKey { topic, partition: partition.id() }, node);
                }
            }
        }
    });
    Ok(())
}

/// Polls each partition's high watermark with ListOffsets until stopped.
pub fn follow_watermarks(shared: &Shared, stop: &Stop) -> Result<()> {
    let consumer: BaseConsumer = client::reader(&shared.bootstrap).create()?;
    repeat(stop, shared.load.interval(EVERY), || {
        for partition_key in shared.partition_keys().take_while(|_| !stop.is_requested()) {
            let start_ms = shared.recorder.now_ms();
            let response =
                consumer.fetch_watermarks(shared.name(partition_key.topic), partition_key.partition, PAGE_LIMIT);
            if let Ok((_, offset)) = response {
                let (time_ms, source) = (shared.recorder.now_ms(), WatermarkSource::Leader);
                shared.recorder.record(Event::HighWatermark { start_ms, time_ms, source, partition_key, offset });
            }
        }
    });
    Ok(())
}

/// Reads a node's metrics once. Records nothing if the node is unreachable or lacks the metric.
pub fn read_metrics(shared: &Shared, node: &Node) {
    let start_ms = shared.recorder.now_ms();
    let Ok(page) = node.local.get("/metrics", PAGE_LIMIT) else { return };
    let time_ms = shared.recorder.now_ms();
    let source = WatermarkSource::Node { node: node.id, incarnation: node.incarnation };
    for (name, partition, offset) in high_watermarks(&page.body) {
        if let Some(topic) = shared.topics.iter().position(|topic| topic.name == name) {
            let partition_key = PartitionKey { topic: topic as u16, partition };
            shared.recorder.record(Event::HighWatermark { start_ms, time_ms, source, partition_key, offset });
        }
    }
}

/// The scrubber's counters since the node started.
#[derive(Debug, Clone, Copy, Default)]
pub struct Scrubbed {
    pub corrupt: u64,
    pub repaired: u64,
}

/// Sums the counters of all broker groups. Returns zeros if the node is unreachable.
pub fn scrubbed(node: &Node) -> Scrubbed {
    let Ok(page) = node.local.get("/metrics", PAGE_LIMIT) else { return Scrubbed::default() };
    let total = |metric: &str| {
        let lines = page.body.lines().filter_map(|line| line.strip_prefix(metric)?.strip_prefix('{')?.split_once('}'));
        lines.filter_map(|(_, value)| value.trim().parse::<u64>().ok()).sum()
    };
    Scrubbed { corrupt: total(CORRUPT_METRIC), repaired: total(REPAIRED_METRIC) }
}

/// (topic, partition, high watermark) of each line of the metric.
fn high_watermarks(page: &str) -> impl Iterator<Item = (&str, i32, i64)> {
    page.lines().filter_map(|line| {
        let (labels, value) = line.strip_prefix(HIGH_WATERMARK_METRIC)?.split_once('}')?;
        let label = |name: &str| {
            let pair = labels.split(',').filter_map(|pair| pair.trim().split_once('=')).find(|(key, _)| *key == name);
            pair.map(|(_, value)| value.trim_matches('"'))
        };
        let value: f64 = value.split_whitespace().next()?.parse().ok()?;
        Some((label("topic")?, label("partition")?.parse().ok()?, value as i64))
    })
}

/// `GET /api/v1/cluster/state-hashes`.
#[derive(Deserialize)]
struct Reply {
    nodes: Vec<StateHashes>,
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct StateHashes {
    broker_groups: Vec<StateHash>,
}

#[derive(Deserialize)]
struct StateHash {
    broker_group: u32,
    applied_index: Option<u64>,
    hash: String,
}

/// Polls all state hashes until every broker group has the same applied index on all replicas or `limit` expires, and
/// records the last responses. Fails if a node does not report in time; replicas are then not compared.
pub fn compare_replicas(shared: &Shared, nodes: &[&Node], limit: Duration) -> Result<(), String> {
    let end = Instant::now() + limit;
    loop {
        let responses = match nodes.iter().copied().map(state_of).collect::<Result<Vec<_>, _>>() {
            Ok(responses) => responses,
            Err(error) if Instant::now() >= end => return Err(error),
            Err(_) => {
                sleep(EVERY);
                continue;
            }
        };
        if is_level(&responses) || Instant::now() >= end {
            for (node, hashes) in responses {
                for StateHash { broker_group, applied_index, hash } in hashes.broker_groups {
                    let applied_index = applied_index.unwrap_or(0);
                    shared.recorder.record(Event::StateHash { node, broker_group, applied_index, hash });
                }
            }
            return Ok(());
        }
        sleep(EVERY);
    }
}

fn state_of(node: &Node) -> Result<(u32, StateHashes), String> {
    let path = format!("/api/v1/cluster/state-hashes?node_id={}", node.id);
    let page = node
        .local
        .get(&path, STATE_HASH_LIMIT)
        .map_err(|error| format!("node {} did not report its state hash: {error}", node.id))?;
    if page.status != 200 {
        return Err(format!("node {} returned {} for GET {path}", node.id, page.status));
    }
    let Reply { mut nodes, warnings } =
        serde_json::from_str(&page.body).map_err(|error| format!("node {}: cannot parse {path}: {error}", node.id))?;
    Ok((node.id, nodes.pop().ok_or_else(|| warnings.join("; "))?))
}

fn is_level(responses: &[(u32, StateHashes)]) -> bool {
    let mut applied: BTreeMap<u32, BTreeSet<Option<u64>>> = BTreeMap::new();
    for (_, hashes) in responses {
        for state in &hashes.broker_groups {
            applied.entry(state.broker_group).or_default().insert(state.applied_index);
        }
    }
    applied.values().all(|indexes| indexes.len() == 1)
}

fn repeat(stop: &Stop, interval: Duration, mut step: impl FnMut()) {
    while !stop.is_requested() {
        step();
        sleep(interval);
    }
}

#[cfg(test)]
mod tests {
    use super::high_watermarks;

    #[test]
    fn metric_is_parsed_in_any_label_order() {
        let page = "# TYPE duolog_partition_high_watermark gauge\n\
            duolog_partition_high_watermark{topic=\"a\",partition=\"3\"} 17\n\
            duolog_partition_high_watermark{partition=\"0\",topic=\"b\"} 1.2e1 1700000000\n\
            duolog_partition_log_end_offset{topic=\"a\",partition=\"3\"} 18\n\
            duolog_partition_high_watermark{topic=\"a\"} 17\n";
        assert_eq!(high_watermarks(page).collect::<Vec<_>>(), [("a", 3, 17), ("b", 0, 12)]);
    }
}
