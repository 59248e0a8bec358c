//! `test`: builds the test binaries and runs them in parallel.
//!
//! `cargo test` runs one binary at a time. Most tests wait for timers, disks and other processes, which leaves the
//! processors idle.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use std::{env, thread};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::Value;

use crate::build::{self, console, metadata};

/// How many tests run at once, per processor.
const TESTS_PER_PROCESSOR: usize = 2;
/// The time limit of a test binary. Its output names the tests that have run for more than a minute.
const BINARY_LIMIT: &str = "20m";
/// The exit code of `timeout` when the limit has passed.
const TIMED_OUT: i32 = 124;
/// The slowest packages. They start first, so that the others overlap with them.
const SLOWEST: [&str; 6] = ["server", "replication", "broker", "state-store", "runner", "leader"];

#[derive(Args)]
pub struct Options {
    /// Test only the package in this directory: `broker`, `kafka`, `runner`. May be repeated.
    #[arg(short, long)]
    package: Vec<String>,
    /// Passed on to every test binary: parts of test names, `--nocapture`, `--exact`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

struct TestBinary {
    package_dir: PathBuf,
    target: String,
    executable: PathBuf,
}

pub fn run(options: &Options) -> Result<()> {
    let selection = selection(&options.package)?;
    build::prepare()?;
    console::bundle()?;
    if options.package.iter().any(|dir| dir == "runner") {
        // Its tests start the server, which cargo builds only for the server's own tests.
        build::compile(build::SERVER, build::Profile::Quick)?;
    }
    let mut binaries = compile(&selection)?;
    ensure!(!binaries.is_empty(), "{} has no tests", options.package.join(", "));
    binaries.sort_by_key(|binary| SLOWEST.iter().position(|name| *name == binary.package()).unwrap_or(SLOWEST.len()));
    // The tests of one package are mostly in one binary, which then gets all threads.
    let threads =
        thread::available_parallelism()?.get() * if options.package.len() == 1 { TESTS_PER_PROCESSOR } else { 1 };
    let (passed, started_at) = (AtomicUsize::new(0), Instant::now());
    let errors =
        build::in_parallel(&binaries, TESTS_PER_PROCESSOR, |binary| binary.run(&options.rest, threads, &passed));
    let (passed, seconds) = (passed.into_inner(), started_at.elapsed().as_secs());
    println!("{passed} tests passed in {seconds} s; {} of {} test binaries failed", errors.len(), binaries.len());
    let failed: Vec<_> = errors.iter().map(|error| format!("{error:#}")).collect();
    ensure!(failed.is_empty(), "tests failed:\n  {}", failed.join("\n  "));
    Ok(())
}

/// The options of cargo that select the packages in these directories, or all packages.
fn selection(dirs: &[String]) -> Result<Vec<String>> {
    if dirs.is_empty() {
        return Ok(vec!["--workspace".to_owned()]);
    }
    let metadata = metadata::load_members()?;
    let mut options = vec![format!("--package={}", build::FEATURES_PACKAGE)];
    for dir in dirs {
        let package = metadata.members().find(|package| package.dir().ends_with(dir));
        let package = package
            .with_context(|| format!("there is no package {dir}: use the name of its directory, such as `broker`"))?;
        options.push(format!("--package={}", package.name));
    }
    Ok(options)
}

/// Builds the selected tests and lists their binaries.
fn compile(selection: &[String]) -> Result<Vec<TestBinary>> {
    let mut arguments = vec!["test", "--no-run", "--tests", "--message-format=json-render-diagnostics"];
    arguments.extend(selection.iter().map(String::as_str));
    let output = build::cargo_output(&arguments)?;
    let messages = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
    Ok(messages.collect::<Result<Vec<_>, _>>()?.iter().filter_map(TestBinary::from_cargo_message).collect())
}

impl TestBinary {
    fn from_cargo_message(message: &Value) -> Option<Self> {
        message["profile"]["test"].as_bool()?.then_some(())?;
        Some(Self {
            package_dir: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
            target: message["target"]["name"].as_str()?.to_owned(),
            executable: message["executable"].as_str()?.into(),
        })
    }

    fn package(&self) -> &str {
        self.package_dir.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    /// Runs the binary and adds its passed tests to `total`. Prints one line on success, and all output on failure or
    /// with `--nocapture`.
    fn run(&self, arguments: &[String], threads: usize, total: &AtomicUsize) -> Result<()> {
        let (name, begin) = (format!("{} ({})", self.package(), self.target), Instant::now());
        let mut command = Command::new("timeout");
        command.args(["--foreground", "--kill-after=10s", BINARY_LIMIT]).arg(&self.executable);
        command.args(arguments).current_dir(&self.package_dir).stdin(Stdio::null());
        command.env("RUST_TEST_THREADS", env::var("RUST_TEST_THREADS").unwrap_or_else(|_| threads.to_string()));
        let output = command.output().with_context(|| format!("cannot run {}", self.executable.display()))?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let summary = stdout.lines().rfind(|line| line.starts_with("test result: "));
        let passed = summary.and_then(|line| line.split(' ').nth(3)?.parse::<usize>().ok());
        total.fetch_add(passed.unwrap_or(0), Ordering::Relaxed);
        match passed {
            Some(count) if output.status.success() && !arguments.iter().any(|argument| argument == "--nocapture") => {
                println!("{name}: {count} passed in {:.1} s", begin.elapsed().as_secs_f64());
            }
            _ => println!("--- {name}\n{stdout}{}", String::from_utf8_lossy(&output.stderr)),
        }
        ensure!(output.status.code() != Some(TIMED_OUT), "{name}: exceeded the time limit of {BINARY_LIMIT}");
        let failed = stdout.lines().filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
        let failed: String = failed.flat_map(|test| ["\n    ", test]).collect();
        ensure!(output.status.success(), "{name}: {}{failed}", output.status);
        Ok(())
    }
}
