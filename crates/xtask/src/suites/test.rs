//! `test`: builds the test binaries and runs them in parallel.
//!
//! `cargo test` runs one binary at a time. Most tests wait for timers, disks and other processes, which leaves the
//! processors idle.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::Value;

use crate::{build, console, native};

/// How many test binaries run at once. Each runs as many tests as there are processors.
const BINARIES_AT_ONCE: usize = 2;
/// The slowest packages. They start first, so that the others overlap with them.
const SLOWEST: [&str; 3] = ["server", "replication", "broker"];

#[derive(Args)]
pub struct Options {
    /// Test only the package in this directory: `broker`, `kafka`, `chaos-tests`, `sim`. May be repeated.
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
    native::ensure()?;
    let is_selected = |package: &str| options.package.is_empty() || options.package.iter().any(|name| name == package);
    let mut binaries = Vec::new();
    if options.package != ["sim"] {
        console::bundle()?;
        binaries.extend(compile(&["--workspace"])?);
    }
    if is_selected("sim") {
        binaries.extend(compile(&["--manifest-path", build::SIM_MANIFEST])?);
    }
    for name in &options.package {
        let is_known = binaries.iter().any(|binary| binary.package() == name);
        ensure!(is_known, "no package with tests is called {name}: use the name of its directory, such as `broker`");
    }
    binaries.retain(|binary| is_selected(binary.package()));
    binaries.sort_by_key(|binary| SLOWEST.iter().position(|name| *name == binary.package()).unwrap_or(SLOWEST.len()));

    let (queue, failed) = (Mutex::new(binaries.iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no thread panics with the lock").next();
    thread::scope(|scope| {
        for _ in 0..BINARIES_AT_ONCE {
            scope.spawn(|| {
                while let Some(binary) = next() {
                    if let Err(error) = binary.run(&options.rest) {
                        failed.lock().expect("no thread panics with the lock").push(format!("{error:#}"));
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().expect("no thread panics with the lock");
    ensure!(failed.is_empty(), "tests failed:\n  {}", failed.join("\n  "));
    Ok(())
}

/// Builds the tests of a workspace and lists their binaries.
fn compile(selection: &[&str]) -> Result<Vec<TestBinary>> {
    let mut command = build::build_command()?;
    command.args(["test", "--no-run", "--message-format=json-render-diagnostics"]).args(selection);
    let output = command.stderr(Stdio::inherit()).output().context("cannot run cargo")?;
    ensure!(output.status.success(), "the tests do not compile ({})", output.status);
    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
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

    /// Runs the binary. Prints one line on success, and all output on failure or with `--nocapture`.
    fn run(&self, arguments: &[String]) -> Result<()> {
        let (name, begin) = (format!("{} ({})", self.package(), self.target), Instant::now());
        let mut command = Command::new(&self.executable);
        command.args(arguments).current_dir(&self.package_dir).stdin(Stdio::null());
        let output = command.output().with_context(|| format!("cannot run {}", self.executable.display()))?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let passed =
            stdout.lines().rfind(|line| line.starts_with("test result: ok. ")).and_then(|line| line.split(' ').nth(3));
        match passed {
            Some(count) if output.status.success() && !arguments.iter().any(|argument| argument == "--nocapture") => {
                println!("{name}: {count} passed in {:.1} s", begin.elapsed().as_secs_f64());
            }
            _ => println!("--- {name}\n{stdout}{}", String::from_utf8_lossy(&output.stderr)),
        }
        ensure!(output.status.success(), "{name}: {}", output.status);
        Ok(())
    }
}
