//! Check-back with librdkafka. [`duolog_checker::history::check_back`] describes the workload.

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use duolog_checker::check::check_back::is_drained;
use duolog_checker::database::Database;
use duolog_checker::decisions::{decided, percent};
use duolog_checker::history::check_back::{CheckBackEvent, PLAIN_PRODUCER, prepared_value};
use duolog_checker::history::messages::End;
use duolog_checker::history::{Event, Value};
use duolog_record::check_back::{
    CHECK_ID_HEADER, CHECK_PARTITION_HEADER, COMMIT_HEADER, PREPARE_HEADER, ROLLBACK_HEADER,
};
use rdkafka::Message;
use rdkafka::message::BorrowedMessage;

use super::messages::kafka::read_all;
use super::rounds::{self, Producer};
use super::{Shared, Stop, Threads, topics};

pub(super) const TOPIC: &str = "chaos-orders";
pub(super) const CHECK_TOPIC: &str = "chaos-order-checks";
const PARTITIONS: i32 = 2;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const ROUND_PREPARES: u64 = 6;
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// The running clients.
pub struct CheckBack {
    shared: Arc<Shared>,
    application: Threads,
    /// The checker and the reader.
    others: Threads,
}

impl CheckBack {
    pub fn create_topics(shared: &Shared) -> Result<()> {
        let check_topic = shared.prefixed(CHECK_TOPIC);
        topics::create_durable(shared, &check_topic, 1, &[])?;
        let interval_ms = shared.load.timeout(CHECK_INTERVAL).as_millis().to_string();
        let configs = [("duolog.check.topic", check_topic.as_str()), ("duolog.check.interval.ms", &interval_ms)];
        topics::create_durable(shared, &shared.prefixed(TOPIC), PARTITIONS, &configs)
    }

    pub fn start(shared: &Arc<Shared>) -> Self {
        record(shared, CheckBackEvent::Started);
        let (mut application, mut others) = (Threads::default(), Threads::default());
        let [of_application, of_checker, of_reader] = [shared; 3].map(Arc::clone);
        let [written, checked] = [&Arc::new(Database::default()); 2].map(Arc::clone);
        application.spawn("application".into(), move |stop| transact(&of_application, &written, stop));
        others.spawn("checker".into(), move |stop| respond_to_checks(&of_checker, &checked, stop));
        others.spawn("reader of orders".into(), move |stop| read(&of_reader, stop));
        Self { shared: Arc::clone(shared), application, others }
    }

    /// Stops the clients once every transaction has its outcome. Call it after the faults.
    pub fn finish(self) -> Result<()> {
        let application = self.application.join();
        rounds::drain(&self.shared, is_drained);
        self.others.join().and(application)
    }
}

/// The verdicts of a round share their batches with the prepares of the next one, and with an ordinary record.
fn transact(shared: &Shared, database: &Database, stop: &Stop) -> Result<()> {
    let producer = Producer::connect(shared, &shared.prefixed(TOPIC))?;
    let partition = |number: u64| (number % PARTITIONS as u64) as i32;
    for round in (0_u64..).take_while(|_| !stop.is_requested()) {
        let value = Value::Sent { producer: PLAIN_PRODUCER, sequence: round };
        let plain = producer.send(partition(round), &value.payload(), None)?;
        let ids = round * ROUND_PREPARES..(round + 1) * ROUND_PREPARES;
        let prepare = |id| producer.send(partition(id), &prepared_value(id).payload(), Some((PREPARE_HEADER, id)));
        let prepares = ids.clone().map(prepare).collect::<Result<Vec<_>>>()?;
        sleep(shared.load.interval(ROUND_INTERVAL));
        if plain.wait().is_some() {
            record(shared, CheckBackEvent::Sent { value });
        }
        for id in ids.zip(prepares).filter_map(|(id, sent)| sent.wait().and(Some(id))) {
            record(shared, CheckBackEvent::Prepared { time_ms: shared.recorder.now_ms(), id });
            let (end, crashes) = decided(prepared_value(id));
            if crashes && percent(prepared_value(id), "before the commit") < 50 {
                continue;
            }
            let end = database.insert(&shared.recorder, id, end);
            if !crashes {
                send_verdict(&producer, partition(id), id, end)?;
            }
        }
    }
    Ok(())
}

fn respond_to_checks(shared: &Shared, database: &Database, stop: &Stop) -> Result<()> {
    let producer = Producer::connect(shared, &shared.prefixed(TOPIC))?;
    rounds::follow(shared, &shared.prefixed(CHECK_TOPIC), 1, stop, |check| {
        let header = |key: &str| rounds::header(check, key).with_context(|| format!("a check lacks the header {key}"));
        let id = header(CHECK_ID_HEADER)?.parse()?;
        send_verdict(&producer, header(CHECK_PARTITION_HEADER)?.parse()?, id, database.check(&shared.recorder, id))
    })
}

/// A check makes up for a verdict that is lost.
fn send_verdict(producer: &Producer, partition: i32, id: u64, end: End) -> Result<()> {
    let key = if end == End::Commit { COMMIT_HEADER } else { ROLLBACK_HEADER };
    producer.send(partition, &[], Some((key, id))).map(drop)
}

fn read(shared: &Shared, stop: &Stop) -> Result<()> {
    rounds::follow(shared, &shared.prefixed(TOPIC), PARTITIONS, stop, |message| {
        record_read(shared, message);
        Ok(())
    })
}

/// Reads the topic from the start to the end.
pub fn read_back(shared: &Shared) -> Result<()> {
    read_all(shared, &shared.prefixed(TOPIC), PARTITIONS, |message| record_read(shared, message)).map(drop)
}

fn record_read(shared: &Shared, message: &BorrowedMessage<'_>) {
    let (time_ms, value) = (shared.recorder.now_ms(), Value::of_payload(message.payload().unwrap_or_default()));
    record(shared, CheckBackEvent::Read { time_ms, partition: message.partition(), offset: message.offset(), value });
}

fn record(shared: &Shared, event: CheckBackEvent) {
    shared.recorder.record(Event::CheckBack(event));
}
