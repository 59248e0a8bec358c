//! One chaos run: startup, load and faults, recovery, final read and verdict.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use duolog_checker::check::{self, Findings, Verdict};
use duolog_checker::history::{BucketCounts, Event, History, Run, Subject};
use duolog_checker::recorder::{Recorder, wait_until};

use crate::cluster::{Cluster, Plan};
use crate::faults::{self, FaultContext, Kind, members, neighbours, scale};
use crate::load::Load;
use crate::observe::{self, Leaders};
use crate::report::ReportNotes;
use crate::restore::{self, ReadBack};
use crate::watchdog::Watchdog;
use crate::workload::check_back::{self, CheckBack};
use crate::workload::messages::{self, Messages};
use crate::workload::shares::{self, Shares};
use crate::workload::topics::ConfigNames;
use crate::workload::transactions::{self, Transactions};
use crate::workload::{Shared, Threads, final_read, group, probe, producer, replay, tail, topics};

/// The first startup includes the elections of all groups, on a busy machine.
const START_LIMIT: Duration = Duration::from_secs(60);
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
const REPLICAS_LIMIT: Duration = Duration::from_secs(120);
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// A backup under load may take this long, or half of the run's duration.
const BACKUP_LIMIT_MIN: Duration = Duration::from_secs(300);
/// A step after the faults may take this long plus the run's duration. It exceeds the steps' own limits, which give better verdicts.
const STEP_LIMIT_BASE: Duration = Duration::from_secs(1_200);

/// The time for readers to catch up after the load.
const CATCH_UP: Duration = Duration::from_secs(2);

/// Each collection appends entries, and the replicas are compared between two. That takes longer after a long run.
const COLLECTIONS_PER_RUN: u32 = 10;
const COLLECT_INTERVAL_MIN: Duration = Duration::from_secs(10);
const PRODUCERS_PER_TOPIC: u32 = 2;
const MEMBERS_PER_GROUP: u32 = 2;
/// The first id of the probe producers.
const PROBE_PRODUCER_BASE: u32 = 9_000;

/// A fixed sequence of changes in place of random faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// The cluster grows from three nodes to six, loses one for good, and shrinks to three.
    Scale,
}

pub struct Settings {
    pub binary: PathBuf,
    /// The binary that the nodes start with. Default: `binary`.
    pub upgrade_from: Option<PathBuf>,
    /// Whether `binary` runs with one more feature level.
    pub rehearsal_level: bool,
    /// Must be empty or absent.
    pub dir: PathBuf,
    pub duration: Duration,
    pub load: Load,
    pub seed: u64,
    pub node_count: u32,
    /// Whether the nodes use mutual TLS.
    pub tls: bool,
    pub with_groups: bool,
    /// Whether to run RocketMQ clients.
    pub with_messages: bool,
    /// Whether to run Kafka transactions.
    pub with_transactions: bool,
    pub with_share_group: bool,
    pub with_check_back: bool,
    /// Whether to tier topics and write backups.
    pub with_bucket: bool,
    pub config_names: ConfigNames,
    /// Modes to test, as `sync-async`; empty: all.
    pub modes: Vec<String>,
    pub records_per_second: u32,
    /// The faults to choose from; empty only with a scenario.
    pub faults: Vec<Kind>,
    pub scenario: Option<Scenario>,
    pub keep: bool,
}

pub struct Outcome {
    pub history: History,
    pub findings: Findings,
    pub remarks: ReportNotes,
}

/// Runs the test. Calls `progress` with status messages and `on_fault` for each fault.
pub fn run(settings: &Settings, progress: &dyn Fn(&str), on_fault: &mut dyn FnMut(&Event)) -> Result<Outcome> {
    fs::create_dir_all(&settings.dir)?;
    progress(&format!("starting {} nodes in {}", settings.node_count, settings.dir.display()));
    let plan = Plan {
        load: settings.load,
        tls: settings.tls,
        rehearsal_level: settings.rehearsal_level,
        scales: settings.scenario == Some(Scenario::Scale),
        relays: settings.faults.iter().any(|kind| kind.needs_network()),
        disk_space: settings.faults.contains(&Kind::FullDisk),
        preload: settings.faults.iter().any(|kind| kind.needs_preload()),
        slow_elections: false,
        collect_interval: Some(COLLECT_INTERVAL_MIN.max(settings.duration / COLLECTIONS_PER_RUN)),
    };
    let (binary, older) = (&settings.binary, settings.upgrade_from.as_deref());
    let mut cluster = Cluster::start(binary, older, &settings.dir, settings.node_count, plan)?;
    cluster.wait_healthy(START_LIMIT)?;
    progress(&format!("bootstrap servers {}, namesrvAddr {}", cluster.bootstrap(), cluster.name_servers()));
    let shared = Arc::new(Shared {
        bootstrap: cluster.bootstrap().into(),
        prefix: String::new(),
        topics: topics::of_modes(&settings.modes, settings.with_groups),
        message_topics: if settings.with_messages {
            messages::topics::all(settings.load, settings.seed)
        } else {
            Vec::new()
        },
        load: settings.load,
        with_bucket: settings.with_bucket,
        recorder: Arc::new(Recorder::start()),
    });
    topics::create(
        &shared.bootstrap,
        &shared.topics,
        settings.config_names,
        &shared.message_topics,
        shared.with_bucket,
    )?;
    if shared.with_bucket {
        cluster.schedule_backups()?;
    }
    for topic in shared.message_topics.iter().filter(|topic| topic.broadcast_members > 0) {
        cluster.alter_group(&topic.broadcasting_group(), &messages::BROADCASTING_CONFIGS)?;
    }
    // Admin requests are not retried, so they all precede the load.
    if settings.with_transactions {
        Transactions::create_topics(&shared, settings.config_names)?;
    }
    if settings.with_share_group {
        Shares::create_topics(&shared, |group, configs| cluster.alter_group(group, configs))?;
    }
    if settings.with_check_back {
        CheckBack::create_topics(&shared)?;
    }
    if settings.faults.contains(&Kind::Neighbours) {
        neighbours::prepare(&shared, &cluster)?;
    }

    progress(&format!("load and faults for {} s", settings.duration.as_secs()));
    let readers = start_readers(&shared, plan.scales)?;
    let leaders = Arc::new(Leaders::default());
    let observers = start_observers(&shared, &leaders);
    let producers = start_producers(&shared, settings.records_per_second);
    let messages = settings.with_messages.then(|| start_messages(&shared, &cluster)).transpose()?;
    let transactions = settings.with_transactions.then(|| Transactions::start(&shared));
    let shares = settings.with_share_group.then(|| Shares::start(&shared));
    let check_back = settings.with_check_back.then(|| CheckBack::start(&shared));
    let load_begin_ms = shared.recorder.now_ms();
    let mut context = FaultContext::new(&shared, &leaders, &mut cluster, settings.seed, progress, on_fault);
    match settings.scenario {
        Some(Scenario::Scale) => scale::run(&mut context, settings.duration)?,
        None if older.is_some() => faults::run_with_upgrade(&mut context, &settings.faults, settings.duration)?,
        None => faults::run(&mut context, &settings.faults, settings.duration)?,
    }
    // Four nodes of the quick build can saturate a small machine, and each election then restarts the snapshot of a new node.
    let must_join_under_load = settings.load == Load::Full;
    if must_join_under_load {
        members::finish(&mut context)?;
    }
    let load_end_ms = shared.recorder.now_ms();

    progress("faults ended; waiting for recovery");
    let watchdog = Watchdog::start(STEP_LIMIT_BASE + settings.duration, settings.dir.clone());
    messages.iter().for_each(Messages::end_load);
    let backup_limit = BACKUP_LIMIT_MIN.max(settings.duration / 2);
    let recovered = recover(&shared, context.cluster, producers, messages, backup_limit, &watchdog);
    watchdog.begin("the share group");
    let finished = shares.map_or(Ok(()), Shares::finish);
    watchdog.begin("the check-back transactions");
    let finished = finished.and(check_back.map_or(Ok(()), CheckBack::finish));
    watchdog.begin("the Kafka transactions");
    let finished = finished.and(transactions.map_or(Ok(()), Transactions::finish));
    watchdog.begin("the readers to stop");
    readers.join()?;
    watchdog.begin("the observers to stop");
    observers.join()?;
    recovered?;
    finished?;
    if !must_join_under_load {
        watchdog.begin("the membership change");
        members::finish(&mut context)?;
    }

    progress("reading everything back");
    let mut remarks = ReportNotes::default();
    watchdog.begin("the last backup and the verification of all backups");
    let bucket = shared.with_bucket.then(|| inspect_bucket(&shared, &cluster, &mut remarks));
    watchdog.begin("the final read of the Kafka topics");
    read_back(&shared, settings.with_groups, &mut remarks);
    watchdog.begin("the final read of the RocketMQ topics");
    if let Err(error) = messages::read_back(&shared) {
        remarks.notes.push(format!("cannot read the RocketMQ topics: {error:#}"));
    }
    if let Some(counts) = bucket {
        shared.recorder.record(Event::Bucket(BucketCounts { read_bytes: cluster.tiered_read_bytes(), ..counts }));
    }
    watchdog.begin("the comparison of the replicas");
    if let Err(why) = observe::compare_replicas(&shared, &cluster.members(), REPLICAS_LIMIT) {
        remarks.notes.push(format!("replicas were not compared: {why}"));
    }
    let backups = shared.with_bucket.then(|| cluster.complete_backups());
    cluster.notice_exits(&shared.recorder)?;
    watchdog.begin("the nodes to stop");
    for node in cluster.stop(STOP_LIMIT) {
        remarks
            .notes
            .push(format!("node {node} did not stop within {} s of SIGTERM and was killed", STOP_LIMIT.as_secs()));
    }
    cluster.record_memory(&shared.recorder);
    remarks.error_lines = cluster.read_logs(&shared.recorder)?;
    if let Some(backups) = backups {
        progress("restoring backups");
        watchdog.begin("the restores");
        let reads = [
            settings.with_transactions.then_some(transactions::read_back as ReadBack),
            settings.with_check_back.then_some(check_back::read_back as ReadBack),
            settings.with_share_group.then_some(shares::read_first as ReadBack),
        ];
        let (reads, load_ms) = (Vec::from_iter(reads.into_iter().flatten()), load_begin_ms..load_end_ms);
        if let Err(error) = backups.and_then(|backups| restore::run(&shared, &cluster, backups, load_ms, &reads)) {
            shared.recorder.record(Event::BackupFailed { error: format!("{error:#}") });
        }
    }
    drop(watchdog);

    let Settings { seed, node_count, .. } = *settings;
    let faults = settings.faults.iter().map(|kind| kind.name());
    let faults = faults.chain(plan.scales.then(|| check::enough::SCALE_SCENARIO.to_owned())).collect();
    let run = Run {
        seed,
        subject: Subject::Temporary,
        node_count,
        faults,
        without_faults: false,
        load_begin_ms,
        load_end_ms,
    };
    let (topics, message_topics) = (shared.topics.clone(), shared.message_topics.clone());
    let history = History { run, topics, message_topics, events: shared.recorder.take() };
    let findings = check::check(&history);
    if settings.keep || findings.verdict() != Verdict::Passed {
        store(&history, &settings.dir.join("history.jsonl"))?;
        remarks.kept = Some(settings.dir.clone());
    } else {
        fs::remove_dir_all(&settings.dir)?;
    }
    Ok(Outcome { history, findings, remarks })
}

/// Restarts all nodes, waits for outstanding records and messages, and probes each topic. A failure to recover is
/// recorded, not returned.
fn recover(
    shared: &Arc<Shared>,
    cluster: &mut Cluster,
    producers: Threads,
    messages: Option<Messages>,
    backup_limit: Duration,
    watchdog: &Watchdog,
) -> Result<()> {
    watchdog.begin("the nodes to become healthy");
    cluster.resume_all()?;
    let mut unhealthy = Vec::new();
    wait_until(RECOVERY_LIMIT, || {
        unhealthy = cluster.unhealthy();
        unhealthy.is_empty()
    });
    for node in unhealthy {
        shared.recorder.record(Event::NodeNotReady { node, waited_ms: RECOVERY_LIMIT.as_millis() as u64 });
    }
    watchdog.begin("the backup schedule to end");
    if shared.with_bucket
        && let Err(error) = cluster.keep_backups()
    {
        shared.recorder.record(Event::BackupFailed { error: format!("{error:#}") });
    }
    if shared.with_bucket {
        watchdog.begin("a backup under load");
        // The cut of an idle cluster would prove little.
        if let Err(error) = cluster.replace_failed_backups(backup_limit) {
            shared.recorder.record(Event::BackupFailed { error: format!("{error:#}") });
        }
    }
    watchdog.begin("the Kafka producers and the probes");
    quiesce(shared, producers)?;
    watchdog.begin("the RocketMQ consumers");
    messages.map_or(Ok(()), Messages::drain)
}

/// Waits for outstanding records, probes each topic and lets the readers catch up.
pub fn quiesce(shared: &Arc<Shared>, producers: Threads) -> Result<()> {
    producers.join()?;
    for topic in 0..shared.topics.len() as u16 {
        probe::run(shared, topic, PROBE_PRODUCER_BASE + u32::from(topic))?;
    }
    std::thread::sleep(CATCH_UP);
    Ok(())
}

/// Checks the backups, and counts the records that the final read can get only from the bucket.
fn inspect_bucket(shared: &Shared, cluster: &Cluster, remarks: &mut ReportNotes) -> BucketCounts {
    let report = |error: &anyhow::Error| shared.recorder.record(Event::BackupFailed { error: format!("{error:#}") });
    let verified_backups = cluster.check_backups().inspect_err(report).unwrap_or(0);
    let counts = shared.tiered_topics().into_iter().map(|topic| {
        cluster
            .tiered_records(shared.name(topic))
            .inspect_err(|error| remarks.notes.push(format!("{error:#}")))
            .unwrap_or(0)
    });
    BucketCounts { tiered_records: counts.reduce(|a, b| a + b), read_bytes: 0, verified_backups }
}

/// Performs the final read of every topic and of its group's committed offsets.
pub fn read_back(shared: &Shared, with_groups: bool, remarks: &mut ReportNotes) {
    for topic in 0..shared.topics.len() as u16 {
        if let Err(error) = final_read::run(shared, topic) {
            remarks.notes.push(format!("{error:#}"));
        }
        if with_groups && let Err(error) = group::query_once(shared, topic) {
            remarks.notes.push(format!("cannot read the committed offsets of {}: {error:#}", shared.name(topic)));
        }
    }
}

pub fn start_producers(shared: &Arc<Shared>, records_per_second: u32) -> Threads {
    let mut threads = Threads::default();
    for topic in 0..shared.topics.len() as u16 {
        for i in 0..PRODUCERS_PER_TOPIC {
            let producer = u32::from(topic) * PRODUCERS_PER_TOPIC + i;
            let settings =
                producer::Settings { topic, producer, records_per_second: records_per_second / PRODUCERS_PER_TOPIC };
            let shared = Arc::clone(shared);
            threads.spawn(format!("producer {producer}"), move |stop| producer::run(&shared, &settings, stop));
        }
    }
    threads
}

/// Starts the tail readers, the reader of old records and the group members. With `has_consumer_protocol`, every second group uses KIP-848.
pub fn start_readers(shared: &Arc<Shared>, has_consumer_protocol: bool) -> Result<Threads> {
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

fn start_messages(shared: &Arc<Shared>, cluster: &Cluster) -> Result<Messages> {
    let groups = cluster.broker_groups_of(&messages::topics::remoting().name, START_LIMIT)?;
    Messages::start_on_loopback(shared, &cluster.rocketmq_ports(), &cluster.remoting_ports(), groups)
}

fn start_observers(shared: &Arc<Shared>, leaders: &Arc<Leaders>) -> Threads {
    let mut threads = Threads::default();
    let (of_leaders, leaders) = (Arc::clone(shared), Arc::clone(leaders));
    threads.spawn("leader observer".into(), move |stop| observe::follow_leaders(&of_leaders, &leaders, stop));
    let of_watermarks = Arc::clone(shared);
    threads.spawn("watermark observer".into(), move |stop| observe::follow_watermarks(&of_watermarks, stop));
    threads
}

fn store(history: &History, file: &Path) -> Result<()> {
    let mut to = BufWriter::new(File::create(file).with_context(|| format!("cannot write {}", file.display()))?);
    history.write(&mut to)?;
    Ok(to.flush()?)
}
