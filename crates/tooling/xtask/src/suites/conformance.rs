//! `conformance`: builds the release server and runs `chaos-tests/conformance/run.py`.

use std::process::Command;

use anyhow::Result;
use clap::Args;

use crate::build::{self, Profile};

/// With these options, the runner needs no build of the server.
const WITHOUT_BUILD: [&str; 4] = ["--binary", "--peer", "--help", "-h"];

#[derive(Args)]
#[command(disable_help_flag = true)]
pub struct Options {
    /// The parts and the options of the runner; see `cargo xtask conformance --help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

pub fn run(options: &Options) -> Result<()> {
    let mut runner = Command::new("python3");
    runner.arg("-B").arg(build::root().join("chaos-tests/conformance/run.py"));
    if !options.rest.iter().any(|option| WITHOUT_BUILD.iter().any(|name| option.starts_with(name))) {
        runner.arg("--binary").arg(build::binary(build::SERVER, Profile::Release)?);
    }
    build::exec(runner.args(&options.rest))
}
