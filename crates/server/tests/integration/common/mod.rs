//! Real `duolog` processes on loopback, and a small Kafka client, for the tests of the binary.

mod at_leader;
mod backups;
mod client;
mod cluster;
mod debug_format;
mod load;
mod log_files;
mod node;

use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub use client::{Client, ProduceResult, batch, text, topic_name};
pub use cluster::{Cluster, Layout};
pub use debug_format::assert_no_debug_format;
pub use load::{Ending, produce_until};
pub use node::{Node, command, duolog};

/// The only data group of a cluster with two broker groups. Of three nodes, node 1 is its preferred leader.
pub const DATA_GROUP: usize = 1;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls until the condition holds. Panics on timeout.
pub fn wait_for(what: &str, limit: Duration, mut holds: impl FnMut() -> bool) {
    wait_for_some(what, limit, || holds().then_some(()));
}

/// Polls until there is a value, and returns it. Panics on timeout.
pub fn wait_for_some<T>(what: &str, limit: Duration, mut poll: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + limit;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < end, "not within {limit:?}: {what}");
        sleep(POLL_INTERVAL);
    }
}

/// Panics as soon as the condition holds within `time`.
pub fn never_within(what: &str, time: Duration, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        assert!(!holds(), "{what}");
        sleep(POLL_INTERVAL);
    }
}

/// Prints a line that bypasses the test harness's output capture.
pub fn show(text: &str) {
    // The output may be closed.
    let _ = std::io::stderr().write_all(format!("{text}\n").as_bytes());
}
