//! `conformance`: builds the release server and runs `chaos-tests/conformance/run.py`.

use std::process::Command;

use anyhow::Result;
use clap::Args;
use serde::Deserialize;

use crate::build::{self, Profile, tools};

/// With these options, the runner needs no build of the server.
const WITHOUT_BUILD: [&str; 5] = ["--binary", "--list", "--peer", "--help", "-h"];

#[derive(Args)]
#[command(disable_help_flag = true)]
pub struct Options {
    /// The parts and the options of the runner; see `cargo xtask conformance --help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// A part of the conformance tests.
#[derive(Deserialize)]
pub struct Part {
    pub name: String,
    /// What it needs on the PATH.
    programs: Vec<String>,
}

pub fn run(options: &Options) -> Result<()> {
    install_programs(&options.rest)?;
    let mut runner = runner_command();
    if !options.rest.iter().any(|option| WITHOUT_BUILD.iter().any(|name| option.starts_with(name))) {
        runner.arg("--binary").arg(build::binary(build::SERVER, Profile::Release)?);
    }
    build::exec(runner.args(&options.rest))
}

/// All parts, as the runner lists them.
pub fn parts() -> Result<Vec<Part>> {
    tools::ensure_programs(&["python3"])?;
    let listing = build::output(runner_command().arg("--list"))?;
    Ok(serde_json::from_str(&listing)?)
}

/// Installs the programs of the parts that `arguments` name, or of all parts if there is no argument.
fn install_programs(arguments: &[String]) -> Result<()> {
    let names: Vec<&str> = arguments.iter().filter_map(|argument| argument.split('/').next()).collect();
    let all = parts()?;
    let selected = all.iter().filter(|part| names.is_empty() || names.contains(&part.name.as_str()));
    let programs: Vec<&str> = selected.flat_map(|part| &part.programs).map(String::as_str).collect();
    tools::ensure_programs(&programs)
}

fn runner_command() -> Command {
    let mut command = Command::new("python3");
    command.arg("-B").arg(build::root().join("chaos-tests/conformance/run.py"));
    command
}
