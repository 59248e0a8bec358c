//! Compares a restored cluster with the history of its source.
//!
//! Every partition must be readable without a gap. What clients had learnt before the backup must still hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use duolog_checker::history::messages::MessageEvent;
use duolog_checker::history::{Event, PartitionKey, Sync, Value};
use duolog_checker::recorder::Recorder;
use duolog_types::TimestampMs;
use tokio::time::timeout;

use crate::cluster::SimCluster;
use crate::workload::replicas;
use crate::workload::{Clients, RECOVERY, backups, groups, partition_keys, transactions, wall_now};

/// What the clients of the source knew at some time.
#[derive(Default)]
struct Known {
    /// By topic name, partition and offset.
    records: BTreeMap<(String, i32), BTreeMap<i64, Value>>,
    committed: BTreeMap<PartitionKey, i64>,
}

pub async fn check(source: &Clients, cluster: SimCluster, taken_at: TimestampMs) -> Result<(), String> {
    let age_ms = wall_now().0 - taken_at.0 + 2 * source.skew.as_millis() as i64;
    let before_ms = source.recorder.now_ms().saturating_add_signed(-age_ms);
    if !cluster.ready(RECOVERY).await.is_empty() {
        return Err("the node does not become ready".to_owned());
    }
    let restored = Clients::new(cluster, Arc::new(Recorder::start()), source.skew, source.theme, source.profile);
    let Known { records, committed } = known_before(source, before_ms);
    for ((topic, partition), known) in records {
        let found = replicas::read_partition(&restored, 0, &topic, partition).await?;
        compare(&known, &found).map_err(|problem| format!("{topic}-{partition} {problem}"))?;
    }
    let rest = async {
        check_offsets(&restored, committed).await?;
        backups::pipeline::check(&restored).await?;
        transactions::check_restored(source, &restored, before_ms).await
    };
    timeout(RECOVERY, rest)
        .await
        .map_err(|_| "a group has no coordinator, or an account is unreadable or has an open transaction")?
}

fn known_before(source: &Clients, before_ms: u64) -> Known {
    let (cluster, deleted, mut known) = (&source.cluster, source.deleted.borrow(), Known::default());
    let name = |key: PartitionKey| (cluster.topic_name(key).to_owned(), key.partition);
    let is_kept = |key: PartitionKey, offset: i64| deleted.get(&key).is_none_or(|deleted| offset >= deleted.below);
    known.records.extend(partition_keys(cluster).map(|key| (name(key), BTreeMap::new())));
    let learn = |event: &Event| match *event {
        // With asynchronous replication, only a record that was read cannot be lost.
        Event::Acked { partition_key, .. }
            if cluster.topics[usize::from(partition_key.topic)].replication == Sync::Async => {}
        Event::Acked { time_ms, partition_key, offset: Some(offset), value, .. }
        | Event::Seen { time_ms, partition_key, offset, value, .. }
            if time_ms < before_ms && is_kept(partition_key, offset) =>
        {
            known.records.entry(name(partition_key)).or_default().insert(offset, value);
        }
        Event::Message(MessageEvent::Delivered { time_ms, spot, value, .. }) if time_ms < before_ms => {
            let topic = cluster.message_topics[usize::from(spot.topic)].name.clone();
            known.records.entry((topic, spot.partition)).or_default().insert(spot.offset, value);
        }
        Event::CommitAcked { time_ms, partition_key, offset, .. } if time_ms < before_ms => {
            known.committed.insert(partition_key, offset);
        }
        // A later commit may be in the backup instead, and may be lower.
        Event::CommitAcked { partition_key, offset, .. } | Event::CommitUnknown { partition_key, offset, .. } => {
            known.committed.entry(partition_key).and_modify(|least| *least = offset.min(*least));
        }
        _ => {}
    };
    source.recorder.with_events(0, |events| events.iter().for_each(learn));
    known
}

fn compare(known: &BTreeMap<i64, Value>, found: &[(i64, Value)]) -> Result<(), String> {
    if let Some(pair) = found.windows(2).find(|pair| pair[0].0 + 1 != pair[1].0) {
        return Err(format!("has a gap after offset {}", pair[0].0));
    }
    match known.iter().find(|(offset, value)| found.binary_search(&(**offset, **value)).is_err()) {
        Some((offset, value)) => Err(format!("lacks {value:?} at offset {offset}")),
        None => Ok(()),
    }
}

async fn check_offsets(restored: &Clients, committed: BTreeMap<PartitionKey, i64>) -> Result<(), String> {
    for (key, least) in committed {
        let found = loop {
            if let Some(found) = groups::send_request(restored, &mut 0, key.topic, &[key.partition]).await {
                break found[0];
            }
        };
        if found < Some(least) {
            return Err(format!("{key:?} has the committed offset {found:?}, expected at least {least}"));
        }
    }
    Ok(())
}
