//! Semantics of `acks`, the request timeout and `min.insync.replicas` on three nodes. Kafka 4.4.0 is the specification.

use crate::common::{Cluster, Layout, duolog, wait_for};

const REQUEST_TIMED_OUT: i16 = 7;
const NOT_ENOUGH_REPLICAS: i16 = 19;
const THREE: Layout = Layout { nodes: 3, broker_groups: 2, tables: "" };

fn produce(cluster: &Cluster, topic: &str, acks: i16, timeout_ms: i32) -> Option<i16> {
    Some(cluster.leader_client(topic)?.produce_with(topic, acks, timeout_ms).ok()?.error_code)
}

#[test]
fn min_insync_replicas_above_quorum_waits_for_all() {
    let mut cluster = Cluster::start(THREE);
    cluster.node(0).client().create_topic("t", &[("min.insync.replicas", "3")]);
    wait_for("node 1 leads", || cluster.node(0).client().leader("t") == Some(1));
    assert_eq!(cluster.produce("t", "all three have it").error_code, 0);

    cluster.node_mut(2).kill();
    wait_for("acks=all is rejected", || {
        let code = produce(&cluster, "t", -1, 500);
        assert_ne!(code, Some(0), "acknowledged with two replicas");
        code == Some(NOT_ENOUGH_REPLICAS)
    });
    wait_for("acks=1 needs a quorum only", || produce(&cluster, "t", 1, 500) == Some(0));

    cluster.node_mut(2).start();
    wait_for("acks=all is acknowledged again", || produce(&cluster, "t", -1, 5_000) == Some(0));
}

#[test]
fn timeout_applies_only_to_acks_all() {
    let tables = "[testing]\nflush_delay_ms = 100\n";
    let cluster = Cluster::start(Layout { tables, ..THREE });
    cluster.node(0).client().create_topic("t", &[]);
    wait_for("acks=1 is acknowledged", || produce(&cluster, "t", 1, 1) == Some(0));
    wait_for("acks=all times out", || produce(&cluster, "t", -1, 1) == Some(REQUEST_TIMED_OUT));
}

#[test]
fn durability_replaces_conflicting_kafka_configs() {
    let cluster = Cluster::start(Layout { nodes: 1, ..THREE });
    cluster.node(0).client().create_topic("t", &[("min.insync.replicas", "2"), ("flush.messages", "1")]);
    let bootstrap = format!("127.0.0.1:{}", cluster.node(0).ports.kafka);
    for mode in ["async/async", "sync/async", "async/sync", "sync/sync"] {
        let altered = duolog(&["topic", "alter", "t", "--durability", mode, "--yes", "--bootstrap", &bootstrap]);
        assert!(altered.status.success(), "{mode}: {}", String::from_utf8_lossy(&altered.stderr));
        let listed = duolog(&["topic", "list", "--bootstrap", &bootstrap]);
        assert!(String::from_utf8_lossy(&listed.stdout).split_whitespace().any(|word| word == mode), "{mode}");
    }
}
