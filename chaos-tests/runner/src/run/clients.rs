//! The life of all workloads of a run, on a temporary cluster or a deployment: topics, start, end and final read.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use duolog_checker::history::Sync;

use crate::load::Load;
use crate::observe::{self, Leaders};
use crate::report::ReportNotes;
use crate::watchdog::Watchdog;
use crate::workload::check_back::CheckBack;
use crate::workload::compacted::Compacted;
use crate::workload::defaults::Defaults;
use crate::workload::messages::{self, Messages};
use crate::workload::shares::Shares;
use crate::workload::topics::ConfigNames;
use crate::workload::transactions::Transactions;
use crate::workload::{Shared, Threads, final_read, group, probe, producer, replay, tail, topics};

/// The time for readers to catch up after the load.
const CATCH_UP: Duration = Duration::from_secs(2);
const PRODUCERS_PER_TOPIC: u32 = 2;
const MEMBERS_PER_GROUP: u32 = 2;
/// The first id of the probe producers.
const PROBE_PRODUCER_BASE: u32 = 9_000;

/// The choice of workloads.
pub struct Workloads {
    pub with_groups: bool,
    /// Whether to run RocketMQ clients.
    pub with_messages: bool,
    /// Whether to run Kafka transactions.
    pub with_transactions: bool,
    pub with_share_group: bool,
    pub with_check_back: bool,
    pub with_compaction: bool,
    pub config_names: ConfigNames,
    /// Modes to test, as `sync-async`; empty: all.
    pub modes: Vec<String>,
    pub records_per_second: u32,
}

/// The running workloads.
pub(crate) struct Clients {
    messages: Option<Messages>,
    readers: Threads,
    observers: Threads,
    producers: Threads,
    transactions: Option<Transactions>,
    shares: Option<Shares>,
    check_back: Option<CheckBack>,
    compacted: Option<Compacted>,
    defaults: Option<Defaults>,
}

impl Workloads {
    /// Their topic has Duolog's configs. They only measure waits, which say nothing on an emulated machine.
    fn has_default_clients(&self, shared: &Shared) -> bool {
        self.config_names != ConfigNames::PlainKafka && shared.load != Load::Emulated
    }

    /// Admin requests are not retried, so they all precede the load.
    pub(crate) fn create_topics(
        &self,
        shared: &Shared,
        alter_group: impl Fn(&str, &[String]) -> Result<()>,
    ) -> Result<()> {
        topics::create(
            &shared.bootstrap,
            &shared.topics,
            self.config_names,
            &shared.message_topics,
            shared.with_bucket,
        )?;
        if self.with_transactions {
            Transactions::create_topics(shared, self.config_names)?;
        }
        if self.with_share_group {
            Shares::create_topics(shared, alter_group)?;
        }
        if self.has_default_clients(shared) {
            Defaults::create_topic(shared)?;
        }
        if self.with_check_back {
            CheckBack::create_topics(shared)?;
        }
        if self.with_compaction {
            Compacted::create_topic(shared)?;
        }
        Ok(())
    }

    pub(crate) fn start(
        &self,
        shared: &Arc<Shared>,
        leaders: &Arc<Leaders>,
        has_consumer_protocol: bool,
        start_messages: impl FnOnce() -> Result<Messages>,
    ) -> Result<Clients> {
        Ok(Clients {
            messages: self.with_messages.then(start_messages).transpose()?,
            readers: start_readers(shared, has_consumer_protocol)?,
            observers: start_observers(shared, leaders),
            producers: start_producers(shared, self),
            transactions: self.with_transactions.then(|| Transactions::start(shared)),
            shares: self.with_share_group.then(|| Shares::start(shared)),
            check_back: self.with_check_back.then(|| CheckBack::start(shared)),
            compacted: self.with_compaction.then(|| Compacted::start(shared)),
            defaults: self.has_default_clients(shared).then(|| Defaults::start(shared)),
        })
    }
}

impl Clients {
    /// Stops the RocketMQ producers and that of the compacted topic. All faults must have ended.
    pub fn end_load(&self) {
        self.messages.iter().for_each(Messages::end_load);
        self.compacted.iter().for_each(Compacted::end_load);
    }

    /// Waits for outstanding records and messages, probes each topic, and stops all clients.
    /// Returns the first error of a client. The other clients still finish, because the checks need their events.
    pub fn finish(self, shared: &Arc<Shared>, watchdog: &Watchdog) -> Result<()> {
        let Self { messages, readers, observers, producers, transactions, shares, check_back, compacted, defaults } =
            self;
        watchdog.begin("the clients with default settings");
        let finished = defaults.map_or(Ok(()), Defaults::finish);
        watchdog.begin("the Kafka producers and the probes");
        let finished = finished.and(quiesce(shared, producers));
        watchdog.begin("the RocketMQ consumers");
        let finished = finished.and(messages.map_or(Ok(()), Messages::drain));
        watchdog.begin("the share group");
        let finished = finished.and(shares.map_or(Ok(()), Shares::finish));
        watchdog.begin("the check-back transactions");
        let finished = finished.and(check_back.map_or(Ok(()), CheckBack::finish));
        watchdog.begin("the Kafka transactions");
        let finished = finished.and(transactions.map_or(Ok(()), Transactions::finish));
        watchdog.begin("the compacted topic");
        let finished = finished.and(compacted.map_or(Ok(()), Compacted::finish));
        watchdog.begin("the readers to stop");
        let finished = finished.and(readers.join());
        watchdog.begin("the observers to stop");
        finished.and(observers.join())
    }
}

/// Performs the final read of every topic and of its group's committed offsets.
pub(crate) fn read_back(shared: &Shared, watchdog: &Watchdog, remarks: &mut ReportNotes) {
    watchdog.begin("the final read of the Kafka topics");
    for topic in 0..shared.topics.len() as u16 {
        if let Err(error) = final_read::run(shared, topic) {
            remarks.notes.push(format!("{error:#}"));
        }
        if shared.topics[usize::from(topic)].has_group
            && let Err(error) = group::query_once(shared, topic)
        {
            remarks.notes.push(format!("cannot read the committed offsets of {}: {error:#}", shared.name(topic)));
        }
    }
    watchdog.begin("the final read of the RocketMQ topics");
    if let Err(error) = messages::read_back(shared) {
        remarks.notes.push(format!("cannot read the RocketMQ topics: {error:#}"));
    }
}

/// Waits for outstanding records, probes each topic and lets the readers catch up.
fn quiesce(shared: &Arc<Shared>, producers: Threads) -> Result<()> {
    producers.join()?;
    for topic in 0..shared.topics.len() as u16 {
        probe::run(shared, topic, PROBE_PRODUCER_BASE + u32::from(topic))?;
    }
    std::thread::sleep(CATCH_UP);
    Ok(())
}

fn start_producers(shared: &Arc<Shared>, workloads: &Workloads) -> Threads {
    let records_per_second = workloads.records_per_second / PRODUCERS_PER_TOPIC;
    let mut threads = Threads::default();
    for topic in 0..shared.topics.len() as u16 {
        let is_async = shared.topics[usize::from(topic)].replication == Sync::Async;
        let has_acks_1 = is_async && workloads.config_names == ConfigNames::PlainKafka;
        for i in 0..PRODUCERS_PER_TOPIC {
            let producer = u32::from(topic) * PRODUCERS_PER_TOPIC + i;
            let settings = producer::Settings { topic, producer, records_per_second, has_acks_1 };
            let shared = Arc::clone(shared);
            threads.spawn(format!("producer {producer}"), move |stop| producer::run(&shared, &settings, stop));
        }
    }
    threads
}

/// Starts the tail readers, the reader of old records and the group members. With `has_consumer_protocol`, every second group uses KIP-848.
fn start_readers(shared: &Arc<Shared>, has_consumer_protocol: bool) -> Result<Threads> {
    let mut threads = Threads::default();
    let mut reader = 0;
    let mut next_reader = || {
        reader += 1;
        reader
    };
    for topic in 0..shared.topics.len() as u16 {
        let (of_tail, id) = (Arc::clone(shared), next_reader());
        threads.spawn(format!("tail reader {id}"), move |stop| tail::run(&of_tail, topic, id, stop));
        if !shared.topics[usize::from(topic)].has_group {
            continue;
        }
        let is_classic = !has_consumer_protocol || topic % 2 == 1;
        for _ in 0..MEMBERS_PER_GROUP {
            let (of_member, id) = (Arc::clone(shared), next_reader());
            threads
                .spawn(format!("member {id}"), move |stop| group::run_member(&of_member, topic, id, is_classic, stop));
        }
        let of_observer = Arc::clone(shared);
        threads.spawn(format!("offset observer of {topic}"), move |stop| {
            group::run_offset_observer(&of_observer, topic, stop)
        });
    }
    if shared.with_bucket {
        let shared = Arc::clone(shared);
        threads.spawn("reader of old records".into(), move |stop| replay::run(&shared, stop));
    }
    Ok(threads)
}

fn start_observers(shared: &Arc<Shared>, leaders: &Arc<Leaders>) -> Threads {
    let mut threads = Threads::default();
    let (of_leaders, leaders) = (Arc::clone(shared), Arc::clone(leaders));
    threads.spawn("leader observer".into(), move |stop| observe::follow_leaders(&of_leaders, &leaders, stop));
    let of_watermarks = Arc::clone(shared);
    threads.spawn("watermark observer".into(), move |stop| observe::follow_watermarks(&of_watermarks, stop));
    threads
}
