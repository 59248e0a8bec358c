//! A reader that fetches and pulls at random old offsets, so that reads of the bucket meet the faults.
//!
//! A read must start at its offset. The checkers compare its records with those of the other readers.

use std::time::Duration;

use duolog_broker::api::messages::{Filter, Pull};
use duolog_broker::api::{GroupId, TopicRef};
use duolog_checker::history::{Event, PartitionKey, Value};
use duolog_simulator::Random;
use duolog_types::Offset;
use tokio::time::sleep;

use crate::cluster::{SimCluster, value_of};
use crate::workload::{Clients, Phase};

/// Each read counts as a new reader. No other reader uses this range.
const FIRST_READER: u32 = 3_000_000_000;
const RECORDS_MAX: usize = 32;

pub async fn run(clients: Clients, mut random: Random) {
    let Clients { cluster, recorder, .. } = &clients;
    for reader in (FIRST_READER..).take_while(|_| clients.phase.get() == Phase::Load) {
        sleep(random.ms(50..500)).await;
        let Some((partition_key, from)) = seen_position(&clients, &mut random) else { continue };
        let is_pull = random.one_in(2);
        for node in (0..cluster.nodes.len()).filter(|node| cluster.nodes[*node].is_present()) {
            let Some((records, next)) = read(cluster, node, partition_key, from, is_pull).await else { continue };
            let first = records.first().map_or(next, |(offset, _)| *offset);
            if first != from {
                return clients.report(format!("a read of {partition_key:?} skipped from offset {from} to {first}"));
            }
            for (offset, value) in records {
                recorder.record(Event::Seen { time_ms: recorder.now_ms(), reader, partition_key, offset, value });
            }
            break;
        }
    }
}

/// The position of a random record that a reader has seen.
fn seen_position(clients: &Clients, random: &mut Random) -> Option<(PartitionKey, i64)> {
    clients.recorder.with_events(random.below(clients.recorder.len() as u64) as usize, |events| {
        events.iter().find_map(|event| match *event {
            Event::Seen { reader: ..FIRST_READER, partition_key, offset, .. } => Some((partition_key, offset)),
            _ => None,
        })
    })
}

/// Returns the records, and the offset at which the reader continues if there are none.
async fn read(
    cluster: &SimCluster,
    node: usize,
    partition_key: PartitionKey,
    from: i64,
    is_pull: bool,
) -> Option<(Vec<(i64, Value)>, i64)> {
    if !is_pull {
        return Some((cluster.read(node, partition_key, from).await.ok()?.values().take(RECORDS_MAX).collect(), from));
    }
    let request = Pull {
        group: GroupId("replay".to_owned()),
        topic: TopicRef::Name(cluster.topic_name(partition_key).to_owned()),
        partition: partition_key.partition,
        offset: Offset(from),
        count_max: RECORDS_MAX as u32,
        bytes_max: usize::MAX,
        filter: Filter::All,
        wait_max: Duration::from_millis(200),
        client: Default::default(),
    };
    let pulled = cluster.attempt(node, |broker| async move { broker.partitions().pull(request).await }).await.ok()?;
    if from < pulled.log_start_offset.0 {
        return None;
    }
    Some((pulled.records.iter().map(|record| (record.offset.0, value_of(record))).collect(), pulled.next_offset.0))
}
