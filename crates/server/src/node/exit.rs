//! The end of a node's process.
//!
//! Nothing is torn down. Tasks on one runtime use timers and tasks of another, and may panic when that one shuts down.
//! RocksDB's threads use statics that the exit handlers of C++ destroy.

/// Ends the process and all its threads at once. Log lines are not buffered, so none is lost.
pub fn now(code: u8) -> ! {
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(code.into()) }
}
