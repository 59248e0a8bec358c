//! A log file of a stopped node is deleted: `duolog verify` reports it, and the node names it and restores it from another node.

use std::fs;
use std::path::{Path, PathBuf};

use crate::common::{Cluster, Layout, wait_for};

const TOPIC: &str = "t";
const RECORDS: usize = 8;
/// Small segments that are never cleaned.
const TABLES: &str = "[log]\nsegment_size_bytes = 1048576\ncleaner_interval_ms = 0\n";

fn value(number: usize) -> String {
    format!("record {number} ").repeat(30_000)
}

fn cluster_with_segments(nodes: u64) -> Cluster {
    Cluster::with_records(Layout { nodes, broker_groups: 2, tables: TABLES }, TOPIC, (0..RECORDS).map(value))
}

fn oldest_segment(cluster: &Cluster) -> PathBuf {
    let dir = cluster.node(0).data().join("groups/1");
    let mut files = cluster.node(0).log_files().into_iter().filter(|path| path.starts_with(&dir));
    files.find(|path| path.extension().is_some_and(|extension| extension == "segment")).expect("a segment")
}

fn names(output: &str, file: &Path) -> bool {
    output.lines().any(|line| line.contains(&file.display().to_string()) && line.contains("missing"))
}

#[test]
fn a_deleted_segment_is_reported_and_restored_from_another_node() {
    let mut cluster = cluster_with_segments(3);
    let applied = |cluster: &Cluster, id| cluster.node(id).state_hashes();
    wait_for("node 0 has caught up", || (1..3).all(|id| applied(&cluster, id) == applied(&cluster, 0)));
    assert!(cluster.node_mut(0).terminate().success());
    let file = oldest_segment(&cluster);
    fs::remove_file(&file).expect("a file");
    let (is_intact, report) = cluster.node(0).verify();
    assert!(!is_intact && names(&report, &file), "{report}");

    cluster.node_mut(0).start();
    wait_for("the node names the file and then restores its entries", || {
        let output = cluster.node(0).output();
        output.rsplit_once("restored missing log entries").is_some_and(|(before, _)| names(before, &file))
    });
    cluster.wait_ready();
    assert!(cluster.node_mut(0).terminate().success());
    let (is_intact, report) = cluster.node(0).verify();
    assert!(is_intact, "{report}");
    assert!(cluster.node(0).pack_with(&value(0)).is_some(), "the restored batches are in a pack");
    assert_eq!(cluster.fetch_all(TOPIC), (0..RECORDS).map(value).collect::<Vec<_>>());
}

#[test]
fn single_node_reports_missing_segment_and_starts_once_restored() {
    let mut cluster = cluster_with_segments(1);
    assert!(cluster.node_mut(0).terminate().success());
    let file = oldest_segment(&cluster);
    let aside = cluster.node(0).config().with_file_name("aside");
    fs::rename(&file, &aside).expect("a file");

    cluster.node_mut(0).start();
    assert!(!cluster.node_mut(0).wait_for_end().success());
    let output = cluster.node(0).output();
    assert!(names(&output, &file) && output.contains("There is no other node to copy it from"), "{output}");

    fs::rename(&aside, &file).expect("a file");
    let replica = cluster.node(0).data().join("groups/1");
    fs::rename(&replica, &aside).expect("a directory");
    assert!(!cluster.node(0).verify().0, "a whole replica is missing");
    fs::rename(&aside, &replica).expect("a directory");
    cluster.node_mut(0).start();
    cluster.wait_ready();
    assert_eq!(cluster.fetch_all(TOPIC), (0..RECORDS).map(value).collect::<Vec<_>>());
}
