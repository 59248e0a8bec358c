//! A topic that is repeatedly created, expanded and deleted under one name, under load. Acknowledged records must
//! remain until the deletion and must not appear in a later incarnation. The topic is made durable just before use.

use std::collections::BTreeSet;
use std::time::Duration;

use duolog_broker::api::{ConfigChange, ConfigEdit, NewPartitions, TopicRef};
use duolog_broker::{Broker, BrokerError};
use duolog_checker::history::Value;
use duolog_simulator::Random;
use duolog_types::TopicId;
use tokio::time::sleep;

use crate::cluster::{Failure, PAUSE, new_topic};
use crate::workload::{Clients, Phase, batch};

const NAME: &str = "short-lived";
/// The first producer number. No other producer uses this range.
const FIRST_PRODUCER: u32 = 3_000_000_000;
const RECORDS: u64 = 5;
const TIMEOUT: Duration = Duration::from_secs(2);

struct Operator {
    clients: Clients,
    node: usize,
    /// Ids that the topic has had.
    known: BTreeSet<TopicId>,
}

pub async fn run(clients: Clients, mut random: Random) {
    let mut operator = Operator { clients, node: 0, known: BTreeSet::new() };
    for life in 0.. {
        sleep(random.ms(0..1_000)).await;
        if operator.run_incarnation(FIRST_PRODUCER + life).await.is_none() {
            return;
        }
    }
}

impl Operator {
    /// Runs one incarnation of the topic; `None` if the load ends first.
    async fn run_incarnation(&mut self, producer: u32) -> Option<()> {
        self.create().await?;
        self.make_durable().await?;
        let mut sent = [BTreeSet::new(), BTreeSet::new()];
        for sequence in 0..RECORDS {
            sent[0].insert(self.send(0, Value::Sent { producer, sequence }).await?);
        }
        let grow = |broker: Broker| async move {
            let request = NewPartitions { topic: NAME.to_owned(), count: 2, assignments: Vec::new() };
            broker.controller().create_partitions(vec![request], TIMEOUT, false).await.remove(0)
        };
        self.until(grow, |error, may_be_done| may_be_done && matches!(error, BrokerError::InvalidPartitions(_)))
            .await?;
        for sequence in RECORDS..2 * RECORDS {
            sent[1].insert(self.send(1, Value::Sent { producer, sequence }).await?);
        }
        for (partition, sent) in (0..).zip(sent) {
            let found = self.read(partition).await?;
            if found != sent {
                let text = format!("{NAME}-{partition} of producer {producer} has {found:?}, expected {sent:?}");
                self.clients.report(text);
            }
        }
        self.delete().await?;
        self.clients.lives.set(self.clients.lives.get() + 1);
        Some(())
    }

    /// Retries the creation until the topic has a new id. After a lost response, the old topic may still exist.
    async fn create(&mut self) -> Option<()> {
        let topic = self.clients.cluster.tier(new_topic(NAME, 1, "async/async".to_owned(), None));
        loop {
            let create = |broker: Broker| {
                let topic = topic.clone();
                async move { broker.controller().create_topics(vec![topic], TIMEOUT, false).await.remove(0).map(drop) }
            };
            self.until(create, |error, _| matches!(error, BrokerError::TopicExists(_))).await?;
            let describe = |broker: Broker| async move {
                broker.metadata().topic(&TopicRef::Name(NAME.to_owned())).map(|topic| topic.id)
            };
            if let Ok(id) = self.clients.cluster.attempt(self.node, describe).await
                && self.known.insert(id)
            {
                return Some(());
            }
            self.delete().await?;
        }
    }

    /// Switches the topic from async/async to sync/sync. Nothing may be lost afterwards.
    async fn make_durable(&mut self) -> Option<()> {
        while self.clients.phase.get() == Phase::Load {
            let set = |key: &str| ConfigChange::Set(key.to_owned(), "sync".to_owned());
            let edit = ConfigEdit::Changes(vec![set("duolog.replication"), set("duolog.flush")]);
            let change = |broker: Broker| async move {
                broker.controller().alter_topic_config(NAME.to_owned(), edit, false).await
            };
            if self.clients.cluster.attempt(self.node, change).await.is_ok() {
                return Some(());
            }
            self.node = self.clients.cluster.after(self.node);
            sleep(PAUSE).await;
        }
        None
    }

    async fn delete(&mut self) -> Option<()> {
        let delete = |broker: Broker| async move {
            broker.controller().delete_topics(vec![TopicRef::Name(NAME.to_owned())], TIMEOUT).await.remove(0).map(drop)
        };
        self.until(delete, |_, _| false).await
    }

    /// Tries the nodes in turn until the request succeeds or `is_done` accepts its error. `is_done` also learns whether
    /// a response was lost.
    async fn until<F>(
        &mut self,
        send_request: impl Fn(Broker) -> F,
        is_done: impl Fn(&BrokerError, bool) -> bool,
    ) -> Option<()>
    where
        F: Future<Output = Result<(), BrokerError>> + Send + 'static,
    {
        let mut may_be_done = false;
        while self.clients.phase.get() == Phase::Load {
            match self.clients.cluster.attempt(self.node, &send_request).await {
                Ok(()) => return Some(()),
                Err(Failure::Final(error)) if is_done(&error, may_be_done) => return Some(()),
                // The topic is unknown, possibly because a deletion with a lost response succeeded.
                Err(Failure::Rejected) if may_be_done => return Some(()),
                Err(Failure::Final(error)) => {
                    self.clients.report(format!("{NAME}: {error}"));
                    return None;
                }
                Err(Failure::Rejected) => {}
                Err(Failure::Unknown(_)) => may_be_done = true,
            }
            self.node = self.clients.cluster.after(self.node);
            sleep(PAUSE).await;
        }
        None
    }

    async fn send(&mut self, partition: i32, value: Value) -> Option<Value> {
        while self.clients.phase.get() == Phase::Load {
            if self.clients.cluster.produce(self.node, NAME, partition, batch(value)).await.is_ok() {
                return Some(value);
            }
            self.node = self.clients.cluster.after(self.node);
            sleep(PAUSE).await;
        }
        None
    }

    /// Reads the distinct values. A retried one may be stored twice.
    async fn read(&mut self, partition: i32) -> Option<BTreeSet<Value>> {
        let (mut found, mut position) = (BTreeSet::new(), 0);
        while self.clients.phase.get() == Phase::Load {
            match self.clients.cluster.read_topic(self.node, NAME, partition, position).await {
                Ok(read) => {
                    for (offset, value) in read.values() {
                        found.insert(value);
                        position = offset + 1;
                    }
                    if position >= read.high_watermark {
                        return Some(found);
                    }
                }
                Err(_) => {
                    self.node = self.clients.cluster.after(self.node);
                    sleep(PAUSE).await;
                }
            }
        }
        None
    }
}
