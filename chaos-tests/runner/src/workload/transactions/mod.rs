//! Kafka transactions with librdkafka, which uses transaction version 1. [`duolog_checker::history::transactions`] describes the
//! workload.

mod readers;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use duolog_checker::history::transactions::TransactionEvent;
use duolog_checker::history::{Event, Sync, Topic};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};

use super::topics::{self, ConfigNames};
use super::{Shared, Stop, Threads};
use crate::client;

pub(super) const INPUT_TOPIC: &str = "chaos-input";
pub(super) const WORKERS: u32 = 3;
/// The interval between the input records of a worker.
const INPUT_INTERVAL: Duration = Duration::from_millis(100);

/// The running clients.
pub struct Transactions {
    shared: Arc<Shared>,
    workers: Threads,
    /// The input producer and the readers.
    others: Threads,
}

impl Transactions {
    /// Creates the input topic and one account topic per mode.
    pub fn create_topics(shared: &Shared, names: ConfigNames) -> Result<()> {
        let input = Topic {
            name: shared.prefixed(INPUT_TOPIC),
            replication: Sync::Sync,
            flush: Sync::Sync,
            partition_count: WORKERS as i32,
            has_group: true,
        };
        let accounts =
            (0..).zip(&shared.topics).map(|(topic, of)| Topic { name: account_topic(shared, topic), ..of.clone() });
        topics::create(&shared.bootstrap, &accounts.chain([input]).collect::<Vec<_>>(), names, &[], shared.with_bucket)
    }

    pub fn start(shared: &Arc<Shared>) -> Self {
        let (mut workers, mut others) = (Threads::default(), Threads::default());
        for worker in 0..WORKERS {
            let shared = Arc::clone(shared);
            workers.spawn(format!("transaction worker {worker}"), move |stop| worker::run(&shared, worker, stop));
        }
        let [of_input, of_reader, of_observer] = [shared; 3].map(Arc::clone);
        others.spawn("input producer".into(), move |stop| produce_input(&of_input, stop));
        others.spawn("committed reader".into(), move |stop| readers::follow(&of_reader, stop));
        others.spawn("stable offset observer".into(), move |stop| readers::observe(&of_observer, stop));
        Self { shared: Arc::clone(shared), workers, others }
    }

    /// Stops the clients and performs the final read. Call it after the faults.
    pub fn finish(self) -> Result<()> {
        let workers = self.workers.join();
        self.others.join()?;
        workers?;
        read_back(&self.shared)
    }
}

/// Reads the accounts and the offsets of the workers.
pub fn read_back(shared: &Shared) -> Result<()> {
    readers::read_back(shared)?;
    (0..WORKERS).try_for_each(|worker| worker::record_final_offset(shared, worker))
}

/// Workers identify an input by its offset, so a failed or repeated send does no harm.
fn produce_input(shared: &Shared, stop: &Stop) -> Result<()> {
    let producer: ThreadedProducer<DefaultProducerContext> =
        client::producer(&shared.bootstrap).set("enable.idempotence", "false").create()?;
    let topic = shared.prefixed(INPUT_TOPIC);
    while !stop.is_requested() {
        for partition in 0..WORKERS as i32 {
            let _ = producer.send(BaseRecord::<(), _>::to(&topic).partition(partition).payload("transfer"));
        }
        std::thread::sleep(shared.load.interval(INPUT_INTERVAL));
    }
    Ok(())
}

/// The account topic with the mode of one of the run's topics.
pub(super) fn account_topic(shared: &Shared, topic: u16) -> String {
    format!("{}-accounts", shared.name(topic))
}

pub(super) fn input_group(shared: &Shared, worker: u32) -> String {
    format!("{}chaos-input-group-{worker}", shared.prefix)
}

fn record(shared: &Shared, event: TransactionEvent) {
    shared.recorder.record(Event::Transaction(event));
}
