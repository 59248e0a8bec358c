//! A node that returns with an older copy of its data directory stops, and never starts on that copy again.

use serde_json::Value;

use crate::common::nodes::Volume;
use crate::common::{Nodes, Settings};

/// Starts node 3 on the copy.
fn is_rejected(nodes: &mut Nodes, copy: Volume) {
    nodes.restore_volume(3, copy);
    nodes.start_node(3);
    let fatal = nodes.node(3).fatal();
    let reason = nodes.until("the node must exit", || fatal.borrow().clone());
    assert!(reason.contains("node 3 went back in time") && reason.contains("cluster replace --old 3"), "{reason}");
    nodes.kill(3);
    let again = nodes.try_start(3).unwrap_err().to_string();
    assert!(again.contains("node 3 went back in time"), "{again}");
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

#[test]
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

#[test]
fn copy_of_running_node_is_rejected_by_a_restarted_peer() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    let copy = nodes.copy_volume(3);
    until_superseded(&nodes, &copy);
    (1..=3).for_each(|id| nodes.kill(id));
    nodes.start_node(1);
    is_rejected(&mut nodes, copy);
}

#[test]
fn leader_reveals_a_copy_of_the_current_generation() {
    let mut nodes = Nodes::led_by(1, Settings::patient());
    let disk = nodes.copy_volume(3).disk;
    // The commit then needs the flush of node 3.
    nodes.kill(2);
    nodes.write("after");
    nodes.kill(3);
    let copy = Volume { disk, ..nodes.copy_volume(3) };
    is_rejected(&mut nodes, copy);
}
