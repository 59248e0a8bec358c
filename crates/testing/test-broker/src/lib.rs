//! Real brokers in the process of a test, for the tests of the broker and the front ends, and for the fuzzers.
//!
//! In a scenario of the simulator, each node is a process in virtual time, with the server's default Raft timing. Elsewhere
//! it has real threads and ports, which only the fuzzers and the tests of threads need.
//!
//! Every synchronous function waits until it is done, also in an async scenario, and panics on failure.

mod config;
mod data;
mod disk;
mod mirror;
mod node;
mod tiering;
mod topology;

use std::time::{Duration, Instant};

use duolog_simulator::{pass, poll_interval};
use duolog_types::BrokerGroupId;

pub use config::{cluster_options, settings};
pub use data::{batch, batch_at, topic_ref};
pub use disk::TestDisk;
pub use duolog_cluster::admin;
pub use mirror::{LINK, append_to_mirror, create_mirror, mirror_term};
pub use node::{TestNode, start_broker};
pub use tiering::tier;
pub use topology::{move_group, wait_for_rest};

/// The only data group with the default options.
pub const DATA_GROUP: BrokerGroupId = BrokerGroupId(1);

/// The time after which a wait counts as a hang.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Blocks until `condition` holds.
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TIMEOUT, "timed out waiting until: {what}");
        pass(poll_interval(started_at));
    }
}

/// Waits until `condition` holds, and lets the caller's runtime run its other tasks meanwhile.
pub async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TIMEOUT, "timed out waiting until: {what}");
        tokio::time::sleep(poll_interval(started_at)).await;
    }
}
