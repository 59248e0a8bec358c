//! The committed readers of the accounts, in both protocols.

use std::time::Duration;

use duolog_broker::api::messages::{Consumer, Filter, Pull, Receive};
use duolog_broker::api::{GroupId, TopicRef};
use duolog_checker::history::PartitionKey;
use duolog_checker::history::transactions::{Posting, Reader, TransactionEvent};
use duolog_record::Record;
use duolog_types::Offset;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use crate::cluster::kafka::Fetched;
use crate::cluster::{Failure, PAUSE};
use crate::workload::{Clients, RECOVERY};

const COUNT_MAX: u32 = 16;
const POLL_MS: u64 = 1_000;

/// A reader of one account.
struct AccountReader {
    clients: Clients,
    reader: Reader,
    account: PartitionKey,
    node: usize,
    position: i64,
}

/// Starts a Kafka reader and one of the two RocketMQ readers.
pub fn spawn(clients: &Clients, account: PartitionKey) -> [JoinHandle<()>; 2] {
    let rocketmq = if account.partition == 0 { Reader::Pull } else { Reader::Pop };
    [Reader::Fetch, rocketmq].map(|reader| spawn_local(AccountReader::new(clients, reader, account).follow()))
}

/// Reads the account from its start. All transactions must have ended.
pub async fn read_back(clients: &Clients, account: PartitionKey) {
    let (mut reader, end) = (AccountReader::new(clients, Reader::Final, account), Instant::now() + RECOVERY);
    while Instant::now() < end {
        match reader.fetch().await {
            Some(fetched) if reader.position >= fetched.last_stable_offset => {
                let (last_stable_offset, high_watermark) = (fetched.last_stable_offset, fetched.high_watermark);
                return clients.record_step(|_| TransactionEvent::FinalEnd {
                    account,
                    last_stable_offset,
                    high_watermark,
                });
            }
            Some(_) => {}
            None => reader.try_next_node().await,
        }
    }
}

impl AccountReader {
    fn new(clients: &Clients, reader: Reader, account: PartitionKey) -> Self {
        Self { clients: clients.clone(), reader, account, node: 0, position: 0 }
    }

    async fn follow(mut self) {
        let (account, mut stable) = (self.account, None);
        while self.clients.is_transacting.get() {
            let result = match self.reader {
                Reader::Pull => self.pull().await.ok(),
                Reader::Pop => self.pop().await.ok(),
                Reader::Fetch | Reader::Final => self.fetch().await.map(|fetched| {
                    let offset = fetched.last_stable_offset;
                    if stable.replace(offset) != Some(offset) {
                        self.clients.record_step(|time_ms| TransactionEvent::StableOffset { time_ms, account, offset });
                    }
                }),
            };
            if result.is_none() {
                self.try_next_node().await;
            }
        }
    }

    async fn try_next_node(&mut self) {
        self.node = self.clients.cluster.after(self.node);
        sleep(PAUSE).await;
    }

    async fn fetch(&mut self) -> Option<Fetched> {
        let (topic, partition) = (self.clients.account_topic(self.account), self.account.partition);
        let fetched = self.clients.cluster.read_committed(self.node, topic, partition, self.position).await.ok()?;
        fetched.records.iter().for_each(|record| self.record(record));
        self.position = fetched.end_offset;
        Some(fetched)
    }

    async fn pull(&mut self) -> Result<(), Failure> {
        let request = Pull {
            group: GroupId("pull".to_owned()),
            topic: self.topic(),
            partition: self.account.partition,
            offset: Offset(self.position),
            count_max: COUNT_MAX,
            bytes_max: usize::MAX,
            filter: Filter::All,
            wait_max: Duration::from_millis(POLL_MS),
            client: Default::default(),
        };
        let pulled = self
            .clients
            .cluster
            .attempt(self.node, |broker| async move { broker.partitions().pull(request).await })
            .await?;
        pulled.records.iter().for_each(|record| self.record(record));
        self.position = pulled.next_offset.0;
        Ok(())
    }

    async fn pop(&self) -> Result<(), Failure> {
        let name = format!("auditor-{}", self.account.topic);
        let consumer = Consumer { group: GroupId(name.clone()), client_id: name };
        let request = Receive {
            consumer: consumer.clone(),
            topic: self.topic(),
            partition: Some(self.account.partition),
            count_max: COUNT_MAX,
            filter: Filter::All,
            invisible_ms: 2_000,
            auto_renew: false,
            connection: None,
            attempt_id: None,
            attempts_max: 16,
            wait_max: Duration::from_millis(POLL_MS),
            client: Default::default(),
        };
        let cluster = &self.clients.cluster;
        let delivered = cluster.attempt(self.node, |broker| async move { broker.pop().receive(request).await }).await?;
        delivered.iter().for_each(|message| self.record(&message.record));
        let receipts: Vec<_> = delivered.iter().map(|message| message.receipt).collect();
        if receipts.is_empty() {
            sleep(PAUSE).await;
            return Ok(());
        }
        // A failed acknowledgement only causes a redelivery.
        cluster
            .attempt(self.node, |broker| async move { Ok(broker.pop().acknowledge(consumer, receipts).await) })
            .await
            .map(drop)
    }

    fn topic(&self) -> TopicRef {
        TopicRef::Name(self.clients.account_topic(self.account).to_owned())
    }

    fn record(&self, record: &Record) {
        let Self { reader, account, .. } = *self;
        let (offset, posting) = (record.offset.0, Posting::of_payload(record.value.as_deref().unwrap_or_default()));
        self.clients.record_step(|time_ms| TransactionEvent::Read { time_ms, reader, account, offset, posting });
    }
}
