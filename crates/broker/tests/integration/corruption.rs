//! A disk read error fails the request and is reported to the scrubber, like other corruption.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::common::{Node, until};
use duolog_broker::BrokerError;
use duolog_broker::api::{Acks, BrokerApi, EpochCheck, Fetch, FetchPartition, ProducePartition, TopicRef};
use duolog_commit_log::SimDisk;
use duolog_record::BatchBuilder;
use duolog_types::{BrokerGroupId, Offset, TimestampMs};

fn topic() -> TopicRef {
    TopicRef::Name("t".to_owned())
}

#[test]
fn unreadable_batch_fails_fetch_and_is_marked_suspect() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SimDisk::new();
    let node = Node::start_with(dir.path(), |_, options| {
        options.disk = Arc::new(disk.process());
        options.broker_groups = 1;
        options.log.tail_cache_bytes = 1;
    });
    node.create_topic_of("t", 1, &[]);
    let value = "a record ".repeat(4_000);
    let mut builder = BatchBuilder::new();
    builder.push(TimestampMs(1), None, Some(value.as_bytes())).unwrap();
    let records = builder.build().unwrap().into_bytes();
    let wanted = ProducePartition { topic: topic(), partition: 0, records };
    let produced = node.runtime.block_on(node.broker.produce(vec![wanted], Acks::All { timeout_ms: 30_000 }));
    assert!(produced[0].is_ok(), "{produced:?}");
    // Wait for apply first: a read error there would stop the node.
    let group = node.broker.replica(BrokerGroupId::SYSTEM).unwrap();
    until("applied", || {
        group.applied().borrow().map(|mark| mark.index) == group.log().last().map(|(_, index)| index.0)
    });

    let find = |path: &PathBuf| {
        let bytes = disk.file(path);
        bytes.windows(value.len()).position(|bytes| bytes == value.as_bytes())
    };
    let paths = disk.paths();
    let (path, position) = paths.iter().find_map(|path| Some((path, find(path)?))).expect("it is in the log");
    // In the middle of the value.
    disk.break_page(path, position as u64 + 10_000);
    let partition = FetchPartition {
        topic: topic(),
        partition: 0,
        fetch_offset: Offset(0),
        bytes_max: 1 << 20,
        epoch: EpochCheck::default(),
        last_fetched_epoch: None,
    };
    let fetch = Fetch { partitions: vec![partition], bytes_min: 1, bytes_max: 1 << 20, wait_ms_max: 1_000 };
    let begun = Instant::now();
    let rejected = node.runtime.block_on(node.broker.fetch(fetch)).remove(0).unwrap_err();
    assert!(
        begun.elapsed() >= Duration::from_secs(1),
        "it may be repaired meanwhile, and the Java consumer does not back off"
    );
    assert!(
        matches!(&rejected, BrokerError::Storage(cause) if cause.contains("the disk cannot read it")),
        "{rejected:?}"
    );

    until("looked for", || group.scrub_counts().damaged() == 1);
    node.stop();
}
