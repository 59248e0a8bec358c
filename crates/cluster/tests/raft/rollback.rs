//! A node that returns with an older copy of its data directory stops. Its next start sets the copy aside and refills.

use duolog_node::identity::Identity;
use duolog_simulator::scenario;
use serde_json::Value;

use crate::common::nodes::Volume;
use crate::common::{Nodes, Settings};
use crate::identity::{fatal_reason, until_voter};

/// Starts node 3 on the copy.
fn is_rejected(nodes: &mut Nodes, copy: Volume) {
    nodes.restore_volume(3, copy);
    nodes.start_node(3);
    let reason = fatal_reason(nodes, 3);
    assert!(reason.contains("node 3 went back in time"), "{reason}");
    nodes.kill(3);
    assert!(Identity::is_rolled_back(&nodes.data_dir(3)));
}

/// Waits until node 1 has saved a later generation of node 3 than the copy has.
fn until_superseded(nodes: &Nodes, copy: &Volume) {
    let copy: Value = serde_json::from_slice(&copy.node_file).unwrap();
    let copied = copy["history"].as_array().unwrap().last().and_then(|last| last["number"].as_u64());
    nodes.until_true("a later generation", || {
        nodes.write("after");
        let file: Value = serde_json::from_slice(&std::fs::read(nodes.data_dir(1).join("node.json")).unwrap()).unwrap();
        file["peers"][copy["incarnation"].as_str().unwrap()]["number"].as_u64() > copied
    });
}

#[scenario]
fn copy_of_stopped_node_is_rejected_and_current_directory_returns() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    nodes.stop(3);
    let copy = nodes.copy_volume(3);
    nodes.start_node(3);
    until_superseded(&nodes, &copy);
    nodes.stop(3);
    let current = nodes.copy_volume(3);
    nodes.make_leader(2);
    is_rejected(&mut nodes, copy);

    nodes.restore_volume(3, current);
    nodes.start_node(3);
    nodes.write_everywhere("again");
    assert_eq!(*nodes.node(3).fatal().borrow(), None);
}

#[scenario]
fn copy_of_running_node_is_rejected_by_a_restarted_peer_and_kept_until_the_refill() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    let aside = nodes.data_dir(3).join("set-aside").join(nodes.node(3).own_member().incarnation);
    let copy = nodes.copy_volume(3);
    until_superseded(&nodes, &copy);
    (1..=3).for_each(|id| nodes.kill(id));
    nodes.start_node(1);
    is_rejected(&mut nodes, copy);

    // A start was interrupted after its first rename.
    std::fs::create_dir_all(&aside).unwrap();
    std::fs::rename(nodes.data_dir(3).join("groups"), aside.join("groups")).unwrap();
    nodes.start_node(3);
    nodes.kill(3);
    nodes.start_node(3);
    assert!(["groups/0", "replicas.json", "node.json"].iter().all(|name| aside.join(name).exists()));
    nodes.start_node(2);
    until_voter(&nodes, 3);
    nodes.until_everywhere("after");
    nodes.until_true("the copy is deleted", || !aside.exists());
}

#[scenario]
fn directory_that_returns_after_a_refill_is_rejected() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    nodes.stop(3);
    let superseded = nodes.copy_volume(3);
    nodes.empty(3);
    nodes.start_node(3);
    until_voter(&nodes, 3);
    nodes.stop(3);
    is_rejected(&mut nodes, superseded);
}

#[scenario]
fn leader_reveals_a_copy_of_the_current_generation() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    let disk = nodes.copy_volume(3).disk;
    // The commit then needs the flush of node 3.
    nodes.kill(2);
    nodes.write("after");
    nodes.kill(3);
    let copy = Volume { disk, ..nodes.copy_volume(3) };
    is_rejected(&mut nodes, copy);
}
