//! A simulated disk that can block and count writes and flushes, and can report that it is full.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use duolog_commit_log::{DiskFile, DiskHook, DiskUsage, HookedDisk, SimDisk};
use parking_lot::{Condvar, Mutex};

/// An operation that can be blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Door {
    Write,
    Flush,
}

#[derive(Debug, Default)]
struct State {
    writes_held: bool,
    flushes_held: bool,
    waiting: usize,
    free_bytes: Option<u64>,
    evicted_bytes: u64,
}

/// The gates of one node's disk.
#[derive(Clone, Default)]
pub struct Gate(Arc<(Mutex<State>, Condvar)>);

impl Gate {
    pub fn hold(&self, door: Door) {
        self.set(door, true);
    }

    pub fn release(&self, door: Door) {
        self.set(door, false);
    }

    /// Overrides the reported free bytes; `None` restores the real value.
    pub fn set_free_bytes(&self, free_bytes: Option<u64>) {
        self.0.0.lock().free_bytes = free_bytes;
    }

    /// The bytes that the node has dropped from the page cache.
    pub fn evicted_bytes(&self) -> u64 {
        self.0.0.lock().evicted_bytes
    }

    fn set(&self, door: Door, held: bool) {
        let mut state = self.0.0.lock();
        match door {
            Door::Write => state.writes_held = held,
            Door::Flush => state.flushes_held = held,
        }
        self.0.1.notify_all();
    }

    pub fn pass(&self, door: Door) {
        let held = |state: &State| match door {
            Door::Write => state.writes_held,
            Door::Flush => state.flushes_held,
        };
        let mut state = self.0.0.lock();
        state.waiting += 1;
        self.0.1.notify_all();
        while held(&state) {
            self.0.1.wait(&mut state);
        }
        state.waiting -= 1;
    }

    /// Waits until an operation is blocked at the gate.
    pub fn wait_until_somebody_waits(&self) {
        let mut state = self.0.0.lock();
        while state.waiting == 0 {
            let waited = self.0.1.wait_for(&mut state, super::nodes::TIMEOUT);
            assert!(!waited.timed_out(), "no operation reached the gate");
        }
    }
}

/// The simulated disk of one process, behind the gates.
pub fn gated(inner: SimDisk, gate: Gate) -> HookedDisk {
    HookedDisk::new(Arc::new(inner), Arc::new(gate))
}

impl DiskHook for Gate {
    fn before_evict(&self, range: &Range<u64>) {
        self.0.0.lock().evicted_bytes += range.end - range.start;
    }

    fn before_write(&self) {
        self.pass(Door::Write);
    }

    fn flush(&self, file: &dyn DiskFile) -> io::Result<()> {
        self.pass(Door::Flush);
        file.sync_data()
    }

    fn usage(&self, real: DiskUsage) -> DiskUsage {
        let free_bytes = self.0.0.lock().free_bytes.unwrap_or(real.free_bytes);
        DiskUsage { free_bytes, ..real }
    }
}
