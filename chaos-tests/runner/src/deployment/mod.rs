//! `--target`: the workloads and the checkers on a running cluster, with faults that shell commands inject.
//!
//! Nothing changes before the plan is confirmed. The run creates topics and groups with a prefix, and deletes them afterwards.

mod commands;
mod interrupt;
mod monitor;
mod plan;
mod process;
mod round;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use duolog_checker::history::{Event, History, Origin, Run, Subject};
use duolog_checker::recorder::{Recorder, wait_until};
use duolog_kafka_client::Address;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::client::deployment::{Deployment, LIMIT};
use crate::faults;
use crate::load::Load;
use crate::observe::Leaders;
use crate::report::{ReportNotes, progress};
use crate::run::clients::{self, Workloads};
use crate::run::{CompletedRun, Outcome, STEP_LIMIT_BASE, losses, origin};
use crate::watchdog::Watchdog;
use crate::workload::messages::{self, Messages};
use crate::workload::topics::{self, ConfigNames};
use crate::workload::{Shared, removal};
pub use commands::Commands;
use interrupt::Interrupt;
use monitor::{AdminApi, KafkaMetadata, Monitor, Node};
use round::{Injector, Limits, Round};

/// The first fault waits until the consumer groups have formed.
const WARM_UP_LIMIT: Duration = Duration::from_secs(30);
/// Clients reconnect and leaderships return between two faults.
const CALM_MS: Range<u64> = 2_000..4_000;
/// Longer than `lost::LATE_REPORT_MS`.
const HOLD_MS: Range<u64> = 500..2_500;
/// Kafka notices a failure after 9 s, plus an election if it hits the controller.
const EFFECT_LIMIT: Duration = Duration::from_secs(30);
/// A machine must boot. Kubernetes delays a repeated restart by up to five minutes.
const RECOVERY_LIMIT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Settings {
    /// These two are `-b` and `--profile` of other commands.
    pub address: Option<String>,
    pub profile: Option<String>,
    pub name_server: Option<Address>,
    pub commands: Commands,
    pub command_limit: Duration,
    pub is_confirmed: bool,
    pub duration: Duration,
    /// Default: the load that suits the nodes' build.
    pub load: Option<Load>,
    pub seed: u64,
    pub workloads: Workloads,
    /// Gets the history if the run does not pass, or with `keep`.
    pub dir: PathBuf,
    pub keep: bool,
}

struct Target<'a> {
    settings: &'a Settings,
    deployment: &'a Deployment,
    /// `None` with `--plain-kafka`.
    admin_api: Option<&'a AdminApi<'a>>,
    monitor: &'a dyn Monitor,
    nodes: Vec<Node>,
    origin: Origin,
    shared: Arc<Shared>,
}

/// Runs the test, and calls `on_fault` at the start and the end of each fault.
pub fn run(mut settings: Settings, on_fault: &dyn Fn(&Event)) -> Result<Outcome> {
    let mut deployment = Deployment::connect(settings.address.as_deref(), settings.profile.as_deref())?;
    deployment.name_server = settings.name_server.clone();
    // A cluster cannot report that it is emulated, and the first connection already needs the longer timeouts.
    let stated_load = settings.load.unwrap_or(Load::Full);
    deployment.bootstrap = deployment.bootstrap.for_load(stated_load);
    let is_plain = settings.workloads.config_names == ConfigNames::PlainKafka;
    ensure!(is_plain || deployment.has_admin_api(), "found no admin API: give an HTTP address, or use --plain-kafka");
    let metadata = KafkaMetadata::connect(&deployment.bootstrap, stated_load)?;
    let admin_api = (!is_plain).then(|| AdminApi::new(&deployment, settings.load));
    settings.commands.environment.push(("CLUSTER_ID", metadata.cluster_id()?));
    let mut target = Target {
        settings: &settings,
        deployment: &deployment,
        admin_api: admin_api.as_ref(),
        monitor: admin_api.as_ref().map_or(&metadata as &dyn Monitor, |admin_api| admin_api),
        nodes: metadata.nodes()?,
        origin: match is_plain {
            true => origin::of_kafka(metadata.cluster_id()?, &deployment.bootstrap),
            false => origin::of_duolog(deployment.get("/cluster", LIMIT)?, &deployment.bootstrap),
        },
        shared: Arc::new(shared(&settings, &deployment, admin_api.as_ref())?),
    };
    removal::check_alone(&target.shared)?;
    let has_faults = !settings.commands.faults.is_empty();
    if has_faults {
        plan::check(&target)?;
    }
    if settings.workloads.with_messages {
        deployment.check_rocketmq().context("the RocketMQ clients cannot run, and --no-messages omits them")?;
    }
    if has_faults {
        plan::confirm(&target)?;
    }
    // A run with the same seed may have started during the confirmation.
    removal::check_unused(&target.shared)?;
    // The timeline omits the wait for the confirmation.
    Arc::get_mut(&mut target.shared).expect("no client has started").recorder = Arc::new(Recorder::start());

    let mut completed = target.test(&Interrupt::listen(target.shared.prefix.clone())?, on_fault);
    progress("deleting the topics and groups of the run");
    if let Err(error) = removal::remove(&target.shared, &deployment) {
        let note = format!("some topics or groups {}… remain: {error:#}", target.shared.prefix);
        progress(&note);
        if let Ok(completed) = &mut completed {
            completed.remarks.notes.push(note);
        }
    }
    completed?.check(&settings.dir, settings.keep)
}

fn shared(settings: &Settings, deployment: &Deployment, admin_api: Option<&AdminApi>) -> Result<Shared> {
    let Settings { workloads, seed, .. } = settings;
    let (topics, load) = match admin_api {
        Some(admin_api) => (topics::of_modes(&workloads.modes, workloads.with_groups), admin_api.load()?),
        None => (topics::of_acks(workloads.with_groups), Load::Full),
    };
    let load = settings.load.unwrap_or(load);
    let shared = Shared {
        bootstrap: deployment.bootstrap.clone(),
        prefix: String::new(),
        message_topics: messages::topics::of_modes(if workloads.with_messages { &topics } else { &[] }, load, *seed),
        topics,
        load,
        with_bucket: false,
        is_compacted_paused: false.into(),
        recorder: Arc::new(Recorder::start()),
    };
    Ok(shared.with_prefix(&removal::prefix(*seed)))
}

impl Target<'_> {
    fn test(&self, interrupt: &Interrupt, on_fault: &dyn Fn(&Event)) -> Result<CompletedRun> {
        let Self { settings, deployment, shared, nodes, .. } = self;
        let Settings { workloads, commands, duration, .. } = settings;
        let (recorder, leaders) = (&*shared.recorder, &Arc::new(Leaders::default()));
        progress(&format!("creating the topics {}… at {}", shared.prefix, shared.bootstrap));
        workloads.create_topics(shared, |group, configs| deployment.alter_group(group, configs))?;
        // Two runs that start together both pass the first check.
        removal::check_alone(shared)?;
        let clients = workloads.start(shared, leaders, false, || Messages::start_on_deployment(shared, deployment))?;

        progress(&format!("load for {} s; Ctrl-C ends it early", duration.as_secs()));
        let load_begin_ms = recorder.now_ms();
        let limits = Limits {
            command: settings.command_limit,
            effect: EFFECT_LIMIT,
            recovery: RECOVERY_LIMIT,
            poll_interval: POLL_INTERVAL,
        };
        let injector =
            Injector { commands, monitor: self.monitor, nodes, limits, interrupt, recorder, leaders, on_fault };
        if commands.faults.is_empty() {
            wait_until(*duration, || interrupt.stop.is_requested());
        } else if let Err(error) = self.inject_faults(&injector) {
            let reason = format!("{error:#}");
            progress(&reason);
            recorder.record(Event::Inconclusive { reason });
        }
        let load_end_ms = recorder.now_ms();

        progress("waiting for the clients, and reading everything back");
        let watchdog = Watchdog::start(STEP_LIMIT_BASE + *duration, format!("the topics {}… remain", shared.prefix));
        clients.end_load();
        let client_error = clients.finish(shared, &watchdog).err();
        let mut remarks = ReportNotes::default();
        clients::read_back(shared, &watchdog, &mut remarks);
        if self.admin_api.is_some() {
            watchdog.begin("the loss reports");
            let members = nodes.iter().map(|node| node.id).collect();
            losses::Source::Deployment(deployment).record(shared, members, workloads.config_names);
        }
        watchdog.begin("the comparison of the replicas");
        if let Some(Err(error)) = self.admin_api.map(|admin_api| admin_api.compare_replicas(recorder)) {
            remarks.notes.push(format!("not all replicas were compared: {error:#}"));
        }
        let run = Run {
            seed: settings.seed,
            subject: if self.admin_api.is_some() { Subject::Deployment } else { Subject::PlainKafka },
            node_count: nodes.len() as u32,
            faults: commands.faults.keys().cloned().collect(),
            without_faults: commands.faults.is_empty(),
            load_begin_ms,
            load_end_ms,
            records_per_second: Some(workloads.records_per_second),
            origin: Some(self.origin.clone()),
        };
        let (topics, message_topics) = (shared.topics.clone(), shared.message_topics.clone());
        let history = History { run, topics, message_topics, events: recorder.take() };
        Ok(CompletedRun { history, remarks, client_error })
    }

    /// Runs rounds until the duration has passed and every fault has occurred.
    fn inject_faults(&self, injector: &Injector) -> Result<()> {
        let (end, all, stop) =
            (Instant::now() + self.settings.duration, &injector.commands.faults, &injector.interrupt.stop);
        let (mut random, mut deck) = (StdRng::seed_from_u64(self.settings.seed), Vec::new());
        let mut baseline = injector.wait_healthy(None, stop)?;
        wait_until(WARM_UP_LIMIT, || stop.is_requested() || self.groups_have_committed());
        for number in 1.. {
            let [calm, hold] = [CALM_MS, HOLD_MS].map(|range| Duration::from_millis(random.random_range(range)));
            ensure!(!wait_until(calm, || stop.is_requested()), "interrupted");
            if number > all.len() as u32 && Instant::now() >= end {
                return injector.finish(number, &baseline).context("after the last fault");
            }
            let fault = faults::draw(&mut deck, all.keys(), &mut random);
            let id = faults::victim(&self.shared, injector.leaders, &self.candidates(injector.leaders), &mut random);
            let node = self.nodes.iter().find(|node| node.id == id).expect("the victim is one of the nodes");
            let round = Round { number, fault, node, hold };
            baseline = injector.run(&round, &baseline).with_context(|| format!("{fault} of node {id}"))?;
        }
        Ok(())
    }

    fn groups_have_committed(&self) -> bool {
        let has_commit = |topic: u16| {
            let is_commit = |event: &Event| matches!(event, Event::CommitAcked { partition_key, .. } if partition_key.topic == topic);
            self.shared.recorder.with_events(0, |events| events.iter().any(is_commit))
        };
        (0..).zip(&self.shared.topics).all(|(index, topic)| !topic.has_group || has_commit(index))
    }

    /// The nodes that lead a partition of the run, or all if none is known. Rounds are too slow to spend them on followers.
    fn candidates(&self, leaders: &Leaders) -> Vec<u32> {
        let ids = self.nodes.iter().map(|node| node.id);
        let (leading, others): (Vec<_>, Vec<_>) = ids.partition(|id| !leaders.led_by(*id).is_empty());
        if leading.is_empty() { others } else { leading }
    }
}
