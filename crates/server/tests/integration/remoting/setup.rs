//! The cluster that most tests start with.

use super::client::{Client, Frame, SUCCESS};
use crate::cli::Commands;
use crate::common::{Cluster, Layout, wait_for};

/// A cluster whose topic `t` has one queue, in broker group 1.
pub fn start(nodes: u64) -> Cluster {
    start_with(nodes, "")
}

/// As [`start`], with further tables of `node.toml`.
pub fn start_with(nodes: u64, tables: &'static str) -> Cluster {
    let cluster = Cluster::start(Layout { nodes, broker_groups: 2, tables });
    Commands::of(&cluster).run(&["topic", "create", "t", "--partitions", "1"]);
    for id in 0..nodes {
        let mut client = broker(&cluster, id);
        wait_for("the topic on every node", || client.call(Frame::route("t")).code == SUCCESS);
    }
    cluster
}

pub fn broker(cluster: &Cluster, node: u64) -> Client {
    Client::connect(&cluster.node(node).remoting_address(1))
}

/// Stores the first message, which waits for a leader.
pub fn send_first(client: &mut Client) {
    wait_for("the first send", || client.call(Frame::send("t", "first")).code == SUCCESS);
}
