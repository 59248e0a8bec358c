//! The disk of a test node's commit log.

use std::io;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use duolog_commit_log::{DiskFile, DiskHook, DiskUsage};
use duolog_simulator::{DiskOperation, DiskTiming};

/// A disk that can hold flushes back, corrupt reads, or report that it is full. It skips fdatasync, because no test here loses power.
#[derive(Default)]
pub struct TestDisk {
    /// It has an effect only in a scenario.
    pub timing: DiskTiming,
    is_full: AtomicBool,
    corrupt: OnceLock<Vec<u8>>,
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

    /// Flips a bit of these bytes in every later read. It can be called once.
    pub fn corrupt_reads_of(&self, bytes: &[u8]) {
        self.corrupt.set(bytes.to_vec()).expect("it is called once");
    }

    /// Reports no free space from now on. The node notices it at its next check.
    pub fn fill(&self) {
        self.is_full.store(true, Ordering::Relaxed);
    }
}

impl DiskHook for TestDisk {
    fn flush(&self, _: &dyn DiskFile, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn after_read(&self, bytes: &mut [u8]) -> io::Result<()> {
        if let Some(corrupt) = self.corrupt.get()
            && let Some(at) = bytes.windows(corrupt.len()).position(|window| window == corrupt.as_slice())
        {
            bytes[at] ^= 1;
        }
        Ok(())
    }

    fn is_cached(&self) -> bool {
        true
    }

    fn usage(&self, real: DiskUsage) -> DiskUsage {
        DiskUsage { free_bytes: if self.is_full.load(Ordering::Relaxed) { 0 } else { real.free_bytes }, ..real }
    }
}
