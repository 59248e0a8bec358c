//! Checks of the free disk space.

use std::fmt;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::build;

/// A compiler that fails on a full disk deletes its partial output, which frees up to this much.
const NEARLY_FULL_MIB: u64 = 512;
pub const TARGET_REMEDY: &str = "set CARGO_TARGET_DIR to a directory on another disk";

/// The error of a failed check.
#[derive(Debug)]
pub struct NoSpace(String);

impl fmt::Display for NoSpace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// Fails unless the file system of `dir`, which need not exist, has `required_mib` free.
pub fn require(dir: &Path, required_mib: u64, remedy: &str) -> Result<()> {
    let statistics = dir.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok());
    let statistics = statistics.with_context(|| format!("cannot read the free space of {}", dir.display()))?;
    let free_mib = (statistics.f_bavail * statistics.f_frsize) >> 20;
    let dir = dir.display();
    let message = format!(
        "the disk of {dir} has {free_mib} MiB free, and at least {required_mib} MiB are required: free some space, or {remedy}"
    );
    ensure!(free_mib >= required_mib, NoSpace(message));
    Ok(())
}

/// Fails if a disk that builds write to is nearly full. Compilers and linkers report that in many ways.
pub fn check_build_dirs() -> Result<()> {
    require(&build::target_dir(), NEARLY_FULL_MIB, TARGET_REMEDY)?;
    require(&build::cache_dir()?, NEARLY_FULL_MIB, "set XDG_CACHE_HOME to a directory on another disk")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_directory_has_the_space_of_its_parent() {
        let dir = build::root().join("missing/below");
        require(&dir, 1, "move").unwrap();
        let error = require(&dir, u64::MAX, "move").unwrap_err().downcast::<NoSpace>().unwrap().to_string();
        assert!(error.contains("missing/below") && error.ends_with("or move"), "{error}");
    }
}
