//! `install-check`: installs the last commit as `docs/getting-started.md` says, and tests the programs without their sources.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use std::{env, fs};

use anyhow::{Context, Result};

use crate::build::{self, tools};

/// The commands of xtask that test the installed server: the README's tour, the console, and a bucket on S3.
const CHECKS: [(&str, &[&str]); 3] =
    [("conformance", &["docs/README.md"]), ("console-test", &["--short"]), ("bucket-test", &["--server=seaweedfs"])];
/// What xtask inherits from `cargo run` and `.cargo/config.toml`. A user's `cargo install` has none of it.
const INHERITED: [&str; 4] = ["CC", "LD_LIBRARY_PATH", "ROCKSDB_LIB_DIR", "ROCKSDB_STATIC"];

pub fn run() -> Result<()> {
    tools::ensure(&tools::BUILD)?;
    tools::ensure_programs(&["node", "npm"])?;
    let server = install(&build::cache_dir()?.join("install-check"))?;
    for (check, arguments) in CHECKS {
        build::run(Command::new(env::current_exe()?).args([check, "--binary"]).arg(&server).args(arguments))?;
    }
    build::run(as_user(&mut Command::new(server)).args(["chaos", "--duration=60s"]))
}

/// Installs both programs below `dir`, which is outside the checkout. Returns the server's path.
fn install(dir: &Path) -> Result<PathBuf> {
    let (clone, target) = (dir.join("duolog"), dir.join("target"));
    // An interrupted run resumes with its target directory.
    if clone.exists() {
        remove(&clone)?;
    }
    build::run(Command::new("git").args(["clone", "--quiet"]).arg(build::root()).arg(&clone))?;

    let started_at = Instant::now();
    let mut cargo = build::cargo_command(&["install", "--locked", "--force", "--git"]);
    cargo.arg(format!("file://{}", clone.display())).args(["duolog-server", "duolog-chaos"]);
    build::run(as_user(&mut cargo).current_dir(dir).arg("--root").arg(dir).arg("--target-dir").arg(&target))?;
    eprintln!("install-check: `cargo install` took {} minutes", started_at.elapsed().as_secs().div_ceil(60));

    remove(&clone)?;
    remove(&target)?;
    Ok(dir.join("bin").join(build::SERVER))
}

fn as_user(command: &mut Command) -> &mut Command {
    INHERITED.into_iter().fold(command, Command::env_remove)
}

fn remove(dir: &Path) -> Result<()> {
    fs::remove_dir_all(dir).with_context(|| format!("cannot delete {}", dir.display()))
}
