//! The addresses of members, and members that return with other addresses.

use std::net::{TcpListener, TcpStream};

use crate::common::{Cluster, Layout, wait_for};

const TOPIC: &str = "moved";
const LAYOUT: Layout = Layout { nodes: 3, broker_groups: 2, tables: "" };

/// Waits until every node reports the current ports, in Kafka's metadata, in the HTTP API and in every broker group.
fn wait_for_current_ports(cluster: &mut Cluster) {
    cluster.wait_ready();
    for node in (0..3).map(|id| cluster.node(id)) {
        let brokers = node.client().metadata(TOPIC).expect("a ready node responds").brokers;
        let port = i32::from(node.ports.kafka);
        assert!(brokers.iter().any(|broker| broker.port == port), "a ready node lacks its port {port}: {brokers:?}");
    }
    let kafka: Vec<i32> = (0..3).map(|id| cluster.node(id).ports.kafka.into()).collect();
    let grpc: Vec<String> = (0..3).map(|id| cluster.node(id).grpc_address()).collect();
    let remoting: Vec<String> = (0..3).map(|id| cluster.node(id).vip_address(0)).collect();
    for node in (0..3).map(|id| cluster.node(id)) {
        wait_for("the metadata has the new ports", || {
            let metadata = node.client().metadata(TOPIC);
            metadata.is_ok_and(|metadata| metadata.brokers.iter().map(|broker| &broker.port).eq(&kafka))
        });
        wait_for("the HTTP API has the new name server addresses", || {
            let Some((200, body)) = node.get("/api/v1/cluster") else { return false };
            let view: duolog_admin_api::Cluster = serde_json::from_str(&body).expect(&body);
            view.nodes.iter().filter_map(|node| node.remoting_address.as_ref()).eq(&remoting)
        });
        wait_for("every membership has the new ports", || {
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

#[test]
fn remoting_listener_needs_the_port_of_every_broker_group() {
    let mut cluster = Cluster::down(Layout { nodes: 1, broker_groups: 3, tables: "" });
    let node = cluster.node_mut(0);
    let last = node.remoting_address(2);
    let taken = TcpListener::bind(&last).expect("a free port");
    node.start();
    assert!(!node.wait_for_end().success());
    let output = node.output();
    assert!(output.contains(&format!("cannot listen on {last} (config key listen.remoting")), "{output}");

    drop(taken);
    // A process that another test forks keeps the listener until its exec.
    wait_for("the port is free", || TcpStream::connect(&last).is_err());
    node.start();
    cluster.wait_ready();
    let is_open = |broker_group| TcpStream::connect(cluster.node(0).remoting_address(broker_group)).is_ok();
    assert_eq!([0, 1, 2, 3].map(is_open), [true, true, true, false]);
}

#[test]
fn node_that_advertises_a_wrong_port_is_unfit() {
    let mut cluster = Cluster::down(LAYOUT);
    let (path, port) = (cluster.node(2).config(), cluster.node(2).ports.kafka);
    let config = std::fs::read_to_string(&path).expect("node.toml");
    std::fs::write(&path, config.replace(&format!("kafka_port = {port}"), "kafka_port = 1")).expect("node.toml");
    (0..3).for_each(|id| cluster.node_mut(id).start());
    let says = "unfit to lead: it cannot reach itself at its advertised address 127.0.0.1:1,";
    wait_for("the node reports its address", || cluster.node(2).output().contains(says));
    assert!((0..2).all(|id| !cluster.node(id).output().contains("this node is unfit")));
}

#[test]
fn node_that_listens_on_a_wrong_port_is_unfit_until_it_is_mapped() {
    let mut cluster = Cluster::down(LAYOUT);
    cluster.node(2).configure(&format!("[listen]\nkafka = \"127.0.0.1:{}\"\n", cluster.node(2).spare_port()));
    (0..3).for_each(|id| cluster.node_mut(id).start());
    let node = cluster.node(2);
    wait_for("the node reports its port", || node.output().contains("and listens on another port"));
    let _mapping = TcpListener::bind(("127.0.0.1", node.ports.kafka)).expect("a free port");
    wait_for("the node is fit", || node.metric("duolog_node_unfit{reason=\"config\"}") == 0);
}
