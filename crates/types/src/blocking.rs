//! Lets a read begin on an async worker, and give it up only for a step that may block.
//!
//! The storage crates know no runtime, so the caller leaves its way to give up the worker with the thread.

use std::cell::Cell;

/// Calls its argument once, where it may block.
pub type LeaveWorker = fn(&mut dyn FnMut());

thread_local! {
    static LEAVE_WORKER: Cell<Option<LeaveWorker>> = const { Cell::new(None) };
}

/// Runs `read`. Each [`may_block`] within it goes through `leave`.
pub fn on_worker<T>(leave: LeaveWorker, read: impl FnOnce() -> T) -> T {
    let _restore = Restore(LEAVE_WORKER.replace(Some(leave)));
    read()
}

/// Whether [`may_block`] would give up a worker, so that the caller should first try its cache.
#[must_use]
pub fn is_on_worker() -> bool {
    LEAVE_WORKER.get().is_some()
}

/// Runs a step that may wait for the disk, or take long. Outside [`on_worker`], and within another step, it is a plain call.
pub fn may_block<T>(step: impl FnOnce() -> T) -> T {
    let Some(leave) = LEAVE_WORKER.take() else { return step() };
    let _restore = Restore(Some(leave));
    let mut step = Some(step);
    let mut result = None;
    leave(&mut || result = step.take().map(|step| step()));
    result.expect("the step was called once")
}

/// Restores the thread's state, also after a panic.
struct Restore(Option<LeaveWorker>);

impl Drop for Restore {
    fn drop(&mut self) {
        LEAVE_WORKER.set(self.0);
    }
}
