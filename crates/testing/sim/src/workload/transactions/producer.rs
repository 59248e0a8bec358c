//! A transactional producer in one epoch. It retries its requests, and repeats some of them late.
//!
//! In version 1, a late EndTxn, TxnOffsetCommit or unacknowledged batch may hit the next transaction of the same epoch,
//! as in Kafka. So the producer tracks whether such a request may be in flight, and the worker then bumps the epoch.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use duolog_checker::history::PartitionKey;
use duolog_checker::history::transactions::Posting;
use duolog_simulator::Random;
use duolog_types::{ProducerIdentity, TimestampMs, TransactionOutcome, TransactionVersion};
use futures_util::future::try_join_all;
use kafka_protocol::ResponseError;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::INPUT_TOPIC;
use crate::cluster::kafka::{Failure, TransactionalProducer};
use crate::workload::Clients;

/// How often a batch is retried because an earlier one is missing.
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
    client: TransactionalProducer,
    next_sequences: RefCell<BTreeMap<PartitionKey, i32>>,
    /// Whether a request may be in flight that could change the next transaction of this epoch.
    pub has_late_request: Cell<bool>,
}

impl Session {
    pub fn id(&self) -> String {
        format!("worker-{}", self.worker)
    }

    /// The numbers 0, 3 and 7 make some groups hash to the broker group of their transactional id, and some not.
    pub fn group(&self) -> String {
        format!("input-group-{}", self.worker * 7 / 2)
    }

    /// Makes attempts at one node after another, until one has a final result or the time is up.
    pub async fn retry<T>(
        &self,
        target: Target,
        attempt: impl AsyncFn(usize) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (mut node, out_of_order) = (self.node(target), Cell::new(0));
        let attempt = async |node| match attempt(node).await {
            Err(Failure::Final(ResponseError::OutOfOrderSequenceNumber)) if out_of_order.get() < OUT_OF_ORDER_MAX => {
                out_of_order.set(out_of_order.get() + 1);
                Err(Failure::Busy)
            }
            result => result,
        };
        let result = self.clients.cluster.retry_request(&mut node, attempt).await;
        self.nodes.borrow_mut().insert(target, node);
        result
    }

    fn node(&self, target: Target) -> usize {
        self.nodes.borrow().get(&target).copied().unwrap_or(0)
    }
}

impl Producer {
    pub fn new(session: Rc<Session>, client: TransactionalProducer) -> Rc<Self> {
        Rc::new(Self { session, client, next_sequences: RefCell::default(), has_late_request: Cell::default() })
    }

    /// The producer of the next transaction, after EndTxn has returned `identity`.
    pub fn next(self: Rc<Self>, identity: ProducerIdentity) -> Rc<Self> {
        if identity == self.client.identity {
            return self;
        }
        let mut client = self.client.clone();
        client.identity = identity;
        Self::new(self.session.clone(), client)
    }

    /// In version 1, adds the accounts and the consumer group to the transaction.
    pub async fn add(&self, postings: &[Posting], has_offset: bool) -> Result<(), Failure> {
        if self.client.version == TransactionVersion::V2 {
            return Ok(());
        }
        let accounts: BTreeSet<_> = postings.iter().map(|posting| posting.account).collect();
        let partitions: Vec<_> = accounts.into_iter().map(|account| (self.topic(account), account.partition)).collect();
        let add = async |node| self.client.add_partitions(node, &partitions).await;
        self.session.retry(Target::TransactionCoordinator, add).await?;
        if has_offset {
            let add = async |node| self.client.add_group(node, &self.session.group()).await;
            self.session.retry(Target::TransactionCoordinator, add).await?;
        }
        Ok(())
    }

    /// Sends one batch per posting, all at once. Each has its own connection, so they may arrive in any order.
    pub async fn produce(&self, postings: &[Posting]) -> Result<(), Failure> {
        try_join_all(postings.iter().map(|posting| self.produce_one(posting))).await.map(drop)
    }

    async fn produce_one(&self, posting: &Posting) -> Result<(), Failure> {
        let account = posting.account;
        let sequence = self.next_sequences.borrow().get(&account).copied().unwrap_or(0);
        self.next_sequences.borrow_mut().insert(account, sequence + 1);
        let mut builder = self.client.batch_builder(sequence);
        builder.push(TimestampMs(-1), None, Some(&posting.payload())).expect("a small record");
        let records = builder.build().expect("a small batch").into_bytes();
        let (client, topic) = (self.client.clone(), self.topic(account).to_owned());
        let produce = async move |node| client.produce(node, &topic, account.partition, &records).await.map(drop);
        // A copy of an acknowledged batch is harmless in both versions.
        self.repeat_sometimes(Target::Account(account), produce.clone());
        self.session.retry(Target::Account(account), produce).await
    }

    /// Adds the offset of the worker's input to the transaction.
    pub async fn commit_offset(&self, offset: i64) -> Result<(), Failure> {
        let (client, group, partition) = (self.client.clone(), self.session.group(), self.session.worker as i32);
        let commit = async move |node| client.commit_offset(node, &group, INPUT_TOPIC, partition, offset).await;
        self.send_tracked(Target::GroupCoordinator, commit).await
    }

    pub async fn end(&self, outcome: TransactionOutcome) -> Result<ProducerIdentity, Failure> {
        let client = self.client.clone();
        self.send_tracked(Target::TransactionCoordinator, async move |node| client.end(node, outcome).await).await
    }

    /// Aborts the transaction as an operator does.
    pub async fn force_abort(&self, account: PartitionKey) -> Result<(), Failure> {
        let abort = async |node| self.client.force_abort(node, self.topic(account), account.partition).await;
        self.session.retry(Target::Account(account), abort).await
    }

    /// Sends a request whose late copies matter.
    async fn send_tracked<T>(
        &self,
        target: Target,
        attempt: impl AsyncFn(usize) -> Result<T, Failure> + Clone + 'static,
    ) -> Result<T, Failure> {
        if self.repeat_sometimes(target, attempt.clone()) {
            self.has_late_request.set(true);
        }
        let attempt = async |node| {
            let result = attempt(node).await;
            if matches!(result, Err(Failure::Unknown(_))) {
                self.has_late_request.set(true);
            }
            result
        };
        self.session.retry(target, attempt).await
    }

    /// Returns whether a copy of the request will be sent later.
    fn repeat_sometimes<T>(
        &self,
        target: Target,
        attempt: impl AsyncFn(usize) -> Result<T, Failure> + 'static,
    ) -> bool {
        let mut random = self.session.random.borrow_mut();
        if !random.one_in(REPEATED_ONE_IN) {
            return false;
        }
        // Short delays race with the end of the transaction, and long ones with the next transactions.
        let delay_ms_max = if random.one_in(2) { REPEAT_DELAY_MS_MAX } else { REPEAT_DELAY_MS_MAX / 8 };
        let (delay, session) = (random.ms(0..delay_ms_max), self.session.clone());
        spawn_local(async move {
            sleep(delay).await;
            // Nobody waits for the response.
            let _ = attempt(session.node(target)).await;
        });
        true
    }

    fn topic(&self, account: PartitionKey) -> &str {
        self.session.clients.account_topic(account)
    }
}
