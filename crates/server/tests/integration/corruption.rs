//! A corrupt byte in the middle of the log is detected and reported. The entry is neither served nor truncated.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use crate::common::{Cluster, Layout, duolog, wait_for};

const TOPIC: &str = "t";
const RECORDS: usize = 8;
const RECORD_BYTES: usize = 300_000;
const STORAGE_ERROR: i16 = 56;
/// Also returned while the leader has no valid lease.
const NOT_LEADER: i16 = 6;
/// The cleaner would rename the corrupt segment.
const TABLES: &str = "[log]\nsegment_size_bytes = 1048576\ncleaner_interval_ms = 0\n[memory]\nlog_tail_bytes = 65536\n";
const ONE: Layout = Layout { nodes: 1, broker_groups: 2, tables: TABLES };

#[test]
fn corrupt_batch_is_reported_and_neither_served_nor_truncated() {
    let mut cluster = Cluster::with_records(ONE, TOPIC, (0..RECORDS).map(value));
    // Corrupt the third record, so that it has intact neighbours.
    let (corrupt, _) = inject_corruption(&cluster, 0, &value(2));
    let before = fs::read(&corrupt).expect("a segment");

    for _ in ["running", "restarted"] {
        touch_corrupt_record(&cluster, 0);
        let mut client = cluster.node(0).client();
        let mut fetch = |offset| client.fetch(TOPIC, offset, Duration::ZERO).expect("a response");
        assert_eq!(fetch(0).values, [value(0), value(1)], "earlier records are served");
        let rejected = fetch(2);
        assert_eq!((rejected.error_code, rejected.values.len()), (STORAGE_ERROR, 0));
        assert_eq!(fetch(3).values[0], value(3), "later records are served");
        let file = corrupt.display().to_string();
        let text = cluster.node(0).output();
        assert!(text.contains(&format!("{file} is corrupt at byte")), "{text}");
        assert_eq!(fs::read(&corrupt).expect("a segment"), before, "nothing is truncated");
        wait_for("the corruption is reported", || cluster.node(0).metric("duolog_broker_group_log_corrupt{") == 1);

        assert!(cluster.node_mut(0).terminate().success());
        cluster.node_mut(0).start();
        cluster.wait_ready();
        wait_for("the node leads again", || cluster.node(0).client().leader(TOPIC) == Some(0));
    }
}

/// Sends the first fetch of the third record. If the page cache has it, the node closes that connection.
fn touch_corrupt_record(cluster: &Cluster, node: u64) {
    wait_for("a fetch finds the corruption", || match cluster.node(node).client().fetch(TOPIC, 2, Duration::ZERO) {
        Ok(fetched) => fetched.error_code != NOT_LEADER,
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::UnexpectedEof, "{error}");
            true
        }
    });
}

/// Three nodes with the records, and the id of the leader.
fn three_nodes() -> (Cluster, u64) {
    let cluster = Cluster::with_records(Layout { nodes: 3, ..ONE }, TOPIC, (0..RECORDS).map(value));
    let leader = cluster.node(0).client().leader(TOPIC).expect("a leader");
    (cluster, leader)
}

/// With other replicas, the first fetch that hits the corruption triggers a repair.
#[test]
fn corrupt_batch_is_repaired_from_peer() {
    let (cluster, leader) = three_nodes();
    let (file, whole) = inject_corruption(&cluster, leader, &value(2));
    touch_corrupt_record(&cluster, leader);
    let mut client = cluster.node(leader).client();
    wait_for("the corrupt record is served", || {
        let fetched = client.fetch(TOPIC, 2, Duration::ZERO).expect("a response");
        assert!([0, STORAGE_ERROR, NOT_LEADER].contains(&fetched.error_code), "{fetched:?}");
        fetched.values.first().is_some_and(|found| *found == value(2))
    });
    assert!(fs::read(&file).expect("a segment") == whole, "byte for byte");
    wait_for("the repair is flushed and told", || {
        let (_, metrics) = cluster.node(leader).get("/metrics").expect("metrics");
        metrics.contains("duolog_broker_group_repaired_entries_total{broker_group=\"1\"} 1")
            && cluster.node(leader).output().contains("repaired a corrupt log entry")
    });
    assert_eq!(cluster.node(leader).metric("duolog_broker_group_log_corrupt{"), 0);
}

#[test]
fn backup_reads_a_corrupt_batch_from_a_peer() {
    let (cluster, leader) = three_nodes();
    // One of the followers uploads the broker group.
    let followers = Vec::from_iter((0..3).filter(|id| *id != leader));
    wait_for("the followers have all records", || {
        followers.iter().all(|id| cluster.node(*id).state_hashes() == cluster.node(leader).state_hashes())
    });
    let files = Vec::from_iter(followers.iter().map(|id| inject_corruption(&cluster, *id, &value(2))));
    let backup = cluster.node(leader).back_up(&[]);
    assert!(cluster.node(leader).object_with(&backup.prefix, &value(2)).is_some(), "the backup has the intact record");
    wait_for("its segment is repaired", || {
        files.iter().any(|(file, whole)| fs::read(file).expect("a segment") == *whole)
    });
}

/// No other node has the entry, but the remaining data can still be backed up.
#[test]
fn last_node_backup_omits_corrupt_batches() {
    let old = Cluster::with_records(ONE, TOPIC, (0..RECORDS).map(value));
    inject_corruption(&old, 0, &value(2));
    let rejected = duolog(&["backup", "create", "-b", &old.node(0).http_address()]);
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("is unreadable"), "{rejected:?}");
    let backup = old.node(0).back_up(&["--with-uncommitted"]);
    assert!(backup.warnings.concat().contains("without 1 corrupt or missing batches"), "{backup:?}");

    let new = Cluster::restore(ONE, &old.node(0).bucket_dir(), &backup.id);
    let mut client = new.node(0).client();
    wait_for("the other records are served", || {
        let mut fetch = |offset| client.fetch(TOPIC, offset, Duration::ZERO).expect("a response");
        fetch(0).values == [value(0), value(1)] && fetch(3).values.first().is_some_and(|found| *found == value(3))
    });
    assert_eq!(client.fetch(TOPIC, 2, Duration::ZERO).expect("a response").error_code, STORAGE_ERROR);
}

fn value(i: usize) -> String {
    format!("record {i} ").repeat(RECORD_BYTES / 9)
}

/// Flips a bit in the record with this value in a node's log. Returns the file and its original bytes.
fn inject_corruption(cluster: &Cluster, id: u64, value: &str) -> (PathBuf, Vec<u8>) {
    let log = cluster.node(id).data().join("groups/1/log");
    let segments = fs::read_dir(log).expect("a log").map(|file| file.expect("a file").path());
    for path in segments.filter(|path| path.extension().is_some_and(|extension| extension == "segment")) {
        let mut bytes = fs::read(&path).expect("a segment");
        let start = &value.as_bytes()[..64];
        if let Some(at) = bytes.windows(start.len()).position(|window| window == start) {
            let whole = bytes.clone();
            bytes[at + RECORD_BYTES / 2] ^= 1;
            fs::write(&path, bytes).expect("a segment");
            return (path, whole);
        }
    }
    panic!("the record is in no segment");
}
