//! The final read and the replica comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_checker::history::{Event, PartitionKey, Value};
use tokio::time::{Instant, sleep};

use crate::cluster::kafka::{Failure, Read};
use crate::cluster::{PAUSE, SimCluster};
use crate::node::MembershipStatus;
use crate::workload::extra::eventually;
use crate::workload::records::single_attempts;
use crate::workload::replicas;
use crate::workload::verification::{log_files, losses};
use crate::workload::{Clients, Phase, RECOVERY, batch, groups, messages};

/// The interval between polls of the replica states.
const SETTLING: Duration = Duration::from_millis(500);

/// Checks after the faults that every node becomes ready and every partition accepts a record and is fully readable.
/// All replicas must serve the same records and have equal states.
pub async fn final_read(clients: &Clients) {
    let Clients { cluster, recorder, .. } = clients;
    for node in cluster.ready(RECOVERY).await {
        recorder.record(Event::NodeNotReady { node, waited_ms: RECOVERY.as_millis() as u64 });
    }
    messages::drain(clients).await;
    // All their waits are limited.
    while clients.awaited_count.get() > 0 {
        sleep(PAUSE).await;
    }
    groups::drain(clients).await;
    crate::workload::topics::retention::drain(clients).await;
    crate::workload::backups::drain(clients).await;
    clients.phase.set(Phase::Over);
    messages::read_back(clients).await;
    groups::query_all(clients).await;
    for (topic, of_topic) in (0_u16..).zip(cluster.topics.iter()) {
        let partition_keys: Vec<PartitionKey> =
            (0..of_topic.partition_count).map(|partition| PartitionKey { topic, partition }).collect();
        let started_at = Instant::now();
        let mut taken = Vec::new();
        for partition_key in &partition_keys {
            taken.push(probe(cluster, *partition_key).await);
        }
        let mut seen = true;
        for (partition_key, probe) in partition_keys.iter().zip(&taken) {
            seen &= read_all(clients, *partition_key, *probe).await;
        }
        let (producer, sent) = (prober(topic), partition_keys.len() as u64);
        recorder.record(Event::ProducerEnded { topic, producer, sent });
        let acked = taken.iter().all(Option::is_some);
        recorder.record(Event::Probe { topic, waited_ms: started_at.elapsed().as_millis() as u64, acked, seen });
    }
    single_attempts::check(clients);
    // This comes first, because a reader reports the corruption that it meets.
    log_files::check(clients).await;
    replicas::read_from_each(clients).await;
    losses::record(clients).await;
    record_states(clients).await;
    check_memory(clients).await;
}

/// Checks that all memory permits have returned. No request is in flight.
async fn check_memory(clients: &Clients) {
    for node in clients.cluster.nodes.iter() {
        if !eventually(async || node.reservations().is_empty()).await {
            clients.report(format!("the idle node {} has reservations: {:?}", node.id, node.reservations()));
        }
    }
}

/// Records the replica states once each broker group has one applied index.
async fn record_states(clients: &Clients) {
    let end = Instant::now() + RECOVERY;
    let states = loop {
        sleep(SETTLING).await;
        let (states, unreachable) = states(&clients.cluster).await;
        let mut by_group: BTreeMap<u32, BTreeSet<u64>> = BTreeMap::new();
        for (_, group, applied_index, _) in &states {
            by_group.entry(*group).or_default().insert(*applied_index);
        }
        if unreachable.is_empty() && by_group.values().all(|indexes| indexes.len() == 1) {
            break states;
        }
        if Instant::now() >= end {
            if !unreachable.is_empty() {
                clients.report(format!("nodes {unreachable:?} did not report their states"));
            }
            break states;
        }
    };
    for (node, broker_group, applied_index, hash) in states {
        let hash = format!("{hash:016x}");
        clients.recorder.record(Event::StateHash { node, broker_group, applied_index, hash });
    }
}

/// Returns (node, broker group, applied index, hash) of each replica, and the unreachable nodes.
async fn states(cluster: &SimCluster) -> (Vec<(u32, u32, u64, u64)>, Vec<u32>) {
    let (mut states, mut unreachable) = (Vec::new(), Vec::new());
    for node in cluster.nodes.iter().filter(|node| node.membership() == MembershipStatus::Present) {
        let hashes = node.call(|broker| async move { broker.operations().state_hashes() }).await;
        let Some(Ok(hashes)) = hashes else {
            unreachable.push(node.id);
            continue;
        };
        states.extend(hashes.into_iter().map(|(group, applied_index, hash)| (node.id, group.0, applied_index, hash)));
    }
    (states, unreachable)
}

/// The producer of a topic's probes.
fn prober(topic: u16) -> u32 {
    u32::MAX - u32::from(topic)
}

/// Produces a probe record and returns its offset. A lost response may duplicate it.
async fn probe(cluster: &SimCluster, partition_key: PartitionKey) -> Option<i64> {
    let value = Value::Sent { producer: prober(partition_key.topic), sequence: partition_key.partition as u64 };
    let end = Instant::now() + RECOVERY;
    for turn in 0.. {
        let node = turn % cluster.nodes.len();
        if let Ok(offset) =
            cluster.produce(node, cluster.topic_name(partition_key), partition_key.partition, batch(value)).await
        {
            return Some(offset.0);
        }
        if Instant::now() >= end {
            break;
        }
        sleep(PAUSE).await;
    }
    None
}

/// Reads an entire partition and returns whether it contains the probe record.
async fn read_all(clients: &Clients, partition_key: PartitionKey, probe: Option<i64>) -> bool {
    let Clients { cluster, recorder, .. } = clients;
    let deleted = clients.deleted.borrow().get(&partition_key).cloned().unwrap_or_default();
    let (mut position, mut node, mut seen) = (0, 0, false);
    let end = Instant::now() + RECOVERY;
    while Instant::now() < end {
        match cluster.read(node, partition_key, position).await {
            Ok(read) => {
                for (offset, value) in read.values() {
                    recorder.record(Event::FinalRecord { partition_key, offset, value });
                    seen |= Some(offset) == probe;
                    position = offset + 1;
                }
                // With asynchronous replication a record is visible some time after its acknowledgement.
                let Read { high_watermark, log_start_offset, .. } = read;
                if log_start_offset < deleted.done {
                    clients.report(format!(
                        "{partition_key:?} starts at {log_start_offset}, though everything before {} was deleted",
                        deleted.done
                    ));
                }
                if position >= high_watermark && (seen || probe.is_none()) {
                    // The history includes the deliberately deleted records.
                    let (read_all, log_start_offset) =
                        (true, if log_start_offset <= deleted.below { 0 } else { log_start_offset });
                    recorder.record(Event::FinalEnd { partition_key, log_start_offset, high_watermark, read_all });
                    return seen;
                }
            }
            Err(Failure::OutOfRange { start }) if position == 0 && start <= deleted.below => {
                for (offset, value) in deleted.before(start) {
                    recorder.record(Event::FinalRecord { partition_key, offset, value });
                }
                position = start;
            }
            Err(_) => {
                node = cluster.after(node);
                sleep(PAUSE).await;
            }
        }
    }
    false
}
