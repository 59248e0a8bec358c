//! What a test controls and observes of a node's disk, beside its timing.

use std::ops::Range;

use duolog_commit_log::{DiskHook, DiskUsage};
use parking_lot::Mutex;

/// The free space and the page cache of a disk.
#[derive(Default)]
pub struct Space {
    free_bytes: Mutex<Option<u64>>,
    evicted_bytes: Mutex<u64>,
}

impl Space {
    /// Overrides the reported free bytes; `None` restores the real value.
    pub fn set_free_bytes(&self, free_bytes: Option<u64>) {
        *self.free_bytes.lock() = free_bytes;
    }

    /// The bytes that the node has dropped from the page cache.
    pub fn evicted_bytes(&self) -> u64 {
        *self.evicted_bytes.lock()
    }
}

impl DiskHook for Space {
    fn before_evict(&self, range: &Range<u64>) {
        *self.evicted_bytes.lock() += range.end - range.start;
    }

    fn usage(&self, real: DiskUsage) -> DiskUsage {
        DiskUsage { free_bytes: self.free_bytes.lock().unwrap_or(real.free_bytes), ..real }
    }
}
