//! The list of the heaviest clients.

use std::net::Ipv4Addr;
use std::time::Duration;

use duolog_broker::admin::usage::{Load, MeasureUsage, Order};
use duolog_broker::resources::{Admission, Client, PoolKind};
use duolog_simulator::scenario;
use duolog_test_broker::TestNode;
use duolog_types::{Principal, Protocol, Session};

fn connect(node: &TestNode, user: &str) -> Client {
    let session = Session::new(Principal::User(user.into()), Ipv4Addr::LOCALHOST.into(), "default".into());
    node.resources().connect(&session, Protocol::Kafka, Admission::Always).unwrap()
}

#[scenario]
fn each_order_finds_its_heaviest_client_on_any_node() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    let _held = connect(&nodes[2], "holder").count(PoolKind::Responses, 500);
    let _idle = [connect(&nodes[1], "idler"), connect(&nodes[1], "idler")];
    let (reader, caller) = (connect(&nodes[1], "reader"), connect(&nodes[0], "caller"));
    // Traffic before the first sample does not count.
    caller.count_sent(1 << 20);

    let one = || Load { connections: 1, ..Load::default() };
    for (order, user, load) in [
        (Order::Memory, "holder", Load { reserved_bytes: [("responses".to_owned(), 500)].into(), ..one() }),
        (Order::Traffic, "reader", Load { sent_bytes_per_second: 20, ..one() }),
        (Order::Requests, "caller", Load { requests_per_second: 1, received_bytes_per_second: 10, ..one() }),
        (Order::Connections, "idler", Load { connections: 2, ..one() }),
    ] {
        let traffic = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            reader.count_sent(20);
            caller.count_request(10);
        };
        let measurement = MeasureUsage { order, limit: 1 }.on_all_nodes(nodes[0].broker.operations());
        let ((usage, warnings), ()) = nodes[0].run(futures_util::future::join(measurement, traffic));
        let clients: Vec<_> = usage.clients.iter().map(|(key, load)| (key.user.as_str(), load)).collect();
        assert_eq!(clients, [(user, &load)]);
        assert!(usage.is_truncated && warnings.is_empty(), "{warnings:?}");
        assert_eq!(usage.pools.iter().map(|pool| pool.reserved_bytes).sum::<u64>(), 500);
    }
}

#[scenario]
fn a_silent_node_is_named_in_a_warning() {
    let [first, _second, third]: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    drop(third);
    let (usage, warnings) =
        first.run(MeasureUsage { order: Order::Memory, limit: 1 }.on_all_nodes(first.broker.operations()));
    assert_eq!(warnings, ["node 2 did not respond"]);
    assert_eq!((usage.pools.len(), usage.is_truncated), (2 * PoolKind::ALL.len(), false));
}
