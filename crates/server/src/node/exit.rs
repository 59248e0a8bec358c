//! The end of a node's process.
//!
//! Nothing is torn down. Tasks on one runtime use timers and tasks of another, and may panic when that one shuts down.
//! RocksDB's threads use statics that the exit handlers of C++ destroy.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;
use std::{env, io, thread};

use duolog_broker::Broker;

use super::{hangup, logging};

/// How long a node that has not flushed its logs waits for its disk, which may hang.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// Tries to add an exit without a flush to the event history, with its fatal error if there is one.
pub fn record(broker: &Broker, error: Option<&anyhow::Error>) {
    let broker = broker.clone();
    let reason = error.map(|error| format!("{error:#}"));
    let (running, ended) = mpsc::channel::<()>();
    // The channel also closes if the thread cannot start.
    let _ = thread::Builder::new().spawn(move || {
        broker.record_exit(reason);
        drop(running);
    });
    let _ = ended.recv_timeout(RECORD_TIMEOUT);
}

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
