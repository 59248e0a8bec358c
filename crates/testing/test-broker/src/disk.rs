//! The disk of a test node's commit log.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use duolog_commit_log::{DiskFile, DiskHook, DiskUsage};
use parking_lot::{Condvar, Mutex};

/// A disk that can hold flushes back, or report that it is full. It skips fdatasync, because no test here loses power.
#[derive(Default)]
pub struct TestDisk {
    is_held: Mutex<bool>,
    released: Condvar,
    is_full: AtomicBool,
}

impl TestDisk {
    /// Blocks flushes. A single node then appends entries, but commits none.
    pub fn hold_flushes(&self) {
        *self.is_held.lock() = true;
    }

    /// Ends [`Self::hold_flushes`].
    pub fn release_flushes(&self) {
        *self.is_held.lock() = false;
        self.released.notify_all();
    }

    /// Reports no free space from now on. The node notices it at its next check.
    pub fn fill(&self) {
        self.is_full.store(true, Ordering::Relaxed);
    }
}

impl DiskHook for TestDisk {
    fn flush(&self, _: &dyn DiskFile) -> io::Result<()> {
        self.released.wait_while(&mut self.is_held.lock(), |is_held| *is_held);
        Ok(())
    }

    fn usage(&self, real: DiskUsage) -> DiskUsage {
        DiskUsage { free_bytes: if self.is_full.load(Ordering::Relaxed) { 0 } else { real.free_bytes }, ..real }
    }
}
