//! A node with a nearly full disk rejects records, serves reads, and accepts records again once space is freed.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::common::{Cluster, DATA_GROUP, Layout, duolog, never_within, wait_for};

const TOPIC: &str = "t";
const STORAGE_ERROR: i16 = 56;
const MARK_BYTES: u64 = 1 << 30;

/// A cluster whose nodes read their free disk space from a file. Initially all have enough.
fn start(nodes: u64) -> Cluster {
    start_with(nodes, "")
}

fn start_with(nodes: u64, tables: &str) -> Cluster {
    let mut cluster = Cluster::down(Layout { nodes, broker_groups: 2, tables: "" });
    for id in 0..nodes {
        let path = free_bytes_path(&cluster, id);
        cluster.node(id).configure(&format!("{tables}[testing]\ndisk_free_bytes_path = {path:?}\n"));
        set_free_bytes(&cluster, id, 10 * MARK_BYTES);
        cluster.node_mut(id).start();
    }
    cluster.wait_ready();
    cluster.node(0).client().create_topic(TOPIC, &[]);
    cluster
}

fn free_bytes_path(cluster: &Cluster, id: u64) -> PathBuf {
    cluster.node(id).config().with_file_name("free-bytes")
}

fn set_free_bytes(cluster: &Cluster, id: u64, bytes: u64) {
    // A node that reads an empty file uses the real free space.
    let path = free_bytes_path(cluster, id);
    fs::write(path.with_extension("new"), bytes.to_string()).expect("a small file");
    fs::rename(path.with_extension("new"), path).expect("a small file");
}

fn says(cluster: &Cluster, id: u64, line: &str) -> bool {
    cluster.node(id).get("/metrics").is_some_and(|(_, metrics)| metrics.lines().any(|found| found == line))
}

fn produce(cluster: &Cluster, value: &str) -> i16 {
    cluster.produce(TOPIC, value).error_code
}

/// Exit code and output of `duolog cluster health`.
fn health(cluster: &Cluster) -> (Option<i32>, String) {
    let output = duolog(&["cluster", "health", "-b", &cluster.node(0).http_address()]);
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn nearly_full_node_is_read_only_until_space_is_freed() {
    let cluster = start(1);
    assert_eq!(produce(&cluster, "before"), 0);

    set_free_bytes(&cluster, 0, MARK_BYTES - 1);
    wait_for("the node is read-only", || says(&cluster, 0, "duolog_node_read_only 1"));
    assert_eq!(produce(&cluster, "refused"), STORAGE_ERROR);
    assert_eq!(cluster.node(0).client().fetch_all(TOPIC), ["before"]);
    cluster.node(0).wait_for_output("the disk is nearly full");
    assert!(cluster.node(0).is_healthy());
    let (code, text) = health(&cluster);
    assert!(code == Some(2) && text.contains("is nearly full: it is the leader and rejects writes"), "{code:?} {text}");

    set_free_bytes(&cluster, 0, MARK_BYTES + MARK_BYTES / 4);
    wait_for("the node takes records again", || says(&cluster, 0, "duolog_node_read_only 0"));
    assert_eq!(produce(&cluster, "after"), 0);
    assert_eq!(health(&cluster), (Some(0), "healthy\n".to_owned()));
    assert_eq!(cluster.node(0).client().fetch_all(TOPIC), ["before", "after"]);
}

#[test]
fn cleaning_makes_a_read_only_node_writable_again() {
    const BULKY: &str = "bulky";
    let tables = "[log]\nsegment_size_bytes = 1048576\ndisk_free_bytes_min = 4194304\ncleaner_interval_ms = 100\n\
                  [broker]\nretention_check_interval_ms = 100\n";
    let cluster = start_with(1, tables);
    let node = cluster.node(0);
    node.client().create_topic(BULKY, &[]);
    let mut kept: Vec<String> = (0..20).map(|value| value.to_string()).collect();
    for value in &kept {
        assert_eq!(produce(&cluster, value), 0);
        assert_eq!(cluster.produce(BULKY, &"v".repeat(300_000)).error_code, 0);
    }
    // The free space is fixed at first, because the cleaner may still shrink the log.
    set_free_bytes(&cluster, 0, 3 << 20);
    wait_for("the node is read-only", || says(&cluster, 0, "duolog_node_read_only 1"));
    let disk_bytes = node.log_bytes() + (3 << 20);
    assert_eq!(produce(&cluster, "refused"), STORAGE_ERROR);

    let bootstrap = format!("127.0.0.1:{}", node.ports.kafka);
    let altered =
        duolog(&["topic", "alter", BULKY, "--config", "retention.ms=1ms", "--yes", "--bootstrap", &bootstrap]);
    assert!(altered.status.success(), "{altered:?}");
    wait_for("the read-only node deletes expired records", || node.log_bytes() < 20 * 300_000);
    wait_for("the node is writable", || {
        set_free_bytes(&cluster, 0, disk_bytes.saturating_sub(node.log_bytes()));
        says(&cluster, 0, "duolog_node_read_only 0")
    });
    assert_eq!(produce(&cluster, "after"), 0);
    kept.push("after".to_owned());
    assert_eq!(cluster.fetch_all(TOPIC), kept);
}

#[test]
fn full_leader_hands_over_and_full_disks_still_delete() {
    let cluster = start(3);
    assert_eq!(produce(&cluster, "before"), 0);
    let leader = cluster.node(0).client().leader(TOPIC).expect("a leader");
    set_free_bytes(&cluster, leader, MARK_BYTES / 4);
    wait_for("the node is unfit", || says(&cluster, leader, "duolog_node_unfit{reason=\"disk\"} 1"));
    wait_for("another node accepts records", || produce(&cluster, "after") == 0);
    // The full node lacks that record, and so cannot apply the change itself.
    let bootstrap = format!("127.0.0.1:{}", cluster.node(leader).ports.kafka);
    let altered =
        duolog(&["topic", "alter", TOPIC, "--config", "retention.ms=1ms", "--yes", "--bootstrap", &bootstrap]);
    assert!(altered.status.success(), "{altered:?}");

    (0..3).for_each(|id| set_free_bytes(&cluster, id, MARK_BYTES / 4));
    wait_for("all disks are full", || (0..3).all(|id| cluster.node(id).output().contains("the disk is full")));
    assert_eq!(produce(&cluster, "refused"), STORAGE_ERROR);
    let deleted = duolog(&["topic", "delete", TOPIC, "--yes", "--bootstrap", &bootstrap]);
    assert!(deleted.status.success(), "{deleted:?}");
    assert_eq!(cluster.node(leader).output().matches("unfit to lead: the disk").count(), 1);
}

#[test]
fn follower_with_full_disk_lags_and_catches_up() {
    let mut cluster = start(3);
    assert_eq!(produce(&cluster, "0"), 0);
    let leader = cluster.node(0).client().leader(TOPIC).expect("a leader");
    let follower = (leader + 1) % 3;
    set_free_bytes(&cluster, follower, 0);
    wait_for("the follower is out of disk space", || cluster.node(follower).output().contains("the disk is full"));

    let before = applied(&cluster, follower);
    for value in 1..20 {
        assert_eq!(produce(&cluster, &value.to_string()), 0, "the other two are a quorum");
    }
    wait_for("the leader has applied them", || applied(&cluster, leader) >= before + 19);
    assert!(applied(&cluster, follower) <= before + 1, "the follower took entries: {}", applied(&cluster, follower));
    assert!(cluster.node_mut(follower).is_running());
    let (code, text) = health(&cluster);
    assert!(code == Some(1) && text.contains("is full: it falls behind"), "{code:?} {text}");
    wait_for("the follower is not in sync", || !cluster.node(follower).is_healthy());
    let bootstrap = cluster.node(follower).http_address();
    let altered =
        duolog(&["topic", "alter", TOPIC, "--config", "retention.ms=86400000", "--yes", "--bootstrap", &bootstrap]);
    assert!(altered.status.success(), "a full node does not block a change: {altered:?}");

    set_free_bytes(&cluster, follower, 10 * MARK_BYTES);
    wait_for("the follower has caught up", || {
        let hashes = [leader, follower].map(|id| cluster.node(id).state_hashes());
        hashes[0].is_some() && hashes[0] == hashes[1]
    });
    let expected: Vec<String> = (0..20).map(|value| value.to_string()).collect();
    assert_eq!(cluster.fetch_all(TOPIC), expected);
}

/// Seed 38008868: the follower with a full disk acknowledges heartbeats, so its leader stays the leader.
#[test]
fn a_leader_whose_only_follower_is_full_serves_reads_and_acknowledges_nothing() {
    const ASYNC: &str = "async";
    const SEVERAL_LEASES: Duration = Duration::from_secs(4);
    let mut cluster = start(3);
    cluster.node(0).client().create_topic(ASYNC, &[("duolog.replication", "async")]);
    assert_eq!(cluster.produce(ASYNC, "before").error_code, 0);
    let leader = cluster.node(0).client().leader(ASYNC).expect("a leader");
    let (full, other) = ((leader + 1) % 3, (leader + 2) % 3);
    set_free_bytes(&cluster, full, 0);
    wait_for("the follower is out of disk space", || says(&cluster, full, "duolog_node_read_only 1"));
    assert_eq!(cluster.produce(ASYNC, "with one follower").error_code, 0);
    wait_for("the other follower has it", || cluster.fetch_all(ASYNC).len() == 2);

    cluster.node_mut(other).kill();
    // Wait for the lease to expire.
    std::thread::sleep(SEVERAL_LEASES);
    std::thread::scope(|scope| {
        let producer = scope.spawn(|| {
            wait_for("the record is taken", || match cluster.produce(ASYNC, "waits").error_code {
                0 => true,
                // A leader that does not count the killed node as having free space rejects immediately.
                STORAGE_ERROR => false,
                code => panic!("error code {code}"),
            });
        });
        never_within("an acknowledgement of what no follower takes", SEVERAL_LEASES, || producer.is_finished());
        assert_eq!(cluster.fetch_all(ASYNC), ["before", "with one follower"]);
        set_free_bytes(&cluster, full, 10 * MARK_BYTES);
        producer.join().expect("an acknowledgement");
    });
    wait_for("the follower that was full has it", || cluster.fetch_all(ASYNC).len() == 3);
}

fn applied(cluster: &Cluster, id: u64) -> u64 {
    cluster.node(id).state_hashes().expect("a response")[DATA_GROUP].applied_index.expect("an index")
}
