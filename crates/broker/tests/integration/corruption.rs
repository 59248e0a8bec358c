//! A disk read error fails the request and is reported to the scrubber, like other corruption.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::common::{Node, batch_at, fetch_request, until};
use duolog_broker::BrokerError;
use duolog_commit_log::SimDisk;
use duolog_simulator::scenario;
use duolog_test_broker::DATA_GROUP;
use duolog_types::TimestampMs;

#[scenario]
fn unreadable_batch_fails_fetch_and_is_marked_suspect() {
    let disk = SimDisk::new();
    let node = Node::start_with(|_, options| {
        options.disk = Arc::new(disk.process());
        options.broker_groups = 2;
        options.log.tail_cache_bytes = 1;
    });
    node.create_topic_of("t", 1, &[]);
    let value = "a record ".repeat(4_000);
    node.produce_to_first_partition(batch_at(TimestampMs(1), value.as_bytes()));
    // Wait for apply first: a read error there would stop the node.
    node.until_applied();
    let group = node.broker.replication().group(DATA_GROUP).unwrap();

    let find = |path: &PathBuf| {
        let bytes = disk.file(path);
        bytes.windows(value.len()).position(|bytes| bytes == value.as_bytes())
    };
    let paths = disk.paths();
    let (path, position) = paths.iter().find_map(|path| Some((path, find(path)?))).expect("it is in the log");
    // In the middle of the value.
    disk.break_page(path, position as u64 + 10_000);
    let fetch = fetch_request(0, 0, 1 << 20, 1_000);
    let started_at = Instant::now();
    let rejected = node.runtime.block_on(node.broker.partitions().fetch(fetch)).remove(0).unwrap_err();
    assert!(
        started_at.elapsed() >= Duration::from_secs(1),
        "it may be repaired meanwhile, and the Java consumer does not back off"
    );
    assert!(
        matches!(&rejected, BrokerError::Storage(cause) if cause.to_string().contains("the disk cannot read it")),
        "{rejected:?}"
    );

    until("looked for", || group.maintenance.scrub_counts().corrupt() == 1);
}
