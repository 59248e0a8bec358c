//! The event history.

use duolog_broker::api::{ConfigChange, ConfigEdit};
use duolog_events::Selection;
use duolog_simulator::scenario;
use duolog_test_broker::{DATA_GROUP, TestNode, move_group, until};
use duolog_types::TopicPartition;
use duolog_types::events::{Description, ValueChange};

/// The events whose messages contain all parts.
fn find(node: &TestNode, parts: &[&str]) -> Vec<Description> {
    let events = node.run(node.cluster_events(Selection::ALL)).0.events;
    let descriptions = events.into_iter().map(|event| event.description);
    descriptions.filter(|event| parts.iter().all(|part| event.message.contains(*part))).collect()
}

fn wait_for_event(node: &TestNode, parts: &[&str]) {
    until(&parts.join(" … "), || !find(node, parts).is_empty());
}

#[scenario]
fn elections_name_their_cause() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    nodes[0].runtime().process().pause();
    wait_for_event(&nodes[1], &["became leader of broker group 1", "no heartbeat of node 0"]);
    nodes[0].runtime().process().resume();
    move_group(&nodes, DATA_GROUP.0, &[2, 1, 0]);
    nodes[2].run(nodes[2].transfer_leaderships());
    wait_for_event(&nodes[1], &["node 2 gave up the leadership of broker group 1: it is shutting down"]);
    wait_for_event(&nodes[1], &["became leader of broker group 1", "node 2 transferred"]);
}

#[scenario]
fn lone_survivor_shows_the_outage_and_each_committed_change_once() {
    let [first, second, survivor]: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    let set = |value: &str| {
        let edit = ConfigEdit::Changes(vec![ConfigChange::Set("retention.ms".to_owned(), value.to_owned())]);
        survivor.run(survivor.controller().alter_topic_config("t".to_owned(), edit, false))
    };
    let changes = || -> Vec<ValueChange> {
        find(&survivor, &["the configs of topic t"]).into_iter().flat_map(|event| event.changes).collect()
    };
    survivor.create_topic("t", 1, &[("retention.ms", "60000")]);
    set("70000").unwrap();
    let expected = [ValueChange { key: "retention.ms".into(), old: Some("60000".into()), new: Some("70000".into()) }];
    assert_eq!(changes(), expected);

    drop(first);
    wait_for_event(&survivor, &["became leader of broker group 1", "the connection from node 0 broke"]);
    drop(second);
    assert!(set("80000").is_err());
    wait_for_event(&survivor, &["node 1 is unreachable from node 2"]);
    wait_for_event(&survivor, &["node 2 lost the quorum of broker group 1"]);
    assert_eq!(changes(), expected);
    let (_, warnings) = survivor.run(survivor.cluster_events(Selection::ALL));
    assert_eq!(warnings, ["node 0 did not respond", "node 1 did not respond"]);
}

#[scenario]
fn moves_and_splits_are_recorded() {
    let nodes: [TestNode; 4] = TestNode::cluster(&|_, _| {});
    let node = &nodes[3];
    node.create_topic("t", 2, &[]);
    move_group(&nodes, DATA_GROUP.0, &[3, 2, 1]);
    node.split(DATA_GROUP, vec![TopicPartition { topic: node.topic_id("t"), partition: 1 }]);
    for message in [
        "node 3 joined the cluster",
        "topic t was created with 2 partitions",
        "broker group 1 began to move from nodes 0, 1, 2 to nodes 3, 2, 1 (manual)",
        "broker group 1 moved to nodes 3, 2, 1",
        "broker group 1 began to split off 1 partition: an operator requested it",
        "broker group 2 split from broker group 1",
    ] {
        assert_eq!(find(node, &[message]).len(), 1, "{message}: {:?}", find(node, &[]));
    }
}
