//! Watches the archives and packs of a node's logs at the disk, independently of the log cleaner's own counters.
//!
//! The cleaner renames and deletes files within one poll, which a kill cannot interrupt. A trap stops the disk there instead.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use duolog_commit_log::{Disk, DiskFile, DiskUsage, SimDisk};
use duolog_raft::empty_summary;
use duolog_types::LogIndex;
use parking_lot::Mutex;

use crate::injected_bug::InjectedBug;

/// What happened to the cold files of a node, across restarts.
#[derive(Debug, Default)]
pub struct ColdFiles {
    pub trap: Option<Trap>,
    /// Whether a fault has ever deleted or corrupted one of them.
    pub is_corrupt: bool,
    pub archived: u64,
    /// Includes the packs of repairs and snapshots.
    pub packed: u64,
    pub deleted: u64,
    /// The summaries that the cleaner has opened.
    pub summaries: u64,
}

/// A stop of the disk within a step of the cleaner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trap {
    /// Lets `changes` changes of cold files pass. From the next one on, the disk performs `operations` more operations.
    Set { changes: u64, operations: u64 },
    /// The disk has stopped, and the node must be taken down.
    Sprung,
}

pub fn is_pack(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "pack")
}

pub fn is_cold(path: &Path) -> bool {
    is_pack(path) || path.extension().is_some_and(|extension| extension == "archive")
}

fn summarized_range(path: &Path) -> Option<Range<LogIndex>> {
    let (first, end) = path.file_name()?.to_str()?.strip_suffix(".summary")?.split_once('-')?;
    Some(LogIndex(first.parse().ok()?)..LogIndex(end.parse().ok()?))
}

/// The disk of a node's process.
pub struct WatchedDisk {
    pub disk: SimDisk,
    pub cold_files: Arc<Mutex<ColdFiles>>,
    pub bug: Option<InjectedBug>,
}

impl WatchedDisk {
    /// Now and then deletes a summary, tears it, or makes it say that all batches are dead.
    fn damage_summary(&self, path: &Path, range: &Range<LogIndex>) -> io::Result<()> {
        let file = self.disk.open(path)?;
        let mut cold_files = self.cold_files.lock();
        cold_files.summaries += 1;
        match cold_files.summaries % 24 {
            4 => self.disk.create(path)?.write_all_at(&[IoSlice::new(&empty_summary(range))], 0),
            12 => file.set_len(file.len()? / 2),
            20 => self.disk.remove(path),
            _ => Ok(()),
        }
    }

    /// Advances the trap if the path is that of a cold file, its sidecar or its temporary file.
    fn before_change(&self, path: &Path) {
        if !is_cold(path) && !path.to_string_lossy().contains(".pack.") && !is_cold(&path.with_extension("")) {
            return;
        }
        let trap = &mut self.cold_files.lock().trap;
        match trap {
            Some(Trap::Set { changes: 0, operations }) => {
                self.disk.crash_at_operation(*operations);
                *trap = Some(Trap::Sprung);
            }
            Some(Trap::Set { changes, .. }) => *changes -= 1,
            Some(Trap::Sprung) | None => {}
        }
    }
}

impl Disk for WatchedDisk {
    /// A node deletes and renames whole directories in the real file system. Their simulated files go with them.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir_all(dir)?;
        if !dir.exists() {
            self.disk.list(dir)?.iter().try_for_each(|name| self.disk.remove(&dir.join(name)))?;
            self.disk.sync_dir(dir)?;
        }
        std::fs::create_dir_all(dir)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.before_change(path);
        self.disk.create(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(range) = summarized_range(path) {
            self.damage_summary(path, &range)?;
        }
        self.disk.open(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        if dir.exists() { self.disk.list(dir) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.before_change(to);
        self.disk.rename(from, to)?;
        let mut cold_files = self.cold_files.lock();
        cold_files.packed += u64::from(is_pack(to));
        cold_files.archived += u64::from(is_cold(to) && !is_pack(to));
        Ok(())
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.before_change(to);
        if self.bug == Some(InjectedBug::ForkWithoutFiles) { Ok(()) } else { self.disk.link(from, to) }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.before_change(path);
        self.disk.remove(path)?;
        self.cold_files.lock().deleted += u64::from(is_cold(path));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn random_salt(&self) -> u64 {
        self.disk.random_salt()
    }

    fn usage(&self, dir: &Path) -> io::Result<DiskUsage> {
        self.disk.usage(dir)
    }
}
