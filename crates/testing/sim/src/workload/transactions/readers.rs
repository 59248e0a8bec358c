//! The committed readers of the accounts, in both protocols.

use std::collections::BTreeSet;
use std::time::Duration;

use duolog_broker::api::messages::{Consumer, Filter, Pull, Receive};
use duolog_broker::api::{Fetched, GroupId, TopicRef};
use duolog_checker::history::PartitionKey;
use duolog_checker::history::transactions::{Posting, Reader, TransactionEvent};
use duolog_record::{Record, RecordBatch};
use duolog_types::{IsolationLevel, Offset};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use crate::cluster::{Failure, PAUSE};
use crate::workload::{Clients, RECOVERY};

const COUNT_MAX: u32 = 16;
const POLL_MS: u64 = 1_000;
/// The key of an abort marker: version 0 and type 0.
const ABORT_KEY: [u8; 4] = [0; 4];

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
            Ok(fetched) if reader.position >= fetched.last_stable_offset.0 => {
                let (last_stable_offset, high_watermark) = (fetched.last_stable_offset.0, fetched.high_watermark.0);
                return clients.record_step(|_| TransactionEvent::FinalEnd {
                    account,
                    last_stable_offset,
                    high_watermark,
                });
            }
            Ok(_) => {}
            Err(_) => reader.try_next_node().await,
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
                Reader::Pull => self.pull().await,
                Reader::Pop => self.pop().await,
                Reader::Fetch | Reader::Final => self.fetch().await.map(|fetched| {
                    let offset = fetched.last_stable_offset.0;
                    if stable.replace(offset) != Some(offset) {
                        self.clients.record_step(|time_ms| TransactionEvent::StableOffset { time_ms, account, offset });
                    }
                }),
            };
            if result.is_err() {
                self.try_next_node().await;
            }
        }
    }

    async fn try_next_node(&mut self) {
        self.node = self.clients.cluster.after(self.node);
        sleep(PAUSE).await;
    }

    /// Fetches once, and skips aborted batches as Kafka's consumers do: from an aborted transaction's first offset to
    /// its producer's next abort marker.
    async fn fetch(&mut self) -> Result<Fetched, Failure> {
        let (topic, partition) = (self.clients.account_topic(self.account), self.account.partition);
        let from = self.position;
        let mut fetched = self
            .clients
            .cluster
            .fetch_batches(self.node, topic, partition, from, None, IsolationLevel::ReadCommitted)
            .await?;
        let mut aborting = BTreeSet::new();
        for bytes in std::mem::take(&mut fetched.records) {
            let batch = RecordBatch::parse(bytes).expect("a batch that was stored");
            let (producer_id, end) = (batch.view().producer_id(), batch.end_offset());
            let started = fetched.aborted.extract_if(.., |aborted| aborted.first_offset < end);
            aborting.extend(started.map(|aborted| aborted.producer_id));
            for record in batch.records(1 << 20).expect("a batch that was stored") {
                let record = record.expect("a record that was stored");
                if batch.view().is_control() {
                    if record.key.as_deref() == Some(&ABORT_KEY[..]) {
                        aborting.remove(&producer_id);
                    }
                } else if !aborting.contains(&producer_id) {
                    self.record(&record);
                }
            }
            self.position = end.0;
        }
        Ok(fetched)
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
