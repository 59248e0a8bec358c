//! The decision to split: on request, and for nodes that lead nothing.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use duolog_cluster::admin::TopologyChange;
use duolog_cluster::{ClusterOptions, NodeAddress};
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{DATA_GROUP, TestNode, batch, cluster_options, topic_ref, until};
use duolog_types::{BrokerGroupId, NodeId};

fn data_groups(node: &TestNode) -> usize {
    node.replication().topology().data_groups().count()
}

/// Splits the first data group, and waits until the child serves.
pub fn split(node: &TestNode) {
    let child = node.run(node.broker.operations().split(DATA_GROUP, false)).unwrap().child;
    until("the split has ended", || {
        node.replication().topology().running_split().is_none()
            && node.metadata().data_groups().is_ok_and(|groups| groups.contains(&child))
    });
}

#[test]
fn new_cluster_gets_data_groups_for_the_cores_of_a_node() {
    let options = |scales_broker_groups| ClusterOptions {
        broker_groups: 4,
        scales_broker_groups,
        ..cluster_options(Path::new(""))
    };
    let (fixed, mut scaled) = (options(false), options(true));
    assert_eq!(fixed.founding_groups(64), 4);
    assert_eq!([1, 15, 16, 24, 32, 192].map(|cores| scaled.founding_groups(cores)), [4, 4, 7, 10, 13, 13]);
    scaled.nodes.push(NodeAddress { id: NodeId(1), host: "another".to_owned(), ..fixed.nodes[0].clone() });
    assert_eq!(scaled.founding_groups(32), 13);
    scaled.nodes.push(NodeAddress { id: NodeId(2), ..fixed.nodes[0].clone() });
    assert_eq!(scaled.founding_groups(32), 7, "two nodes share the host");
}

#[track_caller]
pub fn assert_rejected(node: &TestNode, group: BrokerGroupId, text: &str) {
    let reason = node.run(node.broker.operations().split(group, false)).unwrap_err().to_string();
    assert!(reason.contains(text), "{reason}");
}

#[scenario]
fn a_requested_split_has_a_dry_run_and_needs_partitions_and_room() {
    let node = TestNode::start().with_topic("t", 3);
    node.produce("t", 2, batch(vec![0_u8; 100_000]));
    let plan = node.run(node.broker.operations().split(DATA_GROUP, true)).unwrap();
    assert_eq!((plan.kept.partitions, plan.moved.partitions, plan.moved.bytes), (1, 2, 0));
    assert_eq!((data_groups(&node), node.replication().topology().running_split()), (1, None));

    split(&node);
    let partitions = node.metadata().topic(&topic_ref("t")).unwrap().partitions;
    assert_eq!(Vec::from_iter(partitions.iter().map(|view| view.broker_group.0)), [2, 2, 1]);
    assert_rejected(&node, DATA_GROUP, "a single partition");
    assert_rejected(&node, BrokerGroupId::SYSTEM, "expected a data group from 1 to 2");
    node.disk.fill();
    pass(Duration::from_secs(2));
    assert_rejected(&node, plan.child, "has 0 MiB free");
}

#[scenario]
fn the_first_topic_of_a_large_cluster_reaches_all_nodes_unless_splits_are_off() {
    let nodes = TestNode::cluster::<5>(&|_, options| options.broker_groups = 4);
    let first = &nodes[0];
    first.change_topology(TopologyChange::SetAutoSplit(false));
    first.change_topology(TopologyChange::Configure {
        is_paused: Some(false),
        throttle_bytes_per_second: None,
        replace_after_ms: None,
    });
    first.create_topic("t", 6, &[]);
    pass(Duration::from_secs(10));
    assert_eq!(data_groups(first), 3);

    first.change_topology(TopologyChange::SetAutoSplit(true));
    until("two groups have split", || data_groups(first) == 5);
    until("each node leads a partition", || {
        let partitions = first.metadata().topic(&topic_ref("t")).unwrap().partitions;
        let leaders = partitions.iter().filter_map(|view| first.metadata().group_leader(view.broker_group));
        BTreeSet::from_iter(leaders).len() == 5
    });
    assert_eq!(data_groups(first), 5);
}

#[scenario]
fn a_split_is_due_as_soon_as_the_first_topic_exists() {
    let nodes = TestNode::cluster::<5>(&|_, options| options.broker_groups = 4);
    nodes[0].change_topology(TopologyChange::Configure {
        is_paused: Some(false),
        throttle_bytes_per_second: None,
        replace_after_ms: None,
    });
    pass(Duration::from_secs(10));
    let status = || nodes.iter().find_map(|node| node.run(async { node.replication().split_status() })).unwrap();
    assert!(status().is_at_rest());
    nodes[0].create_topic("t", 6, &[]);
    pass(Duration::from_millis(10));
    assert!(!status().is_at_rest());
}
