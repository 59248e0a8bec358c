//! `sim`: builds the simulation and runs seeds.

use std::fs;
use std::path::{self, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::build::{self, ProfileArgs};

const SIM: &str = "duolog-sim";
const INJECTED_BUGS_FILE: &str = "crates/testing/sim/src/injected_bug.rs";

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
    /// Run this `duolog-sim`, and build nothing.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// More options of the simulation, after `--`; see `cargo xtask sim -- --help`.
    #[arg(last = true)]
    rest: Vec<String>,
}

pub fn run(options: &Options) -> Result<()> {
    let runner = match &options.binary {
        Some(binary) => path::absolute(binary)?,
        None => compile(options)?,
    };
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

fn compile(options: &Options) -> Result<PathBuf> {
    let profile: &[&str] = match (options.build.release, options.quick) {
        (true, _) => &["--release"],
        (false, true) => &[],
        (false, false) => &build::OPTIMIZED,
    };
    build::prepare()?;
    build::cargo(&[&["build", "--workspace", build::LEAN, "--bin", SIM], profile].concat())?;
    Ok(options.build.profile().dir().join(SIM))
}

/// The values of the simulation's `--inject`. They are read from its source, so that listing them needs no build.
pub fn injected_bugs() -> Result<Vec<String>> {
    let path = build::root().join(INJECTED_BUGS_FILE);
    let text = fs::read_to_string(path).with_context(|| format!("cannot read {INJECTED_BUGS_FILE}"))?;
    let file = syn::parse_file(&text).with_context(|| format!("cannot parse {INJECTED_BUGS_FILE}"))?;
    for item in &file.items {
        if let syn::Item::Enum(bugs) = item
            && bugs.ident == "InjectedBug"
        {
            return Ok(bugs.variants.iter().map(|bug| kebab_case(&bug.ident.to_string())).collect());
        }
    }
    bail!("{INJECTED_BUGS_FILE} has no enum InjectedBug")
}

fn kebab_case(variant: &str) -> String {
    let mut name = String::new();
    for letter in variant.chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn injected_bugs_have_the_names_of_the_command_line() {
        let bugs = injected_bugs().unwrap();
        for name in ["lying-disk", "fork-without-files"] {
            assert!(bugs.iter().any(|bug| bug == name), "{name} is not in {bugs:?}");
        }
    }
}
