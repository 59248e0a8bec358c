//! A consume-transform-produce loop that also aborts, abandons and fences its transactions.
//!
//! After any error it starts a new producer, which ends the transaction one way or the other. It reads its position from
//! the committed offset before each transaction.

use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::transactions::{Posting, TransactionEvent};
use duolog_checker::recorder::wait_until;
use duolog_types::SplitMix64;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};

use super::{INPUT_TOPIC, WORKERS, account_topic, input_group, record};
use crate::client;
use crate::load::Load;
use crate::workload::{Shared, Stop};

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);
/// librdkafka requires it to exceed the socket timeout.
const TRANSACTION_TIMEOUT_EMULATED: Duration = Duration::from_secs(21);
/// The time limit of one call of the transactional API.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// The time limit for a commit after the faults.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);
const INPUTS_MAX: i64 = 5;

type Kafka = ThreadedProducer<DefaultProducerContext>;

/// How a transaction is meant to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Commit,
    Abort,
    /// The commit is requested after the timeout.
    Timeout,
    /// A new producer takes the transactional id, and the old one continues.
    Zombie,
    /// The producer disappears.
    Abandon,
}

struct Worker<'a> {
    shared: &'a Shared,
    number: u32,
    consumer: BaseConsumer,
    producer: Option<Kafka>,
    /// The offset after the last input that the consumer has received.
    input_end: i64,
    next_transaction: u64,
}

pub fn run(shared: &Shared, number: u32, stop: &Stop) -> Result<()> {
    let consumer = consumer(shared, number)?;
    consumer.assign(&input(shared, number, Offset::Offset(0))?)?;
    let mut worker = Worker { shared, number, consumer, producer: None, input_end: 0, next_transaction: number.into() };
    let mut random = SplitMix64(number.into());
    while !stop.is_requested() {
        let ending = match random.next_u64() % 100 {
            0 => Ending::Timeout,
            1..4 => Ending::Zombie,
            4..20 => Ending::Abort,
            _ => Ending::Commit,
        };
        worker.transact(ending);
        sleep(shared.load.interval(PAUSE));
    }
    let has_recovered = wait_until(RECOVERY_LIMIT, || worker.transact(Ending::Commit).is_some());
    record(shared, TransactionEvent::WorkerEnded { worker: number, has_recovered });
    // Only the timeout can end this one.
    worker.transact(Ending::Abandon);
    Ok(())
}

pub fn record_final_offset(shared: &Shared, worker: u32) -> Result<()> {
    let consumer = consumer(shared, worker)?;
    wait_until(RECOVERY_LIMIT, || {
        let offset = committed_offset(shared, &consumer, worker);
        offset.map(|offset| record(shared, TransactionEvent::FinalOffset { worker, offset })).is_some()
    });
    Ok(())
}

impl Worker<'_> {
    /// Runs one transaction. `None` if it failed; the producer is then dropped.
    fn transact(&mut self, ending: Ending) -> Option<()> {
        let producer = self.producer.take().or_else(|| self.start_producer())?;
        let inputs = self.consume()?;
        let (shared, transaction) = (self.shared, self.next_transaction);
        self.next_transaction += u64::from(WORKERS);
        let now_ms = || shared.recorder.now_ms();
        let accounts: Vec<_> = shared.partition_keys().collect();
        let postings = Posting::of_transaction(transaction, self.number, inputs.clone(), &accounts);
        record(shared, TransactionEvent::Began { time_ms: now_ms(), transaction, postings: postings.clone() });
        producer.begin_transaction().ok()?;
        let (first, rest) = postings.split_at(postings.len() / 2);
        self.send(&producer, first)?;
        if ending == Ending::Zombie {
            producer.flush(CALL_LIMIT).ok()?;
            self.producer = Some(self.start_producer()?);
            record(shared, TransactionEvent::Fenced { time_ms: now_ms(), transaction });
        }
        self.send(&producer, rest)?;
        if !inputs.is_empty() {
            let offsets = input(self.shared, self.number, Offset::Offset(inputs.end)).ok()?;
            producer.send_offsets_to_transaction(&offsets, &self.consumer.group_metadata()?, CALL_LIMIT).ok()?;
        }
        // An abort would discard the records that are still in the client.
        producer.flush(CALL_LIMIT).ok()?;
        match ending {
            Ending::Abandon => return Some(()),
            Ending::Abort => {
                producer.abort_transaction(CALL_LIMIT).ok()?;
                record(shared, TransactionEvent::Aborted { time_ms: now_ms(), transaction });
            }
            Ending::Commit | Ending::Timeout | Ending::Zombie => {
                if ending == Ending::Timeout {
                    sleep(self.timeout() + Duration::from_secs(1));
                }
                record(shared, TransactionEvent::Committing { time_ms: now_ms(), transaction });
                producer.commit_transaction(CALL_LIMIT).ok()?;
                record(shared, TransactionEvent::Committed { time_ms: now_ms(), transaction });
            }
        }
        self.producer.get_or_insert(producer);
        Some(())
    }

    fn timeout(&self) -> Duration {
        if self.shared.load == Load::Emulated { TRANSACTION_TIMEOUT_EMULATED } else { TRANSACTION_TIMEOUT }
    }

    fn start_producer(&self) -> Option<Kafka> {
        let timeout_ms = self.timeout().as_millis().to_string();
        let mut config = client::producer(&self.shared.bootstrap);
        config
            .set("transactional.id", format!("{}chaos-worker-{}", self.shared.prefix, self.number))
            .set("transaction.timeout.ms", &timeout_ms)
            // It must not exceed the transaction timeout.
            .set("message.timeout.ms", &timeout_ms)
            // In librdkafka 2.16, `send_offsets_to_transaction` can ignore its timeout, and block until a connection closes.
            .set("connections.max.idle.ms", CALL_LIMIT.as_millis().to_string());
        let producer: Kafka = config.create().expect("valid settings");
        producer.init_transactions(CALL_LIMIT).ok()?;
        Some(producer)
    }

    /// The next inputs after the committed offset. There may be none.
    fn consume(&mut self) -> Option<Range<i64>> {
        let start = committed_offset(self.shared, &self.consumer, self.number)?;
        let deadline = Instant::now() + PAUSE;
        while self.input_end < start + INPUTS_MAX && Instant::now() < deadline {
            if let Some(Ok(message)) = self.consumer.poll(PAUSE) {
                self.input_end = message.offset() + 1;
            }
        }
        Some(start..self.input_end.min(start + INPUTS_MAX))
    }

    fn send(&self, producer: &Kafka, postings: &[Posting]) -> Option<()> {
        for posting in postings {
            let (topic, payload) = (account_topic(self.shared, posting.account.topic), posting.payload());
            let record = BaseRecord::<(), _>::to(&topic).partition(posting.account.partition).payload(&payload);
            producer.send(record).ok()?;
        }
        Some(())
    }
}

fn consumer(shared: &Shared, worker: u32) -> Result<BaseConsumer> {
    let mut config = client::reader(&shared.bootstrap);
    // With this isolation level, offset queries wait for pending offsets (KIP-447).
    config.set("isolation.level", "read_committed").set("group.id", input_group(shared, worker));
    Ok(config.create()?)
}

fn input(shared: &Shared, worker: u32, offset: Offset) -> Result<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(&shared.prefixed(INPUT_TOPIC), worker as i32, offset)?;
    Ok(list)
}

/// The stable committed offset, or 0 if there is none. `None` if the query failed.
fn committed_offset(shared: &Shared, consumer: &BaseConsumer, worker: u32) -> Option<i64> {
    let found = consumer.committed_offsets(input(shared, worker, Offset::Invalid).ok()?, CALL_LIMIT).ok()?;
    let partition = found.find_partition(&shared.prefixed(INPUT_TOPIC), worker as i32)?;
    partition.error().ok()?;
    Some(if let Offset::Offset(offset) = partition.offset() { offset } else { 0 })
}
