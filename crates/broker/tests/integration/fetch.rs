//! Fetch size limits and waiting.

use std::time::Duration;

use crate::common::{Node, TIMEOUT, fetch_request, topic, until};
use bytes::Bytes;
use duolog_broker::activity::{Subject, Window};
use duolog_broker::api::{Acks, Fetch, ProducePartition};
use duolog_record::BatchBuilder;
use duolog_simulator::scenario;
use duolog_test_broker::DATA_GROUP;
use duolog_types::{ProducerEpoch, ProducerId, TimestampMs};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

const BATCHES: usize = 300;

/// Each batch has its own producer, because the broker merges adjacent single records without sequences.
fn batch(producer: usize) -> Bytes {
    let mut builder = BatchBuilder::new().producer(ProducerId(producer as i64), ProducerEpoch(0), 0);
    builder.push(TimestampMs(1), None, Some(b"a small record")).unwrap();
    builder.build().unwrap().into_bytes()
}

async fn one(node: &Node, producer: usize) {
    let request = ProducePartition { topic: topic(), partition: 0, records: batch(producer) };
    let produced =
        node.broker.partitions().produce(vec![request], Acks::All { timeout: TIMEOUT }, Default::default()).await;
    assert!(produced[0].is_ok(), "{produced:?}");
}

/// Fetches from the start. No more records arrive, so a fetch that waits would outlast the test.
fn request(bytes_min: usize, bytes_max: usize) -> Fetch {
    let wait_ms_max = 10 * TIMEOUT.as_millis() as i32;
    Fetch { bytes_min: bytes_min as i32, bytes_max: 50 << 20, ..fetch_request(0, 0, bytes_max as i32, wait_ms_max) }
}

async fn fetch(node: &Node, bytes_min: usize, bytes_max: usize) -> usize {
    let fetched = timeout(TIMEOUT, node.broker.partitions().fetch(request(bytes_min, bytes_max))).await;
    fetched.expect("enough bytes are available").remove(0).unwrap().records.len()
}

#[scenario]
fn fetch_returns_available_data_up_to_limits() {
    let node = Node::start();
    node.create_topic_of("t", 1, &[]);
    node.runtime.block_on(join_all((0..BATCHES).map(|producer| one(&node, producer))));
    // The new leader has an empty tail.
    let node = node.restart();
    let size = batch(0).len();
    node.runtime.block_on(async {
        assert_eq!(fetch(&node, BATCHES * size, 1 << 20).await, BATCHES);
        assert_eq!(fetch(&node, 1, 10 * size).await, 10);
        // The eleventh batch does not fit, so waiting cannot add bytes.
        assert_eq!(fetch(&node, 11 * size - 1, 11 * size - 1).await, 10);
        // The fetch waits for missing bytes.
        let one_more = async {
            sleep(Duration::from_millis(50)).await;
            one(&node, BATCHES).await
        };
        let (fetched, _) = tokio::join!(fetch(&node, (BATCHES + 1) * size, 1 << 20), one_more);
        assert_eq!(fetched, BATCHES + 1);
    });
}

#[scenario]
fn packs_give_the_same_responses_as_segments() {
    const PER_PACK: usize = 40;
    let node = Node::start_with(|_, options| options.broker_groups = 2);
    node.create_topic_of("t", 1, &[]);
    let group = node.broker.replication().group(DATA_GROUP).unwrap();
    let size = batch(0).len();
    let read = |(from, bytes_max): (i64, usize)| {
        let fetch = fetch_request(0, from, bytes_max as i32, 1_000);
        node.runtime.block_on(node.broker.partitions().fetch(fetch)).remove(0).unwrap().records
    };
    let reads = [(0, 1 << 20), (7, 1), (7, 10 * size), (7, 11 * size - 1), (39, 2 * size), (30, 60 * size)];
    let mut fetched_records = 0;
    for packs in 1..=3 {
        let producers = (packs - 1) * PER_PACK..packs * PER_PACK;
        node.runtime.block_on(join_all(producers.map(|producer| one(&node, producer))));
        node.until_applied();
        let before = reads.map(read);
        assert_eq!([0, 1, 2, 3].map(|number| before[number].len()), [packs * PER_PACK, 1, 10, 10]);
        let request = group.request_cleaning();
        until("cleaned", || group.cleaner_status().borrow().completed >= request);
        assert_eq!(group.cleaner_status().borrow().problem, None);
        assert_eq!(reads.map(read), before);
        assert_eq!(node.runtime.block_on(fetch(&node, 11 * size - 1, 11 * size - 1)), 10, "a full range does not wait");
        fetched_records += 2 * before.iter().flatten().count() as u64 + 10;
    }
    until("each fetched record is counted", || {
        let consumed = node.broker.statistic(DATA_GROUP, &Subject::Consumed);
        consumed.is_some_and(|consumed| consumed.within(Window::Hour).records == fetched_records)
    });
}
