//! `duolog-chaos`: runs a chaos test against a `duolog` binary, or checks a stored history.
//!
//! Exit codes: 0 passed, 1 violated, 2 the runner failed, 3 inconclusive.

use std::fs::File;
use std::io::{BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread::available_parallelism;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, ValueEnum};
use duolog_checker::check::{self, Findings, Verdict};
use duolog_checker::history::{Event, History};
use duolog_kafka_client::Address;

use duolog_chaos::cluster::{FileSystem, Machines, SCALED_NODES};
use duolog_chaos::deployment::{self, Commands};
use duolog_chaos::faults::{Kind, power_cuts};
use duolog_chaos::load::Load;
use duolog_chaos::report::{self, ReportNotes, progress};
use duolog_chaos::run::clients::Workloads;
use duolog_chaos::run::{self, Outcome, Scenario, Settings};
use duolog_chaos::workload::topics::ConfigNames;

#[derive(Parser)]
#[command(
    name = "duolog chaos",
    about = "Injects faults into a temporary cluster or your own under load, and checks the client history",
    after_help = "Examples:
  duolog chaos --duration 60s
  duolog chaos --faults kill,partition,one-way --duration 10m --report chaos.html
  duolog chaos --scenario scale
  duolog chaos --upgrade-from old/bin/duolog --binary new/bin/duolog
  duolog chaos --target --commands dev
  duolog chaos --target --profile staging --commands systemd --duration 10m
  duolog chaos --check history.jsonl --report chaos.html

Exit codes: 0 passed, 1 violated, 2 the runner failed, 3 inconclusive. See docs/operations/chaos.md."
)]
struct Options {
    /// The duolog binary to test. Default: the one next to this program, or in PATH.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Test an upgrade from this older binary under faults: upgrade, roll back, upgrade again, raise the feature level.
    /// From feature level 1 or 2, all nodes are killed and upgraded at once.
    #[arg(long, value_name = "BINARY")]
    upgrade_from: Option<PathBuf>,
    /// Give --binary one more feature level than it has. Only the quick build supports this.
    #[arg(long, requires = "upgrade_from")]
    rehearsal_level: bool,
    /// The duration of load and faults: `60s`, `10m`.
    #[arg(long, default_value = "60s", value_parser = parse_duration)]
    duration: Duration,
    /// The seed of the fault schedule. Default: a new seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Print one JSON object per line; the last is a summary.
    #[arg(long)]
    json: bool,
    /// The number of nodes: 1 or 3.
    #[arg(long, default_value_t = 3)]
    nodes: u32,
    /// Use mutual TLS between the nodes.
    #[arg(long)]
    tls: bool,
    /// Comma-separated faults to inject. Default: all that this machine and node count support, or all of --commands.
    #[arg(long, value_delimiter = ',', value_name = "NAMES", long_help = faults_help())]
    faults: Vec<String>,
    /// Run a scenario, which decides when the faults occur. Its steps add to the duration.
    #[arg(long, conflicts_with_all = ["check", "upgrade_from", "nodes", "target"])]
    scenario: Option<Scenario>,
    /// Run without consumer groups.
    #[arg(long)]
    no_groups: bool,
    /// Run without RocketMQ clients.
    #[arg(long)]
    no_messages: bool,
    /// Run without Kafka transactions.
    #[arg(long)]
    no_transactions: bool,
    /// Run without the share group.
    #[arg(long)]
    no_share_group: bool,
    /// Run without check-back.
    #[arg(long)]
    no_check_back: bool,
    /// Run without tiered topics and backups.
    #[arg(long)]
    no_bucket: bool,
    /// Select the modes with Kafka's topic configs instead of `duolog.*`.
    #[arg(long)]
    kafka_config_names: bool,
    /// Test only this mode. May be repeated.
    #[arg(long, value_parser = ["sync-sync", "sync-async", "async-sync", "async-async"])]
    mode: Vec<String>,
    /// Records per second and topic. A run is inconclusive unless a third of them, or 100, are acknowledged.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(2..))]
    rate: u32,
    /// How often the clients send requests. Default: light for a quick build of the server or the runner, and for a scenario on fewer than six cores; otherwise full.
    #[arg(long)]
    load: Option<Load>,
    /// The directory for data, logs and history. Default: a new temporary directory.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Keep the directory even if the run passes.
    #[arg(long)]
    keep: bool,
    /// Write an HTML report with plots to this file. A failed run always writes one next to the history.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Check a stored history.jsonl instead of starting a run.
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    #[command(flatten)]
    deployment: DeploymentOptions,
    #[command(flatten)]
    machines: MachineOptions,
}

#[derive(Args)]
#[command(next_help_heading = "Power cuts in virtual machines (cargo xtask power-cuts)")]
#[group(requires = "machine_image")]
struct MachineOptions {
    /// Run each node under QEMU, and cut its power. The directory is the output of chaos-tests/guest/node.sh.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["check", "upgrade_from", "nodes", "tls", "target", "scenario", "faults", "load"])]
    machine_image: Option<PathBuf>,
    /// The file system of the nodes' disks.
    #[arg(long, default_value = "xfs")]
    file_system: FileSystem,
    /// Comma-separated activities to interrupt, each with a cut of one machine and with one of all. Default: all.
    #[arg(long, value_delimiter = ',', value_name = "ACTIVITIES")]
    during: Vec<power_cuts::Activity>,
    /// The least number of cuts. A cut of all machines counts once.
    #[arg(long, default_value_t = 25)]
    cuts: u32,
    /// Omit the flush of the log, and cut all machines each time. The run must be violated. A release rejects this.
    #[arg(long)]
    omit_flush: bool,
}

#[derive(Args)]
#[command(next_help_heading = "Your own cluster")]
#[group(requires = "target")]
struct DeploymentOptions {
    /// Test a running cluster, on temporary topics. Default: the profile's address, or else that of `duolog dev`.
    #[arg(long, value_name = "ADDRESSES", conflicts_with_all = ["check", "upgrade_from", "nodes", "tls"])]
    target: Option<Option<String>>,
    /// The saved profile with the address, the TLS files and the login, or `none`. Default: the current one.
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// The commands that inject faults: dev, compose, kubernetes, systemd, or a file. May be repeated. Default: no faults.
    #[arg(long, value_name = "PRESET|FILE")]
    commands: Vec<String>,
    /// Set a variable of the commands. May be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// A command that takes longer is killed, and the run is inconclusive.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    command_timeout: Duration,
    /// The address for classic RocketMQ clients, such as a load balancer. Default: those of the nodes.
    #[arg(long, value_name = "HOST:PORT")]
    name_server: Option<Address>,
    /// Use only Kafka's protocol and contract, as for another broker: one topic with acks=all, and one with acks=1.
    #[arg(long, conflicts_with_all = ["mode", "kafka_config_names", "name_server"])]
    plain_kafka: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(Verdict::Passed) => ExitCode::SUCCESS,
        Ok(Verdict::Violated) => ExitCode::from(1),
        Ok(Verdict::Inconclusive) => ExitCode::from(3),
        Err(error) => {
            progress(&format!("{error:#}"));
            ExitCode::from(2)
        }
    }
}

fn run(options: &Options) -> Result<Verdict> {
    let Outcome { history, findings, remarks } = match &options.check {
        Some(file) => check_again(file)?,
        None if options.deployment.target.is_some() => run_target(options)?,
        None => run_new(options)?,
    };
    let text = match options.json {
        true => report::json(&history, &findings, &remarks),
        false => report::table(&history, &findings, &remarks),
    };
    // The exit code has the verdict even if the terminal is gone.
    let _ = write!(std::io::stdout(), "{text}");
    write_report(options, &history, &findings, &remarks)?;
    Ok(findings.verdict())
}

fn write_report(options: &Options, history: &History, findings: &Findings, remarks: &ReportNotes) -> Result<()> {
    let beside_history = remarks.kept.as_ref().map(|dir| dir.join("report.html"));
    let files: Vec<&PathBuf> = options.report.iter().chain(&beside_history).collect();
    if files.is_empty() {
        return Ok(());
    }
    let page = report::html::page(history, findings, remarks);
    files.into_iter().try_for_each(|file| {
        std::fs::write(file, &page).with_context(|| format!("cannot write the report to {}", file.display()))
    })
}

fn check_again(file: &PathBuf) -> Result<Outcome> {
    let from = File::open(file).with_context(|| format!("cannot open {}", file.display()))?;
    let history = History::read(BufReader::new(from)).with_context(|| format!("cannot read {}", file.display()))?;
    let findings = check::check(&history);
    Ok(Outcome { history, findings, remarks: ReportNotes::default() })
}

fn run_new(options: &Options) -> Result<Outcome> {
    if !matches!(options.nodes, 1 | 3) {
        bail!("--nodes must be 1 or 3, not {}", options.nodes);
    }
    let seed = seed(options)?;
    let binary = binary(options)?;
    if options.rehearsal_level && Load::for_binary(&binary)? != Load::Light {
        bail!("--rehearsal-level: {} is not a quick build; omit the option", binary.display());
    }
    let power_cuts = power_cuts(&options.machines);
    let settings = Settings {
        load: load(options, &binary)?,
        binary,
        upgrade_from: options.upgrade_from.clone(),
        rehearsal_level: options.rehearsal_level,
        dir: dir(options, seed),
        duration: options.duration,
        seed,
        node_count: options.nodes,
        tls: options.tls,
        workloads: workloads(options),
        with_bucket: !options.no_bucket && power_cuts.is_none(),
        faults: if power_cuts.is_some() { Vec::new() } else { chosen(options)? },
        scenario: options.scenario,
        power_cuts,
        keep: options.keep,
    };
    progress(&format!("seed {seed}"));
    if settings.load == Load::Light {
        progress(
            "light load; the full load needs release builds of the server and the runner, and six cores for a scenario",
        );
    }
    let outcome = run::run(&settings, &progress, &mut |event| print_fault(options, event));
    outcome.with_context(|| format!("data and logs are in {}", settings.dir.display()))
}

fn power_cuts(options: &MachineOptions) -> Option<power_cuts::Settings> {
    let image = options.machine_image.clone()?;
    let machines = Machines { image, file_system: options.file_system, omits_flush: options.omit_flush };
    Some(power_cuts::Settings { machines, activities: options.during.clone(), count_min: options.cuts })
}

fn load(options: &Options, binary: &Path) -> Result<Load> {
    match options.load {
        _ if options.machines.machine_image.is_some() => Ok(Load::Emulated),
        Some(load) => Ok(load),
        // Nodes that wait for a core miss their heartbeats, and the balancer then never comes to rest.
        None if options.scenario.is_some() && available_parallelism()?.get() < SCALED_NODES as usize => Ok(Load::Light),
        None => Load::for_binary_and_runner(binary),
    }
}

fn run_target(options: &Options) -> Result<Outcome> {
    let (deployment, seed) = (&options.deployment, seed(options)?);
    let mut commands = Commands::load(&deployment.commands, &deployment.set, &options.faults)?;
    // Only some commands need the binary, and their check reports its absence.
    commands.environment.push(("DUOLOG", binary(options).unwrap_or_else(|_| "duolog".into()).display().to_string()));
    let settings = deployment::Settings {
        address: deployment.target.clone().flatten(),
        profile: deployment.profile.clone(),
        name_server: deployment.name_server.clone(),
        commands,
        command_limit: deployment.command_timeout,
        is_confirmed: deployment.yes,
        duration: options.duration,
        load: options.load,
        seed,
        workloads: workloads(options),
        dir: dir(options, seed),
        keep: options.keep,
    };
    deployment::run(settings, &|event| print_fault(options, event))
}

/// A closed terminal must not end the run during a fault.
fn print_fault(options: &Options, event: &Event) {
    if options.json {
        let _ = writeln!(std::io::stdout(), "{}", serde_json::to_string(event).expect("an event becomes JSON"));
    } else if let Event::FaultBegan { time_ms, node, fault, leads, detail, .. } = event {
        let (seconds, what, leads) = (*time_ms as f64 / 1e3, fault.as_str(), leads.len());
        progress(&format!("{seconds:>7.1} s  {what:<9} node {node}, leader of {leads:>2} partitions  {detail}"));
    }
}

fn dir(options: &Options, seed: u64) -> PathBuf {
    let name = format!("duolog-chaos-{seed}-{}", std::process::id());
    options.dir.clone().unwrap_or_else(|| std::env::temp_dir().join(name))
}

fn seed(options: &Options) -> Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is set before 1970")?;
    Ok(options.seed.unwrap_or(now.as_nanos() as u64 % 1_000_000))
}

fn workloads(options: &Options) -> Workloads {
    let is_duolog = !options.deployment.plain_kafka;
    let names = if options.kafka_config_names { ConfigNames::Kafka } else { ConfigNames::Duolog };
    Workloads {
        with_groups: !options.no_groups,
        with_messages: is_duolog && !options.no_messages,
        with_transactions: is_duolog && !options.no_transactions,
        with_share_group: is_duolog && !options.no_share_group,
        with_check_back: is_duolog && !options.no_check_back,
        with_compaction: options.machines.machine_image.is_some(),
        config_names: if is_duolog { names } else { ConfigNames::PlainKafka },
        modes: options.mode.clone(),
        records_per_second: options.rate,
    }
}

/// Finds the `duolog` binary.
fn binary(options: &Options) -> Result<PathBuf> {
    // `duolog chaos` passes its own path in the environment.
    let given = options.binary.clone().or_else(|| std::env::var_os("DUOLOG_BINARY").map(PathBuf::from));
    if let Some(binary) = given {
        return Ok(binary);
    }
    let own = std::env::current_exe().context("cannot determine the path of this program")?;
    let beside = own.with_file_name("duolog");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let candidates = std::iter::once(beside.clone()).chain(std::env::split_paths(&path).map(|dir| dir.join("duolog")));
    let found = candidates.into_iter().find(|candidate| candidate.is_file());
    found.with_context(|| {
        format!("expected the program duolog at {} or in PATH, found none: use --binary", beside.display())
    })
}

/// The requested faults, or all that are supported here.
fn chosen(options: &Options) -> Result<Vec<Kind>> {
    let parse = |name: &String| {
        Kind::from_str(name, false).ok().with_context(|| format!("--faults {name}: unknown fault; --help lists them"))
    };
    let named = options.faults.iter().map(parse).collect::<Result<Vec<_>>>()?;
    let mut kinds = if named.is_empty() { Kind::all().collect() } else { named.clone() };
    if options.no_bucket && options.faults.is_empty() {
        kinds.retain(|kind| *kind != Kind::Bucket);
    }
    if options.scenario.is_some() {
        if named.contains(&Kind::Members) {
            bail!("--faults members: the scenario changes the members itself");
        }
        kinds.retain(|kind| *kind != Kind::Members);
    }
    if options.nodes == 1 {
        let unsupported = named.iter().find(|kind| kind.needs_peers());
        if let Some(kind) = unsupported {
            bail!("--faults {}: expected at least 3 nodes, found --nodes 1", kind.name());
        }
        kinds.retain(|kind| !kind.needs_peers());
    }
    Ok(kinds)
}

fn faults_help() -> String {
    let head =
        "Comma-separated faults to inject. Default: all. With --target, --commands defines them. Otherwise they are:";
    let values = Kind::all().filter_map(|kind| kind.to_possible_value());
    values.fold(head.to_owned(), |text, value| {
        format!("{text}\n- {}: {}", value.get_name(), value.get_help().cloned().unwrap_or_default())
    })
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let number: u64 =
        digits.parse().map_err(|_| format!("expected a duration such as 60s or 10m, found \"{text}\""))?;
    match &text[digits.len()..] {
        "s" | "" => Ok(Duration::from_secs(number)),
        "m" => Ok(Duration::from_secs(60 * number)),
        "h" => Ok(Duration::from_secs(3_600 * number)),
        unit => Err(format!("unknown unit \"{unit}\": use s, m or h")),
    }
}
