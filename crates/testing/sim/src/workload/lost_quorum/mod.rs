//! The clients of a cluster that loses a quorum, and what must hold for them after its rebuild.

mod shares;
mod transactions;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::api::{GroupId, ItemResult, TopicRef};
use duolog_checker::history::losses::Report;
use duolog_checker::history::{PartitionKey, Value};
use duolog_state::rows::TopicRow;
use duolog_state::{MemoryTables, reader};
use duolog_types::bucket::ObjectId;
use duolog_types::{BrokerGroupId, LeaderEpoch, Offset, TopicPartition};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use self::transactions::Worker;
use crate::cluster::{PAUSE, SimCluster, new_topic};
use crate::node::SimNode;
use crate::workload::extra::eventually;
use crate::workload::replicas;
use crate::workload::verification::losses;
use crate::workload::{Clients, Phase, RECOVERY, batch, partition_keys};

/// The topic of the transactions. The other topics have a plain producer per partition.
const TRANSACTION_TOPIC: u16 = 0;
const WORKERS: u32 = 4;
/// The pause between new topics, and between new share groups.
const CREATION_INTERVAL: Duration = Duration::from_millis(500);

/// What the clients and the lost nodes knew before the rebuild.
#[derive(Default)]
pub struct Before {
    acknowledged: BTreeMap<PartitionKey, BTreeMap<i64, Value>>,
    /// The highest log end offset that a survivor had applied.
    surviving_ends: BTreeMap<TopicPartition, Offset>,
    /// The highest of any broker group.
    epoch: Option<LeaderEpoch>,
    next_producer_id: u64,
    /// The tiered objects that any replica named.
    objects: BTreeSet<ObjectId>,
    /// The share groups that had a start in each partition.
    shares: BTreeMap<PartitionKey, Vec<String>>,
}

impl Before {
    /// Records the leader epochs, the producer ids and the objects that a node knows.
    pub fn note_known(&mut self, node: &SimNode) {
        for replica in node.replicas() {
            self.epoch = self.epoch.max(Some(replica.current_leadership().term.leader_epoch()));
            let Some(tables) = node.tables(replica.id()) else { continue };
            self.objects.extend(reader::tiered_objects(&tables).expect("intact tables").iter().map(|object| object.id));
        }
        self.next_producer_id = self.next_producer_id.max(next_producer_id(node));
    }

    /// Records how far a survivor has applied each partition, whatever its catalog says.
    pub fn note_survivor(&mut self, node: &SimNode) {
        for tables in node.replicas().filter_map(|replica| node.tables(replica.id())) {
            for partition in hosted_partitions(&tables) {
                let known = self.surviving_ends.entry(partition).or_default();
                *known = reader::log_end(&tables, partition).expect("intact tables").unwrap_or_default().max(*known);
            }
        }
    }
}

fn hosted_partitions(tables: &MemoryTables) -> Vec<TopicPartition> {
    let mut hosted = Vec::new();
    for (topic, row) in reader::hosted_topics(tables).expect("intact tables") {
        let TopicRow::Live { partitions, .. } = row else { continue };
        hosted.extend(partitions.into_iter().map(|partition| TopicPartition { topic, partition }));
    }
    hosted
}

fn next_producer_id(node: &SimNode) -> u64 {
    node.tables(BrokerGroupId::SYSTEM).map_or(0, |tables| reader::next_producer_id(&tables).expect("intact tables"))
}

fn locate(cluster: &SimCluster, key: PartitionKey) -> (TopicPartition, BrokerGroupId, LeaderEpoch) {
    let name = TopicRef::Name(cluster.topic_name(key).to_owned());
    let topic = cluster.nodes.iter().find_map(|node| node.inspect(|broker| broker.metadata().topic(&name).ok())?);
    let topic = topic.expect("the topic is older than the faults");
    let view = &topic.partitions[key.partition as usize];
    (TopicPartition { topic: topic.id, partition: view.partition }, view.broker_group, view.leader_epoch)
}

fn plain_keys(cluster: &SimCluster) -> impl Iterator<Item = PartitionKey> + use<'_> {
    partition_keys(cluster).filter(|key| key.topic != TRANSACTION_TOPIC)
}

fn group_of(key: PartitionKey) -> GroupId {
    GroupId(format!("group-{}-{}", key.topic, key.partition))
}

/// Runs until the load ends. Returns the transactional producers, which outlive the rebuild.
pub async fn run(clients: Clients, before: Rc<RefCell<Before>>) -> Vec<Worker> {
    let clients = &clients;
    let producers = join_all(plain_keys(&clients.cluster).map(|key| produce_and_commit(clients, key, &before)));
    let workers = join_all((0..WORKERS).map(|number| Worker::run(clients, number)));
    tokio::join!(workers, producers, create_topics(clients), start_share_groups(clients, &before)).0
}

async fn create_topics(clients: &Clients) {
    while clients.phase.get() == Phase::Load {
        let sequence = clients.number();
        let name = format!("late-{sequence}");
        if clients.cluster.create_topic(new_topic(&name, 2, "sync/sync".to_owned(), None)).await {
            // What the survivors have applied is checked.
            let _ = clients.cluster.retry_produce(&mut 0, &name, 1, batch(Value::Sent { producer: 0, sequence })).await;
        }
        sleep(CREATION_INTERVAL).await;
    }
}

async fn start_share_groups(clients: &Clients, before: &RefCell<Before>) {
    for key in Vec::from_iter(plain_keys(&clients.cluster)).into_iter().cycle() {
        if clients.phase.get() != Phase::Load {
            return;
        }
        let group = format!("share-{}", clients.number());
        if shares::start_offset(clients, &group, key).await.is_some() {
            before.borrow_mut().shares.entry(key).or_default().push(group);
        }
        sleep(CREATION_INTERVAL).await;
    }
}

/// Commits each record without a leader epoch, as RocketMQ's consumers do.
async fn produce_and_commit(clients: &Clients, key: PartitionKey, before: &RefCell<Before>) {
    let (cluster, mut node) = (&clients.cluster, 0);
    let (partition, ..) = locate(cluster, key);
    while clients.phase.get() == Phase::Load {
        let value = Value::Sent { producer: 0, sequence: clients.number() };
        if let Ok(offset) = cluster.retry_produce(&mut node, cluster.topic_name(key), key.partition, batch(value)).await
        {
            before.borrow_mut().acknowledged.entry(key).or_default().insert(offset.0, value);
            let commit = move |broker: Broker| async move {
                broker.groups().commit_at_coordinator(&group_of(key), vec![(partition, offset.plus(1))]).await
            };
            let _ = cluster.attempt(node, commit).await;
        }
        sleep(PAUSE).await;
    }
}

/// Checks the rebuilt cluster. Returns the number of acknowledged records that it has lost.
pub async fn check(clients: &Clients, before: &Before, mut workers: Vec<Worker>) -> Result<u64, String> {
    let (cluster, mut lost_count) = (&clients.cluster, 0);
    let reports = losses::read(clients).await?;
    for key in plain_keys(cluster) {
        lost_count +=
            check_partition(clients, before, &reports, key).await.map_err(|problem| format!("{key:?} {problem}"))?;
    }
    if next_producer_id(&cluster.nodes[cluster.after(0)]) < before.next_producer_id {
        return Err("the catalog would allocate a producer id again".to_owned());
    }
    for worker in &mut workers {
        worker.resume(clients).await?;
    }
    // A rebuilt catalog takes the lost nodes for another writer.
    if cluster.has_bucket() {
        let adopted = cluster.nodes[cluster.after(0)]
            .call(|broker| async move { broker.operations().bucket().adopt_bucket().await });
        adopted.await.ok_or("a node is down")?.map_err(|error| error.to_string())?;
    }
    let end = Instant::now() + RECOVERY;
    while let Some(problem) = find_leftover(cluster, before) {
        if Instant::now() >= end {
            return Err(problem);
        }
        sleep(10 * PAUSE).await;
    }
    // The markers follow the commits.
    sleep(Duration::from_secs(3)).await;
    transactions::check(clients, &workers).await?;
    replicas::read_from_each(clients).await;
    let stored = BTreeSet::from_iter(
        cluster.bucket().objects.keys().filter_map(|key| ObjectId::parse(key.split_once("/data/")?.1)),
    );
    if let Some(object) = before.objects.difference(&stored).next() {
        return Err(format!("the tiered object {object} was deleted, although no operator has released it"));
    }
    let release = |broker: Broker| async move { broker.operations().set_expiry_paused(false).await };
    cluster
        .retry(&mut cluster.after(0), release)
        .await
        .map_err(|failure| format!("expiry is not resumed: {failure:?}"))?;
    Ok(lost_count)
}

async fn check_partition(
    clients: &Clients,
    before: &Before,
    reports: &[Report],
    key: PartitionKey,
) -> Result<u64, String> {
    let (cluster, topic) = (&clients.cluster, clients.cluster.topic_name(key));
    let (partition, group, epoch) = locate(cluster, key);
    let mut node = cluster.holders(group).next().ok_or("has no replica")?.id as usize;
    let found = replicas::read_partition(clients, node, topic, key.partition).await?;
    let tables = cluster.nodes[node].tables(group).ok_or("has lost its replica")?;
    let is_rebuilt = !reader::rebuilds(&tables).expect("intact tables").is_empty();
    let (end, surviving_end) =
        (Offset(found.len() as i64), before.surviving_ends.get(&partition).copied().unwrap_or_default());
    if end < surviving_end {
        return Err(format!("ends at offset {end}, but a survivor had applied it up to {surviving_end}"));
    }
    let acknowledged = before.acknowledged.get(&key).ok_or("has acknowledged nothing")?;
    let lost: Vec<_> =
        acknowledged.iter().filter(|(at, value)| found.get(**at as usize) != Some(&(**at, **value))).collect();
    if let Some((offset, value)) = lost.first().filter(|(offset, _)| !is_rebuilt || **offset < surviving_end.0) {
        return Err(format!("lacks {value:?} at offset {offset}"));
    }
    let is_reported =
        |offset: i64| reports.iter().any(|report| report.find(topic, Some(key.partition), Some(offset)).is_some());
    if let Some((offset, value)) = lost.iter().find(|(offset, _)| !is_reported(**offset)) {
        return Err(format!("has lost {value:?} at offset {offset}, which is in no loss report"));
    }
    if is_rebuilt && Some(epoch) <= before.epoch {
        return Err(format!("has {epoch:?}, but a node had {:?} before the rebuild", before.epoch));
    }
    // New records must not hide that a commit is too high.
    for sequence in 0..=lost.len() as u64 {
        let records = batch(Value::Sent { producer: 1, sequence });
        let produced = cluster.retry_produce(&mut node, topic, key.partition, records).await;
        produced.map_err(|failure| format!("accepts no record: {failure:?}"))?;
    }
    for group in before.shares.get(&key).into_iter().flatten() {
        let mut start = None;
        eventually(async || {
            start = shares::start_offset(clients, group, key).await;
            start.is_some()
        })
        .await;
        if start.is_none_or(|start| start > end) {
            return Err(format!("was rebuilt up to offset {end}, but {group} starts at {start:?}"));
        }
    }
    let fetch = move |broker: Broker| async move {
        ItemResult::Ok(broker.groups().fetch_at_coordinator(&group_of(key), None).await?.pop())
    };
    match cluster.retry(&mut node, fetch).await.map_err(|failure| format!("has no coordinator: {failure:?}"))? {
        Some((_, offset)) if offset > end => Err(format!("was rebuilt up to offset {end}, but {offset} is committed")),
        _ => Ok(lost.len() as u64),
    }
}

/// Describes an open transaction, an upload that does not happen, or records of a survivor that no client can reach.
fn find_leftover(cluster: &SimCluster, before: &Before) -> Option<String> {
    let mut missing = before.surviving_ends.clone();
    for group in cluster.topology().data_groups() {
        for node in cluster.holders(group) {
            let Some((system, tables)) = node.tables(BrokerGroupId::SYSTEM).zip(node.tables(group)) else { continue };
            if let Some((partition, _)) = reader::all_open_transactions(&tables).expect("intact tables").first() {
                return Some(format!("a transaction hangs in partition {partition}"));
            }
            for partition in hosted_partitions(&tables) {
                let topic = reader::topic_by_id(&system, partition.topic).expect("intact tables");
                let Some(topic) =
                    topic.filter(|topic| topic.partitions.get(partition.partition as usize) == Some(&group))
                else {
                    return Some(format!("broker group {group} and the catalog disagree on {partition}"));
                };
                let end = reader::log_end(&tables, partition).expect("intact tables").unwrap_or_default();
                let row = reader::partition_row(&tables, partition).expect("intact tables").unwrap_or_default();
                if topic.config.is_tiered() && row.upload_start() < end {
                    return Some(format!("broker group {group} does not upload {partition}"));
                }
                missing.retain(|other, surviving_end| *other != partition || end < *surviving_end);
            }
        }
    }
    let (partition, end) = missing.into_iter().find(|(_, end)| *end > Offset(0))?;
    Some(format!("a survivor had {partition} up to offset {end}, but the cluster has less"))
}
