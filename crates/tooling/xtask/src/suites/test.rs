//! `test`: builds the tests and runs them with cargo-nextest. Its settings are in `.config/nextest.toml`.

use std::path::PathBuf;
use std::{env, thread};

use anyhow::{Context, Result};
use clap::Args;

use crate::build::{self, console, metadata, tools};

const NEXTEST: &str = "cargo-nextest";
const NEXTEST_VERSION: &str = "0.9.132";
/// How many tests run at once, per processor. The tests of real processes mostly wait for timers and disks.
const TESTS_PER_PROCESSOR: usize = 3;

#[derive(Args)]
pub struct Options {
    /// Test only the package in this directory: `broker`, `kafka`, `runner`. May be repeated.
    #[arg(short, long)]
    package: Vec<String>,
    /// Parts of test names, `--exact`, `--skip NAME` and `--nocapture`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

pub fn run(options: &Options) -> Result<()> {
    let selection = selection(&options.package)?;
    build::prepare()?;
    let nextest = nextest()?;
    console::bundle()?;
    if options.package.iter().any(|dir| dir == "runner") {
        // Its tests start the server, which cargo builds only for the server's own tests.
        build::compile(build::SERVER, build::Profile::Quick)?;
    }
    let mut command = build::build_command(nextest);
    command.args(["nextest", "run", "--tests", build::LEAN]).args(selection);
    let is_uncaptured = |argument: &String| matches!(argument.as_str(), "--nocapture" | "--no-capture");
    if options.rest.iter().any(is_uncaptured) {
        // The tests then run one at a time.
        command.arg("--no-capture");
    } else if env::var_os("NEXTEST_TEST_THREADS").is_none() {
        command.arg(format!("--test-threads={}", thread::available_parallelism()?.get() * TESTS_PER_PROCESSOR));
    }
    build::run(command.arg("--").args(options.rest.iter().filter(|argument| !is_uncaptured(argument))))
}

/// Installs cargo-nextest if necessary, and returns its path.
pub fn nextest() -> Result<PathBuf> {
    tools::program(NEXTEST, NEXTEST_VERSION)
        .or_else(|_| tools::compile(NEXTEST, NEXTEST_VERSION, &["--no-default-features"]))
}

/// The options of cargo that select the packages in these directories, or the default ones.
fn selection(dirs: &[String]) -> Result<Vec<String>> {
    if dirs.is_empty() {
        // `soak` tests the benchmark driver.
        return Ok(vec!["--workspace".to_owned(), "--exclude=duolog-bench".to_owned()]);
    }
    let metadata = metadata::load_members()?;
    let mut options = vec![format!("--package={}", build::FEATURES_PACKAGE)];
    for dir in dirs {
        let package = metadata.members().find(|package| package.dir().ends_with(dir));
        let package = package
            .with_context(|| format!("there is no package {dir}: use the name of its directory, such as `broker`"))?;
        options.push(format!("--package={}", package.name));
    }
    Ok(options)
}
