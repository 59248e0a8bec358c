//! cargo-deny, which checks the licences and the sources of all dependencies against `deny.toml`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::build::{self, tools};

const PROGRAM: &str = "cargo-deny";
const VERSION: &str = "0.19.0";

pub fn check() -> Result<()> {
    let mut command = Command::new(program()?);
    // The advisories need a database from the network.
    command.args(["check", "bans", "licenses", "sources"]).current_dir(build::root());
    let status = command.status().with_context(|| format!("cannot run {PROGRAM}"))?;
    ensure!(status.success(), "{PROGRAM} failed ({status})");
    Ok(())
}

/// The installed program, or else conda-forge's.
fn program() -> Result<PathBuf> {
    if tools::is_on_path(PROGRAM) {
        return Ok(PROGRAM.into());
    }
    let prefix = build::cache_dir()?.join(format!("{PROGRAM}-{VERSION}"));
    ensure!(
        tools::download(PROGRAM, VERSION, &prefix)?,
        "{PROGRAM} is missing: run `cargo install --locked {PROGRAM}`, or install micromamba, which downloads it"
    );
    Ok(prefix.join("bin").join(PROGRAM))
}
