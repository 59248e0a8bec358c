//! What a step tests: a commit, and any deviations from it.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;

use crate::build;

/// The paths of programs that the steps use instead of building them.
#[derive(Args, Default)]
pub struct Prebuilt {
    /// Test this server, which should be a release build. The table marks the steps that used it.
    #[arg(long, value_name = "FILE")]
    pub binary: Option<String>,
    /// Likewise, a built `duolog-chaos`.
    #[arg(long, value_name = "FILE")]
    pub chaos_runner: Option<String>,
    /// Likewise, a built `duolog-sim`.
    #[arg(long, value_name = "FILE")]
    pub sim: Option<String>,
}

/// The abbreviated id of the commit that is checked out.
pub fn commit() -> Result<String> {
    Ok(git(&["rev-parse", "--short=12", "HEAD"])?.trim().to_owned())
}

/// Describes the changes of the checkout since `commit`, and each of the `prebuilt` programs. A description changes
/// when one of its files is written.
///
/// # Errors
/// Git fails, or a program does not exist.
pub fn deviations(commit: &str, prebuilt: &[String]) -> Result<Vec<String>> {
    let mut deviations = Vec::new();
    let changed = git(&["diff", "--name-only", "-z", commit, "--"])?;
    let added = git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
    let paths = changed.split_terminator('\0').chain(added.split_terminator('\0'));
    // A deleted file has no version.
    let files: Vec<_> = paths.map(|path| (path, version(&build::root().join(path)).ok())).collect();
    if !files.is_empty() {
        deviations.push(format!("files that differ from the commit (version {})", digest(files)));
    }
    for path in prebuilt {
        let version = version(Path::new(path))?;
        deviations.push(format!("the prebuilt {path} (version {version}), which may be from another commit"));
    }
    Ok(deviations)
}

fn version(path: &Path) -> Result<String> {
    let metadata = fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(digest((metadata.len(), metadata.modified()?)))
}

fn digest(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:08x}", hasher.finish() >> 32)
}

fn git(arguments: &[&str]) -> Result<String> {
    build::output(Command::new("git").args(arguments).current_dir(build::root()))
}
