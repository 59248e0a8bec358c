//! Cluster bootstrap.

use std::time::Instant;

use duolog_simulator::scenario;
use duolog_types::{BrokerGroupId, FlushPolicy};

use crate::common::nodes::{TIMEOUT, body};
use crate::common::{Nodes, Settings};
use crate::identity::{fatal_reason, until_voter};
use crate::replicas::four_nodes;

#[scenario]
fn cluster_forms_although_its_founder_is_killed() {
    let mut nodes = Nodes::not_started(Settings { broker_groups: 3, ..Settings::default() });
    (1..=3).for_each(|id| nodes.start_node(id));
    nodes.until_true("the system group has started", || nodes.group(1).log().written().is_some());
    nodes.kill(1);
    // Without this node no new cluster is initialized, but the system group elects a leader.
    nodes.kill(3);
    nodes.start_node(1);
    nodes.leader();
    nodes.start_node(3);
    nodes.until_true("the data groups are placed", || nodes.node(3).group_ids().len() == 3);
    for group in (0..3).map(BrokerGroupId) {
        let write = nodes.node(3).propose(group, body("started", 0), FlushPolicy::Now, Instant::now() + TIMEOUT);
        nodes.runtime.block_on(write).unwrap();
    }
}

#[scenario]
fn wiped_founder_that_lists_no_other_node_exits_and_returns_with_join() {
    let mut nodes = Nodes::not_started(Settings { auto_join: true, ..Settings::default() });
    nodes.listed = vec![1];
    (1..=3).for_each(|id| nodes.start_node(id));
    (1..=3).for_each(|id| until_voter(&nodes, id));
    nodes.write_everywhere("before");
    (1..=3).for_each(|id| nodes.kill(id));
    nodes.empty(1);
    nodes.start_node(1);
    nodes.leader();
    nodes.start_node(2);
    let reason = fatal_reason(&nodes, 1);
    assert!(reason.contains("founded a new cluster") && reason.contains(&nodes.address(2)), "{reason}");

    (1..=2).for_each(|id| nodes.kill(id));
    nodes.empty(1);
    nodes.join = vec![2];
    (1..=3).for_each(|id| nodes.start_node(id));
    until_voter(&nodes, 1);
    nodes.until_everywhere("before");
}

#[scenario]
fn wiped_founders_of_a_second_cluster_exit_when_a_member_of_the_first_reaches_them() {
    let mut nodes = four_nodes();
    (1..=4).for_each(|id| nodes.kill(id));
    nodes.join.clear();
    (1..=3).for_each(|id| nodes.empty(id));
    (1..=3).for_each(|id| nodes.start_node(id));
    nodes.write_everywhere("second cluster");
    nodes.start_node(4);
    for id in 1..=3 {
        let reason = fatal_reason(&nodes, id);
        assert!(reason.contains("founded a new cluster") && reason.contains(&nodes.address(4)), "{reason}");
    }
    assert_eq!(*nodes.node(4).fatal().borrow(), None);
}

/// It needs them to repair a replica, and its config names no other node.
#[scenario]
fn joining_node_records_all_members_before_it_is_admitted() {
    let mut nodes = Nodes::not_started(Settings::default());
    (1..=3).for_each(|id| nodes.start_node(id));
    nodes.write_everywhere("before");
    nodes.join = vec![2];
    nodes.start_node(4);
    let path = nodes.data_dir(4).join("members.json");
    let members = nodes.until("the members are recorded", || std::fs::read_to_string(&path).ok());
    assert!((1..=3).all(|id| members.contains(&format!("\"{id}\""))), "{members}");
}
