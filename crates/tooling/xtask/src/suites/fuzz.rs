//! `fuzz`: builds the fuzz targets with coverage counters and runs each for a fixed time.
//!
//! Below the target directory, per target:
//!
//! ```text
//! fuzz/<target>/seeds     rewritten by the target at startup
//! fuzz/<target>/corpus    inputs that add coverage; kept between runs
//! fuzz/<target>/crashes   failing inputs; replayed first until they pass
//! fuzz/<target>/log       libFuzzer's output
//! ```

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};

use crate::build;

/// The variable that names a target's seed directory. Must match `crates/testing/fuzz/src/seeds.rs`.
const SEEDS_VARIABLE: &str = "DUOLOG_FUZZ_SEEDS";
/// Enough for several requests, batches or edits.
const INPUT_BYTES_MAX: u32 = 4096;
/// A process that exceeds this has trusted a length field of its input.
const MEMORY_MIB_MAX: u32 = 2048;
/// The timeout for one input.
const INPUT_SECONDS_MAX: u32 = 20;
/// The seeds alone cover more edges than this. A lower count means that the instrumentation is missing.
const EDGES_MIN: u64 = 500;

#[derive(Args)]
pub struct Options {
    /// The target to run. Default: all, in sequence.
    #[arg(long)]
    target: Option<Target>,
    /// The duration per target.
    #[arg(long, default_value_t = 60)]
    seconds: u32,
}

#[derive(Clone, Copy, ValueEnum)]
pub enum Target {
    /// Frames of the Kafka protocol.
    Frame,
    /// What precedes authentication: SASL, the PROXY protocol header, the HTTP Authorization header and tokens.
    Login,
    /// Frames of RocketMQ's remoting protocol.
    Remoting,
    /// Record batches, log entries and commands.
    Batch,
    /// Recovery of a commit log with corrupt files.
    Recovery,
}

impl Target {
    /// The value of `--target`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Frame => "frame",
            Self::Login => "login",
            Self::Remoting => "remoting",
            Self::Batch => "batch",
            Self::Recovery => "recovery",
        }
    }
}

pub fn run(options: &Options) -> Result<()> {
    ensure!(options.seconds > 0, "--seconds must be at least 1");
    let binaries = build::fuzz_targets()?;
    let chosen = options.target.as_ref().map_or(Target::value_variants(), std::slice::from_ref);
    for target in chosen {
        let name = target.name();
        eprintln!("fuzz: {name} for {} s", options.seconds);
        let directory = build::target_dir().join("fuzz").join(name);
        println!("{name}: {}", search(&binaries.join(format!("fuzz_{name}")), &directory, options.seconds)?);
    }
    Ok(())
}

/// Runs one target and returns its summary.
fn search(binary: &Path, directory: &Path, seconds: u32) -> Result<String> {
    let [seeds, corpus, crashes] = ["seeds", "corpus", "crashes"].map(|name| directory.join(name));
    if seeds.exists() {
        fs::remove_dir_all(&seeds).with_context(|| format!("cannot remove {}", seeds.display()))?;
    }
    for dir in [&seeds, &corpus, &crashes] {
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    }
    let log_path = directory.join("log");
    let log = File::create(&log_path).with_context(|| format!("cannot write {}", log_path.display()))?;
    let started_at = SystemTime::now();
    let mut command = Command::new(binary);
    command.env(SEEDS_VARIABLE, &seeds).stdout(log.try_clone()?).stderr(log);
    command.arg(format!("-max_total_time={seconds}")).arg(format!("-max_len={INPUT_BYTES_MAX}"));
    command.arg(format!("-rss_limit_mb={MEMORY_MIB_MAX}")).arg(format!("-timeout={INPUT_SECONDS_MAX}"));
    command.arg("-print_final_stats=1").arg(format!("-artifact_prefix={}/", crashes.display()));
    // libFuzzer writes new inputs to the first directory.
    let status = command
        .args([&corpus, &crashes, &seeds])
        .status()
        .with_context(|| format!("cannot run {}", binary.display()))?;
    let text = String::from_utf8_lossy(&fs::read(&log_path)?).into_owned();
    if !status.success() {
        let why = reason(&text);
        let found = match newest_since(&crashes, started_at)? {
            Some(input) => format!("input: {0}\n  replay: {1} {0}", input.display(), binary.display()),
            None => "no input was saved".to_owned(),
        };
        bail!("{} failed ({status})\n  {why}\n  {found}\n  log: {}", binary.display(), log_path.display());
    }
    let figures = Figures::read(&text).with_context(|| format!("no statistics in {}", log_path.display()))?;
    ensure!(figures.executions > 0, "nothing was executed; see {}", log_path.display());
    ensure!(
        figures.edges >= EDGES_MIN,
        "only {} edges were reached, expected {EDGES_MIN}: is the code instrumented?",
        figures.edges
    );
    Ok(format!(
        "{} executions, {} per second, {} edges, {} features, {} inputs in the corpus",
        figures.executions, figures.executions_per_second, figures.edges, figures.features, figures.corpus
    ))
}

/// Extracts the panic or other cause of the crash.
fn reason(log: &str) -> String {
    let ends = ["panicked at", "memory allocation of", "ERROR: libFuzzer"];
    let find = |end: &str| {
        let lines = log.lines().skip_while(|line| !line.contains(end)).take(2).collect::<Vec<_>>();
        (!lines.is_empty()).then(|| lines.join("\n  "))
    };
    ends.into_iter().find_map(find).unwrap_or_default()
}

fn newest_since(dir: &Path, started_at: SystemTime) -> Result<Option<PathBuf>> {
    let mut newest = None;
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let changed = path.metadata()?.modified()?;
        if changed >= started_at && newest.as_ref().is_none_or(|(latest, _)| changed > *latest) {
            newest = Some((changed, path));
        }
    }
    Ok(newest.map(|(_, path)| path))
}

/// libFuzzer's final statistics.
#[derive(Debug, PartialEq)]
struct Figures {
    executions: u64,
    executions_per_second: u64,
    /// Covered control-flow edges.
    edges: u64,
    /// Edges distinguished by hit count, and comparisons.
    features: u64,
    corpus: u64,
}

impl Figures {
    /// From `#48 DONE cov: 36 ft: 99 corp: 7/60b …` and the lines `stat::…: 48`.
    fn read(log: &str) -> Option<Self> {
        let done = log.lines().rev().find(|line| line.starts_with('#') && line.contains("DONE"))?;
        let after = |name: &str| {
            let word = done.split_whitespace().skip_while(|word| *word != name).nth(1)?;
            word.split('/').next()?.parse().ok()
        };
        let stat = |name: &str| {
            let line = log.lines().find_map(|line| line.strip_prefix("stat::")?.strip_prefix(name))?;
            line.trim_start_matches(':').trim().parse().ok()
        };
        Some(Self {
            executions: stat("number_of_executed_units")?,
            executions_per_second: stat("average_exec_per_sec")?,
            edges: after("cov:")?,
            features: after("ft:")?,
            corpus: after("corp:")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_statistics_from_log() {
        let log = "#54\tINITED cov: 10 ft: 21 corp: 2/6b exec/s: 0 rss: 33Mb\n\
                   #4807\tDONE   cov: 2290 ft: 6499 corp: 804/221Kb lim: 4096 exec/s: 133 rss: 66Mb\n\
                   stat::number_of_executed_units: 4807\nstat::average_exec_per_sec:     133\n";
        let expected =
            Figures { executions: 4807, executions_per_second: 133, edges: 2290, features: 6499, corpus: 804 };
        assert_eq!(Figures::read(log), Some(expected));
        assert_eq!(Figures::read("#54\tINITED cov: 10 ft: 21 corp: 2/6b"), None);
    }
}
