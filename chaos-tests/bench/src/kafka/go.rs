//! Builds the Go programs in `chaos-tests/bench/load`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::chaos_tests_dir;

/// Builds `folder`/`name`.go into `dir` and returns the path of the program.
pub fn build(folder: &str, name: &str, dir: &Path) -> Result<PathBuf> {
    let path = dir.join(name);
    let mut go = Command::new("go");
    go.current_dir(chaos_tests_dir().join("bench/load").join(folder));
    go.args(["build", "-o"]).arg(&path).arg(format!("{name}.go"));
    let status = go.status().context("these cases need Go: cannot run `go`")?;
    ensure!(status.success(), "cannot build {name}.go ({status})");
    Ok(path)
}
