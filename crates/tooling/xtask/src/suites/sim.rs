//! `sim`: builds the simulation and runs seeds.

use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::build::{self, ProfileArgs};

const SIM: &str = "duolog-sim";
/// Many unoptimized seeds take longer than the optimization. A separate profile would compile the macros and build scripts again.
const OPTIMIZED: [&str; 2] = ["--config=profile.dev.opt-level=1", "--config=profile.dev.debug-assertions=false"];

#[derive(Args)]
pub struct Options {
    /// The number of seeds. Default: 100, or 1 with `--seed`.
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed. Default: derived from the clock.
    #[arg(long)]
    seed: Option<u64>,
    /// Run the regression seeds first, each with every `--profile`.
    #[arg(long)]
    known: bool,
    /// Use the build of `test`, which needs no further compilation. A seed then takes several times as long.
    #[arg(long, conflicts_with = "release")]
    quick: bool,
    #[command(flatten)]
    build: ProfileArgs,
    /// More options of the simulation, after `--`; see `cargo xtask sim -- --help`.
    #[arg(last = true)]
    rest: Vec<String>,
}

pub fn run(options: &Options) -> Result<()> {
    let profile: &[&str] = match (options.build.release, options.quick) {
        (true, _) => &["--release"],
        (false, true) => &[],
        (false, false) => &OPTIMIZED,
    };
    build::prepare()?;
    build::cargo(&[&["build", "--workspace", "--bin", SIM], profile].concat())?;
    let runner = options.build.profile().dir().join(SIM);
    let mut command = Command::new(&runner);
    command.args(options.seeds.map(|seeds| format!("--seeds={seeds}")));
    command.args(options.known.then_some("--known"));
    command.args(options.seed.map(|seed| format!("--seed={seed}"))).args(&options.rest);
    let status = command.status().with_context(|| format!("cannot run {}", runner.display()))?;
    match status.code() {
        Some(0) => Ok(()),
        Some(1) => bail!("sim: a seed violated a guarantee"),
        _ => bail!("sim: failed to run the seeds ({status})"),
    }
}
