//! A log file of a stopped node is deleted: `duolog verify` reports it, and the node names it and restores it from another node.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::common::{Cluster, Layout, duolog, wait_for};

const TOPIC: &str = "t";
const RECORDS: usize = 8;
const LIMIT: Duration = Duration::from_secs(60);
/// Small segments, and a leader that outlasts the pauses of a busy machine.
const TABLES: &str =
    "[log]\nsegment_size_bytes = 1048576\n[raft]\nelection_timeout_min_ms = 2000\nelection_timeout_max_ms = 3000\n";

fn value(number: usize) -> String {
    format!("record {number} ").repeat(30_000)
}

fn cluster_with_segments(nodes: u64) -> Cluster {
    Cluster::with_records(Layout { nodes, broker_groups: 1, tables: TABLES }, TOPIC, (0..RECORDS).map(value))
}

/// The oldest log file of node 0 with this extension.
fn oldest(cluster: &Cluster, extension: &str) -> PathBuf {
    let files = fs::read_dir(cluster.node(0).data().join("groups/0/log")).expect("a log");
    let paths = files.map(|file| file.expect("a file").path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).min().expect("such a file")
}

/// Whether `duolog verify` accepts node 0, and its output.
fn verify(cluster: &Cluster) -> (bool, String) {
    let output = duolog(&["verify", "--data-dir", &cluster.node(0).data().display().to_string()]);
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

fn names(output: &str, file: &Path) -> bool {
    output.lines().any(|line| line.contains(&file.display().to_string()) && line.contains("missing"))
}

#[test]
fn a_deleted_file_is_reported_and_restored_from_another_node() {
    let mut cluster = cluster_with_segments(3);
    let applied = |cluster: &Cluster, id| cluster.node(id).get("/debug/state-hash");
    wait_for("node 0 has caught up", LIMIT, || (1..3).all(|id| applied(&cluster, id) == applied(&cluster, 0)));
    assert!(cluster.node_mut(0).terminate().success());
    // The restored entries of the segment are in an archive.
    for extension in ["segment", "archive"] {
        let file = oldest(&cluster, extension);
        fs::remove_file(&file).expect("a file");
        let (is_intact, report) = verify(&cluster);
        assert!(!is_intact && names(&report, &file), "{report}");

        cluster.node_mut(0).start();
        wait_for("the node names the file and then restores its entries", LIMIT, || {
            let output = cluster.node(0).output();
            output.rsplit_once("restored missing log entries").is_some_and(|(before, _)| names(before, &file))
        });
        cluster.wait_ready();
        assert!(cluster.node_mut(0).terminate().success());
        let (is_intact, report) = verify(&cluster);
        assert!(is_intact, "{report}");
    }
    assert_eq!(cluster.fetch_all(TOPIC), (0..RECORDS).map(value).collect::<Vec<_>>());
}

#[test]
fn single_node_reports_missing_segment_and_starts_once_restored() {
    let mut cluster = cluster_with_segments(1);
    assert!(cluster.node_mut(0).terminate().success());
    let file = oldest(&cluster, "segment");
    let aside = cluster.node(0).config().with_file_name("aside");
    fs::rename(&file, &aside).expect("a file");

    cluster.node_mut(0).start();
    assert!(!cluster.node_mut(0).wait_for_end().success());
    let output = cluster.node(0).output();
    assert!(names(&output, &file) && output.contains("There is no other node to copy it from"), "{output}");

    fs::rename(&aside, &file).expect("a file");
    cluster.node_mut(0).start();
    cluster.wait_ready();
    assert_eq!(cluster.fetch_all(TOPIC), (0..RECORDS).map(value).collect::<Vec<_>>());
}
