//! Checks that every replica can serve all data. Each node leads each of its data groups once and is read in full, because
//! missing data shows only on a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_broker::api::TopicRef;
use duolog_checker::history::Value;
use duolog_types::NodeId;
use tokio::time::{Instant, sleep};

use crate::cluster::kafka::Failure;
use crate::workload::{Clients, RECOVERY};

/// The time for a leadership transfer.
const TRANSFER: Duration = Duration::from_millis(200);

/// Reads from each replica in turn. All writers must have stopped.
pub async fn read_from_each(clients: &Clients) {
    let cluster = &clients.cluster;
    let of_messages = cluster.message_topics.iter().map(|topic| &topic.name);
    let topics: Vec<_> = cluster.topics.iter().map(|topic| &topic.name).chain(of_messages).collect();
    // The first node that served each partition, and its records.
    let mut known = BTreeMap::new();
    for node in cluster.nodes.iter().filter(|node| node.is_present()) {
        let id = node.id;
        for topic in &topics {
            let Some(Ok(view)) = node.inspect(|broker| broker.metadata().topic(&TopicRef::Name((*topic).clone())))
            else {
                return clients.report(format!("node {id} does not know the topic {topic}"));
            };
            for held in view.partitions.iter().filter(|partition| cluster.holds(node, partition.broker_group)) {
                let partition = held.partition.cast_signed();
                let records = match read_partition(clients, id as usize, topic, partition).await {
                    Ok(records) => records,
                    Err(text) => return clients.report(text),
                };
                let (first, expected) = known.entry((topic, partition)).or_insert_with(|| (id, records.clone()));
                if *expected != records {
                    clients
                        .report(format!("node {id} serves different records of {topic}-{partition} than node {first}"));
                }
            }
        }
    }
}

/// Reads a partition from its log start, at this node.
pub(super) async fn read_partition(
    clients: &Clients,
    node: usize,
    topic: &str,
    partition: i32,
) -> Result<Vec<(i64, Value)>, String> {
    let (mut records, mut position) = (Vec::new(), 0);
    let end = Instant::now() + RECOVERY;
    let mut last = "the read did not finish".to_owned();
    while Instant::now() < end {
        match clients.cluster.read_topic(node, topic, partition, position).await {
            Ok(read) => {
                records.extend(read.values());
                position = records.last().map_or(read.log_start_offset, |(offset, _)| offset + 1);
                if position >= read.high_watermark {
                    return Ok(records);
                }
            }
            // Deletions are replicated, so all replicas have the same log start offset.
            Err(Failure::OutOfRange { start }) if position == 0 && start > 0 => position = start,
            Err(failure) => {
                if matches!(failure, Failure::Rejected) {
                    lead_everything(clients, node);
                }
                last = format!("{failure:?}");
                sleep(TRANSFER).await;
            }
        }
    }
    let id = clients.cluster.nodes[node].id;
    Err(format!("node {id} cannot serve {topic}-{partition} from offset {position}: {last}"))
}

/// Transfers the leadership of all its data groups to `node`.
fn lead_everything(clients: &Clients, node: usize) {
    let nodes = &clients.cluster.nodes;
    let to = NodeId(u64::from(nodes[node].id));
    for group in nodes[node].replicas().map(|replica| replica.id()).filter(|group| !group.is_system()) {
        nodes.iter().for_each(|leader| {
            leader.transfer(group, to);
        });
    }
}
