//! The end of a node's process.
//!
//! Nothing is torn down. Tasks on one runtime use timers and tasks of another, and may panic when that one shuts down.
//! RocksDB's threads use statics that the exit handlers of C++ destroy.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{env, io};

use super::{hangup, logging};

/// Starts the node again in this process, so that it needs no supervisor. Returns only if that fails.
pub fn restart() -> io::Error {
    hangup::ignore();
    logging::drain();
    env::current_exe().map_or_else(|error| error, |binary| Command::new(binary).args(env::args_os().skip(1)).exec())
}

/// Ends the process and all its threads, after a limited wait for the queued log lines.
pub fn now(code: u8) -> ! {
    logging::drain();
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(code.into()) }
}
