//! The clients of a run. Each Kafka topic has two idempotent producers, a tail reader and optionally a group of two
//! members. The RocketMQ clients are in [`messages`], and the transactional Kafka clients in [`transactions`].
//! [`shares`], [`check_back`], [`compacted`] and [`defaults`] have topics of their own.
//!
//! Each Kafka client is a thread that runs until stopped and writes its events to the recorder.

mod batches;
pub mod check_back;
pub mod compacted;
pub mod defaults;
pub mod final_read;
pub mod group;
pub mod messages;
pub mod probe;
pub mod producer;
pub mod removal;
pub mod replay;
mod rounds;
pub mod shares;
pub mod tail;
pub mod topics;
pub mod transactions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use duolog_checker::history::messages::MessageTopic;
use duolog_checker::history::{PartitionKey, Topic};
use duolog_checker::recorder::{Recorder, wait_until};

use crate::client::Bootstrap;
use crate::load::Load;

/// State shared by all clients.
pub struct Shared {
    pub bootstrap: Bootstrap,
    /// Empty, unless [`Shared::with_prefix`] has set it.
    pub prefix: String,
    pub topics: Vec<Topic>,
    /// The topics of RocketMQ clients, if any.
    pub message_topics: Vec<MessageTopic>,
    pub load: Load,
    /// Whether the run has tiered topics and backups.
    pub with_bucket: bool,
    /// While it is set, the producer of the compacted topic sends nothing.
    pub is_compacted_paused: AtomicBool,
    pub recorder: Arc<Recorder>,
}

impl Shared {
    /// Puts a prefix before every topic, group and transactional id of the run.
    pub fn with_prefix(mut self, prefix: &str) -> Self {
        let of_kafka = self.topics.iter_mut().map(|topic| &mut topic.name);
        let of_messages = self.message_topics.iter_mut().flat_map(|topic| [&mut topic.name, &mut topic.group]);
        for name in of_kafka.chain(of_messages).chain([&mut self.prefix, &mut self.bootstrap.unused_group]) {
            name.insert_str(0, prefix);
        }
        self
    }

    fn prefixed(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    pub fn name(&self, topic: u16) -> &str {
        &self.topics[usize::from(topic)].name
    }

    /// The topics of the modes that are tiered.
    pub fn tiered_topics(&self) -> Vec<u16> {
        let is_tiered = |topic: &Topic| self.with_bucket && topics::is_tiered(topic.replication, topic.flush);
        (0..).zip(&self.topics).filter(|(_, of)| is_tiered(of)).map(|(topic, _)| topic).collect()
    }

    pub fn partition_keys(&self) -> impl Iterator<Item = PartitionKey> + '_ {
        (0..self.topics.len() as u16).flat_map(|topic| self.partition_keys_of(topic))
    }

    pub fn partition_keys_of(&self, topic: u16) -> impl Iterator<Item = PartitionKey> + use<> {
        let count = self.topics[usize::from(topic)].partition_count;
        (0..count).map(move |partition| PartitionKey { topic, partition })
    }
}

/// A stop signal for threads.
#[derive(Clone, Default)]
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    pub fn now(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_requested(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Lowers the priority of this thread and its children. librdkafka's threads spin while they cannot send, which would
/// starve elections on few cores.
fn lower_priority() {
    const NICE: libc::c_int = 10;
    // SAFETY: a plain system call; 0 is the calling thread. Lowering the priority needs no privileges.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) };
}

/// A set of threads with a common stop signal.
#[derive(Default)]
pub struct Threads {
    pub stop: Stop,
    handles: Vec<(String, JoinHandle<Result<()>>)>,
}

impl Threads {
    pub fn spawn(&mut self, name: String, work: impl FnOnce(&Stop) -> Result<()> + Send + 'static) {
        let stop = self.stop.clone();
        let handle = std::thread::spawn(move || {
            lower_priority();
            work(&stop)
        });
        self.handles.push((name, handle));
    }

    /// Stops and joins all threads. Each thread bounds its own waits.
    pub fn join(self) -> Result<()> {
        self.stop.now();
        for (name, handle) in self.handles {
            let ended = handle.join().map_err(|_| anyhow!("{name} panicked"))?;
            ended.map_err(|error| error.context(name))?;
        }
        Ok(())
    }

    /// Like [`Threads::join`], for threads with calls that have no timeout. Fails, and leaves them running, if they exceed `limit`.
    pub fn join_within(self, limit: Duration) -> Result<()> {
        self.stop.now();
        let running = || self.handles.iter().find(|(_, handle)| !handle.is_finished());
        wait_until(limit, || running().is_none());
        if let Some((name, _)) = running() {
            bail!("{name} is blocked in a call to its client library: it has not stopped within {} s", limit.as_secs());
        }
        self.join()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_blocked_thread_is_named_instead_of_joined() {
        let (_sender, blocked) = mpsc::channel::<()>();
        let mut threads = Threads::default();
        threads.spawn("the consumer".into(), move |_| Ok(blocked.recv()?));
        let error = threads.join_within(Duration::ZERO).unwrap_err();
        assert!(error.to_string().starts_with("the consumer is blocked"), "{error}");
    }

    #[test]
    fn a_thread_that_stops_in_time_reports_its_own_error() {
        let mut threads = Threads::default();
        threads.spawn("the producer".into(), |stop| {
            wait_until(Duration::from_secs(60), || stop.is_requested());
            bail!("rejected")
        });
        let error = threads.join_within(Duration::from_secs(30)).unwrap_err();
        assert_eq!(format!("{error:#}"), "the producer: rejected");
    }
}
