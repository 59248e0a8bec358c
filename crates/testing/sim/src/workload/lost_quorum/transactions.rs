//! Transactional producers that outlive a rebuild, each with a transaction that is open or ending at the loss.
//!
//! No record is visible unless its commit was requested. A commit that is requested after the rebuild fails, or publishes all its records.

use std::collections::{BTreeMap, BTreeSet};

use duolog_checker::history::Value;
use duolog_types::{TimestampMs, TransactionOutcome, TransactionVersion};
use tokio::time::sleep;

use super::TRANSACTION_TOPIC;
use crate::cluster::kafka::{Failure, TransactionalProducer};
use crate::cluster::{PAUSE, value_of};
use crate::workload::extra::eventually;
use crate::workload::{Clients, Phase};

/// Longer than a run.
const TIMEOUT_MS: i32 = 900_000;

/// A partition, and a value in it.
type Written = (i32, Value);

/// A transactional id.
#[derive(Default)]
pub struct Worker {
    number: u32,
    /// `None` after a failure.
    producer: Option<TransactionalProducer>,
    coordinator: usize,
    leaders: BTreeMap<i32, usize>,
    sequences: BTreeMap<i32, i32>,
    /// The acknowledged records of the open transaction.
    open: Vec<Written>,
    may_be_visible: BTreeSet<Written>,
    must_be_visible: BTreeSet<Written>,
}

impl Worker {
    /// Runs until the load ends.
    pub(super) async fn run(clients: &Clients, number: u32) -> Self {
        let mut worker = Self { number, ..Self::default() };
        while clients.phase.get() == Phase::Load {
            let is_written = worker.write(clients).await.is_ok();
            sleep(5 * PAUSE).await;
            // A coordinator that still has its quorum may decide during the outage.
            let may_end = clients.phase.get() == Phase::Load || clients.number().is_multiple_of(3);
            if is_written && may_end {
                let is_aborted = clients.number().is_multiple_of(3);
                worker
                    .end(clients, if is_aborted { TransactionOutcome::Abort } else { TransactionOutcome::Commit })
                    .await;
            }
        }
        worker
    }

    /// Tries to commit what is open, and then commits a new transaction.
    pub(super) async fn resume(&mut self, clients: &Clients) -> Result<(), String> {
        self.commit_after_rebuild(clients).await;
        let transact = async || self.write(clients).await.is_ok() && self.commit_after_rebuild(clients).await;
        let is_committed = eventually(transact).await;
        if is_committed { Ok(()) } else { Err(format!("worker {} cannot commit a transaction", self.number)) }
    }

    async fn commit_after_rebuild(&mut self, clients: &Clients) -> bool {
        let records = self.open.clone();
        let is_committed = !records.is_empty() && self.end(clients, TransactionOutcome::Commit).await;
        self.must_be_visible.extend(records.into_iter().filter(|_| is_committed));
        is_committed
    }

    /// Writes one record each to one or both partitions.
    async fn write(&mut self, clients: &Clients) -> Result<(), Failure> {
        let cluster = &clients.cluster;
        let topic = cluster.topics[usize::from(TRANSACTION_TOPIC)].name.as_str();
        let producer = match self.producer.take() {
            Some(producer) => producer,
            None => self.init(clients).await?,
        };
        let sequence = clients.number();
        let value = Value::Sent { producer: self.number, sequence };
        let partitions = [&[0][..], &[1], &[0, 1]][sequence as usize % 3];
        for &partition in partitions {
            if producer.version == TransactionVersion::V1 {
                let add = async |node| producer.add_partitions(node, &[(topic, partition)]).await;
                cluster.retry_request(&mut self.coordinator, add).await?;
            }
            let next = self.sequences.entry(partition).or_default();
            let mut builder = producer.batch_builder(*next);
            *next += 1;
            builder.push(TimestampMs(-1), None, Some(&value.payload())).expect("a small record");
            let records = builder.build().expect("a small batch").into_bytes();
            let produce = async |node| producer.produce(node, topic, partition, &records).await;
            cluster.retry_request(self.leaders.entry(partition).or_default(), produce).await?;
        }
        self.open = partitions.iter().map(|partition| (*partition, value)).collect();
        self.producer = Some(producer);
        Ok(())
    }

    async fn init(&mut self, clients: &Clients) -> Result<TransactionalProducer, Failure> {
        let id = format!("worker-{}", self.number);
        let init = async |node| clients.cluster.init_transactions(node, &id, TIMEOUT_MS, None).await;
        let mut producer = clients.cluster.retry_request(&mut self.coordinator, init).await?;
        producer.version = if self.number.is_multiple_of(2) { TransactionVersion::V1 } else { TransactionVersion::V2 };
        self.sequences.clear();
        Ok(producer)
    }

    /// Returns whether the coordinator has confirmed the outcome.
    async fn end(&mut self, clients: &Clients, outcome: TransactionOutcome) -> bool {
        let mut producer = self.producer.take().expect("a transaction is open");
        self.may_be_visible.extend(self.open.drain(..).filter(|_| outcome == TransactionOutcome::Commit));
        let end = async |node| producer.end(node, outcome).await;
        let Ok(identity) = clients.cluster.retry_request(&mut self.coordinator, end).await else { return false };
        if std::mem::replace(&mut producer.identity, identity) != identity {
            self.sequences.clear();
        }
        self.producer = Some(producer);
        true
    }
}

/// Reads the committed records. No transaction may be open.
pub(super) async fn check(clients: &Clients, workers: &[Worker]) -> Result<(), String> {
    let cluster = &clients.cluster;
    let topic = &cluster.topics[usize::from(TRANSACTION_TOPIC)];
    let mut visible = BTreeSet::new();
    for partition in 0..topic.partition_count {
        let mut node = cluster.after(0);
        let mut position = 0;
        let read_more = async || {
            let read = async |node| cluster.read_committed(node, &topic.name, partition, position).await;
            let Ok(fetched) = cluster.retry_request(&mut node, read).await else { return false };
            visible.extend(fetched.records.iter().map(|record| (partition, value_of(record))));
            position = fetched.end_offset;
            position >= fetched.high_watermark
        };
        if !eventually(read_more).await {
            return Err(format!("the committed records of partition {partition} cannot be read"));
        }
    }
    if let Some(record) =
        visible.iter().find(|record| workers.iter().all(|worker| !worker.may_be_visible.contains(record)))
    {
        return Err(format!("{record:?} is visible, but its commit was never requested"));
    }
    match workers.iter().find_map(|worker| worker.must_be_visible.difference(&visible).next()) {
        Some(record) => Err(format!("{record:?} was committed after the rebuild, but is not visible")),
        None => Ok(()),
    }
}
