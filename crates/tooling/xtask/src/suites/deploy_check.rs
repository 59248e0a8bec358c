//! `deploy-check`: builds the server and the chaos runner, and runs `deploy/check/run.sh`.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;

use crate::build::{self, Profile};

#[derive(Args)]
pub struct Options {
    /// What to run: files, monitoring, systemd, compose or helm. Default: everything. The last three need root.
    parts: Vec<String>,
    /// The Duolog binary to run. Default: build the one that the tests use.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The `duolog-chaos` that kills the nodes. Default: build it.
    #[arg(long)]
    chaos_runner: Option<PathBuf>,
}

/// Replaces this process with the script, so that its exit code and signals are those of the command.
pub fn run(options: &Options) -> Result<()> {
    let script = build::root().join("deploy/check/run.sh");
    let mut command = Command::new(&script);
    if options.parts.is_empty() || options.parts.iter().any(|part| part != "files" && part != "monitoring") {
        let server = build::prebuilt_or_binary(options.binary.as_deref(), build::SERVER, Profile::Quick)?;
        let runner = build::prebuilt_or_binary(options.chaos_runner.as_deref(), build::CHAOS_RUNNER, Profile::Quick)?;
        command.arg("--binary").arg(server).arg("--chaos-runner").arg(runner);
    }
    Err(command.args(&options.parts).exec()).with_context(|| format!("cannot run {}", script.display()))
}
