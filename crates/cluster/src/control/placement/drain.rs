//! Drain flag for maintenance. A drained node leads a group only if no other node can. The flag survives restarts.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use duolog_node::files;

const FILE: &str = "drain.json";

/// Whether this node is drained.
pub(crate) struct Drain {
    path: PathBuf,
    is_on: AtomicBool,
    is_stopping: AtomicBool,
}

impl Drain {
    pub(crate) fn open(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(FILE);
        let is_on = files::read_json::<bool>(&path)?.unwrap_or(false);
        Ok(Self { path, is_on: AtomicBool::new(is_on), is_stopping: AtomicBool::new(false) })
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Marks the node as stopping, so that transferred leadership does not return.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Whether this node should avoid leadership.
    pub(crate) fn avoids_leadership(&self) -> bool {
        self.is_on() || self.is_stopping()
    }

    /// Persists the flag, then applies it.
    pub(crate) fn set(&self, on: bool) -> io::Result<()> {
        if on {
            files::write_json(&self.path, &true)?;
        } else if self.path.exists() {
            fs::remove_file(&self.path)?;
        }
        self.is_on.store(on, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_survives_restart() {
        let dir = tempfile::tempdir().unwrap();
        let first = Drain::open(dir.path()).unwrap();
        assert!(!first.is_on());
        first.set(true).unwrap();
        let second = Drain::open(dir.path()).unwrap();
        assert!(second.is_on());
        second.set(false).unwrap();
        second.set(false).unwrap();
        assert!(!Drain::open(dir.path()).unwrap().is_on());
    }

    #[test]
    fn shutdown_drain_is_cleared_on_start() {
        let dir = tempfile::tempdir().unwrap();
        let first = Drain::open(dir.path()).unwrap();
        first.stop();
        assert!(first.avoids_leadership() && !first.is_on());
        assert!(!Drain::open(dir.path()).unwrap().avoids_leadership());
    }
}
