//! A transactional producer in one epoch. It retries its requests, and repeats some of them late.
//!
//! In version 1, a late EndTxn, TxnOffsetCommit or unacknowledged batch may hit the next transaction of the same epoch,
//! as in Kafka. So the producer tracks whether such a request may be in flight, and the worker then bumps the epoch.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use duolog_broker::api::{
    Acks, GroupId, ItemResult, OffsetCommits, PartitionOffset, ProducePartition, TopicRef, TransactionalProducer,
};
use duolog_broker::{Broker, BrokerError};
use duolog_checker::history::PartitionKey;
use duolog_checker::history::transactions::Posting;
use duolog_record::BatchBuilder;
use duolog_simulator::Random;
use duolog_types::{
    Offset, ProducerIdentity, TimestampMs, TransactionError, TransactionOutcome, TransactionVersion, TransactionalId,
};
use futures_util::future::try_join_all;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::INPUT_TOPIC;
use crate::cluster::{Failure, PAUSE};
use crate::workload::Clients;

/// A request is not retried after this time.
const GIVE_UP: Duration = Duration::from_secs(5);
/// How often a pipelined batch is retried because an earlier one is missing.
const OUT_OF_ORDER_MAX: u32 = 10;
/// One in this many writes and EndTxn requests is repeated late.
const REPEATED_ONE_IN: u64 = 8;
/// The longest delay of a repeated request. It is well below the expiry of a producer id.
const REPEAT_DELAY_MS_MAX: u64 = 1_000;

/// What a request is addressed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    TransactionCoordinator,
    GroupCoordinator,
    Input,
    Account(PartitionKey),
}

/// What the producers of a worker share.
pub struct Session {
    pub clients: Clients,
    pub worker: u32,
    pub random: RefCell<Random>,
    /// The presumed leaders.
    pub nodes: RefCell<BTreeMap<Target, usize>>,
}

pub struct Producer {
    session: Rc<Session>,
    pub identity: ProducerIdentity,
    version: TransactionVersion,
    next_sequences: RefCell<BTreeMap<PartitionKey, i32>>,
    /// Whether a request may be in flight that could change the next transaction of this epoch.
    pub has_late_request: Cell<bool>,
}

impl Session {
    pub fn id(&self) -> TransactionalId {
        TransactionalId(format!("worker-{}", self.worker))
    }

    /// The numbers 0, 3 and 7 make some groups hash to the broker group of their transactional id, and some not.
    pub fn group(&self) -> GroupId {
        GroupId(format!("input-group-{}", self.worker * 7 / 2))
    }

    /// Makes attempts at one node after another, until one has a final result or the time is up.
    pub async fn retry<T>(
        &self,
        target: Target,
        attempt: impl AsyncFn(usize) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (end, mut out_of_order) = (Instant::now() + GIVE_UP, 0);
        loop {
            let node = self.nodes.borrow().get(&target).copied().unwrap_or(0);
            let result = attempt(node).await;
            match &result {
                Err(Failure::Final(BrokerError::Transaction(TransactionError::Concurrent))) => {}
                Err(Failure::Final(BrokerError::OutOfOrderSequence { .. })) if out_of_order < OUT_OF_ORDER_MAX => {
                    out_of_order += 1;
                }
                Ok(_) | Err(Failure::Final(_)) => return result,
                Err(Failure::Rejected | Failure::Unknown(_)) => {
                    self.nodes.borrow_mut().insert(target, self.clients.cluster.after(node));
                }
            }
            if Instant::now() >= end {
                return result;
            }
            sleep(PAUSE).await;
        }
    }

    /// Like `retry`, for one call of the broker.
    pub async fn send<T, F>(&self, target: Target, call: impl FnOnce(Broker) -> F + Clone) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = ItemResult<T>> + Send + 'static,
    {
        self.retry(target, async |node| self.clients.cluster.attempt(node, call.clone()).await).await
    }
}

impl Producer {
    pub fn new(session: Rc<Session>, identity: ProducerIdentity, version: TransactionVersion) -> Rc<Self> {
        Rc::new(Self {
            session,
            identity,
            version,
            next_sequences: RefCell::default(),
            has_late_request: Cell::default(),
        })
    }

    /// The producer of the next transaction, after EndTxn has returned `identity`.
    pub fn next(self: Rc<Self>, identity: ProducerIdentity) -> Rc<Self> {
        if identity == self.identity { self } else { Self::new(self.session.clone(), identity, self.version) }
    }

    /// In version 1, adds the accounts and the consumer group to the transaction.
    pub async fn add(&self, postings: &[Posting], has_offset: bool) -> Result<(), Failure> {
        if self.version == TransactionVersion::V2 {
            return Ok(());
        }
        let accounts: BTreeSet<_> = postings.iter().map(|posting| posting.account).collect();
        let partitions = accounts.into_iter().map(|account| (self.topic(account), account.partition)).collect();
        let producer = self.named();
        let add = move |broker: Broker| async move {
            broker
                .transactions()
                .add_partitions_to_txn(producer, partitions)
                .await
                .into_iter()
                .collect::<ItemResult<()>>()
        };
        self.session.send(Target::TransactionCoordinator, add).await?;
        if has_offset {
            let (producer, group) = (self.named(), self.session.group());
            let add =
                move |broker: Broker| async move { broker.transactions().add_offsets_to_txn(producer, group).await };
            self.session.send(Target::TransactionCoordinator, add).await?;
        }
        Ok(())
    }

    /// Sends one batch per posting, all at once.
    pub async fn produce(&self, postings: &[Posting]) -> Result<(), Failure> {
        try_join_all(postings.iter().map(|posting| self.produce_one(posting))).await.map(drop)
    }

    async fn produce_one(&self, posting: &Posting) -> Result<(), Failure> {
        let account = posting.account;
        let sequence = self.next_sequences.borrow().get(&account).copied().unwrap_or(0);
        self.next_sequences.borrow_mut().insert(account, sequence + 1);
        let mut builder = BatchBuilder::new().producer(self.identity.id, self.identity.epoch, sequence).transactional();
        builder.push(TimestampMs(-1), None, Some(&posting.payload())).expect("a small record");
        let records = builder.build().expect("a small batch").into_bytes();
        let partition = ProducePartition { topic: self.topic(account), partition: account.partition, records };
        let (id, version) = (self.session.id(), self.version);
        let produce = move |broker: Broker| async move {
            let mut results = broker
                .transactions()
                .produce_in_txn(id, version, vec![partition], Acks::All { timeout: Duration::from_secs(2) })
                .await;
            broker.partitions().confirm(results.remove(0)?).map(drop)
        };
        // A copy of an acknowledged batch is harmless in both versions.
        self.repeat_sometimes(Target::Account(account), produce.clone());
        self.session.send(Target::Account(account), produce).await
    }

    /// Adds the offset of the worker's input to the transaction.
    pub async fn commit_offset(&self, offset: i64) -> Result<(), Failure> {
        let partition = PartitionOffset {
            topic: TopicRef::Name(INPUT_TOPIC.to_owned()),
            partition: self.session.worker as i32,
            offset: Offset(offset),
            leader_epoch: None,
            metadata: String::new(),
        };
        let request = OffsetCommits {
            supports_member_epochs: true,
            group: self.session.group(),
            member_id: None,
            instance_id: None,
            generation: -1,
            retention_ms: None,
            partitions: vec![partition],
        };
        let (producer, version) = (self.named(), self.version);
        let commit = move |broker: Broker| async move {
            broker.transactions().commit_offsets_in_txn(producer, version, request).await.remove(0)
        };
        self.send_tracked(Target::GroupCoordinator, commit).await
    }

    pub async fn end(&self, outcome: TransactionOutcome) -> Result<ProducerIdentity, Failure> {
        let (producer, version) = (self.named(), self.version);
        let end = move |broker: Broker| async move { broker.transactions().end_txn(producer, outcome, version).await };
        self.send_tracked(Target::TransactionCoordinator, end).await
    }

    /// Aborts the transaction as an operator does.
    pub async fn force_abort(&self, account: PartitionKey) -> Result<(), Failure> {
        let (topic, identity) = (self.topic(account), self.identity);
        let abort = move |broker: Broker| async move {
            broker.transactions().abort_txn(topic, account.partition, identity).await
        };
        self.session.send(Target::Account(account), abort).await
    }

    /// Sends a request whose late copies matter.
    async fn send_tracked<T, F>(
        &self,
        target: Target,
        call: impl FnOnce(Broker) -> F + Clone + 'static,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = ItemResult<T>> + Send + 'static,
    {
        if self.repeat_sometimes(target, call.clone()) {
            self.has_late_request.set(true);
        }
        let attempt = async |node| {
            let result = self.session.clients.cluster.attempt(node, call.clone()).await;
            if matches!(result, Err(Failure::Unknown(_))) {
                self.has_late_request.set(true);
            }
            result
        };
        self.session.retry(target, attempt).await
    }

    /// Returns whether a copy of the request will be sent later.
    fn repeat_sometimes<T, F>(&self, target: Target, call: impl FnOnce(Broker) -> F + 'static) -> bool
    where
        T: Send + 'static,
        F: Future<Output = ItemResult<T>> + Send + 'static,
    {
        let mut random = self.session.random.borrow_mut();
        if !random.one_in(REPEATED_ONE_IN) {
            return false;
        }
        // Short delays race with the end of the transaction, and long ones with the next transactions.
        let delay_ms_max = if random.one_in(2) { REPEAT_DELAY_MS_MAX } else { REPEAT_DELAY_MS_MAX / 8 };
        let (delay, session) = (random.ms(0..delay_ms_max), self.session.clone());
        spawn_local(async move {
            sleep(delay).await;
            let node = session.nodes.borrow().get(&target).copied().unwrap_or(0);
            // Nobody waits for the response.
            let _ = session.clients.cluster.attempt(node, call).await;
        });
        true
    }

    fn named(&self) -> TransactionalProducer {
        TransactionalProducer { id: self.session.id(), identity: self.identity }
    }

    fn topic(&self, account: PartitionKey) -> TopicRef {
        TopicRef::Name(self.session.clients.account_topic(account).to_owned())
    }
}
