//! `duolog-sim`: deterministic simulation of a cluster with faults, on one thread in virtual time.
//!
//! ```text
//!  workloads ─▶ Kafka, gRPC, remoting ─▶ Broker ×3 ─▶ sequencer, openraft, apply, commit log ─▶ SimDisk
//!      └─▶ history ─▶ the checkers of the chaos tests          clocks, randomness and network: duolog-simulator
//! ```

mod bucket;
mod cluster;
mod cold_files;
mod front_ends;
mod injected_bug;
mod load_profile;
mod node;
mod observer;
mod operator;
mod store;
mod theme;
mod workload;
mod world;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow};
use clap::{Parser, ValueEnum};
use duolog_checker::check::Findings;
use duolog_checker::check::messages::MessageCounts;
use duolog_checker::history::messages::{self, MessageEvent};
use duolog_checker::history::{Event, History};
use duolog_simulator::interpose;
use duolog_types::fnv1a;
use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;

use crate::injected_bug::InjectedBug;
use crate::load_profile::LoadProfile;
use crate::theme::Theme;
use crate::world::{Outcome, Plan};

/// A simulation without a step for this long is stuck.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Simulates one cluster per seed and reports the seeds that violate a guarantee.
#[derive(Debug, Clone, Parser)]
struct Arguments {
    /// The number of seeds. Default: 100, or 1 with `--seed`.
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed. Each seed is one deterministic run. Default: derived from the clock.
    #[arg(long)]
    seed: Option<u64>,
    /// Run the regression seeds in `seeds.txt` first, each with every load profile.
    #[arg(long)]
    known: bool,
    /// Simulated seconds with load and faults. The theme `scale` has up to six times as many.
    #[arg(long, default_value_t = 20)]
    load_s: u64,
    /// The load profile of the producers. Default: rotates with the seed.
    #[arg(long)]
    profile: Option<LoadProfile>,
    /// The nodes and topics. Default: chosen by the seed, or `scale` for a bug that needs it.
    #[arg(long)]
    theme: Option<Theme>,
    /// Write the history of each failed seed to this directory.
    #[arg(long)]
    histories: Option<PathBuf>,
    /// Inject a bug, and stop at the first seed that finds it.
    #[arg(long)]
    inject: Option<InjectedBug>,
    /// Like `--inject`, for one bug after another.
    #[arg(long, conflicts_with = "inject")]
    inject_all: bool,
    /// Run each seed twice. It fails unless the history and the bytes that clients read are equal.
    #[arg(long)]
    twice: bool,
    /// The number of seeds to run in parallel. Default: one per processor.
    #[arg(long)]
    jobs: Option<usize>,
    /// Show the nodes' logs. `RUST_LOG` selects them.
    #[arg(long)]
    logs: bool,
    /// Simulate one seed in this process.
    #[arg(long, hide = true)]
    alone: bool,
}

impl Arguments {
    fn plan(&self, seed: u64) -> Plan {
        let theme = self.theme.or(self.inject.and_then(InjectedBug::theme)).unwrap_or(Theme::of(seed));
        let profile = self.profile.unwrap_or(match (theme, LoadProfile::of(seed)) {
            (Theme::Scale | Theme::Large, LoadProfile::Busy) => LoadProfile::Sparse,
            (_, profile) => profile,
        });
        Plan { seed, theme, profile, load: Duration::from_secs(self.load_s), bug: self.inject }
    }
}

/// The options that reproduce a plan.
fn options(plan: Plan) -> String {
    fn name(value: impl ValueEnum) -> String {
        value.to_possible_value().expect("no value is skipped").get_name().to_owned()
    }
    let bug = plan.bug.map(|bug| format!(" --inject {}", name(bug))).unwrap_or_default();
    let (theme, profile) = (name(plan.theme), name(plan.profile));
    format!("--seed {} --theme {theme} --profile {profile} --load-s {}{bug}", plan.seed, plan.load.as_secs())
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if arguments.alone {
        simulate(&arguments)
    } else if arguments.inject_all {
        inject_all(&arguments)
    } else {
        run(&arguments)
    }
}

fn inject_all(arguments: &Arguments) -> Result<ExitCode> {
    let (bugs, mut missed) = (InjectedBug::value_variants(), Vec::new());
    for &bug in bugs {
        if run(&Arguments { inject: Some(bug), ..arguments.clone() })? != ExitCode::SUCCESS {
            missed.push(bug);
        }
    }
    println!("{} injected bugs, {} not found {missed:?}", bugs.len(), missed.len());
    Ok(if missed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs each seed in its own process, because libraries keep counters in static variables.
fn run(arguments: &Arguments) -> Result<ExitCode> {
    let by_clock = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() << 20);
    let first = arguments.seed.unwrap_or_else(by_clock);
    let count = arguments.seeds.unwrap_or(if arguments.seed.is_some() { 1 } else { 100 });
    let known = if arguments.known { known_seeds()? } else { Vec::new() };
    let of_known =
        known.iter().flat_map(|seed| LoadProfile::ALL.map(|profile| Plan { profile, ..arguments.plan(*seed) }));
    let plans: Vec<Plan> = of_known.chain((first..first + count).map(|seed| arguments.plan(seed))).collect();
    let jobs = arguments.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let started_at = Instant::now();
    let (next, is_found) = (AtomicU64::new(0), AtomicBool::new(false));
    let sums: Mutex<Vec<(String, u64)>> = Mutex::default();
    let worker = || -> Result<Vec<u64>> {
        let mut failed = Vec::new();
        loop {
            let plan = plans.get(next.fetch_add(1, Ordering::Relaxed) as usize);
            let Some(plan) = plan.copied().filter(|_| !is_found.load(Ordering::Relaxed)) else { return Ok(failed) };
            let (has_passed, text) = run_in_child(arguments, plan)?;
            if arguments.twice && has_passed && run_in_child(arguments, plan)?.1 != text {
                println!("seed {} FAILED: its second run differs: {}", plan.seed, options(plan));
                failed.push(plan.seed);
            }
            add(&mut sums.lock(), counted(&text));
            if !has_passed {
                failed.push(plan.seed);
                is_found.fetch_or(arguments.inject.is_some(), Ordering::Relaxed);
            }
            if !has_passed && arguments.inject.is_none() {
                print!("{}", shortest(arguments, plan, text)?);
            } else if !has_passed || plans.len() == 1 {
                print!("{text}");
            }
        }
    };
    let failed: Result<Vec<Vec<u64>>> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().map(|worker| worker.join().map_err(|_| anyhow!("a worker panicked"))?).collect()
    });
    let mut failed: Vec<u64> = failed?.into_iter().flatten().collect();
    failed.sort_unstable();
    if let Some(bug) = arguments.inject {
        match failed.first() {
            Some(seed) => println!("{bug:?} was found with seed {seed} (attempt {})", seed - first + 1),
            None => println!("{bug:?} was not found by {count} seeds from {first}"),
        }
        return Ok(if failed.is_empty() { ExitCode::FAILURE } else { ExitCode::SUCCESS });
    }
    let known = known.len();
    println!(
        "{count} seeds from {first} and {known} known ones, {} failed {failed:?}; {:.0?} of real time",
        failed.len(),
        started_at.elapsed()
    );
    for (what, count) in sums.into_inner() {
        println!("{COUNTED}{what}: {count}");
    }
    Ok(if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The regression seeds.
fn known_seeds() -> Result<Vec<u64>> {
    let lines = include_str!("../seeds.txt").lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    lines
        .map(|line| line.split(' ').next().unwrap_or_default().parse().with_context(|| format!("seeds.txt: {line}")))
        .collect()
}

/// Adds the counts to `sums`, preserving their order.
fn add<'a>(sums: &mut Vec<(String, u64)>, counted: impl Iterator<Item = (&'a str, u64)>) {
    for (what, count) in counted {
        match sums.iter_mut().find(|(known, _)| known == what) {
            Some((_, sum)) => *sum += count,
            None => sums.push((what.to_owned(), count)),
        }
    }
}

/// Runs a seed in a child process. Returns whether it passed, and its output.
fn run_in_child(arguments: &Arguments, plan: Plan) -> Result<(bool, String)> {
    let mut command = Command::new(std::env::current_exe().context("cannot determine the path of this program")?);
    command.arg("--alone").args(options(plan).split(' '));
    if let Some(directory) = &arguments.histories {
        command.arg("--histories").arg(std::path::absolute(directory)?);
    }
    if arguments.logs {
        command.arg("--logs");
    }
    command.stderr(if arguments.logs { std::process::Stdio::inherit() } else { std::process::Stdio::piped() });
    let output = command.output().context("cannot start the process of a seed")?;
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !matches!(output.status.code(), Some(0 | 1)) {
        text += &format!("seed {}: {}\n{}", plan.seed, output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok((output.status.success(), text))
}

/// Bisects for the shortest load with which a seed fails, and returns that run's output. A shorter load is a prefix of
/// a longer one.
fn shortest(arguments: &Arguments, plan: Plan, mut text: String) -> Result<String> {
    // Its load ends with the loss.
    if plan.theme == Theme::LostQuorum {
        return Ok(text);
    }
    let lasting = |load_s| Plan { load: Duration::from_secs(load_s), ..plan };
    let (mut passes_s, mut fails_s) = (0, plan.load.as_secs());
    while fails_s - passes_s > 1 {
        let load_s = passes_s.midpoint(fails_s);
        match run_in_child(arguments, lasting(load_s))? {
            (true, _) => passes_s = load_s,
            (false, of_shorter) => (fails_s, text) = (load_s, of_shorter),
        }
    }
    Ok(format!("{text}  shortest: {}\n", options(lasting(fails_s))))
}

const COUNTED: &str = "  - ";

/// Parses the counts in a seed's output.
fn counted(text: &str) -> impl Iterator<Item = (&str, u64)> {
    text.lines().filter_map(|line| {
        let (what, count) = line.strip_prefix(COUNTED)?.rsplit_once(": ")?;
        Some((what, count.parse().ok()?))
    })
}

/// Activity counts, which reveal a run that exercised nothing.
fn counts(outcome: &Outcome) -> Vec<(&'static str, u64)> {
    let Findings { topics, messages: of_messages, transactions, kills, .. } = &outcome.findings;
    let (shares, check_back) =
        (outcome.findings.shares.unwrap_or_default(), outcome.findings.check_back.unwrap_or_default());
    let losses = outcome.findings.losses.unwrap_or_default();
    let of = |count: fn(&MessageCounts) -> u64| of_messages.iter().map(count).sum::<u64>();
    let events =
        |is_selected: fn(&Event) -> bool| outcome.history.events.iter().filter(|event| is_selected(event)).count();
    let faults = outcome.faults.iter().map(|(what, count)| (*what, *count));
    let mut counts = vec![
        ("rounds with kills", *kills),
        ("records acknowledged", topics.iter().map(|counts| counts.acked).sum()),
        ("records lost as allowed", topics.iter().map(|counts| counts.lost_allowed).sum()),
        ("lost records in a loss report", losses.reported),
        ("lost records exported", losses.exported),
        ("assignments", events(|event| matches!(event, Event::Assigned { .. })) as u64),
        ("offset commits", events(|event| matches!(event, Event::CommitAcked { .. })) as u64),
        ("commits with unknown outcome", events(|event| matches!(event, Event::CommitUnknown { .. })) as u64),
        ("committed offsets read", events(|event| matches!(event, Event::CommittedRead { .. })) as u64),
        ("messages acknowledged", of(|counts| counts.acked)),
        ("messages with unknown outcome", of(|counts| counts.open)),
        ("messages delivered", of(|counts| counts.delivered)),
        ("redeliveries", of(|counts| counts.redelivered)),
        (
            "changed invisible times",
            events(|event| matches!(event, Event::Message(MessageEvent::Moved { outcome: messages::Outcome::Ok, .. })))
                as u64,
        ),
        ("consumer acknowledgements", of(|counts| counts.consumer_acked)),
        ("transactions committed", of(|counts| counts.committed)),
        ("transactions rolled back", of(|counts| counts.rolled_back)),
        ("of these after a check", of(|counts| counts.checked)),
        ("delayed messages", of(|counts| counts.delayed)),
        ("recalls", of(|counts| counts.recalled)),
        ("late recalls", of(|counts| counts.recalled_late)),
        ("queue locks granted", of(|counts| counts.locks_granted)),
        ("messages sent back", of(|counts| counts.sent_back)),
        ("dead letters", of(|counts| counts.dead_letters)),
        ("Kafka transactions begun", transactions.began),
        ("Kafka transactions committed", transactions.committed),
        ("Kafka transactions aborted", transactions.aborted),
        ("Kafka transactions with unknown outcome", transactions.unknown),
        ("Kafka transactions of fenced producers", transactions.fenced),
        ("records read committed", transactions.read),
        ("share records accepted", shares.accepted),
        ("share records delivered again", shares.redelivered),
        ("share dead letters", shares.dead_letters),
        ("prepared records committed", check_back.committed),
        ("prepared records rolled back", check_back.rolled_back),
        ("checks of prepared records", check_back.checks),
    ];
    counts.extend(faults);
    counts
}

/// Simulates one seed in this process.
fn simulate(arguments: &Arguments) -> Result<ExitCode> {
    if arguments.logs {
        let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    note_panics();
    let seed = arguments.seed.context("--alone requires --seed")?;
    let plan = arguments.plan(seed);
    let home =
        tempfile::Builder::new().prefix("duolog-sim-").tempdir_in(scratch()).context("cannot create a directory")?;
    // Paths appear in errors and thus in the history, so use relative paths that omit the random directory name.
    std::env::set_current_dir(home.path()).context("cannot enter the temporary directory")?;
    // Only this thread gets the simulated clock and randomness.
    let (sender, ended) = mpsc::channel();
    let simulation = move || {
        // The receiver is gone if the simulation was reported as stuck.
        let _ = sender.send(world::run(plan, Path::new(".")));
    };
    let thread = std::thread::Builder::new().name(format!("seed-{seed}")).spawn(simulation);
    let thread = thread.context("cannot start the simulation thread")?;
    let Some(mut outcome) = await_outcome(&ended) else {
        if !thread.is_finished() {
            println!("seed {seed} FAILED: stuck after {} steps: a task never yields", world::steps());
            // The thread would never finish.
            std::process::exit(1);
        }
        anyhow::bail!("seed {seed} panicked");
    };
    outcome.errors.extend(std::mem::take(&mut *PANICS.lock()));
    let has_passed = outcome.findings.violations.is_empty() && outcome.errors.is_empty();
    print_outcome(&outcome, has_passed);
    if let Some(directory) = arguments.histories.as_ref().filter(|_| !has_passed) {
        save_history(directory, &outcome.history)?;
    }
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Panics of tasks. Only a panic of a supervised task stops its node.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn note_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        let node = interpose::current_node().map(|node| format!(" of node {node}")).unwrap_or_default();
        PANICS.lock().push(format!("a task{node} panicked: {info}"));
    }));
}

/// Waits for the outcome. Returns `None` if the simulation is stuck or has panicked.
fn await_outcome(ended: &mpsc::Receiver<Outcome>) -> Option<Outcome> {
    let mut steps = world::steps();
    loop {
        match ended.recv_timeout(STALL_TIMEOUT) {
            Ok(outcome) => return Some(outcome),
            Err(mpsc::RecvTimeoutError::Timeout) if world::steps() != steps => steps = world::steps(),
            Err(_) => return None,
        }
    }
}

/// The directory for the nodes' small files, in memory if possible.
fn scratch() -> &'static Path {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { memory } else { Path::new("/tmp") }
}

fn print_outcome(outcome: &Outcome, has_passed: bool) {
    let Outcome { history, findings, errors, fault_log, .. } = outcome;
    println!(
        "seed {} {}: {} events with digest {:016x}",
        history.run.seed,
        if has_passed { "passed" } else { "FAILED" },
        history.events.len(),
        digest(history) ^ outcome.wire_digest,
    );
    for (what, count) in counts(outcome) {
        println!("{COUNTED}{what}: {count}");
    }
    for text in fault_log.iter().filter(|_| !has_passed) {
        println!("  {text}");
    }
    for violation in findings.violations.iter().take(20) {
        println!("  {} (topic {:?}): {}", violation.property, violation.topic, violation.text);
    }
    for error in errors.iter().take(20) {
        println!("  simulation: {error}");
    }
}

/// A digest that is equal for two runs of a seed.
fn digest(history: &History) -> u64 {
    let mut bytes = Vec::new();
    history.write(&mut bytes).expect("writing to memory");
    fnv1a(&bytes)
}

fn save_history(directory: &Path, history: &History) -> Result<()> {
    std::fs::create_dir_all(directory)?;
    let path = directory.join(format!("seed-{}.jsonl", history.run.seed));
    let mut file = std::io::BufWriter::new(std::fs::File::create(&path)?);
    history.write(&mut file)?;
    file.flush()?;
    println!("  history: {}", path.display());
    Ok(())
}
