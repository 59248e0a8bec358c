//! Repeatedly deletes records that were consumed and committed, which advances the log start offset.
//!
//! Consumed records are remembered, so the final check covers deleted records too.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_broker::api::TopicRef;
use duolog_broker::api::messages::{Delivery, SendMessage};
use duolog_checker::history::{Event, PartitionKey, Value};
use duolog_checker::ledger::Obligation;
use duolog_simulator::Random;
use duolog_types::{Offset, TimestampMs};
use tokio::time::{Instant, sleep};

use crate::workload::extra::eventually;
use crate::workload::{Clients, Phase, batch, groups, wall_now};

const EVERY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// The first producer number of delayed messages. No other producer uses this range.
const FIRST_DELAYED: u32 = 2_000_000_000;
const DELAY_MS_MAX: u64 = 4_000;

/// Sends delayed messages among the records. They are stored in the range being deleted and become visible at the end
/// of the log.
pub async fn delay(clients: Clients, mut random: Random) {
    let partition_keys: Vec<PartitionKey> = crate::workload::partition_keys(&clients.cluster).collect();
    let mut node = 0;
    while clients.phase.get() == Phase::Load {
        clients.rest(random.ms(20..200)).await;
        let partition_key = partition_keys[random.below(partition_keys.len() as u64) as usize];
        // Each message has its own producer, because they may be reordered.
        let producer = FIRST_DELAYED + u32::try_from(clients.number()).expect("a short run");
        let value = Value::Sent { producer, sequence: 0 };
        clients.recorder.record(Event::ProducerEnded { topic: partition_key.topic, producer, sent: 1 });
        let delivery = Delivery::At(TimestampMs(wall_now().0 + random.below(DELAY_MS_MAX) as i64));
        let topic = TopicRef::Name(clients.cluster.topic_name(partition_key).to_owned());
        let message = SendMessage {
            topic,
            partition: partition_key.partition,
            batch: batch(value),
            delivery,
            has_light_queues: false,
        };
        let sent = clients.cluster.attempt(node, |broker| async move {
            broker.partitions().send_messages(vec![message], TIMEOUT).await.remove(0).map(drop)
        });
        if sent.await.is_err() {
            node = clients.cluster.after(node);
            continue;
        }
        clients.ledger.owe(Obligation::Message, value);
        let (time_ms, by) = (clients.recorder.now_ms(), Some(clients.cluster.nodes[node].id));
        clients.recorder.record(Event::Acked { sent_ms: None, time_ms, partition_key, offset: None, value, by });
    }
    // Let a message whose response was lost become visible before the final read.
    sleep(Duration::from_millis(DELAY_MS_MAX) + 2 * clients.skew).await;
    if !eventually(async || clients.ledger.owed() == 0).await {
        clients.report(format!("{} delayed messages were not delivered", clients.ledger.owed()));
    }
}

/// The deleted range of a partition.
#[derive(Debug, Clone, Default)]
pub struct Deleted {
    /// The highest offset requested for deletion.
    pub below: i64,
    /// The highest offset whose deletion was acknowledged.
    pub done: i64,
    records: BTreeMap<i64, Value>,
}

impl Deleted {
    /// The records before the log's start.
    pub fn before(&self, log_start: i64) -> impl Iterator<Item = (i64, Value)> + '_ {
        self.records.range(..log_start).map(|(offset, value)| (*offset, *value))
    }
}

/// Deletes behind one reader of a partition.
pub struct Deletions {
    clients: Clients,
    partition_key: PartitionKey,
    read: BTreeMap<i64, Value>,
    /// The committed offset at the previous poll. A member that started there has advanced since.
    committed: i64,
    next_at: Instant,
    node: usize,
}

impl Deletions {
    pub fn new(clients: Clients, partition_key: PartitionKey) -> Self {
        Self { clients, partition_key, read: BTreeMap::new(), committed: 0, next_at: Instant::now() + EVERY, node: 0 }
    }

    pub fn read(&mut self, offset: i64, value: Value) {
        self.read.insert(offset, value);
    }

    /// Deletes the committed records below `position`, if a deletion is due.
    pub async fn delete_if_due(&mut self, position: i64) {
        if Instant::now() < self.next_at {
            return;
        }
        self.next_at = Instant::now() + EVERY;
        let (topic, partition) = (self.partition_key.topic, self.partition_key.partition);
        let below = position.min(self.committed);
        if let Some(committed) = groups::send_request(&self.clients, &mut self.node, topic, &[partition]).await {
            self.committed = committed[0].unwrap_or(0);
        }
        let kept = self.read.split_off(&below);
        let read = std::mem::replace(&mut self.read, kept);
        if read.is_empty() {
            return;
        }
        {
            let mut all = self.clients.deleted.borrow_mut();
            let deleted = all.entry(self.partition_key).or_default();
            deleted.below = below;
            deleted.records.extend(read);
        }
        let cluster = &self.clients.cluster;
        let name = TopicRef::Name(cluster.topic_name(self.partition_key).to_owned());
        let delete = move |broker: duolog_broker::Broker| async move {
            broker.partitions().delete_records(name, partition, Some(Offset(below)), TIMEOUT).await
        };
        match cluster.attempt(self.node, delete).await {
            Ok(_) => self.clients.deleted.borrow_mut().entry(self.partition_key).or_default().done = below,
            // The next deletion covers this range too.
            Err(_) => self.node = cluster.after(self.node),
        }
    }
}
