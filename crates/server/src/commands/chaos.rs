//! `duolog chaos`: a launcher for the `duolog-chaos` executable.
//!
//! It is a separate executable so that the broker does not link Kafka's C client.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use clap::Args;
use duolog_cli::Exit;

const PROGRAM: &str = "duolog-chaos";

/// Injects faults into a temporary cluster under load and checks the client history, or checks your own cluster.
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    after_help = "Examples:
  duolog chaos --duration 10m --report chaos.html
  duolog chaos --faults kill,partition,power --duration 5m
  duolog chaos --target 10.0.0.1:9092,10.0.0.2:9092 --duration 60s
  duolog chaos --help"
)]
pub struct ChaosCommand {
    /// Options of duolog-chaos; see `duolog chaos --help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<OsString>,
}

impl ChaosCommand {
    /// Replaces this process with `duolog-chaos`. Returns only on failure.
    pub fn run(self) -> anyhow::Result<Exit> {
        let own = std::env::current_exe().context("failed to locate the current executable")?;
        let beside = own.parent().unwrap_or(Path::new(".")).join(PROGRAM);
        let Some(program) = find(&beside, std::env::var_os("PATH")) else {
            bail!(
                "{PROGRAM} not found at {} or in PATH; copy it there, repeat your `cargo install` with the package \
                 {PROGRAM}, or run `cargo xtask chaos` in a checkout",
                beside.display()
            );
        };
        // By default, the nodes of the temporary cluster run this binary.
        let error = Command::new(&program).env("DUOLOG_BINARY", &own).args(self.options).exec();
        Err(error).with_context(|| format!("cannot run {}", program.display()))
    }
}

fn find(beside: &Path, path: Option<OsString>) -> Option<PathBuf> {
    let in_path = path.iter().flat_map(std::env::split_paths).map(|dir| dir.join(PROGRAM)).collect::<Vec<_>>();
    std::iter::once(beside.to_owned()).chain(in_path).find(|program| program.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sibling_binary_takes_precedence_over_path() {
        let dir = tempfile::tempdir().expect("a directory");
        let beside = dir.path().join("beside");
        let path = dir.path().join("path");
        let found = || find(&beside.join(PROGRAM), Some(path.clone().into_os_string()));
        for at in [&beside, &path] {
            std::fs::create_dir(at).expect("a directory");
        }
        assert_eq!(found(), None);
        for at in [&path, &beside] {
            std::fs::write(at.join(PROGRAM), "").expect("a file");
            assert_eq!(found(), Some(at.join(PROGRAM)));
        }
    }
}
