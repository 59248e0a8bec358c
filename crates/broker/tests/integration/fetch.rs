//! Fetch size limits, waiting, and the idle partitions of a session.

use std::time::Duration;

use crate::common::{Node, TIMEOUT, fetch_request, topic, until};
use bytes::Bytes;
use duolog_broker::activity::{Subject, Window};
use duolog_broker::api::{Acks, Fetch, FetchSet, ProducePartition};
use duolog_record::BatchBuilder;
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{DATA_GROUP, TestNode};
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
    let request = ProducePartition { topic: topic(), partition: 0, records: batch(producer), is_pipelined: false };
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
        let request = group.maintenance.request_cleaning();
        until("cleaned", || group.maintenance.cleaner_status().borrow().completed >= request);
        assert_eq!(group.maintenance.cleaner_status().borrow().problem, None);
        assert_eq!(reads.map(read), before);
        assert_eq!(node.runtime.block_on(fetch(&node, 11 * size - 1, 11 * size - 1)), 10, "a full range does not wait");
        fetched_records += 2 * before.iter().flatten().count() as u64 + 10;
    }
    until("each fetched record is counted", || {
        let consumed = node.broker.operations().statistic(DATA_GROUP, &Subject::Consumed);
        consumed.is_some_and(|consumed| consumed.within(Window::Hour).records == fetched_records)
    });
}

/// A node's fetch of partitions 0 and 1 of topic "t", which are empty and idle.
fn idle_session(node: &TestNode) -> Fetch<FetchSet> {
    node.create_topic("t", 2, &[("retention.ms", "-1")]);
    pass(Duration::from_secs(1));
    let Fetch { bytes_min, bytes_max, wait_max, isolation, client, .. } = fetch_request(0, 0, 1 << 20, 0);
    let partitions = FetchSet::of_session(Default::default());
    let mut fetch = Fetch { partitions, bytes_min, bytes_max, wait_max, isolation, client };
    seek(&mut fetch, 0, 0);
    seek(&mut fetch, 1, 0);
    assert_eq!(changes(node, &mut fetch), [(0, Some((0, 0))), (1, Some((0, 0)))]);
    assert!(changes(node, &mut fetch).is_empty());
    fetch
}

fn seek(fetch: &mut Fetch<FetchSet>, partition: u8, offset: i64) {
    fetch.partitions.insert(partition.into(), fetch_request(partition.into(), offset, 1 << 20, 0).partitions.remove(0));
}

/// The partitions that a fetch reads, with the log start and the high watermark. `None` is an error.
fn changes(node: &TestNode, fetch: &mut Fetch<FetchSet>) -> Vec<(u64, Option<(i64, i64)>)> {
    let results = node.run(node.partitions().fetch_changes(&[], fetch)).into_iter();
    results.map(|(at, (_, result))| (at, result.ok().map(|of| (of.log_start_offset.0, of.high_watermark.0)))).collect()
}

#[scenario]
fn session_reads_an_idle_partition_after_a_change_or_ten_seconds() {
    let node = TestNode::start();
    let mut fetch = idle_session(&node);
    node.produce("t", 1, batch(0));
    assert_eq!(changes(&node, &mut fetch), [(1, Some((0, 1)))]);
    assert!(!fetch.partitions.is_idle(1));
    seek(&mut fetch, 1, 1);
    assert_eq!(changes(&node, &mut fetch), [(1, Some((0, 1)))]);
    assert!(changes(&node, &mut fetch).is_empty());

    let all = [(0, Some((0, 0))), (1, Some((1, 1)))];
    node.run(node.partitions().delete_records(topic(), 1, None, TIMEOUT)).unwrap();
    assert_eq!(changes(&node, &mut fetch), all, "a log start has moved");
    node.create_topic("other", 1, &[]);
    assert_eq!(changes(&node, &mut fetch), all, "the catalog has changed");
    pass(Duration::from_secs(10));
    assert_eq!(changes(&node, &mut fetch), all);
    assert!(changes(&node, &mut fetch).is_empty());
}

#[scenario]
fn idle_partition_wakes_a_waiting_fetch() {
    let node = TestNode::start();
    let mut fetch = Fetch { wait_max: 10 * TIMEOUT, ..idle_session(&node) };
    let produce = async {
        sleep(Duration::from_millis(50)).await;
        let request = ProducePartition { topic: topic(), partition: 1, records: batch(0), is_pipelined: false };
        node.partitions().produce(vec![request], Acks::All { timeout: TIMEOUT }, Default::default()).await
    };
    let waiting = node.partitions().fetch_changes(&[], &mut fetch);
    let (results, _) = node.run(async { tokio::join!(timeout(TIMEOUT, waiting), produce) });
    assert_eq!(Vec::from_iter(results.unwrap().into_keys()), [1]);
}

#[scenario]
fn idle_partitions_fail_once_the_lease_has_expired() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    let mut fetch = idle_session(&nodes[0]);
    nodes[0].set_cut(&nodes[1], true);
    nodes[0].set_cut(&nodes[2], true);
    let group = nodes[0].replication().group(DATA_GROUP).unwrap();
    until("the lease expires", || !group.lease_is_valid(group.current_leadership().term));
    assert_eq!(changes(&nodes[0], &mut fetch), [(0, None), (1, None)]);
}
