//! Real brokers in the process of a test, for the tests of the broker and the front ends, and for the fuzzers.
//!
//! Every synchronous function blocks until it is done, also in an async test, and panics on failure. Each node has its own runtime.

mod config;
mod data;
mod disk;
mod node;
mod tiering;
mod topology;

use std::time::{Duration, Instant};

use duolog_types::BrokerGroupId;

pub use config::{cluster_options, settings};
pub use data::{batch, batch_at, topic_ref};
pub use disk::TestDisk;
pub use duolog_replication::admin;
pub use node::TestNode;
pub use tiering::tier;
pub use topology::{move_group, wait_for_rest};

/// The only data group with the default options.
pub const DATA_GROUP: BrokerGroupId = BrokerGroupId(1);

/// A timeout that allows for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Blocks until `condition` holds.
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TIMEOUT, "timed out waiting until: {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until `condition` holds, and lets the caller's runtime run its other tasks meanwhile.
pub async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TIMEOUT, "timed out waiting until: {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
