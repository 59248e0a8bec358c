//! The RocketMQ clients of a run. They use separate topics from the Kafka clients.
//!
//! ```text
//!   Load ────────────────────▶ Drain ─────────────────────▶ Over
//!   producers, consumers,      consumers and checks go on,   all stop
//!   acks withheld on purpose   until nothing is outstanding
//! ```
//!
//! All clients are tasks on one thread. Each request is recorded as successful, rejected or unknown.

mod client;
pub mod codec;
mod consumer;
mod dead_letters;
mod delayed;
pub(super) mod kafka;
mod ordered;
mod plain;
mod remoting;
mod send;
pub mod topics;
mod transactions;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use duolog_checker::history::Event;
use duolog_checker::history::messages::{Kind, MessageEvent, MessageTopic};
use duolog_checker::ledger::Ledger;
use duolog_checker::recorder::wait_until;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::{Shared, Threads};
pub use remoting::Brokers;

/// The longest time without progress after the faults. A half message is checked every 30 s, so a check lost in the
/// last fault delays it by that much. The total time has a separate limit, because a long run on few cores leaves a
/// large backlog.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);
/// The limit for the entire drain phase.
const DRAIN_LIMIT: Duration = Duration::from_secs(900);
/// Longer than any invisible time, so no redelivery follows this much idle time.
const SILENCE: Duration = Duration::from_secs(8);
/// The time for producers to learn the outcomes of their last messages after the load.
const PRODUCERS_LIMIT: Duration = Duration::from_secs(45);

const CONSUMERS_PER_TOPIC: usize = 2;
/// Clients that respond to transaction checks. A single one would be saturated by repeated checks while nodes are down.
const CHECK_RESPONDERS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Load,
    Drain,
    Over,
}

/// State shared by all tasks.
struct Context {
    shared: Arc<Shared>,
    /// The nodes' ports for RocketMQ.
    ports: Vec<u16>,
    brokers: Brokers,
    ledger: Ledger,
    phase: watch::Receiver<Phase>,
    next_number: AtomicU64,
}

impl Context {
    fn now_ms(&self) -> u64 {
        self.shared.recorder.now_ms()
    }

    fn record(&self, event: MessageEvent) {
        self.shared.recorder.record(Event::Message(event));
    }

    fn topic(&self, topic: u16) -> &MessageTopic {
        &self.shared.message_topics[usize::from(topic)]
    }

    fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Returns a number that is unique in the run.
    fn number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }
}

/// The running RocketMQ clients.
pub struct Messages {
    context: Arc<Context>,
    phase: watch::Sender<Phase>,
    thread: JoinHandle<()>,
    producers_ended: std::sync::mpsc::Receiver<()>,
    /// Kafka readers of the topics with half or delayed messages.
    readers: Threads,
}

impl Messages {
    pub fn start(shared: &Arc<Shared>, ports: Vec<u16>, brokers: Brokers) -> Result<Messages> {
        let (phase, watched) = watch::channel(Phase::Load);
        let context = Arc::new(Context {
            shared: Arc::clone(shared),
            ports,
            brokers,
            ledger: Ledger::new(),
            phase: watched,
            next_number: AtomicU64::new(0),
        });
        let (ended, producers_ended) = std::sync::mpsc::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let of_thread = Arc::clone(&context);
        let thread = std::thread::spawn(move || runtime.block_on(run(of_thread, ended)));
        let mut readers = Threads::default();
        for (topic, of_topic) in (0..).zip(&shared.message_topics) {
            if matches!(of_topic.kind, Kind::Delay | Kind::Transaction) {
                let shared = Arc::clone(shared);
                let name = format!("Kafka reader of {}", of_topic.name);
                readers.spawn(name, move |stop| kafka::follow(&shared, topic, stop));
            }
        }
        Ok(Messages { context, phase, thread, producers_ended, readers })
    }

    /// Stops the producers. Consumers acknowledge every message from now on.
    pub fn end_load(&self) {
        // The thread has a receiver as long as it runs.
        let _ = self.phase.send(Phase::Drain);
    }

    /// Waits until nothing is outstanding and stops the clients. Call it after [`Messages::end_load`], with all nodes
    /// up.
    pub fn drain(self) -> Result<()> {
        let Messages { context, phase, thread, producers_ended, readers } = self;
        producers_ended.recv_timeout(PRODUCERS_LIMIT).context("the RocketMQ producers did not stop")?;
        let begin = Instant::now();
        wait_until(DRAIN_LIMIT, || {
            let is_paid = context.ledger.silence() >= SILENCE && context.ledger.try_close();
            is_paid || (context.ledger.stands_still() >= STANDSTILL_MAX && begin.elapsed() >= STANDSTILL_MAX)
        });
        let waited_ms = begin.elapsed().as_millis() as u64;
        let owed = context.ledger.owed();
        context.record(MessageEvent::Drained { waited_ms, owed });
        let _ = phase.send(Phase::Over);
        thread.join().map_err(|_| anyhow!("the RocketMQ clients panicked"))?;
        readers.join()
    }
}

/// Performs the final read of all topics with a Kafka client.
pub fn read_back(shared: &Shared) -> Result<()> {
    (0..shared.message_topics.len() as u16).try_for_each(|topic| kafka::read_back(shared, topic))
}

async fn run(context: Arc<Context>, producers_ended: std::sync::mpsc::Sender<()>) {
    let (checks, requested) = mpsc::unbounded_channel();
    let (mut producers, mut others) = (JoinSet::new(), JoinSet::new());
    for (topic, of_topic) in (0..).zip(&context.shared.message_topics) {
        match of_topic.kind {
            Kind::Normal | Kind::Letters | Kind::Filtered => plain::spawn(&context, topic, &mut producers),
            Kind::Fifo => ordered::spawn(&context, topic, &mut producers),
            Kind::Delay => delayed::spawn(&context, topic, &mut producers),
            Kind::Transaction => transactions::spawn(&context, topic, &checks, &mut producers),
            Kind::Remoting => {
                remoting::spawn(&context, topic, &mut producers, &mut others);
                continue;
            }
        }
        if of_topic.kind == Kind::Letters {
            others.spawn(dead_letters::read(Arc::clone(&context), topic));
        }
        for member in 0..CONSUMERS_PER_TOPIC {
            others.spawn(consumer::run(Arc::clone(&context), topic, member));
        }
        for member in 0..of_topic.broadcast_members {
            others.spawn(consumer::run_copies(Arc::clone(&context), topic, member));
        }
    }
    let requested = Arc::new(tokio::sync::Mutex::new(requested));
    for number in 0..CHECK_RESPONDERS {
        others.spawn(transactions::respond_to_checks(
            Arc::clone(&context),
            number,
            checks.clone(),
            Arc::clone(&requested),
        ));
    }
    drop(checks);
    while producers.join_next().await.is_some() {}
    // The receiver is gone if the run has failed.
    let _ = producers_ended.send(());
    let mut phase = context.phase.clone();
    let _ = phase.wait_for(|phase| *phase == Phase::Over).await;
    while others.join_next().await.is_some() {}
}
