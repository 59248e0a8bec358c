//! Members that return with other addresses.

use std::time::Duration;

use crate::common::{Cluster, Layout, wait_for};

const LIMIT: Duration = Duration::from_secs(60);
const TOPIC: &str = "moved";
const LAYOUT: Layout = Layout { nodes: 3, broker_groups: 2, tables: "" };

/// Waits until every node reports the current ports, in Kafka's metadata and in every broker group.
fn wait_for_current_ports(cluster: &mut Cluster) {
    cluster.wait_ready();
    let kafka: Vec<i32> = (0..3).map(|id| cluster.node(id).ports.kafka.into()).collect();
    let grpc: Vec<String> = (0..3).map(|id| cluster.node(id).grpc_address()).collect();
    for node in (0..3).map(|id| cluster.node(id)) {
        wait_for("the metadata has the new ports", LIMIT, || {
            let metadata = node.client().metadata(TOPIC);
            metadata.is_ok_and(|metadata| metadata.brokers.iter().map(|broker| &broker.port).eq(&kafka))
        });
        wait_for("every membership has the new ports", LIMIT, || {
            let Some(status) = node.cluster_status() else { return false };
            let mut groups = status["groups"].as_array().expect("groups").iter();
            groups.all(|group| grpc.iter().zip(0..).all(|(address, id)| group["replicas"][id]["address"] == *address))
        });
    }
}

#[test]
fn members_return_with_other_ports() {
    let mut cluster = Cluster::with_records(LAYOUT, TOPIC, ["first".to_owned()].into_iter());
    // The other nodes keep running with outdated configs.
    cluster.change_ports(&[2]);
    cluster.node_mut(2).start();
    wait_for_current_ports(&mut cluster);
    assert_eq!(cluster.produce(TOPIC, "second").error_code, 0);

    // No address in the membership is valid, and no quorum can correct it.
    cluster.change_ports(&[0, 1, 2]);
    (0..3).for_each(|id| cluster.node_mut(id).start());
    wait_for_current_ports(&mut cluster);
    assert_eq!(cluster.produce(TOPIC, "third").error_code, 0);
    assert_eq!(cluster.fetch_all(TOPIC), ["first", "second", "third"]);
}
