//! `bench`: builds the archive's server and the benchmark driver in `chaos-tests/bench`, and runs the driver.

use std::process::Command;

use anyhow::Result;
use clap::Args;

use crate::build::{self, Profile};

/// With these options, the driver needs no build of the server.
const WITHOUT_BUILD: [&str; 4] = ["--binary", "--no-run", "--help", "-h"];

#[derive(Args)]
#[command(disable_help_flag = true)]
pub struct Options {
    /// The options of the driver; see `cargo xtask bench --help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

pub fn run(options: &Options) -> Result<()> {
    // The driver only starts the load programs, so it needs no optimization.
    let mut driver = Command::new(build::compile("duolog-bench", Profile::Quick)?);
    if !options.rest.iter().any(|option| WITHOUT_BUILD.iter().any(|name| option.starts_with(name))) {
        driver.arg("--binary").arg(build::guided::server(None)?);
    }
    build::exec(driver.args(&options.rest))
}
