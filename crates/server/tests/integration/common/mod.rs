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
pub use load::{Ending, Load};
pub use node::{Node, command, duolog};

/// The only data group of a cluster with two broker groups. Of three nodes, node 1 is its preferred leader.
pub const DATA_GROUP: usize = 1;

/// The limit of every wait. It ends a test that hangs, and says nothing about speed.
pub const LIMIT: Duration = Duration::from_secs(120);

/// Sleeps between two polls. The pause grows, because a poll takes CPU time from the nodes.
fn pause(started_at: Instant) {
    sleep((started_at.elapsed() / 4).clamp(Duration::from_millis(20), Duration::from_millis(250)));
}

/// Polls until the condition holds. Panics on timeout.
pub fn wait_for(what: &str, mut holds: impl FnMut() -> bool) {
    wait_for_some(what, || holds().then_some(()));
}

/// Polls until there is a value, and returns it. Panics on timeout.
pub fn wait_for_some<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let started_at = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(started_at.elapsed() < LIMIT, "not within {LIMIT:?}: {what}");
        pause(started_at);
    }
}

/// Panics as soon as the condition holds within `time`.
pub fn never_within(what: &str, time: Duration, mut holds: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while started_at.elapsed() < time {
        assert!(!holds(), "{what}");
        pause(started_at);
    }
}

/// Prints a line that bypasses the test harness's output capture.
pub fn show(text: &str) {
    // The output may be closed.
    let _ = std::io::stderr().write_all(format!("{text}\n").as_bytes());
}
