//! Periodic tasks run on time, and their work does not grow with what is stored.

use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::{Acks, EpochCheck, OffsetQuery, ProducePartition};
use duolog_broker::{Broker, Settings};
use duolog_cluster::ClusterOptions;
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_record::BatchBuilder;
use duolog_scheduler::Work;
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{DATA_GROUP, TestNode, batch, topic_ref};
use duolog_types::{Offset, ProducerEpoch, ProducerId, TimestampMs};

use crate::common::{Node, TIMEOUT, copy_dir, fetch_request, until};

const SECOND: Duration = Duration::from_secs(1);
const EAGER: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1")];
/// The checks of an hour take 12 seconds.
const SPEED_UP: u32 = 300;

fn frequent_checks(settings: &mut Settings, options: &mut ClusterOptions) {
    options.broker_groups = 2;
    options.cleaner.interval_ms /= u64::from(SPEED_UP);
    settings.retention_check_interval /= SPEED_UP;
    settings.compaction_check_interval /= SPEED_UP;
    settings.offsets_retention_check_interval /= SPEED_UP;
    settings.producer_id_expiration_check_interval /= SPEED_UP;
}

/// The first batch of a producer.
fn keyed(time: TimestampMs, producer: i64, key: i64, value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new().producer(ProducerId(producer), ProducerEpoch(0), 0);
    builder.push(time, Some(key.to_string().as_bytes()), Some(value)).unwrap();
    builder.build().unwrap().into_bytes()
}

/// One data group, in which the cleaner reads no rows.
pub fn quiet(_: &mut Settings, options: &mut ClusterOptions) {
    (options.broker_groups, options.cleaner.interval_ms) = (2, 0);
}

pub fn rows_read_by(node: &Node, action: impl FnOnce()) -> u64 {
    let before = node.broker.state_rows_read(DATA_GROUP).unwrap();
    action();
    node.broker.state_rows_read(DATA_GROUP).unwrap() - before
}

pub fn rows_read_in(node: &Node, time: Duration) -> u64 {
    rows_read_by(node, || pass(time))
}

/// The rows that one more stored item adds to each measurement. They are rounded, because other tasks read a few too.
pub fn rows_per_item<const N: usize>(measure: impl Fn(i64) -> [u64; N]) -> [u64; N] {
    let (small, large) = (measure(20), measure(80));
    std::array::from_fn(|at| (large[at] + 30).saturating_sub(small[at]) / 60)
}

async fn log_start(broker: &Broker, partition: i32) -> Option<Offset> {
    let found =
        broker.partitions().list_offset(topic_ref("t"), partition, OffsetQuery::Earliest, EpochCheck::default()).await;
    found.ok().map(|found| found.offset)
}

/// The rows that the checks of an idle hour read, before and after a restart. Batches, producers and deleted topics grow with `count`.
fn idle_rows(count: i64) -> [u64; 2] {
    let node = Node::start_with(frequent_checks);
    let topics: [(&str, &[(&str, &str)]); 3] =
        [("sized", &[("retention.bytes", "1000000")]), ("clean", &EAGER), ("dirty", &[("cleanup.policy", "compact")])];
    let now = node.runtime.block_on(async { node.broker.clock().now() });
    for (name, configs) in topics {
        node.create_topic_of(name, 1, configs);
        for number in 0..count {
            let request = ProducePartition {
                topic: topic_ref(name),
                partition: 0,
                records: keyed(now, number, number, b"v"),
                is_pipelined: false,
            };
            let produce =
                node.broker.partitions().produce(vec![request], Acks::All { timeout: TIMEOUT }, Default::default());
            let _ = node.runtime.block_on(produce).remove(0).unwrap();
        }
    }
    for _ in 0..count / 5 {
        node.create_topic_of("deleted", 1, &[]);
        node.runtime
            .block_on(node.broker.controller().delete_topics(vec![topic_ref("deleted")], TIMEOUT))
            .remove(0)
            .unwrap();
    }
    let measure = |node: &Node| {
        pass(5 * SECOND);
        rows_read_in(node, 3_600 * SECOND / SPEED_UP)
    };
    let (before, dir) = (measure(&node), node.stop());
    let node = Node::start_with(|settings, options| {
        frequent_checks(settings, options);
        copy_dir(dir.path(), &options.data_dir);
    });
    [before, measure(&node)]
}

#[scenario]
fn an_idle_node_reads_no_more_rows_with_four_times_the_history() {
    for (small, large) in idle_rows(20).into_iter().zip(idle_rows(80)) {
        // One check more may fall into the measured time.
        assert!(small > 0 && large <= small + small / 8, "{small} and {large} rows");
    }
}

#[scenario]
fn a_restart_does_not_repeat_the_scrub_of_the_state() {
    let weekly = |options: &mut ClusterOptions| {
        options.broker_groups = 2;
        options.scrub = ScrubOptions { bytes_per_second: 1 << 20, interval_ms: 604_800_000 };
    };
    let scrubbed_bytes = |node: &Node| {
        // A scrubber begins a minute after the start.
        pass(65 * SECOND);
        node.broker.replication().group(DATA_GROUP).unwrap().scheduler().usage(Work::Scrubbing).bytes
    };
    let node = Node::start_with(|_, options| weekly(options));
    node.create_topic("t", &[]);
    // No segment is sealed yet, so these are the bytes of rows.
    assert!(scrubbed_bytes(&node) > 0);
    let dir = node.stop();
    let node = Node::start_with(|_, options| {
        weekly(options);
        copy_dir(dir.path(), &options.data_dir);
    });
    assert_eq!(scrubbed_bytes(&node), 0);
}

#[scenario]
fn compaction_reads_no_row_of_an_idle_partition() {
    let rows = [("cleanup.policy", "delete"), ("cleanup.policy", "compact")].map(|policy| {
        let node = Node::start_with(|settings, options| {
            (settings.compaction_check_interval, options.broker_groups) = (SECOND / 10, 2);
        });
        node.create_topic_of("t", 4, &[policy]);
        node.produce_to_first_partition(keyed(TimestampMs(1), 0, 0, b"v"));
        pass(SECOND);
        rows_read_in(&node, 2 * SECOND)
    });
    assert!(rows[1] <= rows[0], "{rows:?}");
}

#[scenario]
fn a_large_partition_does_not_delay_the_compaction_of_another() {
    let node = TestNode::start_with(&|settings, _| {
        // A map holds one key, so each key takes a pass. All of them read 800 KiB.
        (settings.key_maps_bytes, settings.compaction_bytes_per_second) = (0, 8 << 10);
        settings.compaction_check_interval = 2 * SECOND;
    });
    node.create_topic("t", 2, &EAGER);
    for number in 0..40 {
        node.produce("t", 0, keyed(TimestampMs(1), number, number, &[0; 1_024]));
    }
    for producer in 0..2 {
        node.produce("t", 1, keyed(TimestampMs(1), producer, 0, b"v"));
    }
    until("the small partition is compacted", || {
        let fetched = node.run(node.partitions().fetch(fetch_request(1, 0, 1 << 20, 0))).remove(0).unwrap();
        fetched.records[0].starts_with(&1_i64.to_be_bytes())
    });
}

#[scenario]
fn a_retention_check_takes_one_entry() {
    let node = TestNode::start_with(&|settings, _| settings.retention_check_interval = 10 * SECOND).with_topic("t", 8);
    (0..8).for_each(|partition| node.produce("t", partition, batch("expired")));
    let last_index = || node.replication().group(DATA_GROUP).unwrap().log().last().unwrap().1.0;
    let before = last_index();
    until("all are empty", || (0..8).all(|partition| node.run(log_start(&node, partition)) == Some(Offset(1))));
    assert_eq!(last_index() - before, 1);
}

/// Otherwise checks that are always interrupted would never reach it.
#[scenario]
fn some_retention_check_reaches_a_late_partition_first() {
    /// The partitions of one step.
    const LATE: i32 = 256;
    let node =
        TestNode::start_with(&|settings, _| settings.retention_check_interval = 10 * SECOND).with_topic("t", 2 * LATE);
    let group = node.replication().group(DATA_GROUP).unwrap();
    let is_late_first = |end: i64| {
        [0, LATE].into_iter().for_each(|partition| node.produce("t", partition, batch("expired")));
        let mut seen: Vec<[bool; 2]> = Vec::new();
        while !seen.contains(&[true, true]) {
            assert!(seen.len() < 200, "no check has emptied both partitions");
            // This takes the only slot between two steps of the check.
            let starts = node.run(group.scheduler().step(Work::Expiry, async {
                tokio::time::sleep(SECOND / 4).await;
                [log_start(&node, 0).await, log_start(&node, LATE).await]
            }));
            seen.push(starts.map(|start| start == Some(Offset(end))));
        }
        seen.contains(&[false, true])
    };
    assert!((1..=30).any(is_late_first));
}

#[scenario]
fn retention_runs_soon_after_a_restart() {
    let node = Node::with_topic(&[]);
    node.produce_to_first_partition(batch("expired"));
    let node = node.restart();
    pass(31 * SECOND);
    assert_eq!(node.runtime.block_on(log_start(&node.broker, 0)), Some(Offset(1)));
}

#[scenario]
fn a_new_leader_runs_the_retention_check_that_it_has_missed() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|settings, _| settings.retention_check_interval = 10 * SECOND);
    nodes[0].create_topic("t", 1, &[]);
    nodes[0].produce("t", 0, batch("expired"));
    until("a check has run", || nodes[0].run(log_start(&nodes[0], 0)) == Some(Offset(1)));
    nodes[0].produce("t", 0, batch("expired"));
    pass(SECOND);
    nodes[0].run(nodes[0].transfer_leaderships());
    pass(3 * SECOND);
    assert!(nodes[1..].iter().any(|node| node.run(log_start(node, 0)) == Some(Offset(2))));
}
