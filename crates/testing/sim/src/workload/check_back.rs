//! Check-back for Kafka producers. [`duolog_checker::history::check_back`] describes the workload.
//!
//! Batches mix prepares, verdicts and ordinary records. Some verdicts contradict an earlier one or have an unknown id.
//! Some prepares arrive again after their verdict.

use std::rc::Rc;

use duolog_checker::check::check_back::is_drained;
use duolog_checker::database::Database;
use duolog_checker::history::check_back::{CheckBackEvent, PLAIN_PRODUCER, prepared_value};
use duolog_checker::history::messages::End;
use duolog_checker::history::{Event, Value};
use duolog_record::check_back::{
    CHECK_ID_HEADER, CHECK_PARTITION_HEADER, COMMIT_HEADER, PREPARE_HEADER, ROLLBACK_HEADER,
};
use duolog_record::{BatchBuilder, Compression, RecordHeader};
use duolog_simulator::Random;
use duolog_types::{ProducerIdentity, TimestampMs};
use futures_util::future::join_all;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::extra::{Tail, eventually, header};
use super::{Clients, Phase, RECOVERY};
use crate::cluster::kafka::Failure;
use crate::cluster::{PAUSE, new_topic, value_of};
use crate::theme::Theme;

const TOPIC: &str = "orders";
const CHECK_TOPIC: &str = "order-checks";
const PARTITIONS: i32 = 2;

/// One record.
#[derive(Debug, Clone, Copy)]
enum Step {
    Plain(Value),
    Prepare(u64),
    Verdict(u64, End),
    /// A verdict that must have no effect.
    Stray(u64, End),
}

pub async fn run(clients: &Clients, mut random: Random) {
    let mode = if clients.theme == Theme::Power || random.one_in(2) { "sync/sync" } else { "sync/async" };
    let mut topic = clients.cluster.tier(new_topic(TOPIC, PARTITIONS, mode.to_owned(), None));
    topic.configs.push(("duolog.check.topic".to_owned(), Some(CHECK_TOPIC.to_owned())));
    topic.configs.push(("duolog.check.interval.ms".to_owned(), Some(random.within(100..700).to_string())));
    for topic in [new_topic(CHECK_TOPIC, 1, "sync/sync".to_owned(), None), topic] {
        if !eventually(async || clients.cluster.create_topic(topic.clone()).await).await {
            return clients.report(format!("cannot create {}", topic.name));
        }
    }
    record(clients, CheckBackEvent::Started);
    let database = Rc::new(Database::default());
    spawn_local(respond_to_checks(clients.clone(), database.clone(), random.fork()));
    for partition in 0..PARTITIONS {
        spawn_local(read(clients.clone(), partition));
    }
    let application =
        |partition| Application { clients, database: &database, random: random.fork(), partition, node: 0 };
    join_all((0..PARTITIONS).map(application).map(Application::run)).await;

    if !eventually(async || in_doubt(clients) == 0).await {
        clients.report(format!("{} records are in doubt {RECOVERY:?} after the load", in_doubt(clients)));
    }
    // The checker reports what is missing.
    eventually(async || clients.recorder.with_events(0, is_drained)).await;
}

fn in_doubt(clients: &Clients) -> u64 {
    let counts =
        clients.cluster.nodes.iter().filter_map(|node| node.inspect(|broker| broker.deferred().check_back_counts()));
    counts.flatten().map(|(_, counts)| counts.in_doubt + counts.parked).sum()
}

struct Application<'a> {
    clients: &'a Clients,
    database: &'a Database,
    random: Random,
    partition: i32,
    /// The presumed leader.
    node: usize,
}

impl Application<'_> {
    /// Runs one process after another.
    async fn run(mut self) {
        while self.clients.phase.get() == Phase::Load {
            let init = async |node| self.clients.cluster.init_producer(node).await;
            if let Ok(identity) = self.clients.cluster.retry_request(&mut self.node, init).await
                && let Err(Failure::Final(error)) = self.run_process(identity).await
            {
                self.clients.report(format!("{TOPIC}: a valid batch was refused: {error}"));
            }
            sleep(PAUSE).await;
        }
    }

    /// Runs until it crashes or gives up a batch. Each batch has the verdicts for the previous one.
    async fn run_process(&mut self, identity: ProducerIdentity) -> Result<(), Failure> {
        let (clients, mut steps, mut sequence) = (self.clients, Vec::new(), 0);
        while clients.phase.get() == Phase::Load && !self.random.one_in(10) {
            for _ in 0..self.random.within(1..4) {
                let step = match self.random.below(10) {
                    0 => Step::Stray(clients.number(), End::Commit),
                    1..3 => Step::Plain(Value::Sent { producer: PLAIN_PRODUCER, sequence: clients.number() }),
                    _ => Step::Prepare(clients.number()),
                };
                steps.insert(self.random.below(steps.len() as u64 + 1) as usize, step);
            }
            let builder = BatchBuilder::new()
                .producer(identity.id, identity.epoch, sequence)
                .compression(Compression::ALL[self.random.below(5) as usize]);
            send(clients, &mut self.node, self.partition, builder, &steps).await?;
            sequence += steps.len() as i32;
            // A check may overtake the transactions.
            let work_ms = if self.random.one_in(8) { 0..1_000 } else { 0..50 };
            sleep(self.random.ms(work_ms)).await;
            for step in std::mem::take(&mut steps) {
                steps.extend(self.follow(step).await);
            }
            clients.rest(self.random.ms(0..50)).await;
        }
        Ok(())
    }

    /// Continues after an acknowledged record. Returns the next record for its id.
    async fn follow(&mut self, step: Step) -> Option<Step> {
        let Self { clients, database, random, partition, node } = self;
        match step {
            Step::Plain(value) => record(clients, CheckBackEvent::Sent { value }),
            Step::Prepare(id) => {
                record(clients, CheckBackEvent::Prepared { time_ms: clients.recorder.now_ms(), id });
                let end = if random.one_in(4) { End::RollBack } else { End::Commit };
                return (!random.one_in(8)).then(|| Step::Verdict(id, database.insert(&clients.recorder, id, end)));
            }
            Step::Verdict(id, end) if random.one_in(4) => {
                if random.one_in(2) {
                    return Some(Step::Stray(id, if end == End::Commit { End::RollBack } else { End::Commit }));
                }
                // The late retry of a producer without idempotence must not publish the record again.
                let _ = send(clients, node, *partition, BatchBuilder::new(), &[Step::Prepare(id)]).await;
            }
            Step::Verdict(..) | Step::Stray(..) => {}
        }
        None
    }
}

/// The checker has no idempotence. It drops some checks, which the broker must repeat.
async fn respond_to_checks(clients: Clients, database: Rc<Database>, mut random: Random) {
    let (mut tail, mut nodes) = (Tail::new(CHECK_TOPIC, 0), [0; PARTITIONS as usize]);
    while let Some(checks) = tail.next(&clients).await {
        let mut verdicts: [Vec<Step>; PARTITIONS as usize] = Default::default();
        for check in checks.iter().filter(|_| clients.is_healed.get() || !random.one_in(6)) {
            let number =
                |key| header(check, key).and_then(|text| text.parse::<u64>().ok()).expect("a check has its headers");
            let id = number(CHECK_ID_HEADER);
            verdicts[number(CHECK_PARTITION_HEADER) as usize]
                .push(Step::Verdict(id, database.check(&clients.recorder, id)));
        }
        for (partition, steps) in verdicts.iter().enumerate().filter(|(_, steps)| !steps.is_empty()) {
            let _ = send(&clients, &mut nodes[partition], partition as i32, BatchBuilder::new(), steps).await;
        }
    }
}

async fn read(clients: Clients, partition: i32) {
    let mut tail = Tail::new(TOPIC, partition);
    while let Some(records) = tail.next(&clients).await {
        for (offset, value) in records.iter().map(|record| (record.offset.0, value_of(record))) {
            record(&clients, CheckBackEvent::Read { time_ms: clients.recorder.now_ms(), partition, offset, value });
        }
    }
}

async fn send(
    clients: &Clients,
    node: &mut usize,
    partition: i32,
    mut builder: BatchBuilder,
    steps: &[Step],
) -> Result<(), Failure> {
    for step in steps {
        let (header, value) = match *step {
            Step::Plain(value) => (None, Some(value)),
            Step::Prepare(id) => (Some((PREPARE_HEADER, id)), Some(prepared_value(id))),
            Step::Verdict(id, End::Commit) | Step::Stray(id, End::Commit) => (Some((COMMIT_HEADER, id)), None),
            Step::Verdict(id, End::RollBack) | Step::Stray(id, End::RollBack) => (Some((ROLLBACK_HEADER, id)), None),
        };
        let (header, payload) =
            (header.map(|(key, id)| RecordHeader::text(key, id.to_string())), value.map(Value::payload));
        builder
            .push_with_headers(TimestampMs(-1), None, payload.as_deref(), header.as_slice())
            .expect("a small record");
    }
    let records = builder.build().expect("a small batch").into_bytes();
    clients.cluster.retry_produce(node, TOPIC, partition, records).await.map(drop)
}

fn record(clients: &Clients, event: CheckBackEvent) {
    clients.recorder.record(Event::CheckBack(event));
}
