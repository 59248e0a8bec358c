//! The disk of a test node's commit log.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use duolog_commit_log::{DiskFile, DiskHook, DiskUsage};
use duolog_simulator::{DiskOperation, DiskTiming};

/// A disk that can hold flushes back, or report that it is full. It skips fdatasync, because no test here loses power.
#[derive(Default)]
pub struct TestDisk {
    /// It has an effect only in a scenario.
    pub timing: DiskTiming,
    is_full: AtomicBool,
}

impl TestDisk {
    /// Blocks flushes. A single node then appends entries, but commits none.
    pub fn hold_flushes(&self) {
        self.timing.hold(DiskOperation::Flush);
    }

    /// Ends [`Self::hold_flushes`].
    pub fn release_flushes(&self) {
        self.timing.release(DiskOperation::Flush);
    }

    /// Reports no free space from now on. The node notices it at its next check.
    pub fn fill(&self) {
        self.is_full.store(true, Ordering::Relaxed);
    }
}

impl DiskHook for TestDisk {
    fn flush(&self, _: &dyn DiskFile) -> io::Result<()> {
        Ok(())
    }

    fn usage(&self, real: DiskUsage) -> DiskUsage {
        DiskUsage { free_bytes: if self.is_full.load(Ordering::Relaxed) { 0 } else { real.free_bytes }, ..real }
    }
}
