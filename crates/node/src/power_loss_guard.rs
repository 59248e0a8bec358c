//! The power-loss guard. A node that may have lost acknowledged entries must not help elect a leader that lacks them.
//!
//! State, local and fsynced, in `guard.json`:
//!
//! ```text
//!   start ── same boot, or clean, or never exposed ──▶ free
//!     └───── another boot (or unreadable, or an IO error) and exposed and not clean ──▶ guarded, per replica
//!   guarded ── flushed up to the last index of the latest leader heard ──▶ free; the new boot id is recorded with the last group
//! ```
//!
//! `exposed` is set before the node first acknowledges an unflushed entry, as a follower with a *received* mark or as
//! the leader. The clean marker is removed before the first append.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use duolog_types::BrokerGroupId;
use parking_lot::Mutex;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use serde::{Deserialize, Serialize};

use crate::files;

/// Marker file that records an I/O error when `guard.json` cannot be written.
const IO_ERROR_MARKER: &str = "guard.io-error";

/// Contents of `guard.json`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GuardFile {
    /// The boot in which the node was last exposed.
    boot_id: Option<String>,
    /// Whether the node acknowledged unflushed entries.
    exposed: bool,
    /// Whether the node shut down cleanly, with everything flushed.
    clean: bool,
    /// Whether an I/O error stopped the node. Treated as a power loss.
    io_error: bool,
    /// Broker groups in which the node does not vote yet.
    guarded: BTreeSet<u32>,
    /// See [`PowerLossGuard::power_losses`]. The file of feature levels 1 and 2 lacks it.
    #[serde(default)]
    power_losses: u64,
}

/// The guard of a node. Every change is on disk before the call returns.
pub struct PowerLossGuard {
    path: PathBuf,
    boot_id: Option<String>,
    /// Whether the file on disk says `exposed`. Shards read it, and must not wait for a write of the file.
    is_exposed: AtomicBool,
    file: Mutex<GuardFile>,
}

impl PowerLossGuard {
    /// Loads the state, determines which of the node's `groups` are guarded, and clears the clean marker. Must run before Raft starts.
    ///
    /// # Errors
    /// The file cannot be read, parsed or written.
    pub fn open(data_dir: &Path, boot_id_path: &Path, groups: &[BrokerGroupId]) -> std::io::Result<Self> {
        let path = data_dir.join("guard.json");
        let boot_id = read_boot_id(boot_id_path);
        let mut file: GuardFile = files::read_json(&path)?.unwrap_or(GuardFile { clean: true, ..GuardFile::default() });
        let marker = data_dir.join(IO_ERROR_MARKER);
        let is_marked = marker.try_exists()?;
        file.io_error |= is_marked;
        file.exposed |= is_marked;
        let same_boot = boot_id.is_some() && file.boot_id == boot_id;
        if file.exposed && !file.clean && (!same_boot || file.io_error) {
            file.power_losses += 1;
            file.guarded.extend(groups.iter().map(|group| group.0));
            tracing::warn!(
                recorded_boot = file.boot_id.as_deref(),
                boot = boot_id.as_deref(),
                io_error = file.io_error,
                "power-loss guard active: unflushed entries may have been lost; this node will not vote until it has caught up with a leader"
            );
        }
        // A crash may have interrupted the deletion of a replica. The next replica of that group has lost nothing.
        file.guarded.retain(|group| groups.contains(&BrokerGroupId(*group)));
        // The node stays exposed until a clean shutdown proves that everything was flushed.
        file.exposed &= !file.clean;
        file.clean = false;
        file.io_error = false;
        if file.guarded.is_empty() {
            file.boot_id.clone_from(&boot_id);
        }
        files::write_json(&path, &file)?;
        if is_marked {
            std::fs::remove_file(&marker)?;
        }
        Ok(Self { path, boot_id, is_exposed: AtomicBool::new(file.exposed), file: Mutex::new(file) })
    }

    /// The current boot id, or a placeholder if it is unreadable.
    #[must_use]
    pub fn boot(&self) -> String {
        self.boot_id.clone().unwrap_or_else(|| "unreadable".to_owned())
    }

    /// Whether the node must not vote in this broker group.
    #[must_use]
    pub fn is_guarded(&self, group: BrokerGroupId) -> bool {
        self.file.lock().guarded.contains(&group.0)
    }

    /// The starts at which acknowledged entries may have been missing. A release does not change it.
    pub fn power_losses(&self) -> u64 {
        self.file.lock().power_losses
    }

    /// Broker groups that are guarded.
    #[must_use]
    pub fn guarded(&self) -> Vec<BrokerGroupId> {
        self.file.lock().guarded.iter().map(|id| BrokerGroupId(*id)).collect()
    }

    /// Whether the node has acknowledged, or is about to acknowledge, an unflushed entry.
    #[must_use]
    pub fn is_exposed(&self) -> bool {
        self.is_exposed.load(Ordering::Acquire)
    }

    /// Must be called before the node acknowledges an unflushed entry.
    ///
    /// # Errors
    /// The file cannot be written. The entry must not be acknowledged.
    pub fn expose(&self) -> std::io::Result<()> {
        let mut file = self.file.lock();
        if self.is_exposed() {
            return Ok(());
        }
        let next = GuardFile { exposed: true, ..file.clone() };
        files::write_json(&self.path, &next)?;
        *file = next;
        self.is_exposed.store(true, Ordering::Release);
        Ok(())
    }

    /// Lets the node vote again in a group, once it has flushed the leader's log or deleted its replica.
    ///
    /// # Errors
    /// The file cannot be written; the group stays guarded.
    pub fn release(&self, group: BrokerGroupId) -> std::io::Result<()> {
        let mut file = self.file.lock();
        let mut next = file.clone();
        if !next.guarded.remove(&group.0) {
            return Ok(());
        }
        if next.guarded.is_empty() {
            next.boot_id.clone_from(&self.boot_id);
        }
        files::write_json(&self.path, &next)?;
        *file = next;
        Ok(())
    }

    /// Releases every group, after an operator has accepted the loss.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn release_all(&self) -> std::io::Result<()> {
        for group in self.guarded() {
            self.release(group)?;
        }
        Ok(())
    }

    /// Records a clean shutdown. Everything must be flushed, and nothing may be appended afterwards.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn mark_clean(&self) -> std::io::Result<()> {
        let mut file = self.file.lock();
        file.clean = file.guarded.is_empty();
        files::write_json(&self.path, &*file)
    }

    /// Records a failed write or flush. The next start treats it as a power loss.
    pub fn mark_io_error(&self) {
        let mut file = self.file.lock();
        file.io_error = true;
        file.exposed = true;
        if let Err(error) = files::write_json(&self.path, &*file) {
            // The guard's file is on the failed disk. An empty marker needs almost no space and no flush: it is visible
            // within this boot, and a new boot is guarded anyway.
            let marker = self.path.with_file_name(IO_ERROR_MARKER);
            // The error may be a lack of file descriptors. mknod(2) needs none.
            let marked = std::fs::File::create(&marker)
                .map(drop)
                .or_else(|_| mknodat(CWD, &marker, FileType::RegularFile, Mode::RUSR | Mode::WUSR, 0));
            tracing::error!(%error, has_marker = marked.is_ok() || marker.exists(), "failed to record the I/O error in guard.json");
        }
    }
}

fn read_boot_id(path: &Path) -> Option<String> {
    match std::fs::read_to_string(path) {
        Ok(text) if !text.trim().is_empty() => Some(text.trim().to_owned()),
        Ok(_) => None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "failed to read the boot id (boot_id_path); every unclean shutdown will be treated as a power loss");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPS: [BrokerGroupId; 2] = [BrokerGroupId(0), BrokerGroupId(1)];

    struct Machine {
        dir: tempfile::TempDir,
    }

    impl Machine {
        fn new() -> Self {
            Self { dir: tempfile::tempdir().unwrap() }
        }

        fn start(&self, boot: &str) -> PowerLossGuard {
            let boot_path = self.dir.path().join("boot_id");
            std::fs::write(&boot_path, boot).unwrap();
            PowerLossGuard::open(self.dir.path(), &boot_path, &GROUPS).unwrap()
        }
    }

    #[test]
    fn shutdown_kind_decides_whether_next_start_is_guarded() {
        for (exposed, clean, io_error, next_boot, guarded) in [
            (true, false, false, "b", true),
            (true, false, false, "a", false),
            (true, true, false, "b", false),
            (false, false, false, "b", false),
            (true, false, true, "a", true),
            (true, false, false, "", true),
        ] {
            let machine = Machine::new();
            let first = machine.start("a");
            assert!(first.guarded().is_empty());
            if exposed {
                first.expose().unwrap();
            }
            if io_error {
                first.mark_io_error();
            }
            if clean {
                first.mark_clean().unwrap();
            }
            drop(first);
            let case = (exposed, clean, io_error, next_boot);
            assert_eq!(!machine.start(next_boot).guarded().is_empty(), guarded, "{case:?}");
        }
    }

    #[test]
    fn io_error_is_recorded_even_if_guard_file_write_fails() {
        let machine = Machine::new();
        let first = machine.start("a");
        first.expose().unwrap();
        let path = machine.dir.path().join("guard.json");
        let before = std::fs::read(&path).unwrap();
        // A file cannot be renamed over a directory.
        std::fs::remove_file(&path).unwrap();
        std::fs::create_dir(&path).unwrap();
        first.mark_io_error();
        std::fs::remove_dir(&path).unwrap();
        std::fs::write(&path, before).unwrap();
        drop(first);
        let second = machine.start("a");
        assert_eq!(second.guarded(), GROUPS);
        GROUPS.iter().for_each(|group| second.release(*group).unwrap());
        drop(second);
        assert!(machine.start("a").guarded().is_empty(), "the marker applies only once");
    }

    #[test]
    fn node_is_exposed_only_after_guard_file_write() {
        let machine = Machine::new();
        let first = machine.start("a");
        let path = machine.dir.path().join("guard.json");
        let before = std::fs::read(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        std::fs::create_dir(&path).unwrap();
        for attempt in 0..2 {
            assert!(first.expose().is_err(), "attempt {attempt}");
            assert!(!first.is_exposed(), "attempt {attempt}");
        }
        std::fs::remove_dir(&path).unwrap();
        std::fs::write(&path, before).unwrap();
        first.expose().unwrap();
        drop(first);
        assert_eq!(machine.start("b").guarded(), GROUPS);
    }

    #[test]
    fn the_guard_stays_over_restarts_until_every_group_is_released() {
        let machine = Machine::new();
        machine.start("a").expose().unwrap();
        let second = machine.start("b");
        second.release(GROUPS[0]).unwrap();
        drop(second);
        let third = machine.start("b");
        assert_eq!(third.guarded(), GROUPS, "the boot id is recorded only with the last group");
        third.release(GROUPS[0]).unwrap();
        third.release(GROUPS[1]).unwrap();
        drop(third);
        assert!(machine.start("b").guarded().is_empty());
    }
}
