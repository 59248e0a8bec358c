//! The parameters of a run, and the state that its clients share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use duolog_checker::history::messages::{End, MessageEvent, MessageTopic};
use duolog_checker::history::{Event, Value};
use duolog_checker::ledger::{Ledger, Obligation};
use duolog_checker::recorder::Recorder;
use tokio::sync::watch;

use crate::access::Access;

/// The broker waits up to three seconds for a leader before it responds.
pub const CALL_LIMIT: Duration = Duration::from_secs(4);
/// The backoff before reopening a stream or retrying a request.
pub const PAUSE: Duration = Duration::from_millis(200);
pub const CONSUMERS_PER_TOPIC: usize = 2;

/// The cluster and the load of a run.
pub struct Setup {
    pub recorder: Arc<Recorder>,
    pub access: Access,
    /// Precedes the ids of gRPC clients, and the groups that `topics` does not name.
    pub prefix: String,
    /// Every node that the cluster may have during the run.
    pub nodes: Vec<Node>,
    /// Whether clients should try the node with this index now. It may be down.
    pub is_present: Box<dyn Fn(usize) -> bool + Send + Sync>,
    /// Only normal and remoting topics may have asynchronous replication.
    pub topics: Vec<MessageTopic>,
    /// The broker group of each partition of the remoting clients' topics, by topic name.
    pub remoting_groups: BTreeMap<String, Vec<u16>>,
    /// Divides the number of gRPC producers.
    pub producers_divisor: u32,
    /// Divides the rate of each producer.
    pub slowdown: u32,
    /// Multiplies the clients' timeouts, polling times and waits, for nodes that take seconds to respond.
    pub time_scale: u32,
    /// The invisible time that consumers request. The delays of messages are in proportion to it.
    pub invisible: Duration,
    /// The maximum error of a node's cluster time.
    pub skew: Duration,
}

/// Where clients reach a node, as `HOST:PORT`.
pub struct Node {
    pub grpc: String,
    /// The first port of the remoting protocol. Behind a load balancer, all nodes have the same.
    pub remoting: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Load,
    Drain,
    Over,
}

/// State shared by all tasks.
pub struct Context {
    pub setup: Setup,
    pub ledger: Ledger,
    phase: watch::Sender<Phase>,
    next_number: AtomicU64,
}

impl Context {
    pub fn new(setup: Setup) -> Self {
        Self { setup, ledger: Ledger::new(), phase: watch::Sender::new(Phase::Load), next_number: AtomicU64::new(0) }
    }

    pub fn now_ms(&self) -> u64 {
        self.setup.recorder.now_ms()
    }

    /// Applies [`Setup::time_scale`].
    pub fn scale(&self, duration: Duration) -> Duration {
        duration * self.setup.time_scale
    }

    pub fn record(&self, event: MessageEvent) {
        self.setup.recorder.record(Event::Message(event));
    }

    /// Records a violation that needs no other event as evidence.
    pub fn report(&self, topic: u16, text: String) {
        self.record(MessageEvent::WrongResponse { time_ms: self.now_ms(), topic, text });
    }

    pub fn topic(&self, topic: u16) -> &MessageTopic {
        &self.setup.topics[usize::from(topic)]
    }

    pub fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    pub fn enter(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    /// Waits for this phase or a later one.
    pub async fn reached(&self, phase: Phase) {
        self.phase.subscribe().wait_for(|current| *current >= phase).await.expect("the context has the sender");
    }

    /// Returns a number that is unique in the run.
    pub fn number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// The index of a node that is present. Consecutive turns select one node after another.
    pub fn node_at(&self, turn: usize) -> usize {
        let present: Vec<usize> = (0..self.setup.nodes.len()).filter(|node| (self.setup.is_present)(*node)).collect();
        present[turn % present.len()]
    }

    /// Updates the ledger after the end of a transaction was acknowledged.
    pub fn note_ended(&self, value: Value, end: End) {
        if end == End::Commit {
            self.ledger.owe(Obligation::Message, value);
        }
        self.ledger.pay(Obligation::End, value);
    }
}
