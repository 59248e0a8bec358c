//! The directory of a supervised cluster.
//!
//! ```text
//! node-count      marks the directory as that of a cluster
//! node-N/         node.toml, duolog.log, data/
//! bucket/         the default bucket, which outlives the cluster
//! bucket-url      the --bucket of the last start, if it had one
//! security/       certificates and credentials
//! control.sock    the supervisor's socket
//! ```

use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

const NODE_COUNT_FILE: &str = "node-count";
const BUCKET_URL_FILE: &str = "bucket-url";
const NODE_COUNT_MAX: u64 = 3;
/// The disk space of a new cluster: its first segments, and the reserve below which nodes reject writes.
const NEW_CLUSTER_MIB: u64 = 2_048;

/// A locked directory. A temporary one is deleted on drop.
pub(crate) struct Directory {
    pub path: PathBuf,
    _temporary: Option<TempDir>,
    _lock: File,
}

impl Directory {
    /// Creates and locks the named directory, or a temporary one.
    pub fn lock(named: Option<&Path>) -> Result<Self> {
        let (path, temporary) = match named {
            Some(path) => (std::path::absolute(path)?, None),
            None => {
                let dir = TempDir::with_prefix("duolog-dev-");
                let dir = dir.context("cannot create a temporary directory: set TMPDIR, or use --data-dir")?;
                (dir.path().to_owned(), Some(dir))
            }
        };
        create_private(&path)?;
        let lock = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
        lock.try_lock().with_context(|| format!("another `duolog dev` uses {}: stop it first", path.display()))?;
        Ok(Self { path, _temporary: temporary, _lock: lock })
    }

    pub fn security(&self) -> PathBuf {
        self.path.join("security")
    }

    pub fn has_cluster(&self) -> bool {
        self.path.join(NODE_COUNT_FILE).exists()
    }

    /// Deletes the cluster, and no other files.
    pub fn clear(&self) -> Result<()> {
        let marker = self.path.join(NODE_COUNT_FILE);
        if marker.exists() {
            for dir in self.existing_subdirectories() {
                fs::remove_dir_all(&dir).with_context(|| format!("cannot delete {}", dir.display()))?;
            }
            self.record_bucket(None);
            fs::remove_file(marker)?;
        }
        Ok(())
    }

    /// Deletes only the nodes of the cluster, and gives it a new size.
    pub fn clear_nodes(&self, node_count: u16) -> Result<()> {
        let marker = self.path.join(NODE_COUNT_FILE);
        if marker.exists() {
            for dir in self.existing_subdirectories().filter(|dir| *dir != self.security()) {
                fs::remove_dir_all(&dir).with_context(|| format!("cannot delete {}", dir.display()))?;
            }
            fs::write(marker, node_count.to_string())?;
        }
        Ok(())
    }

    /// Checks that the directory holds a cluster of this size, or marks it as that of a new one.
    pub fn claim(&self, node_count: u16) -> Result<()> {
        let marker = self.path.join(NODE_COUNT_FILE);
        let dir = self.path.display();
        if let Ok(text) = fs::read_to_string(&marker) {
            // The supervisor neither adds nor removes members.
            let found = text.trim();
            ensure!(
                found == node_count.to_string(),
                "{dir} holds a cluster with --nodes {found}: use that option, --fresh, or another --data-dir"
            );
            return Ok(());
        }
        if let Some(foreign) = self.existing_subdirectories().next() {
            anyhow::bail!("{} was not created by `duolog dev`: use another --data-dir", foreign.display());
        }
        let disk = rustix::fs::statvfs(&self.path).with_context(|| format!("cannot read the free space of {dir}"))?;
        let free_mib = (disk.f_bavail * disk.f_frsize) >> 20;
        ensure!(
            free_mib >= NEW_CLUSTER_MIB,
            "the disk of {dir} has {free_mib} MiB free, and at least {NEW_CLUSTER_MIB} MiB are required: free some \
             space, or choose another disk with --data-dir"
        );
        fs::write(marker, node_count.to_string()).with_context(|| format!("cannot write to {dir}"))
    }

    /// Remembers the `--bucket` of a start. A failure only disables [`Self::check_default_bucket`].
    pub fn record_bucket(&self, url: Option<&str>) {
        let path = self.path.join(BUCKET_URL_FILE);
        let _ = url.map_or_else(|| fs::remove_file(&path), |url| fs::write(&path, url));
    }

    /// Checks that the last start had no `--bucket`. The default bucket would lack the backups and the tiered records.
    pub fn check_default_bucket(&self) -> Result<()> {
        let Ok(url) = fs::read_to_string(self.path.join(BUCKET_URL_FILE)) else { return Ok(()) };
        let dir = self.path.display();
        anyhow::bail!("{dir} holds a cluster with --bucket {url}: use that option, --fresh, or another --data-dir")
    }

    fn existing_subdirectories(&self) -> impl Iterator<Item = PathBuf> {
        (0..NODE_COUNT_MAX).map(|id| node_dir(&self.path, id)).chain([self.security()]).filter(|dir| dir.exists())
    }
}

pub(crate) fn node_dir(cluster_dir: &Path, id: u64) -> PathBuf {
    cluster_dir.join(format!("node-{id}"))
}

/// Creates a directory that only its owner can read, because configs hold secrets.
pub(crate) fn create_private(dir: &Path) -> Result<()> {
    ensure!(dir.to_str().is_some(), "{} is not UTF-8, so no config can name it: use another directory", dir.display());
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.with_context(|| format!("cannot create {}", dir.display()))
}

/// `duolog` in a directory of the XDG base directory specification.
pub fn user_dir(variable: &str, below_home: &str) -> Result<PathBuf> {
    let dir = std::env::var_os(variable).filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let dir = dir.or_else(|| Some(std::env::home_dir()?.join(below_home)));
    Ok(dir.with_context(|| format!("neither {variable} nor HOME is set"))?.join("duolog"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_a_cluster_are_deleted() {
        let dir = Directory::lock(None).unwrap();
        assert!(Directory::lock(Some(&dir.path)).is_err());
        dir.claim(3).unwrap();
        let own = node_dir(&dir.path, 2);
        let foreign = dir.path.join("notes");
        [&own, &foreign].into_iter().try_for_each(fs::create_dir).unwrap();
        assert!(dir.claim(1).unwrap_err().to_string().contains("--nodes 3"));
        dir.clear().unwrap();
        assert!(!own.exists() && foreign.exists());

        fs::create_dir(dir.security()).unwrap();
        dir.clear().unwrap();
        assert!(dir.claim(1).unwrap_err().to_string().contains("security was not created by"));
    }
}
