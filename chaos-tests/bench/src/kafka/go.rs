//! Builds the load programs in `chaos-tests/bench/load/kafka`, which use franz-go.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::chaos_tests_dir;

/// Builds `name`.go into `dir` and returns the path of the program.
pub fn build(name: &str, dir: &Path) -> Result<PathBuf> {
    let (path, tests) = (dir.join(name), chaos_tests_dir());
    let mut go = Command::new("go");
    go.current_dir(tests).args(["build", "-o"]).arg(&path);
    go.arg(tests.join(format!("bench/load/kafka/{name}.go")));
    let status = go.status().context("the Kafka cases need Go: cannot run `go`")?;
    ensure!(status.success(), "cannot build {name}.go ({status})");
    Ok(path)
}
