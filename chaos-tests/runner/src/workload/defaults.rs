//! librdkafka clients with default settings, on a topic of their own. They record only how long they wait.
//!
//! A producer and a group consumer run throughout. New ones start again and again, so some start during a fault.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use duolog_checker::check::availability::{LIMIT_MS, Waits};
use duolog_checker::history::{DefaultClient, Event};
use duolog_checker::recorder::{Recorder, wait_until};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientContext, Message};

use super::{Shared, Stop, Threads, topics};
use crate::client;

/// The names of the groups start with it too.
pub const TOPIC: &str = "chaos-defaults";
/// Enough for one in every data group of a new cluster.
const PARTITIONS: usize = 4;
const POLL: Duration = Duration::from_millis(20);
/// Between two waits of a client, and between two new clients.
const PAUSE: Duration = Duration::from_millis(500);
const NEW_CLIENT_PAUSE: Duration = Duration::from_secs(2);
/// Within this time, every client begins a wait and either ends it or exceeds the checker's limit.
pub const VERDICT_TIME: Duration = Duration::from_millis(LIMIT_MS + 1_000).saturating_add(NEW_CLIENT_PAUSE);
/// A synchronous commit and the closing of a consumer have no timeout. This limit exceeds a request's and the session's timeouts together.
const STOP_LIMIT: Duration = Duration::from_secs(120);
/// After a longer wait, the history gets the last lines of the consumer's debug log.
const LOGGED_WAIT_MS: u64 = 5_000;
const LOG_LINES_MAX: usize = 2_000;

/// The running clients.
pub struct Defaults {
    shared: Arc<Shared>,
    threads: Threads,
}

impl Defaults {
    pub fn create_topic(shared: &Shared) -> Result<()> {
        topics::create_durable(shared, &shared.prefixed(TOPIC), PARTITIONS as i32, &[])
    }

    /// Returns when the consumer has joined its group, or has exceeded the checker's limit. librdkafka 2.16 sends the metadata
    /// request of a join to one node only, and waits for that node if it dies. On a slow machine, the first fault would meet it.
    pub fn start(shared: &Arc<Shared>) -> Self {
        let (acked_offsets, has_joined) = (Arc::default(), Arc::<AtomicBool>::default());
        let mut threads = Threads::default();
        for (kind, run) in [
            (DefaultClient::Producer, Client::run_producer as fn(&Client) -> Result<()>),
            (DefaultClient::Consumer, Client::run_consumer),
            (DefaultClient::NewProducer, Client::run_new_producers),
            (DefaultClient::NewConsumer, Client::run_new_consumers),
        ] {
            let client = Client {
                shared: Arc::clone(shared),
                topic: shared.prefixed(TOPIC),
                acked_offsets: Arc::clone(&acked_offsets),
                has_joined: Arc::clone(&has_joined),
                stop: threads.stop.clone(),
            };
            threads.spawn(format!("the {} with default settings", kind.as_str()), move |_| run(&client));
        }
        wait_until(VERDICT_TIME, || has_joined.load(Ordering::Relaxed));
        Self { shared: Arc::clone(shared), threads }
    }

    /// Lets the waits in progress end or exceed the limit, and stops the clients.
    pub fn finish(self) -> Result<()> {
        let recorder = &self.shared.recorder;
        let end_ms = recorder.now_ms();
        let mut watch = WaitWatch::default();
        wait_until(VERDICT_TIME, || !watch.update(recorder).has_older_than(end_ms));
        self.threads.join_within(STOP_LIMIT)
    }
}

/// The waits of a run in progress.
#[derive(Default)]
pub struct WaitWatch {
    waits: Waits,
    event_count: usize,
}

impl WaitWatch {
    pub fn update(&mut self, recorder: &Recorder) -> &Waits {
        recorder.with_events(self.event_count, |events| {
            self.event_count += events.len();
            for event in events {
                self.waits.observe(event);
            }
        });
        &self.waits
    }
}

struct Client {
    shared: Arc<Shared>,
    topic: String,
    /// The highest offset that any producer has had acknowledged, by partition.
    acked_offsets: Arc<[AtomicI64; PARTITIONS]>,
    /// Whether the consumer that runs throughout has received its first records.
    has_joined: Arc<AtomicBool>,
    stop: Stop,
}

impl Client {
    fn run_producer(&self) -> Result<()> {
        let producer = self.producer()?;
        self.repeat(PAUSE, || self.produce(DefaultClient::Producer, &producer))
    }

    fn run_consumer(&self) -> Result<()> {
        let mut member = self.member("group")?;
        self.repeat(PAUSE, || {
            self.receive(DefaultClient::Consumer, &mut member)?;
            self.has_joined.store(true, Ordering::Relaxed);
            self.wait(DefaultClient::CommittingConsumer, || {
                // With NoOffset, an earlier commit has left nothing to do.
                match member.consumer.commit_consumer_state(CommitMode::Sync) {
                    Ok(()) | Err(KafkaError::ConsumerCommit(RDKafkaErrorCode::NoOffset)) => Ok(true),
                    Err(_) => member.poll().map(|()| false),
                }
            })
        })
    }

    fn run_new_producers(&self) -> Result<()> {
        self.repeat(NEW_CLIENT_PAUSE, || self.produce(DefaultClient::NewProducer, &self.producer()?))
    }

    fn run_new_consumers(&self) -> Result<()> {
        self.repeat(NEW_CLIENT_PAUSE, || {
            // In a used group, it would wait out the session of a member whose LeaveGroup was lost.
            let mut member = self.member(&format!("group-{}", self.shared.recorder.now_ms()))?;
            self.receive(DefaultClient::NewConsumer, &mut member)
        })
    }

    fn repeat(&self, pause: Duration, mut round: impl FnMut() -> Result<()>) -> Result<()> {
        while !wait_until(pause, || self.stop.is_requested()) {
            round()?;
        }
        Ok(())
    }

    fn producer(&self) -> Result<BaseProducer<Reports>> {
        Ok(client::defaults(&self.shared.bootstrap).create_with_context(Reports::default())?)
    }

    fn member(&self, group: &str) -> Result<Member> {
        let mut config = client::default_member(&self.shared.bootstrap, &format!("{}-{group}", self.topic));
        config.set("debug", "broker,cgrp,metadata,topic").set_log_level(RDKafkaLogLevel::Debug);
        let log = DebugLog { recorder: Arc::clone(&self.shared.recorder), lines: Mutex::default() };
        let consumer = config.create_with_context(log)?;
        Ok(Member { consumer, pending_topic: Some(self.topic.clone()), offsets: [None; PARTITIONS] })
    }

    /// Waits until every partition has acknowledged a record. A record that fails is sent again.
    fn produce(&self, client: DefaultClient, producer: &BaseProducer<Reports>) -> Result<()> {
        let mut unsent = Vec::from_iter(0..PARTITIONS);
        let mut acked_count = 0;
        self.wait(client, || {
            for partition in unsent.drain(..) {
                let record = BaseRecord::<(), _>::to(&self.topic).partition(partition as i32).payload("default");
                producer.send(record).map_err(|(error, _)| error)?;
            }
            // A poll with a timeout spins during its last millisecond.
            std::thread::sleep(POLL);
            (0..PARTITIONS).for_each(|_| producer.poll(Duration::ZERO));
            for (partition, offset) in producer.context().take() {
                if let Some(offset) = offset {
                    self.acked_offsets[partition].fetch_max(offset, Ordering::Relaxed);
                    acked_count += 1;
                } else {
                    unsent.push(partition);
                }
            }
            Ok(acked_count == PARTITIONS)
        })
    }

    /// Waits until the consumer has received what is acknowledged by now.
    fn receive(&self, client: DefaultClient, member: &mut Member) -> Result<()> {
        let recorder = &self.shared.recorder;
        let begin_ms = recorder.now_ms();
        let targets = self.acked_offsets.each_ref().map(|offset| Some(offset.load(Ordering::Relaxed)));
        self.wait(client, || {
            member.poll()?;
            Ok(member.offsets.iter().zip(&targets).all(|(offset, target)| offset >= target))
        })?;
        if recorder.now_ms() - begin_ms > LOGGED_WAIT_MS {
            recorder.record(Event::ClientLog { client, lines: member.consumer.context().take() });
        }
        Ok(())
    }

    /// Records one wait, which lasts until `step` returns true or the run ends.
    fn wait(&self, client: DefaultClient, mut step: impl FnMut() -> Result<bool>) -> Result<()> {
        let recorder = &self.shared.recorder;
        recorder.record(Event::WaitBegan { time_ms: recorder.now_ms(), client });
        while !self.stop.is_requested() && !step()? {}
        recorder.record(Event::WaitEnded { time_ms: recorder.now_ms(), client });
        Ok(())
    }
}

/// A consumer in a group.
struct Member {
    consumer: BaseConsumer<DebugLog>,
    /// The topic, until the consumer has subscribed to it.
    pending_topic: Option<String>,
    /// The last received offset, by partition.
    offsets: [Option<i64>; PARTITIONS],
}

impl Member {
    /// Subscribes once the consumer knows the cluster. Even with its own mock broker, librdkafka 2.16 can lose its request for the
    /// metadata of an earlier subscription, and then waits for five minutes.
    fn poll(&mut self) -> Result<()> {
        let knows_cluster = |_: &mut String| self.consumer.client().fetch_cluster_id(POLL).is_some();
        if let Some(topic) = self.pending_topic.take_if(knows_cluster) {
            self.consumer.subscribe(&[&topic])?;
        }
        // An application only logs the errors.
        if let Some(Ok(record)) = self.consumer.poll(POLL) {
            self.offsets[record.partition() as usize] = Some(record.offset());
        }
        Ok(())
    }
}

/// The last lines that a consumer has logged. A line has the time of the poll that delivered it.
struct DebugLog {
    recorder: Arc<Recorder>,
    lines: Mutex<VecDeque<String>>,
}

impl DebugLog {
    fn take(&self) -> Vec<String> {
        self.lines.lock().expect("one thread uses a consumer").drain(..).collect()
    }
}

impl ClientContext for DebugLog {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        let mut lines = self.lines.lock().expect("one thread uses a consumer");
        if lines.len() == LOG_LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(format!("{} {facility} {message}", self.recorder.now_ms()));
    }
}

impl ConsumerContext for DebugLog {}

/// The partition of each delivery report, and the offset unless the record has failed.
#[derive(Default)]
struct Reports(Mutex<Vec<(usize, Option<i64>)>>);

impl Reports {
    fn take(&self) -> Vec<(usize, Option<i64>)> {
        std::mem::take(&mut self.0.lock().expect("one thread uses a producer"))
    }
}

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let (Ok(record) | Err((_, record))) = result;
        let report = (record.partition() as usize, result.is_ok().then(|| record.offset()));
        self.0.lock().expect("one thread uses a producer").push(report);
    }
}
