//! Goal: records leave the disk only after their upload, and uploads take few requests.
//! Method: nodes whose bucket is a directory. Renaming the directory is an outage.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use duolog_broker::api::{ConfigChange, ConfigEdit};
use duolog_broker::{BrokerError, PartitionRange};
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{DATA_GROUP, TestNode, batch, move_group, tier, until};

use crate::common::fetch_request;

const ENABLE: (&str, &str) = ("remote.storage.enable", "true");
/// The records have old timestamps.
const FOREVER: (&str, &str) = ("retention.ms", "-1");
const NOTHING_LOCAL: (&str, &str) = ("local.retention.bytes", "0");

fn start() -> TestNode {
    TestNode::start_with(&|settings, _| settings.retention_check_interval = Duration::from_millis(100))
}

fn alter(node: &TestNode, configs: &[(&str, &str)], validate_only: bool) -> Result<(), BrokerError> {
    let changes = configs.iter().map(|(key, value)| ConfigChange::Set((*key).to_owned(), (*value).to_owned()));
    node.run(node.controller().alter_topic_config(
        "t".to_owned(),
        ConfigEdit::Changes(changes.collect()),
        validate_only,
    ))
}

fn assert_rejected(node: &TestNode, configs: &[(&str, &str)], expected: &str) {
    for validate_only in [true, false] {
        let result = alter(node, configs, validate_only);
        assert!(matches!(&result, Err(BrokerError::InvalidConfig(reason)) if reason.contains(expected)), "{result:?}");
    }
}

/// Waits until a partition's range meets a condition.
fn range_when(
    node: &TestNode,
    topic: &str,
    partition: u32,
    condition: impl Fn(PartitionRange) -> bool,
) -> PartitionRange {
    let mut found = None;
    until("the partition has the expected range", || {
        found = node.run(node.operations().ranges(None, true)).get(topic, partition);
        found.is_some_and(&condition)
    });
    found.unwrap()
}

/// The sizes of the objects, without the small marker.
fn object_sizes(node: &TestNode) -> Vec<u64> {
    let objects = node.replication().objects().unwrap();
    node.run(objects.list()).unwrap().into_iter().map(|(_, size_bytes)| size_bytes).filter(|size| *size > 500).collect()
}

#[scenario]
fn tiering_needs_a_bucket() {
    let node = TestNode::start_with(&|_, options| options.bucket = None).with_topic("t", 1);
    assert_rejected(&node, &[ENABLE], "set bucket.url");
}

#[scenario]
fn slow_partitions_with_the_same_retention_share_an_object() {
    let node = start();
    for (topic, retention_ms) in [("t", "9000000000000"), ("same", "9000000000000"), ("other", "-1")] {
        node.create_topic(topic, 10, &[ENABLE, ("retention.ms", retention_ms)]);
        (0..10).for_each(|partition| node.produce(topic, partition, batch([7; 1_000])));
    }
    alter(&node, &[("local.retention.ms", "1")], false).unwrap();
    range_when(&node, "t", 9, |range| range.local_start == 1);
    let [same, other] = ["same", "other"].map(|topic| range_when(&node, topic, 9, |_| true));
    assert_eq!((same.local_bytes, same.remote_bytes, other.remote_bytes), (same.bytes, same.bytes, 0));
    assert_eq!(object_sizes(&node).len(), 1);
}

#[scenario]
fn full_runs_are_uploaded_before_the_local_retention() {
    let node = start();
    node.create_topic("t", 1, &[ENABLE, FOREVER, ("max.message.bytes", "2000000")]);
    let records = batch(vec![7; 1 << 20]);
    (0..34).for_each(|_| node.produce("t", 0, records.clone()));
    let range = range_when(&node, "t", 0, |range| range.remote_bytes > 0);
    assert_eq!((range.local_start, range.remote_bytes), (0, 32 * records.len() as u64));
    assert_eq!(object_sizes(&node).len(), 1);
}

#[scenario]
fn records_stay_local_while_the_bucket_fails() {
    let node = start();
    node.create_topic("t", 1, &[ENABLE, FOREVER, NOTHING_LOCAL]);
    node.produce("t", 0, batch("first"));
    range_when(&node, "t", 0, |range| range.local_start == 1);
    let dir = tempfile::tempdir().unwrap();
    fs::rename(node.bucket_dir(), dir.path().join("away")).unwrap();
    node.produce("t", 0, batch("second"));
    let has_no_lag =
        || node.operations().render_metrics().contains("duolog_tiered_upload_lag_seconds{broker_group=\"1\"} 0\n");
    until("the upload lags", || !has_no_lag());
    assert_eq!(range_when(&node, "t", 0, |range| range.end == 2).local_start, 1);
    fs::rename(dir.path().join("away"), node.bucket_dir()).unwrap();
    range_when(&node, "t", 0, |range| range.local_start == 2);
    until("the lag has ended", has_no_lag);
}

#[scenario]
fn retention_and_disabling_delete_records_that_are_only_in_the_bucket() {
    let node = start();
    node.create_topic("t", 1, &[ENABLE, FOREVER, NOTHING_LOCAL]);
    for end in 1..=3 {
        node.produce("t", 0, batch("remote"));
        range_when(&node, "t", 0, |range| range.local_start == end);
    }
    alter(&node, &[("retention.bytes", "1")], false).unwrap();
    range_when(&node, "t", 0, |range| range.start == 2);
    let read_only = [("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2"), ("retention.bytes", "-1")];
    alter(&node, &read_only, false).unwrap();
    node.produce("t", 0, batch("local"));
    assert_rejected(&node, &[(ENABLE.0, "false")], "remote.log.delete.on.disable=true");
    alter(&node, &[(ENABLE.0, "false"), ("remote.log.delete.on.disable", "true")], false).unwrap();
    let range = range_when(&node, "t", 0, |range| range.remote_bytes == 0);
    assert_eq!((range.start, range.end), (3, 4));
}

#[scenario]
fn a_new_leader_continues_at_the_remote_end() {
    let nodes = TestNode::cluster::<3>(&|settings, _| settings.retention_check_interval = Duration::from_millis(100));
    nodes[0].create_topic("t", 1, &[ENABLE, FOREVER, NOTHING_LOCAL]);
    nodes[0].produce("t", 0, batch("first"));
    range_when(&nodes[0], "t", 0, |range| range.local_start == 1);
    move_group(&nodes, DATA_GROUP.0, &[1, 2, 0]);
    nodes[1].produce("t", 0, batch("second"));
    range_when(&nodes[1], "t", 0, |range| range.local_start == 2);
    for (offset, value) in [(0, "first\0"), (1, "second\0")] {
        let fetched = nodes[1].run(nodes[1].partitions().fetch(fetch_request(0, offset, 1, 30_000))).remove(0).unwrap();
        assert!(fetched.records[0].ends_with(value.as_bytes()), "offset {offset}");
    }
}

fn value(offset: i64) -> String {
    format!("record {offset} ").repeat(100)
}

/// Uploads three records as one run, of which the last two stay local. Returns the path of the object.
fn upload_partly_local_run(node: &TestNode) -> PathBuf {
    node.create_topic("t", 1, &[FOREVER]);
    (0..3).for_each(|offset| node.produce("t", 0, batch(value(offset))));
    node.run(tier(node, "t", 2 * batch(value(0)).len(), 1));
    only_object(node)
}

fn only_object(node: &TestNode) -> PathBuf {
    assert_eq!(object_sizes(node).len(), 1);
    let objects = node.replication().objects().unwrap();
    let (id, _) = node.run(objects.list()).unwrap().into_iter().max_by_key(|(_, size)| *size).unwrap();
    node.bucket_dir().join(objects.key(id))
}

fn is_readable(node: &TestNode, offset: i64) -> bool {
    let fetched = node.run(node.partitions().fetch(fetch_request(0, offset, 1, 0))).remove(0);
    let first = fetched.ok().and_then(|fetched| fetched.records.into_iter().next());
    first.is_some_and(|batch| String::from_utf8_lossy(&batch).contains(&value(offset)))
}

#[scenario]
fn local_retention_uploads_the_local_part_of_a_missing_object_again() {
    let node = start();
    let path = upload_partly_local_run(&node);
    let intact = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    node.run(tier(&node, "t", 0, 3));
    until("the local records have survived", || (1..3).all(|offset| is_readable(&node, offset)));
    assert!(!is_readable(&node, 0));
    fs::write(&path, intact).unwrap();
    until("the rest of the object is read once it is back", || is_readable(&node, 0));
}

#[scenario]
fn a_collection_starts_the_repair_and_a_corrupt_object_is_repaired_too() {
    let node = start();
    fs::remove_file(upload_partly_local_run(&node)).unwrap();
    assert_eq!(node.run(node.operations().bucket().collect_garbage()).unwrap().missing_objects, 1);
    until("the object is repaired", || {
        node.operations().render_metrics().contains("repaired_objects_total{broker_group=\"1\"} 1")
    });

    let path = only_object(&node);
    let mut corrupt = fs::read(&path).unwrap();
    corrupt[500] ^= 1;
    fs::write(path, corrupt).unwrap();
    node.run(tier(&node, "t", 0, 3));
    until("the local records have survived", || (1..3).all(|offset| is_readable(&node, offset)));
}

#[scenario]
fn uploaded_records_stay_local_until_an_emptied_bucket_has_them_again() {
    let node = start();
    fs::remove_dir_all(upload_partly_local_run(&node).parent().unwrap()).unwrap();
    alter(&node, &[NOTHING_LOCAL], false).unwrap();
    until("local retention fails", || {
        node.operations().render_metrics().contains("failing{work=\"local_retention\"} 1")
    });
    assert_eq!(range_when(&node, "t", 0, |_| true).local_start, 1);
    node.run(node.operations().bucket().adopt_bucket()).unwrap();
    range_when(&node, "t", 0, |range| range.local_start == 3);
    until("the local records have survived", || (1..3).all(|offset| is_readable(&node, offset)));
}

#[scenario]
fn uploads_local_retention_and_collections_read_no_old_object() {
    const VALUE: [u8; 10_000] = [7; 10_000];
    let [(small, small_collection), (large, large_collection)] = [10, 40].map(|runs| {
        let node = TestNode::start_with(&|settings, options| {
            (settings.retention_check_interval, options.cleaner.interval_ms) = (Duration::from_millis(100), 0);
        });
        node.create_topic("t", 1, &[ENABLE, FOREVER, NOTHING_LOCAL]);
        for end in 1..=runs {
            node.produce("t", 0, batch(VALUE));
            range_when(&node, "t", 0, |range| range.local_start == end);
        }
        let rows = || node.state_rows_read(DATA_GROUP).unwrap();
        let downloaded_bytes = || node.replication().bucket().unwrap().stats().downloaded_bytes;
        let (rows_before, bytes_before) = (rows(), downloaded_bytes());
        node.produce("t", 0, batch(VALUE));
        pass(Duration::from_secs(1));
        let rows_between = rows();
        node.run(node.operations().bucket().collect_garbage()).unwrap();
        // The new object is verified after its upload, and before its batch leaves the disk.
        assert_eq!((downloaded_bytes() - bytes_before) / VALUE.len() as u64, 2);
        (rows_between - rows_before, rows() - rows_between)
    });
    // One check more may fall into each measurement.
    let check = small / 8;
    assert!(large <= small + check, "{small} and {large} rows");
    // A collection reads one row per run.
    assert!(large_collection <= small_collection + 30 + check, "{small_collection} and {large_collection} rows");
}
