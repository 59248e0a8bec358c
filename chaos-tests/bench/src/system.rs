//! Programs of the operating system that some cases need.

use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Runs a program of `packages`, and returns its output.
pub fn execute(command: &mut Command, packages: &str) -> Result<String> {
    let output = command.output().with_context(|| format!("this case needs {packages}: cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
