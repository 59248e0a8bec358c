//! A connection that waits for each small write moves to a shard and back, and its client notices nothing.

use crate::common::{Cluster, Layout, wait_for};

/// More than a connection needs for its move.
pub const WRITES: usize = 40;

/// A node that logs each move.
pub fn start() -> Cluster {
    let mut cluster = Cluster::down(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let log_moves = |command: &mut std::process::Command| _ = command.env("RUST_LOG", "info,duolog_frontend=debug");
    cluster.node_mut(0).start_with(log_moves).unwrap();
    cluster.wait_ready();
    cluster.node(0).client().create_topic("t", &[]);
    assert_eq!(cluster.produce("t", "0").offset, 0);
    cluster
}

#[track_caller]
pub fn wait_for_moves(cluster: &Cluster, count: usize) {
    wait_for("the moves", || cluster.node(0).output().matches("moved a connection").count() >= count);
}

#[test]
fn kafka_connection_keeps_its_order_through_its_moves() {
    let mut cluster = start();
    let mut client = cluster.node(0).client();
    for offset in 1..=WRITES {
        assert_eq!(client.produce("t", &offset.to_string()).unwrap().offset, offset as i64);
    }
    wait_for_moves(&cluster, 1);
    let pipelined = client.produce_pipelined("t", WRITES + 1..500);
    assert!(pipelined.iter().map(|result| result.offset).eq(WRITES as i64 + 1..500));
    assert_eq!(client.fetch_all("t"), Vec::from_iter((0..500).map(|offset| offset.to_string())));
    wait_for_moves(&cluster, 2);

    let mut guest = cluster.node(0).client();
    for _ in 0..WRITES {
        assert_eq!(guest.produce("t", "value").unwrap().error_code, 0);
    }
    wait_for_moves(&cluster, 3);
    assert!(cluster.node_mut(0).terminate().success());
    assert!(!cluster.node(0).output().contains("closing connections with in-flight requests"));
}
