//! Blocks a thread in an operation of the state. A test that uses it needs real threads, so it is no scenario.

use std::sync::Arc;

use duolog_simulator::{DiskOperation, is_virtual};
use parking_lot::{Condvar, Mutex};

#[derive(Default)]
struct State {
    /// By [`DiskOperation`].
    is_held: [bool; 2],
    waiting: usize,
}

#[derive(Clone, Default)]
pub struct Gate(Arc<(Mutex<State>, Condvar)>);

impl Gate {
    pub fn hold(&self, operation: DiskOperation) {
        assert!(!is_virtual(), "the only thread of a scenario must not block");
        self.0.0.lock().is_held[operation as usize] = true;
    }

    pub fn release(&self, operation: DiskOperation) {
        self.0.0.lock().is_held[operation as usize] = false;
        self.0.1.notify_all();
    }

    pub fn pass(&self, operation: DiskOperation) {
        let mut state = self.0.0.lock();
        state.waiting += 1;
        self.0.1.notify_all();
        self.0.1.wait_while(&mut state, |state| state.is_held[operation as usize]);
        state.waiting -= 1;
    }

    /// Waits until an operation is blocked at the gate.
    pub fn wait_until_somebody_waits(&self) {
        self.0.1.wait_while(&mut self.0.0.lock(), |state| state.waiting == 0);
    }
}
