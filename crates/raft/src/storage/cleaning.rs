//! The log cleaner's options and status, and the handle through which others control it (`maintenance/cleaner`).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use duolog_node::disk_space::{DiskMonitor, DiskState};
use duolog_types::LogIndex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard, Notify, Semaphore, watch};

/// Smaller batches of several partitions are slow to read from a segment.
pub(crate) const SMALL_BATCH_BYTES: u64 = 16 << 10;

/// Options of the log cleaner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanerOptions {
    /// Time between two passes, in milliseconds. With 0, it cleans only on request.
    pub interval_ms: u64,
    /// The copy rate of the node; 0 for no limit.
    pub bytes_per_second: u64,
    /// The age at which a segment of small batches is packed for faster reads, in milliseconds.
    pub pack_after_ms: u64,
    /// How long a log must be idle before such segments are packed early, in milliseconds. 0 disables early packing.
    pub pack_idle_ms: u64,
}

impl Default for CleanerOptions {
    fn default() -> Self {
        Self { interval_ms: 15_000, bytes_per_second: 256 << 20, pack_after_ms: 3_600_000, pack_idle_ms: 10_000 }
    }
}

/// The disk use of a replica's log as of the cleaner's last survey, and the cleaner's work since startup. All sizes are in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanerStatus {
    /// Whether all files were measured. Until then, the next four sizes are unknown.
    pub is_measured: bool,
    /// The size of the log's files, without sidecars and preallocated space.
    pub file_bytes: u64,
    /// The size of the live batches.
    pub live_bytes: u64,
    /// What cleaning every file would free.
    pub reclaimable_bytes: u64,
    /// The size of the files that are due for packing.
    pub unpacked_bytes: u64,
    /// The size of the files that the current pass has yet to replace.
    pub pending_bytes: u64,
    /// Copied out of files that were at least half dead. At most `freed_bytes`.
    pub copied_bytes: u64,
    /// Copied for other reasons: to sort or merge files, on request, or on a nearly full disk.
    pub repacked_bytes: u64,
    /// The size of the deleted files, less that of the packs that replaced them.
    pub freed_bytes: u64,
    /// The number of the last request for a full cleaning.
    pub requested: u64,
    /// The number of the last request that has ended.
    pub completed: u64,
    /// Why the last pass left a file that it should have replaced, or which file is missing.
    pub problem: Option<String>,
}

/// The cleaner's part of a replica.
pub struct Cleaner {
    pub(crate) options: CleanerOptions,
    pub(crate) disk_monitor: Arc<DiskMonitor>,
    /// Limits the broker groups of the node that copy at a time, and so the disk space of unfinished packs.
    pub(crate) turns: Arc<Semaphore>,
    /// Held while files are replaced, and by a backup, which needs the batches of an earlier state.
    pub files: Mutex<()>,
    /// Each waiting caller of [`Cleaner::pause`] holds a receiver.
    pub(crate) waiters: watch::Sender<()>,
    pub(crate) status: watch::Sender<CleanerStatus>,
    pub(crate) request: Notify,
    /// Why live batches that were missing at startup are not restored yet.
    pub(crate) missing: parking_lot::Mutex<Option<String>>,
    /// See `Maintenance::live_sizes`.
    pub(crate) live_sizes: parking_lot::Mutex<Vec<(Range<LogIndex>, u64)>>,
    /// The dead bytes that a split has left, and that the cleaner is about to free.
    pub(crate) other_half_bytes: AtomicU64,
}

impl Cleaner {
    /// The replicas of a node share `turns`.
    pub fn new(options: CleanerOptions, disk_monitor: Arc<DiskMonitor>, turns: Arc<Semaphore>) -> Self {
        let (files, waiters, status, request, missing, live_sizes, other_half_bytes) = Default::default();
        Self { options, disk_monitor, turns, files, waiters, status, request, missing, live_sizes, other_half_bytes }
    }

    /// Locks [`Cleaner::files`]. The round that holds the lock stops yielding to clients.
    pub async fn pause(&self) -> MutexGuard<'_, ()> {
        let _waiting = self.waiters.subscribe();
        self.files.lock().await
    }

    /// Requests a full cleaning, and returns the number of the request.
    pub(crate) fn request(&self) -> u64 {
        self.status.send_modify(|status| status.requested += 1);
        self.request.notify_one();
        self.status.borrow().requested
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.disk_monitor.space().state != DiskState::Writable
    }
}
