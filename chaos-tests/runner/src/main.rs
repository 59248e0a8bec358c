//! `duolog-chaos`: runs a chaos test against a `duolog` binary, or checks a stored history.
//!
//! Exit codes: 0 passed, 1 violated, 2 the runner failed, 3 inconclusive.

use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use clap::Parser;
use duolog_checker::check::{self, Findings, Verdict};
use duolog_checker::history::{Event, History};

use duolog_chaos::faults::Kind;
use duolog_chaos::load::Load;
use duolog_chaos::report::{self, ReportNotes};
use duolog_chaos::run::{self, Outcome, Scenario, Settings};
use duolog_chaos::target;
use duolog_chaos::workload::topics::ConfigNames;

#[derive(Parser)]
#[command(
    name = "duolog chaos",
    about = "Injects faults into a temporary cluster under load and checks the client history, or tests your own cluster without faults",
    after_help = "Examples:
  duolog chaos --duration 60s
  duolog chaos --faults kill,partition,one-way --duration 10m --report chaos.html
  duolog chaos --scenario scale
  duolog chaos --upgrade-from old/bin/duolog --binary new/bin/duolog
  duolog chaos --target 10.0.0.1:9092,10.0.0.2:9092 --duration 60s
  duolog chaos --check history.jsonl --report chaos.html

Exit codes: 0 passed, 1 violated, 2 the runner failed, 3 inconclusive. See docs/operations/chaos.md."
)]
struct Options {
    /// The duolog binary to test. Default: the one next to this program, or in PATH.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Test an upgrade from this older binary under faults: upgrade, roll back, upgrade again, raise the feature level.
    #[arg(long, value_name = "BINARY")]
    upgrade_from: Option<PathBuf>,
    /// Give --binary one more feature level than it has. Only the quick build supports this.
    #[arg(long, requires = "upgrade_from")]
    rehearsal_level: bool,
    /// Test a running cluster without faults, on temporary topics. HOST:PORT[,HOST:PORT…] of its Kafka listeners.
    #[arg(long, value_name = "ADDRESSES", conflicts_with_all = ["check", "faults", "upgrade_from", "nodes", "tls", "dir", "keep"])]
    target: Option<String>,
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
    /// Comma-separated faults to inject. Default: all that this machine and node count support.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    faults: Vec<Kind>,
    /// Run a scenario instead of random faults. Its steps add to the duration.
    #[arg(long, conflicts_with_all = ["check", "faults", "upgrade_from", "nodes", "target"])]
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
    /// Test only this mode: `sync-sync`, `sync-async`, `async-sync`, `async-async`. May be repeated.
    #[arg(long)]
    mode: Vec<String>,
    /// Records per second and topic.
    #[arg(long, default_value_t = 300)]
    rate: u32,
    /// How often the clients send requests. Default: light if the binary is a quick build, otherwise full.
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
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(Verdict::Passed) => ExitCode::SUCCESS,
        Ok(Verdict::Violated) => ExitCode::from(1),
        Ok(Verdict::Inconclusive) => ExitCode::from(3),
        Err(error) => {
            eprintln!("chaos: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn run(options: &Options) -> Result<Verdict> {
    let Outcome { history, findings, remarks } = match &options.check {
        Some(file) => check_again(file)?,
        None if options.target.is_some() => run_target(options)?,
        None => run_new(options)?,
    };
    write_report(options, &history, &findings, &remarks)?;
    let text = match options.json {
        true => report::json(&history, &findings, &remarks),
        false => report::table(&history, &findings, &remarks),
    };
    print!("{text}");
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
    let name = format!("duolog-chaos-{seed}-{}", std::process::id());
    let binary = binary(options)?;
    if options.rehearsal_level && Load::for_binary(&binary)? != Load::Light {
        bail!("--rehearsal-level: {} is not a quick build; omit the option", binary.display());
    }
    let settings = Settings {
        load: options.load.map_or_else(|| Load::for_binary(&binary), Ok)?,
        binary,
        upgrade_from: options.upgrade_from.clone(),
        rehearsal_level: options.rehearsal_level,
        dir: options.dir.clone().unwrap_or_else(|| std::env::temp_dir().join(name)),
        duration: options.duration,
        seed,
        node_count: options.nodes,
        tls: options.tls,
        with_groups: !options.no_groups,
        with_messages: !options.no_messages,
        with_transactions: !options.no_transactions,
        with_share_group: !options.no_share_group,
        with_check_back: !options.no_check_back,
        with_bucket: !options.no_bucket,
        config_names: config_names(options),
        modes: options.mode.clone(),
        records_per_second: options.rate,
        faults: if options.scenario.is_some() { Vec::new() } else { chosen(options)? },
        scenario: options.scenario,
        keep: options.keep,
    };
    let json = options.json;
    let progress = |text: &str| eprintln!("chaos: {text}");
    progress(&format!("seed {seed}"));
    if settings.load == Load::Light {
        progress("light load; `cargo xtask chaos --release` runs the full load");
    }
    let mut on_fault = |event: &Event| {
        if json {
            println!("{}", serde_json::to_string(event).expect("an event becomes JSON"));
        } else if let Event::FaultBegan { time_ms, node, fault, leads, detail, .. } = event {
            let (seconds, what, leads) = (*time_ms as f64 / 1e3, fault.as_str(), leads.len());
            eprintln!("chaos: {seconds:>7.1} s  {what:<9} node {node}, leader of {leads:>2} partitions  {detail}");
        }
    };
    let outcome = run::run(&settings, &progress, &mut on_fault);
    outcome.with_context(|| format!("data and logs are in {}", settings.dir.display()))
}

fn run_target(options: &Options) -> Result<Outcome> {
    let settings = target::Settings {
        bootstrap: options.target.clone().unwrap_or_default(),
        duration: options.duration,
        load: options.load.unwrap_or_default(),
        seed: seed(options)?,
        with_groups: !options.no_groups,
        config_names: config_names(options),
        modes: options.mode.clone(),
        records_per_second: options.rate,
    };
    target::run(&settings, &|text| eprintln!("chaos: {text}"))
}

fn seed(options: &Options) -> Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is set before 1970")?;
    Ok(options.seed.unwrap_or(now.as_nanos() as u64 % 1_000_000))
}

fn config_names(options: &Options) -> ConfigNames {
    if options.kafka_config_names { ConfigNames::Kafka } else { ConfigNames::Duolog }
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
    let mut kinds = if options.faults.is_empty() { Kind::all().collect() } else { options.faults.clone() };
    if options.no_bucket && options.faults.is_empty() {
        kinds.retain(|kind| *kind != Kind::Bucket);
    }
    if options.nodes == 1 {
        let unsupported = options.faults.iter().find(|kind| kind.needs_peers());
        if let Some(kind) = unsupported {
            bail!("--faults {}: expected at least 3 nodes, found --nodes 1", kind.name());
        }
        kinds.retain(|kind| !kind.needs_peers());
    }
    Ok(kinds)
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
