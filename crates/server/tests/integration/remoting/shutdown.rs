//! A stopping node serves the clients whose routes still name it.

use super::client::{Frame, SUCCESS};
use super::setup::{broker, send_first, start_with};
use crate::cli::Commands;
use crate::common::wait_for;

/// No wait ends by its time.
const TABLES: &str = "[broker]\nroute_refresh_interval_ms = 3600000\nshutdown_wait_max_ms = 3600000\n";

#[test]
fn stopping_node_serves_until_a_second_signal_unless_no_majority_remains() {
    let mut cluster = start_with(3, TABLES);
    let mut client = broker(&cluster, 1);
    let check = Commands::of(&cluster).json(&["cluster", "can-stop", "--id", "1", "--wait", "60"]);
    assert_eq!(check["route_refresh_wait_ms"], 4_200_000);

    cluster.node_mut(1).request_stop();
    wait_for("the wait", || cluster.node(1).output().contains("waiting for RocketMQ clients"));
    let address = cluster.node(1).remoting_address(1);
    wait_for("a route without the node", || {
        let route = client.call(Frame::route("t"));
        route.code == SUCCESS && !String::from_utf8_lossy(&route.body).contains(&address)
    });
    send_first(&mut broker(&cluster, 1));
    assert!(cluster.node_mut(1).terminate().success());
    assert!(cluster.node(1).output().contains("received a second shutdown signal"));

    assert!(cluster.node_mut(2).terminate().success());
}

#[test]
fn removed_node_forwards_sends_until_the_route_refresh() {
    let mut cluster = start_with(3, TABLES);
    Commands::of(&cluster).run(&["cluster", "remove-node", "--id", "1", "--force", "--yes", "--no-wait"]);
    wait_for("the wait", || cluster.node(1).output().contains("was removed; waiting for RocketMQ clients"));
    let mut client = broker(&cluster, 1);
    send_first(&mut client);
    let route = client.call(Frame::route("t"));
    assert!(!String::from_utf8_lossy(&route.body).contains(&cluster.node(1).remoting_address(1)));
    assert!(cluster.node_mut(1).terminate().success());
}
