//! Clients that commit and delete offsets, and compare `__consumer_offsets` with what they did.
//!
//! Each client has one partition of that topic. Its offsets grow, and it sends each one once. It soon moves on to a new group, so
//! that no later commit hides a lost record.

use std::collections::{BTreeMap, BTreeSet};

use duolog_broker::Broker;
use duolog_broker::api::{ConfigChange, ConfigEdit};
use duolog_record::Record;
use duolog_record::offsets_topic::{Subject, decode_key};
use duolog_simulator::Random;
use duolog_types::limits::{COORDINATOR_SLOTS, OFFSETS_TOPIC};
use duolog_types::{TransactionOutcome, fnv1a};
use futures_util::future::join_all;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{DeleteGroupsRequest, OffsetCommitRequest};
use tokio::time::sleep;

use crate::cluster::kafka::{check, text};
use crate::cluster::new_topic;
use crate::workload::extra::eventually;
use crate::workload::{Clients, Phase};

const TOPIC: &str = "monitored";
const CLIENTS: i32 = 3;
/// The last version with a retention time.
const COMMIT_VERSION: i16 = 4;

pub async fn run(clients: &Clients, mut random: Random) {
    let cluster = &clients.cluster;
    let segment_ms = if random.one_in(2) { "3000" } else { "600000" };
    let edit = ConfigEdit::Changes(vec![ConfigChange::Set("segment.ms".to_owned(), segment_ms.to_owned())]);
    let configure = |broker: Broker| async move {
        broker.controller().alter_topic_config(OFFSETS_TOPIC.to_owned(), edit, false).await
    };
    let create = async || {
        cluster.led_by(cluster.some_node(&mut random), &[OFFSETS_TOPIC]).await;
        cluster.retry(&mut 0, configure.clone()).await.is_ok()
            && cluster.create_topic(new_topic(TOPIC, 1, "sync/sync".to_owned(), None)).await
    };
    if !eventually(create).await {
        return clients.report(format!("cannot create {OFFSETS_TOPIC} and {TOPIC}"));
    }
    let client = |slot| Client { clients, random: random.fork(), slot, node: 0, position: 0, groups: BTreeMap::new() };
    join_all((0..CLIENTS).map(client).map(Client::run)).await;
}

/// What is known of a group's only key.
#[derive(Debug, Default)]
struct Model {
    /// The offsets that may have been committed.
    sent: BTreeSet<i64>,
    /// Only these have a known order.
    acknowledged: BTreeSet<i64>,
    may_be_deleted: bool,
    /// The records so far. `None` is a tombstone.
    shown: Vec<Option<i64>>,
}

impl Model {
    fn show(&mut self, value: Option<i64>) -> Result<(), &'static str> {
        self.shown.push(value);
        let acknowledged = self.shown.iter().flatten().filter(|offset| self.acknowledged.contains(offset));
        match value {
            None if !self.may_be_deleted => Err("a tombstone without a deletion"),
            Some(offset) if !self.sent.contains(&offset) => Err("an offset that was not committed"),
            _ if !acknowledged.is_sorted() => Err("commits out of order"),
            _ => Ok(()),
        }
    }
}

struct Client<'a> {
    clients: &'a Clients,
    random: Random,
    slot: i32,
    /// The presumed leader of the partition, which also coordinates the groups.
    node: usize,
    /// The offset of the next fetch.
    position: i64,
    groups: BTreeMap<String, Model>,
}

impl Client<'_> {
    async fn run(mut self) {
        let (clients, slot) = (self.clients, self.slot as u64);
        let names = (0_u32..).map(|number| format!("{TOPIC}-{number}"));
        let names = names.filter(|name| fnv1a(name.as_bytes()) % u64::from(COORDINATOR_SLOTS) == slot);
        for group in names.take_while(|_| clients.phase.get() == Phase::Load) {
            for offset in 1..self.random.within(2..10) as i64 {
                match self.random.below(8) {
                    0 => self.delete(&group).await,
                    1 => _ = self.transact(&group, offset).await,
                    2 => self.commit(&group, offset, Some(1_000)).await,
                    _ => self.commit(&group, offset, None).await,
                }
                clients.rest(self.random.ms(0..100)).await;
                self.read().await;
            }
        }
        let mut result = Ok(());
        eventually(async || {
            result = self.compare().await;
            result.is_ok()
        })
        .await;
        if let Err(difference) = result {
            clients.report(format!("{OFFSETS_TOPIC} differs from OffsetFetch: {difference}"));
        }
    }

    fn model(&mut self, group: &str) -> &mut Model {
        self.groups.entry(group.to_owned()).or_default()
    }

    async fn commit(&mut self, group: &str, offset: i64, retention_ms: Option<i64>) {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(text(TOPIC)).with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(text(group))
            .with_retention_time_ms(retention_ms.unwrap_or(-1))
            .with_topics(vec![topic]);
        let response = self.clients.cluster.call(self.node, COMMIT_VERSION, &request).await;
        let model = self.model(group);
        model.may_be_deleted |= retention_ms.is_some();
        model.sent.insert(offset);
        if response.and_then(|response| check(response.topics[0].partitions[0].error_code)).is_ok() {
            model.acknowledged.insert(offset);
        }
    }

    async fn delete(&mut self, group: &str) {
        self.model(group).may_be_deleted = true;
        let request = DeleteGroupsRequest::default().with_groups_names(vec![text(group)]);
        let _ = self.clients.cluster.call(self.node, 2, &request).await;
    }

    /// After a failure, the next transaction or the timeout aborts it.
    async fn transact(&mut self, group: &str, offset: i64) -> Option<()> {
        let (cluster, id, mut coordinator) = (&self.clients.cluster, format!("{TOPIC}-{}", self.slot), self.node);
        let init = async |node| cluster.init_transactions(node, &id, 3_000, None).await;
        let producer = cluster.retry_request(&mut coordinator, init).await.ok()?;
        producer.commit_offset(self.node, group, TOPIC, 0, offset).await.ok()?;
        sleep(self.random.ms(0..1_000)).await;
        self.read().await;
        if self.random.one_in(2) {
            return producer.end(coordinator, TransactionOutcome::Abort).await.ok().map(drop);
        }
        self.model(group).sent.insert(offset);
        producer.end(coordinator, TransactionOutcome::Commit).await.ok()?;
        self.model(group).acknowledged.insert(offset);
        Some(())
    }

    /// Returns whether it has reached the end of the partition.
    async fn read(&mut self) -> bool {
        let cluster = &self.clients.cluster;
        let Ok(read) = cluster.read_topic(self.node, OFFSETS_TOPIC, self.slot, self.position).await else {
            self.node = cluster.after(self.node);
            return false;
        };
        for (record, _) in &read.records {
            self.position = record.offset.0 + 1;
            self.check(record);
        }
        self.position == read.high_watermark
    }

    fn check(&mut self, record: &Record) {
        let (group, subject) = record.key.as_deref().and_then(decode_key).expect("a valid key");
        if matches!(subject, Subject::Offset { topic, .. } if topic == TOPIC) {
            let offset =
                record.value.as_ref().map(|value| i64::from_be_bytes(value[2..10].try_into().expect("eight bytes")));
            if let Err(violation) = self.model(&group.0).show(offset) {
                self.clients.report(format!("{OFFSETS_TOPIC} has {violation}: {group}, {:?}", self.groups[&group.0]));
            }
        }
    }

    async fn compare(&mut self) -> Result<(), String> {
        if !self.read().await {
            return Err(format!("partition {} is not readable to its end", self.slot));
        }
        for (group, model) in &self.groups {
            let committed = self.clients.cluster.committed_offsets(self.node, group, TOPIC, &[0]).await;
            if committed != Ok(vec![model.shown.last().copied().flatten()]) {
                return Err(format!("{group} has {committed:?}, {model:?}"));
            }
        }
        Ok(())
    }
}
