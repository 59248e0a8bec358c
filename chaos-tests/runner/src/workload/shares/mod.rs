//! A share group with dead letters. [`duolog_checker::check::shares`] has the checks.

mod consumer;

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use duolog_checker::check::shares::is_drained;
use duolog_checker::history::shares::{ShareEvent, ShareRecord, group_configs};
use duolog_checker::history::{Event, Value};
use rdkafka::Message;

use super::rounds::{self, Producer};
use super::{Shared, Stop, Threads, topics};

/// The name of the topic and of the group.
pub(super) const NAME: &str = "chaos-jobs";
const PARTITIONS: i32 = 2;
const CONSUMERS_PER_PARTITION: i32 = 2;
const LOCK_DURATION: Duration = Duration::from_secs(2);
const ROUND_RECORDS: u64 = 10;
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// The running clients.
pub struct Shares {
    shared: Arc<Shared>,
    producer: Threads,
    /// The consumers and the reader of dead letters.
    others: Threads,
}

impl Shares {
    /// Creates the topics, and sets the group's configs with `alter_group`.
    pub fn create_topics(shared: &Shared, alter_group: impl FnOnce(&str, &[String]) -> Result<()>) -> Result<()> {
        topics::create_durable(
            shared,
            &dead_letter_topic(shared),
            1,
            &[("errors.deadletterqueue.group.enable", "true")],
        )?;
        let configs = group_configs(&dead_letter_topic(shared), lock_ms(shared))
            .into_iter()
            .map(|(key, value)| format!("{key}={value}"));
        alter_group(&shared.prefixed(NAME), &configs.collect::<Vec<_>>())?;
        // The topic comes last, so a node that knows it also knows the group's configs.
        topics::create_durable(shared, &shared.prefixed(NAME), PARTITIONS, &[])
    }

    pub fn start(shared: &Arc<Shared>) -> Self {
        record(shared, ShareEvent::Started);
        let (mut producer, mut others) = (Threads::default(), Threads::default());
        let [of_producer, of_reader] = [shared; 2].map(Arc::clone);
        producer.spawn("producer of jobs".into(), move |stop| produce(&of_producer, stop));
        others.spawn("reader of dead jobs".into(), move |stop| read_dead_letters(&of_reader, stop));
        for number in 0..PARTITIONS * CONSUMERS_PER_PARTITION {
            let (shared, load_end) = (Arc::clone(shared), producer.stop.clone());
            others.spawn(format!("share consumer {number}"), move |stop| {
                consumer::run(&shared, number % PARTITIONS, &load_end, stop);
                Ok(())
            });
        }
        Self { shared: Arc::clone(shared), producer, others }
    }

    /// Stops the clients once every record is settled. Call it after the faults.
    pub fn finish(self) -> Result<()> {
        let producer = self.producer.join();
        rounds::drain(&self.shared, is_drained);
        self.others.join().and(producer)
    }
}

/// Records the first deliveries of each partition. A new leader releases all records, so the earlier ones are settled.
pub fn read_first(shared: &Shared) -> Result<()> {
    (0..PARTITIONS).try_for_each(|partition| consumer::run_briefly(shared, partition))
}

/// By default, the broker accepts only a name that begins with `dlq.`.
pub(super) fn dead_letter_topic(shared: &Shared) -> String {
    format!("dlq.{}", shared.prefixed(NAME))
}

fn lock_ms(shared: &Shared) -> u64 {
    shared.load.timeout(LOCK_DURATION).as_millis() as u64
}

fn produce(shared: &Shared, stop: &Stop) -> Result<()> {
    let producer = Producer::connect(shared, &shared.prefixed(NAME))?;
    for round in (0_u64..).take_while(|_| !stop.is_requested()) {
        let partition = (round % PARTITIONS as u64) as i32;
        let values =
            (round * ROUND_RECORDS..(round + 1) * ROUND_RECORDS).map(|sequence| Value::Sent { producer: 0, sequence });
        let sent =
            values.clone().map(|value| producer.send(partition, &value.payload(), None)).collect::<Result<Vec<_>>>()?;
        for (value, sent) in values.zip(sent) {
            if let Some(offset) = sent.wait().filter(|offset| *offset >= 0) {
                record(shared, ShareEvent::Sent(ShareRecord { partition, offset, value }));
            }
        }
        sleep(shared.load.interval(ROUND_INTERVAL));
    }
    Ok(())
}

fn read_dead_letters(shared: &Shared, stop: &Stop) -> Result<()> {
    rounds::follow(shared, &dead_letter_topic(shared), 1, stop, |letter| {
        let value = Value::of_payload(letter.payload().unwrap_or_default());
        let event = ShareEvent::of_dead_letter(value, |key| rounds::header(letter, key));
        record(shared, event.context("a dead letter lacks a header")?);
        Ok(())
    })
}

fn record(shared: &Shared, event: ShareEvent) {
    shared.recorder.record(Event::Share(event));
}
