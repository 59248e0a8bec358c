//! The clients of a cluster that loses a quorum, and what must hold for them after its rebuild.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::api::{GroupId, ItemResult, TopicRef};
use duolog_checker::history::{PartitionKey, Value};
use duolog_state::reader;
use duolog_state::rows::TopicRow;
use duolog_types::{BrokerGroupId, LeaderEpoch, Offset, TimestampMs, TopicPartition, TransactionOutcome};
use futures_util::future::{join_all, join3};
use tokio::time::{Instant, sleep};

use crate::cluster::kafka::Failure;
use crate::cluster::{PAUSE, SimCluster, new_topic};
use crate::node::SimNode;
use crate::workload::replicas;
use crate::workload::{Clients, Phase, RECOVERY, batch, partition_keys};

/// The topic of the transactions. The other topics have a plain producer per partition.
const TRANSACTION_TOPIC: u16 = 0;
const TRANSACTION_TIMEOUT_MS: i32 = 2_000;

/// What the clients and the lost nodes knew before the rebuild.
#[derive(Default)]
pub struct Before {
    acknowledged: BTreeMap<PartitionKey, BTreeMap<i64, Value>>,
    /// The highest log end offset that a survivor had applied.
    surviving_ends: BTreeMap<PartitionKey, Offset>,
    epochs: BTreeMap<BrokerGroupId, LeaderEpoch>,
    next_producer_id: u64,
    /// The broker groups that were rebuilt. The others must lose nothing.
    pub rebuilt: BTreeSet<BrokerGroupId>,
}

impl Before {
    /// Records the leader epochs and the producer ids that a node knows.
    pub fn note_ids(&mut self, node: &SimNode) {
        for replica in node.replicas() {
            let epoch = replica.current_leadership().term.leader_epoch();
            self.epochs.entry(replica.id()).and_modify(|known| *known = epoch.max(*known)).or_insert(epoch);
        }
        self.next_producer_id = self.next_producer_id.max(next_producer_id(node));
    }

    /// Records how far a survivor has applied each partition.
    pub fn note_survivor(&mut self, cluster: &SimCluster, node: &SimNode) {
        for key in partition_keys(cluster) {
            let (partition, group, _) = locate(cluster, key);
            if let Some(tables) = node.tables(group) {
                let known = self.surviving_ends.entry(key).or_default();
                *known = reader::log_end(&tables, partition).expect("intact tables").unwrap_or_default().max(*known);
            }
        }
    }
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

/// Runs until the load ends.
pub async fn run(clients: Clients, before: Rc<RefCell<Before>>) -> duolog_simulator::Result {
    let clients = &clients;
    let producers = join_all(plain_keys(&clients.cluster).map(|key| produce_and_commit(clients, key, &before)));
    let transactions = join_all((0..3).map(|worker| async move {
        while clients.phase.get() == Phase::Load {
            // The next one aborts a transaction that has failed.
            let _ = transact(clients, worker).await;
            sleep(PAUSE).await;
        }
    }));
    let topics = async {
        while clients.phase.get() == Phase::Load {
            let name = format!("late-{}", clients.number());
            clients.cluster.create_topic(new_topic(&name, 1, "sync/sync".to_owned(), None)).await;
            sleep(10 * PAUSE).await;
        }
    };
    join3(producers, transactions, topics).await;
    Ok(())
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

async fn transact(clients: &Clients, worker: u32) -> Result<(), Failure> {
    let (cluster, id) = (&clients.cluster, format!("worker-{worker}"));
    let mut coordinator = cluster.after(0);
    let init = async |node| cluster.init_transactions(node, &id, TRANSACTION_TIMEOUT_MS, None).await;
    let producer = cluster.retry_request(&mut coordinator, init).await?;
    for key in partition_keys(cluster).filter(|key| key.topic == TRANSACTION_TOPIC) {
        let mut builder = producer.batch_builder(0);
        builder.push(TimestampMs(-1), None, Some(b"in a transaction")).expect("a small record");
        let records = builder.build().expect("a small batch").into_bytes();
        let produce = async |node| producer.produce(node, cluster.topic_name(key), key.partition, &records).await;
        cluster.retry_request(&mut cluster.after(0), produce).await?;
    }
    let end = async |node| producer.end(node, TransactionOutcome::Commit).await;
    cluster.retry_request(&mut coordinator, end).await.map(drop)
}

/// Checks the rebuilt cluster. Returns the number of acknowledged records that it has lost.
pub async fn check(clients: &Clients, before: &Before) -> Result<u64, String> {
    let (cluster, mut lost_count) = (&clients.cluster, 0);
    for key in plain_keys(cluster) {
        lost_count += check_partition(clients, before, key).await.map_err(|problem| format!("{key:?} {problem}"))?;
    }
    if next_producer_id(&cluster.nodes[cluster.after(0)]) < before.next_producer_id {
        return Err("the catalog would allocate a producer id again".to_owned());
    }
    let end = Instant::now() + RECOVERY;
    while let Some(problem) = find_leftover(cluster) {
        if Instant::now() >= end {
            return Err(problem);
        }
        sleep(10 * PAUSE).await;
    }
    for worker in 0..3 {
        while let Err(failure) = transact(clients, worker).await {
            if Instant::now() >= end {
                return Err(format!("worker {worker} cannot commit a transaction: {failure:?}"));
            }
            sleep(PAUSE).await;
        }
    }
    // The markers follow the commits.
    sleep(Duration::from_secs(3)).await;
    replicas::read_from_each(clients).await;
    Ok(lost_count)
}

async fn check_partition(clients: &Clients, before: &Before, key: PartitionKey) -> Result<u64, String> {
    let (cluster, topic) = (&clients.cluster, clients.cluster.topic_name(key));
    let (_, group, epoch) = locate(cluster, key);
    let is_rebuilt = before.rebuilt.contains(&group);
    let mut node = cluster.holders(group).next().ok_or("has no replica")?.id as usize;
    let found = replicas::read_partition(clients, node, topic, key.partition).await?;
    let (end, surviving_end) =
        (Offset(found.len() as i64), before.surviving_ends.get(&key).copied().unwrap_or_default());
    if end < surviving_end {
        return Err(format!("ends at offset {end}, but a survivor had applied it up to {surviving_end}"));
    }
    let acknowledged = before.acknowledged.get(&key).ok_or("has acknowledged nothing")?;
    let lost: Vec<_> =
        acknowledged.iter().filter(|(at, value)| found.get(**at as usize) != Some(&(**at, **value))).collect();
    if let Some((offset, value)) = lost.first().filter(|(offset, _)| !is_rebuilt || **offset < surviving_end.0) {
        return Err(format!("lacks {value:?} at offset {offset}"));
    }
    if is_rebuilt && epoch <= before.epochs[&group] {
        return Err(format!("has {epoch:?}, but a node had {:?} before the rebuild", before.epochs[&group]));
    }
    // New records must not hide that a commit is too high.
    for sequence in 0..=lost.len() as u64 {
        let records = batch(Value::Sent { producer: 1, sequence });
        let produced = cluster.retry_produce(&mut node, topic, key.partition, records).await;
        produced.map_err(|failure| format!("accepts no record: {failure:?}"))?;
    }
    let fetch = move |broker: Broker| async move {
        ItemResult::Ok(broker.groups().fetch_at_coordinator(&group_of(key), None).await?.pop())
    };
    match cluster.retry(&mut node, fetch).await.map_err(|failure| format!("has no coordinator: {failure:?}"))? {
        Some((_, offset)) if offset > end => Err(format!("was rebuilt up to offset {end}, but {offset} is committed")),
        _ => Ok(lost.len() as u64),
    }
}

/// Describes an open transaction, or a topic that only a data group has.
fn find_leftover(cluster: &SimCluster) -> Option<String> {
    for group in cluster.topology().data_groups() {
        for node in cluster.holders(group) {
            let [system, tables] = [BrokerGroupId::SYSTEM, group].map(|id| node.tables(id).expect("a placed replica"));
            if let Some((partition, _)) = reader::all_open_transactions(&tables).expect("intact tables").first() {
                return Some(format!("a transaction hangs in partition {partition}"));
            }
            for (id, row) in reader::hosted_topics(&tables).expect("intact tables") {
                if matches!(row, TopicRow::Live { .. })
                    != reader::topic_by_id(&system, id).expect("intact tables").is_some()
                {
                    return Some(format!("broker group {group} and the catalog disagree on topic {id}"));
                }
            }
        }
    }
    None
}
