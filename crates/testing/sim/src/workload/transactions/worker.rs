//! A consume-transform-produce loop whose transactions end in every possible way.
//!
//! After any failure it starts a new epoch, which ends the transaction one way or the other. It reads its position from
//! the committed offset before each transaction.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use duolog_checker::history::transactions::{Posting, TransactionEvent};
use duolog_record::BatchBuilder;
use duolog_simulator::Random;
use duolog_types::{ProducerIdentity, TimestampMs, TransactionOutcome, TransactionVersion};
use futures_util::future::try_join;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeTransactionsRequest;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::INPUT_TOPIC;
use super::producer::{Producer, Session, Target};
use crate::cluster::PAUSE;
use crate::cluster::kafka::{Failure, check, text};
use crate::workload::{Clients, Phase, RECOVERY};

/// With at most this many inputs, a partition has fewer than five batches in flight.
const INPUTS_MAX: u64 = 3;
/// The number of input records that a worker produces when it has consumed all.
const REFILL: u64 = 20;
/// A transaction uses only this many accounts, so that some get several batches.
const ACCOUNTS_PER_TRANSACTION: usize = 3;

/// How a transaction is meant to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Commit,
    Abort,
    /// The abort does not wait for the responses to the writes.
    EarlyAbort,
    /// The commit is requested at about the time of the timeout.
    Timeout,
    /// The commit is requested after an operator's abort.
    ForcedAbort,
    /// A new producer takes the transactional id, and the old one continues.
    Zombie,
    /// The producer disappears.
    Abandon,
}

struct Worker {
    session: Rc<Session>,
    random: Random,
    timeout: Duration,
    /// `None` if the next transaction needs a new epoch.
    producer: Option<Rc<Producer>>,
    /// The identity to bump. `None` starts a new producer.
    identity: Option<ProducerIdentity>,
}

pub async fn run(clients: Clients, number: u32, mut random: Random) {
    let session = Session {
        clients: clients.clone(),
        worker: number,
        random: RefCell::new(random.fork()),
        nodes: RefCell::default(),
    };
    let timeout = random.ms(1_000..3_000);
    let mut worker = Worker { session: Rc::new(session), random, timeout, producer: None, identity: None };
    while clients.phase.get() == Phase::Load {
        let ending = match worker.random.below(40) {
            0 => Ending::Timeout,
            1 => Ending::Abandon,
            2..4 => Ending::ForcedAbort,
            4..7 => Ending::Zombie,
            7..10 => Ending::EarlyAbort,
            10..15 => Ending::Abort,
            _ => Ending::Commit,
        };
        // Without a pause, the next transaction races with the markers.
        if worker.transact(ending).await.is_none() || worker.random.one_in(2) {
            clients.rest(worker.random.ms(20..120)).await;
        }
    }
    worker.finish().await;
}

impl Worker {
    /// Commits once more, and leaves a transaction that only its timeout can end.
    async fn finish(&mut self) {
        let (session, end) = (self.session.clone(), Instant::now() + RECOVERY);
        let (clients, worker) = (&session.clients, session.worker);
        let mut has_recovered = false;
        while !has_recovered && Instant::now() < end {
            sleep(PAUSE).await;
            has_recovered = self.transact(Ending::Commit).await.is_some();
        }
        clients.record_step(|_| TransactionEvent::WorkerEnded { worker, has_recovered });
        self.transact(Ending::Abandon).await;
        let end = Instant::now() + RECOVERY;
        while Instant::now() < end {
            if self.has_ended().await
                && let Some(offset) = self.committed_offset().await
            {
                return clients.record_step(|_| TransactionEvent::FinalOffset { worker, offset });
            }
            sleep(10 * PAUSE).await;
        }
        clients.report(format!("the last transaction of worker {worker} stays open"));
    }

    /// Runs one transaction. `None` if it failed.
    async fn transact(&mut self, ending: Ending) -> Option<()> {
        let producer = match self.producer.take().filter(|producer| !producer.has_late_request.get()) {
            Some(producer) => producer,
            None => self.start_epoch().await?,
        };
        let clients = self.session.clients.clone();
        let inputs = if self.random.one_in(4) { 0..0 } else { self.consume().await? };
        let offset = (!inputs.is_empty()).then_some(inputs.end);
        let (transaction, mut accounts) = (clients.number(), clients.accounts());
        while accounts.len() > ACCOUNTS_PER_TRANSACTION {
            accounts.swap_remove(self.random.below(accounts.len() as u64) as usize);
        }
        let postings = Posting::of_transaction(transaction, self.session.worker, inputs, &accounts);
        clients.record_step(|time_ms| TransactionEvent::Began { time_ms, transaction, postings: postings.clone() });
        producer.add(&postings, offset.is_some()).await.ok()?;
        match ending {
            Ending::Zombie => return self.fence(producer, transaction, postings, offset).await,
            Ending::EarlyAbort => {
                producer.has_late_request.set(true);
                spawn_local(write(producer.clone(), postings.clone(), offset));
                sleep(self.random.ms(0..60)).await;
            }
            _ => write(producer.clone(), postings.clone(), offset).await.ok()?,
        }
        match ending {
            Ending::Abandon => {
                self.identity = None;
                return Some(());
            }
            Ending::Timeout => sleep(self.timeout + self.random.ms(0..400)).await,
            // It does nothing if the first batch is not applied yet, so the commit may succeed.
            Ending::ForcedAbort => producer.force_abort(postings[0].account).await.ok()?,
            _ => {}
        }
        let identity = if matches!(ending, Ending::Abort | Ending::EarlyAbort) {
            let identity = producer.end(TransactionOutcome::Abort).await.ok()?;
            clients.record_step(|time_ms| TransactionEvent::Aborted { time_ms, transaction });
            identity
        } else {
            commit(&clients, &producer, transaction).await?
        };
        (self.identity, self.producer) = (Some(identity), Some(producer.next(identity)));
        Some(())
    }

    /// Starts a new producer in the middle of a transaction. The old one continues in the background.
    async fn fence(
        &mut self,
        zombie: Rc<Producer>,
        transaction: u64,
        mut postings: Vec<Posting>,
        offset: Option<i64>,
    ) -> Option<()> {
        let rest = postings.split_off(self.random.below(postings.len() as u64) as usize);
        zombie.produce(&postings).await.ok()?;
        self.identity = None;
        self.producer = Some(self.start_epoch().await?);
        let (clients, delay) = (self.session.clients.clone(), self.random.ms(0..200));
        clients.record_step(|time_ms| TransactionEvent::Fenced { time_ms, transaction });
        spawn_local(async move {
            sleep(delay).await;
            if zombie.produce(&rest).await.is_ok() {
                clients.report(format!("the fenced producer of transaction {transaction} added records"));
            }
            if let Some(offset) = offset
                && zombie.commit_offset(offset).await.is_ok()
            {
                clients.report(format!("the fenced producer of transaction {transaction} added an offset"));
            }
            commit(&clients, &zombie, transaction).await;
        });
        Some(())
    }

    /// InitProducerId. Each epoch that starts here chooses its transaction version.
    async fn start_epoch(&mut self) -> Option<Rc<Producer>> {
        let (id, timeout_ms, current) = (self.session.id(), self.timeout.as_millis() as i32, self.identity.take());
        let init = async |node| self.session.clients.cluster.init_transactions(node, &id, timeout_ms, current).await;
        let mut client = self.session.retry(Target::TransactionCoordinator, init).await.ok()?;
        self.identity = Some(client.identity);
        // Version 2 rarely needs a new InitProducerId, so its producers live longer.
        client.version = if self.random.one_in(3) { TransactionVersion::V2 } else { TransactionVersion::V1 };
        Some(Producer::new(self.session.clone(), client))
    }

    /// The next inputs after the committed offset. If there are none, it produces some for later.
    async fn consume(&mut self) -> Option<Range<i64>> {
        let start = self.committed_offset().await?;
        let (cluster, partition) = (&self.session.clients.cluster, self.session.worker as i32);
        let read = async |node| cluster.read_topic(node, INPUT_TOPIC, partition, start).await;
        let available = self.session.retry(Target::Input, read).await.ok()?.records.len() as u64;
        if available <= INPUTS_MAX {
            let mut builder = BatchBuilder::new();
            for _ in 0..REFILL {
                builder.push(TimestampMs(-1), None, Some(b"transfer")).expect("a small record");
            }
            let records = builder.build().expect("a small batch").into_bytes();
            // An input is identified by its offset, so a duplicate is just another input.
            let produce = async |node| cluster.produce(node, INPUT_TOPIC, partition, records.clone()).await;
            self.session.retry(Target::Input, produce).await.ok()?;
        }
        Some(start..start + available.min(1 + self.random.below(INPUTS_MAX)) as i64)
    }

    /// The stable committed offset, or 0 if there is none. `None` if the query failed.
    async fn committed_offset(&self) -> Option<i64> {
        let (cluster, group, partitions) =
            (&self.session.clients.cluster, self.session.group(), [self.session.worker as i32]);
        let fetch = async |node| cluster.committed_offsets(node, &group, INPUT_TOPIC, &partitions).await;
        Some(self.session.retry(Target::GroupCoordinator, fetch).await.ok()?[0].unwrap_or(0))
    }

    /// Whether the coordinator has completed the last transaction.
    async fn has_ended(&self) -> bool {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text(&self.session.id())]);
        let describe = async |node| {
            let found = self.session.clients.cluster.call(node, 0, &request).await?.transaction_states.remove(0);
            check(found.error_code).map(|()| found.transaction_state)
        };
        match self.session.retry(Target::TransactionCoordinator, describe).await {
            Ok(state) => matches!(state.as_str(), "Empty" | "CompleteCommit" | "CompleteAbort"),
            Err(failure) => failure == Failure::Final(ResponseError::TransactionalIdNotFound),
        }
    }
}

/// Sends the records and the offset at the same time.
async fn write(producer: Rc<Producer>, postings: Vec<Posting>, offset: Option<i64>) -> Result<(), Failure> {
    let commit_offset = async {
        match offset {
            Some(offset) => producer.commit_offset(offset).await,
            None => Ok(()),
        }
    };
    try_join(producer.produce(&postings), commit_offset).await.map(drop)
}

async fn commit(clients: &Clients, producer: &Producer, transaction: u64) -> Option<ProducerIdentity> {
    clients.record_step(|time_ms| TransactionEvent::Committing { time_ms, transaction });
    let identity = producer.end(TransactionOutcome::Commit).await.ok()?;
    clients.record_step(|time_ms| TransactionEvent::Committed { time_ms, transaction });
    Some(identity)
}
