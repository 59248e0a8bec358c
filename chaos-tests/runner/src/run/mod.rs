//! One chaos run: startup, load and faults, recovery, final read and verdict.

pub mod clients;
pub(crate) mod losses;
pub(crate) mod origin;
mod outcome;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use duolog_checker::check;
use duolog_checker::history::{BucketCounts, Event, History, Run, Subject, Sync};
use duolog_checker::recorder::{Recorder, wait_until};

use crate::client::Bootstrap;
use crate::cluster::{Cluster, HOST_NAME, Plan};
use crate::faults::{self, FaultContext, Kind, members, neighbours, power_cuts, scale};
use crate::load::Load;
use crate::observe::{self, Leaders};
use crate::report::ReportNotes;
use crate::restore::{self, ReadBack};
use crate::watchdog::Watchdog;
use crate::workload::messages::{self, Messages};
use crate::workload::{Shared, check_back, shares, topics, transactions};
use clients::Workloads;
pub(crate) use outcome::CompletedRun;
pub use outcome::Outcome;

/// The first startup includes the elections of all groups, on a busy machine.
const START_LIMIT: Duration = Duration::from_secs(60);
const BOOT_LIMIT: Duration = Duration::from_secs(300);
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
const REPLICAS_LIMIT: Duration = Duration::from_secs(120);
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// A backup under load may take this long, or half of the run's duration.
const BACKUP_LIMIT_MIN: Duration = Duration::from_secs(300);
/// A step after the faults may take this long plus the run's duration. It exceeds the steps' own limits, which give better verdicts.
pub(crate) const STEP_LIMIT_BASE: Duration = Duration::from_secs(1_200);

/// Each collection appends entries, and the replicas are compared between two. That takes longer after a long run.
const COLLECTIONS_PER_RUN: u32 = 10;
const COLLECT_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// A fixed sequence of changes, with faults in between.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// The cluster grows from three nodes to six, splits its broker groups, loses a node for good, and shrinks to three.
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
    pub workloads: Workloads,
    /// Whether to tier topics and write backups.
    pub with_bucket: bool,
    /// The faults to choose from.
    pub faults: Vec<Kind>,
    pub scenario: Option<Scenario>,
    pub power_cuts: Option<power_cuts::Settings>,
    pub keep: bool,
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
        host_names: settings.faults.contains(&Kind::Dns),
        slow_elections: false,
        collect_interval: Some(COLLECT_INTERVAL_MIN.max(settings.duration / COLLECTIONS_PER_RUN)),
        machines: settings.power_cuts.as_ref().map(|cuts| cuts.machines.clone()),
    };
    let (binary, older) = (&settings.binary, settings.upgrade_from.as_deref());
    let mut cluster = Cluster::start(binary, older, &settings.dir, settings.node_count, plan.clone())?;
    cluster.wait_healthy(if plan.machines.is_some() { BOOT_LIMIT } else { START_LIMIT })?;
    progress(&format!("bootstrap servers {}, namesrvAddr {}", cluster.bootstrap(), cluster.name_servers()));
    let shared = Arc::new(shared(settings, &cluster));
    let origin = origin::of_duolog(cluster.describe(START_LIMIT)?, &shared.bootstrap);
    settings.workloads.create_topics(&shared, |group, configs| cluster.alter_group(group, configs))?;
    if shared.with_bucket {
        cluster.schedule_backups()?;
    }
    for topic in shared.message_topics.iter().filter(|topic| topic.broadcast_members > 0) {
        cluster.alter_group(&topic.broadcasting_group(), &messages::BROADCASTING_CONFIGS)?;
    }
    if settings.faults.contains(&Kind::Neighbours) {
        neighbours::prepare(&shared, &cluster)?;
    }

    progress(&match &settings.power_cuts {
        Some(cuts) => format!("load and at least {} power cuts", cuts.count_min),
        None => format!("load and faults for {} s", settings.duration.as_secs()),
    });
    let leaders = Arc::new(Leaders::default());
    let clients = settings.workloads.start(&shared, &leaders, plan.scales, || start_messages(&shared, &cluster))?;
    let load_begin_ms = shared.recorder.now_ms();
    let mut context = FaultContext::new(&shared, &leaders, &mut cluster, settings.seed, progress, on_fault);
    match (settings.scenario, &settings.power_cuts) {
        (_, Some(cuts)) => power_cuts::run(&mut context, cuts)?,
        (Some(Scenario::Scale), _) => scale::run(&mut context, &settings.faults, settings.duration)?,
        _ if older.is_some() => faults::run_with_upgrade(&mut context, &settings.faults, settings.duration)?,
        _ => faults::run(&mut context, &settings.faults, settings.duration)?,
    }
    // Four nodes of the quick build can saturate a small machine, and each election then restarts the snapshot of a new node.
    let must_join_under_load = settings.load == Load::Full;
    if must_join_under_load {
        members::finish(&mut context)?;
    }
    let load_end_ms = shared.recorder.now_ms();

    progress("faults ended; waiting for recovery");
    let watchdog = Watchdog::start(
        STEP_LIMIT_BASE + settings.duration,
        format!("data and logs are in {}", settings.dir.display()),
    );
    clients.end_load();
    let backup_limit = BACKUP_LIMIT_MIN.max(settings.duration / 2);
    let recovered = recover(&shared, context.cluster, backup_limit, &watchdog);
    let client_error = clients.finish(&shared, &watchdog).err();
    recovered?;
    if !must_join_under_load {
        watchdog.begin("the membership change");
        members::finish(&mut context)?;
    }

    progress("reading everything back");
    let mut remarks = ReportNotes::default();
    watchdog.begin("the last backup and the verification of all backups");
    let bucket = shared.with_bucket.then(|| inspect_bucket(&shared, &cluster, &mut remarks));
    clients::read_back(&shared, &watchdog, &mut remarks);
    if let Some(counts) = bucket {
        shared.recorder.record(Event::Bucket(BucketCounts { read_bytes: cluster.tiered_read_bytes(), ..counts }));
    }
    watchdog.begin("the loss reports");
    let member_ids = cluster.members().iter().map(|node| node.id).collect();
    losses::Source::Temporary(&cluster).record(&shared, member_ids, settings.workloads.config_names);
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
    // An emulator has its own memory.
    let is_emulated = settings.load == Load::Emulated;
    if !is_emulated {
        cluster.record_memory(&shared.recorder);
    }
    remarks.error_lines = cluster.read_logs(&shared.recorder)?;
    if let Some(backups) = backups {
        progress("restoring backups");
        watchdog.begin("the restores");
        let reads = [
            settings.workloads.with_transactions.then_some(transactions::read_back as ReadBack),
            settings.workloads.with_check_back.then_some(check_back::read_back as ReadBack),
            settings.workloads.with_share_group.then_some(shares::read_first as ReadBack),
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
        subject: if is_emulated { Subject::Emulated } else { Subject::Temporary },
        node_count,
        faults,
        without_faults: false,
        load_begin_ms,
        load_end_ms,
        records_per_second: Some(settings.workloads.records_per_second),
        origin: Some(origin),
    };
    let (topics, message_topics) = (shared.topics.clone(), shared.message_topics.clone());
    let history = History { run, topics, message_topics, events: shared.recorder.take() };
    let outcome = CompletedRun { history, remarks, client_error }.check(&settings.dir, settings.keep)?;
    if outcome.remarks.kept.is_none() {
        fs::remove_dir_all(&settings.dir)?;
    }
    Ok(outcome)
}

fn shared(settings: &Settings, cluster: &Cluster) -> Shared {
    let Workloads { modes, with_groups, with_messages, .. } = &settings.workloads;
    let mut topics = topics::of_modes(modes, *with_groups);
    if settings.load == Load::Emulated {
        // The checker of groups allows no loss of a consumed record, which a cut of all machines can cause.
        topics.iter_mut().for_each(|topic| topic.has_group &= topic.flush == Sync::Sync);
    }
    Shared {
        bootstrap: Bootstrap::local(cluster.bootstrap(), HOST_NAME).for_load(settings.load),
        prefix: String::new(),
        topics,
        message_topics: if *with_messages { messages::topics::all(settings.load, settings.seed) } else { Vec::new() },
        load: settings.load,
        with_bucket: settings.with_bucket,
        is_compacted_paused: false.into(),
        recorder: Arc::new(Recorder::start()),
    }
}

/// Restarts all nodes, and completes a backup. A failure to recover is recorded, not returned.
fn recover(shared: &Arc<Shared>, cluster: &mut Cluster, backup_limit: Duration, watchdog: &Watchdog) -> Result<()> {
    watchdog.begin("the nodes to become healthy");
    cluster.resume_all()?;
    let mut unhealthy = Vec::new();
    wait_until(RECOVERY_LIMIT, || {
        unhealthy = cluster.unhealthy();
        unhealthy.is_empty()
    });
    if unhealthy.is_empty() {
        shared.recorder.record(Event::Healthy { time_ms: shared.recorder.now_ms() });
    }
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

fn start_messages(shared: &Arc<Shared>, cluster: &Cluster) -> Result<Messages> {
    let groups = cluster.broker_groups_of(&messages::topics::remoting().name, START_LIMIT)?;
    Messages::start_on_loopback(shared, &cluster.rocketmq_ports(), &cluster.remoting_ports(), groups)
}
