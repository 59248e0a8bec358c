//! `power-cuts`: makes a guest with the server, and lets the chaos runner cut the power of three such machines.

use std::fs;
use std::path::{self, PathBuf};
use std::process::{self, Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::build::{self, Profile};

/// The records per second and topic that three emulated machines take on two cores.
const RATE: &str = "40";
const CONTROL_CUTS: u32 = 1;
const ONLY_RECORDS: &str = "--no-messages --no-transactions --no-share-group --no-check-back";

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Nodes that omit the flush of their logs must lose `sync/sync` records.
    Control,
    /// XFS, and only `sync/sync` topics, so that followers write directly.
    XfsSync,
    /// XFS, and the modes with an asynchronous flush, so that cuts lose records and cause loss reports.
    XfsAsync,
    /// ext4, and only `sync/sync` topics.
    Ext4Sync,
    /// ext4, and all modes.
    Ext4Modes,
}

impl Part {
    pub fn name(self) -> String {
        self.to_possible_value().expect("no part is hidden").get_name().to_owned()
    }

    fn arguments(self) -> String {
        match self {
            // The other workloads would wait for minutes for what they have lost.
            Self::Control => {
                format!("--file-system=xfs --mode=sync-sync --omit-flush --during=load --json {ONLY_RECORDS}")
            }
            Self::XfsSync => "--file-system=xfs --mode=sync-sync".to_owned(),
            // The flushes of the other workloads would save the asynchronous records too.
            Self::XfsAsync => format!("--file-system=xfs --mode=sync-async --mode=async-async {ONLY_RECORDS}"),
            Self::Ext4Sync => "--file-system=ext4 --mode=sync-sync".to_owned(),
            Self::Ext4Modes => "--file-system=ext4".to_owned(),
        }
    }
}

#[derive(Args)]
pub struct Options {
    /// The runs. Default: all.
    #[arg(value_name = "PART")]
    parts: Vec<Part>,
    /// The least number of cuts in each run but the control.
    #[arg(long, default_value_t = 25)]
    cuts: u32,
    /// The server to test. The control needs a quick build, and the other runs a release build. Default: build them.
    #[arg(long, value_name = "FILE", requires = "chaos_runner")]
    binary: Option<PathBuf>,
    /// The `duolog-chaos` to run. Default: build it.
    #[arg(long, value_name = "FILE", requires = "binary")]
    chaos_runner: Option<PathBuf>,
    /// More options of the runner, after `--`.
    #[arg(last = true)]
    rest: Vec<String>,
}

pub fn run(options: &Options) -> Result<()> {
    let image = build::cache_dir()?.join("power-cuts");
    let mut server_in_image = None;
    for part in if options.parts.is_empty() { Part::value_variants() } else { &options.parts } {
        eprintln!("power-cuts: {}", part.name());
        let (server, runner) = match (&options.binary, &options.chaos_runner) {
            (Some(server), Some(runner)) => (path::absolute(server)?, path::absolute(runner)?),
            _ => compile(*part)?,
        };
        if server_in_image.as_ref() != Some(&server) {
            build::run(Command::new(build::root().join("chaos-tests/guest/node.sh")).arg(&image).arg(&server))?;
            server_in_image = Some(server.clone());
        }
        let cuts = if *part == Part::Control { CONTROL_CUTS } else { options.cuts };
        let mut command = Command::new(&runner);
        command.arg("--binary").arg(&server).arg("--machine-image").arg(&image).args(part.arguments().split(' '));
        command.args(["--rate", RATE, "--cuts", &cuts.to_string()]).args(&options.rest);
        match part {
            Part::Control => check_control(&mut command)?,
            _ => build::run(&mut command).with_context(|| format!("power-cuts: {} has not passed", part.name()))?,
        }
    }
    Ok(())
}

/// Builds the server and the runner. Emulation makes calls expensive, so the guests need the inlining of a release build.
fn compile(part: Part) -> Result<(PathBuf, PathBuf)> {
    if part != Part::Control {
        let release = |name| build::binary(name, Profile::Release);
        return Ok((release(build::SERVER)?, release(build::CHAOS_RUNNER)?));
    }
    // A release cannot omit its flush.
    build::prepare()?;
    build::console::bundle()?;
    let command = ["build", "--workspace", build::LEAN, "--bin", build::SERVER, "--bin", build::CHAOS_RUNNER];
    build::cargo(&[&command[..], &build::OPTIMIZED].concat())?;
    Ok((Profile::Quick.dir().join(build::SERVER), Profile::Quick.dir().join(build::CHAOS_RUNNER)))
}

/// Runs the control, and fails unless the cluster recovers and the checker finds lost records.
fn check_control(command: &mut Command) -> Result<()> {
    let dir = build::target_dir().join(format!("power-cuts-control-{}", process::id()));
    let output = command.arg("--dir").arg(&dir).stderr(Stdio::inherit()).output().context("cannot run the runner")?;
    let report = String::from_utf8_lossy(&output.stdout);
    let violation = |property: &str| {
        let has_property = |line: serde_json::Value| line["violation"]["property"] == property;
        report.lines().find(|line| serde_json::from_str(line).is_ok_and(has_property))
    };
    // The final read of nodes that do not start is empty too.
    ensure!(
        violation("liveness").is_none(),
        "power-cuts: the control has not recovered, so it proves nothing:\n{report}"
    );
    let loss =
        violation("lost").with_context(|| format!("power-cuts: nodes without a flush have lost nothing:\n{report}"))?;
    eprintln!("power-cuts: the control has lost records, as it must: {loss}");
    Ok(fs::remove_dir_all(dir)?)
}
