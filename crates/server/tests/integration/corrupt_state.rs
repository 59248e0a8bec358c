//! Bit flips in a replica's tables. The scrubber detects them, and the state is recovered from another node or the log.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;

use crate::common::{Cluster, DATA_GROUP, Layout, wait_for};

const TOPIC: &str = "t";
const RECORDS: usize = 200;
const SCRUB: &str = "[log]\nscrub_interval_ms = 500\nscrub_bytes_per_second = 100000000\n";

fn cluster_with_records(nodes: u64) -> Cluster {
    let cluster = Cluster::with_records(Layout { nodes, broker_groups: 2, tables: SCRUB }, TOPIC, std::iter::empty());
    // The first record waits for the leader, and the others are pipelined.
    assert_eq!(cluster.produce(TOPIC, "0").error_code, 0);
    let produced = cluster.leader_client(TOPIC).expect("a leader").produce_pipelined(TOPIC, 1..RECORDS);
    assert!(produced.iter().all(|produced| produced.error_code == 0), "{produced:?}");
    cluster
}

fn assert_intact(cluster: &Cluster) {
    assert_eq!(cluster.fetch_all(TOPIC), (0..RECORDS).map(|number| number.to_string()).collect::<Vec<_>>());
}

/// Flips a bit at the start of each table file of a broker group on a stopped node.
fn inject_corruption(cluster: &Cluster, node: u64, group: usize) {
    let state = cluster.node(node).data().join(format!("groups/{group}/state"));
    let current = fs::read_to_string(state.join("CURRENT")).expect("CURRENT");
    let files = fs::read_dir(state.join(current.trim())).expect("the tables").map(|file| file.expect("a file").path());
    let tables: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|name| name == "sst")).collect();
    assert!(!tables.is_empty(), "nothing was flushed to {}", state.display());
    for table in tables {
        let mut bytes = fs::read(&table).expect("a table");
        bytes[20] ^= 1;
        fs::write(&table, bytes).expect("the table again");
    }
}

/// Restarts the node until it has repaired itself. It may exit once, when it detects the corruption.
fn start_until_logged(cluster: &mut Cluster, node: u64, message: &str) {
    for _ in 0..2 {
        cluster.node_mut(node).start();
        wait_for("the node repairs itself, or ends", || {
            cluster.node(node).output().contains(message) || !cluster.node_mut(node).is_running()
        });
        if cluster.node(node).output().contains(message) {
            return;
        }
        assert!(!cluster.node_mut(node).wait_for_end().success());
        assert!(cluster.node(node).output().contains("is corrupt"), "{}", cluster.node(node).output());
    }
    panic!("the node does not say {message:?}:\n{}", cluster.node(node).output());
}

#[test]
fn corrupt_tables_are_copied_from_peer() {
    let mut cluster = cluster_with_records(3);
    let leader = cluster.node(0).client().leader(TOPIC).expect("a leader");
    let (corrupt, other) = ((leader + 1) % 3, (leader + 2) % 3);
    assert!(cluster.node_mut(corrupt).terminate().success());
    inject_corruption(&cluster, corrupt, DATA_GROUP);
    start_until_logged(&mut cluster, corrupt, "copied the state");
    cluster.wait_ready();
    // The node votes and has all data.
    assert!(cluster.node_mut(other).terminate().success());
    assert!(cluster.node_mut(leader).terminate().success());
    cluster.node_mut(other).start();
    cluster.wait_ready();
    assert_intact(&cluster);
}

/// The other node has flushed no tables, and cannot learn what is committed without this one's vote.
#[test]
fn tables_are_copied_from_restarted_lagging_peer() {
    let mut cluster = cluster_with_records(3);
    // Each start seals a segment, and the system group's segments are not needed.
    cluster.node(0).configure(&format!("{SCRUB}cleaner_interval_ms = 200\n"));
    assert!(cluster.node_mut(0).terminate().success());
    cluster.node_mut(0).start();
    cluster.wait_ready();
    wait_for("the system group's log is purged", || {
        cluster.node(0).metric("duolog_broker_group_cleaner_freed_bytes_total{broker_group=\"0\"}") > 0
    });
    (0..3).for_each(|node| cluster.node_mut(node).kill());
    inject_corruption(&cluster, 0, 0);
    cluster.node_mut(1).start();
    start_until_logged(&mut cluster, 0, "copied the state");
    cluster.wait_ready();
    assert_intact(&cluster);
}

/// The liveness probe must pass while the node requests a state from its peers.
#[test]
fn recovering_node_is_live_but_not_ready() {
    let mut cluster = cluster_with_records(3);
    for node in 0..3 {
        assert!(cluster.node_mut(node).terminate().success());
    }
    inject_corruption(&cluster, 0, DATA_GROUP);
    // The peers accept connections but never respond, so recovery takes a while.
    let _silent =
        [1, 2].map(|node| TcpListener::bind(cluster.node(node).grpc_address()).expect("nobody listens there"));
    cluster.node_mut(0).start();
    wait_for("the node says that it lives, and why it is not ready", || {
        // The node may exit once, when it detects the corruption.
        if !cluster.node_mut(0).is_running() {
            cluster.node_mut(0).wait_for_end();
            cluster.node_mut(0).start();
        }
        let (live, health) = (cluster.node(0).get("/live"), cluster.node(0).get("/health"));
        let is_recovering = |(code, text): (u16, String)| code == 503 && text.contains("log recovery in progress");
        live.is_some_and(|(code, _)| code == 200) && health.is_some_and(is_recovering)
    });
    assert!(cluster.node_mut(0).terminate().success(), "SIGTERM is handled during recovery");
}

#[test]
fn single_node_rebuilds_corrupt_tables_from_log() {
    let mut cluster = cluster_with_records(1);
    assert!(cluster.node_mut(0).terminate().success());
    inject_corruption(&cluster, 0, DATA_GROUP);
    start_until_logged(&mut cluster, 0, "rebuilding it from the log");
    cluster.wait_ready();
    assert_intact(&cluster);
}
