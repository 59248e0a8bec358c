//! cargo-deny, which checks the licences and the sources of all dependencies against `deny.toml`.

use std::process::Command;

use anyhow::Result;

use crate::build::{self, tools};

const PROGRAM: &str = "cargo-deny";
const VERSION: &str = "0.19.0";

pub fn check() -> Result<()> {
    let mut command = Command::new(tools::program(PROGRAM, VERSION)?);
    // The advisories need a database from the network.
    command.args(["check", "bans", "licenses", "sources"]).current_dir(build::root());
    build::run(&mut command)
}
