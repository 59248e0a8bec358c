//! cargo-deny, which checks all dependencies against `deny.toml`.

use std::process::Command;

use anyhow::Result;

use crate::build::{self, tools};

const PROGRAM: &str = "cargo-deny";
const VERSION: &str = "0.19.0";

/// Runs these checks of cargo-deny. Only `advisories` needs an internet connection.
pub fn check(checks: &[&str]) -> Result<()> {
    let mut command = Command::new(tools::program(PROGRAM, VERSION)?);
    command.arg("check").args(checks).current_dir(build::root());
    build::run(&mut command)
}
