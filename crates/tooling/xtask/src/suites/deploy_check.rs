//! `deploy-check`: builds the server and the chaos runner, and runs `deploy/check/run.sh`.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;

use crate::build::{self, Profile};

/// The parts that run their nodes in a QEMU guest.
const GUEST_PARTS: [&str; 2] = ["docker", "kubelet"];

#[derive(Args)]
pub struct Options {
    /// What to run: files, monitoring, systemd, compose, helm, docker or kubelet. Default: all. The last five need root.
    parts: Vec<String>,
    /// The Duolog binary to run. Default: the release build for docker and kubelet, or else the quick build.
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
        // The quick build is too slow for an emulated CPU.
        let has_guest = options.parts.is_empty() || options.parts.iter().any(|part| GUEST_PARTS.contains(&&**part));
        let profile = if has_guest { Profile::Release } else { Profile::Quick };
        let server = build::prebuilt_or_binary(options.binary.as_deref(), build::SERVER, profile)?;
        let runner = build::prebuilt_or_binary(options.chaos_runner.as_deref(), build::CHAOS_RUNNER, profile)?;
        command.arg("--binary").arg(server).arg("--chaos-runner").arg(runner);
    }
    Err(command.args(&options.parts).exec()).with_context(|| format!("cannot run {}", script.display()))
}
