//! `chaos`: builds the server and the chaos runner, and runs it.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::build::{self, Profile, ProfileArgs};

/// An inconclusive run has no violation, but too few faults or messages. A busy machine causes that.
const ATTEMPTS_MAX: u32 = 3;

#[derive(Args)]
pub struct Options {
    #[command(flatten)]
    build: ProfileArgs,
    /// The server to test. Default: build it.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The `duolog-chaos` to run. Default: build it.
    #[arg(long, value_name = "FILE")]
    chaos_runner: Option<PathBuf>,
    /// The duration of load and faults: `60s`, `10m`.
    #[arg(long, default_value = "60s")]
    duration: String,
    /// The seed of the fault schedule. Default: a new seed, which is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Print one JSON object per line; the last is a summary.
    #[arg(long)]
    json: bool,
    /// Comma-separated names of the faults to inject. Default: all.
    #[arg(long)]
    faults: Option<String>,
    /// Write an HTML report with plots to this file.
    #[arg(long)]
    report: Option<String>,
    /// The number of nodes: 1 or 3. Default: 3.
    #[arg(long)]
    nodes: Option<u32>,
    /// Upgrade to the quick build with one more feature level, roll back, upgrade again and raise the level.
    #[arg(long)]
    upgrade: bool,
    /// More options of the runner, after `--`; see `cargo xtask chaos -- --help`.
    #[arg(last = true)]
    rest: Vec<String>,
}

pub fn run(options: &Options) -> Result<()> {
    let profile = options.build.profile();
    let server = build::prebuilt_or_binary(options.binary.as_deref(), build::SERVER, profile)?;
    let runner = build::prebuilt_or_binary(options.chaos_runner.as_deref(), build::CHAOS_RUNNER, profile)?;
    let mut command = Command::new(&runner);
    if options.upgrade {
        command.arg("--upgrade-from").arg(server);
        command.args(["--rehearsal-level", "--binary"]).arg(build::binary(build::SERVER, Profile::Quick)?);
    } else {
        command.arg("--binary").arg(server);
    }
    command.args(["--duration", &options.duration]);
    command.args(options.nodes.map(|count| format!("--nodes={count}")));
    command.args(options.seed.map(|seed| format!("--seed={seed}")));
    command.args(options.faults.as_ref().map(|names| format!("--faults={names}")));
    command.args(options.report.as_ref().map(|file| format!("--report={file}")));
    command.args(options.json.then_some("--json")).args(&options.rest);
    // Faults on a running cluster are never repeated unasked, and Ctrl-C must wait for their undo.
    if options.rest.iter().any(|option| option.starts_with("--target")) {
        return build::exec(&mut command);
    }
    for attempt in 1..=ATTEMPTS_MAX {
        let status = command.status().with_context(|| format!("cannot run {}", runner.display()))?;
        match status.code() {
            Some(0) => return Ok(()),
            Some(1) => bail!("chaos: the run found a violation"),
            Some(3) => eprintln!("chaos: attempt {attempt} of {ATTEMPTS_MAX} was inconclusive"),
            _ => bail!("chaos: the runner failed ({status})"),
        }
    }
    bail!("chaos: every run was inconclusive; on a slow machine, use --release")
}
