//! Goal: every replica of a split's child gets its records, and each side frees the other's.
//! Method: split while nodes are cut off, restarted or lost, and read each partition from the affected node.

use std::path::Path;

use duolog_broker::Broker;
use duolog_simulator::{Executor, links, scenario};
use duolog_test_broker::admin::Rebuild;
use duolog_test_broker::{DATA_GROUP, TestNode, batch, move_group, until, wait_for_rest};
use duolog_types::split::SplitReason;
use duolog_types::{BrokerGroupId, NodeId, TopicPartition};

use crate::common::{Node, copy_dir, fetch_request};

const PARTITIONS: i32 = 5;
static VALUE: [u8; 32 << 10] = [7; 32 << 10];

fn fill(node: &TestNode) {
    node.create_topic("t", PARTITIONS, &[("retention.ms", "-1")]);
    (0..PARTITIONS).for_each(|partition| node.produce("t", partition, batch(VALUE)));
}

fn split(node: &TestNode, parent: BrokerGroupId, partitions: &[u32]) -> BrokerGroupId {
    let topic = node.topic_id("t");
    node.split(parent, partitions.iter().map(|&partition| TopicPartition { topic, partition }).collect())
}

fn serves(broker: &Broker, runtime: &Executor, partition: i32) -> bool {
    let fetched = runtime.block_on(broker.partitions().fetch(fetch_request(partition, 0, 1 << 20, 0))).remove(0);
    fetched.is_ok_and(|fetched| fetched.records.concat().len() == batch(VALUE).len())
}

fn until_served(nodes: &[TestNode]) {
    for partition in 0..PARTITIONS {
        until("a node serves the record", || nodes.iter().any(|node| serves(node, node.runtime(), partition)));
    }
}

/// Both directions between a node and others. Node n of a test's first cluster is host n + 1.
fn paths(node: u32, others: [u32; 2]) -> impl Iterator<Item = (u32, u32)> {
    others.into_iter().flat_map(move |other| [(node + 1, other + 1), (other + 1, node + 1)])
}

/// Cuts node 2 off during a split and a split of its child. Returns the snapshots that its children need afterwards.
fn snapshots_after_absence(is_purged: bool) -> u64 {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, options| options.cleaner.interval_ms = 0);
    move_group(&nodes, 0, &[0, 1, 2]);
    fill(&nodes[0]);
    paths(2, [0, 1]).for_each(|(from, to)| links().cut(from, to));
    let child = split(&nodes[0], DATA_GROUP, &[2, 3, 4]);
    let grandchild = split(&nodes[0], child, &[4]);
    if is_purged {
        let parent = nodes[0].replication().group(DATA_GROUP).unwrap();
        nodes[0].run(parent.purge_below(parent.applied_next())).unwrap();
    }
    paths(2, [0, 1]).for_each(|(from, to)| links().repair(from, to));
    wait_for_rest(&nodes);
    for group in [DATA_GROUP, child, grandchild] {
        move_group(&nodes, group.0, &[2, 0, 1]);
    }
    until_served(&nodes[2..]);
    [child, grandchild].iter().map(|id| nodes[2].replication().group(*id).unwrap().installed_snapshots()).sum()
}

#[scenario]
fn absent_follower_forks_when_it_returns() {
    assert_eq!(snapshots_after_absence(false), 0);
}

#[scenario]
fn follower_that_passes_the_split_by_a_snapshot_copies_the_children() {
    assert!(snapshots_after_absence(true) >= 2);
}

#[scenario]
fn both_sides_free_the_other_half() {
    let node = TestNode::start();
    fill(&node);
    let child = split(&node, DATA_GROUP, &[3, 4]);
    for (id, batches) in [(DATA_GROUP, 3), (child, 2)] {
        let group = node.replication().group(id).unwrap();
        until("only its own batches remain", || group.log().file_bytes() / VALUE.len() as u64 == batches);
    }
    until_served(&[node]);
}

#[scenario]
fn child_survives_a_kill_before_or_after_it_is_listed() {
    let dir = std::cell::OnceCell::new();
    let node = TestNode::start_with(&|_, options| {
        options.cleaner.interval_ms = 0;
        drop(dir.set(options.data_dir.clone()));
    });
    let (dir, list) = (dir.get().unwrap(), Path::new("replicas.json"));
    fill(&node);
    let before = std::fs::read(dir.join(list)).unwrap();
    split(&node, DATA_GROUP, &[3, 4]);
    // The parent replays the split, unless its state is flushed.
    for is_listed in [true, false] {
        if !is_listed {
            let parent = node.replication().group(DATA_GROUP).unwrap();
            node.run(parent.purge_below(parent.applied_next())).unwrap();
        }
        let restarted = Node::start_with(|_, options| {
            options.broker_groups = 2;
            copy_dir(dir, &options.data_dir);
            if !is_listed {
                std::fs::write(options.data_dir.join(list), &before).unwrap();
            }
        });
        for partition in 0..PARTITIONS {
            until("the record is served", || serves(&restarted.broker, &restarted.runtime, partition));
        }
    }
}

/// Splits while node `cut` cannot reach `others`, loses nodes 0 and 1, and rebuilds from node 2's replica of the parent.
fn check_rebuild(system: [u64; 3], cut: u32, others: [u32; 2]) {
    let groups_dir = std::cell::OnceCell::new();
    let nodes: [TestNode; 4] = TestNode::cluster(&|_, options| {
        if options.node_id == NodeId(2) {
            drop(groups_dir.set(options.data_dir.join("groups")));
        }
    });
    move_group(&nodes, 0, &system);
    move_group(&nodes, DATA_GROUP.0, &[1, 0, 2]);
    fill(&nodes[1]);
    let applied = |id: usize| nodes[id].replication().group(DATA_GROUP).unwrap().applied_next();
    until("node 2 has the records", || applied(2) == applied(1));
    paths(cut, others).for_each(|(from, to)| links().cut(from, to));
    let child = split(&nodes[1], DATA_GROUP, &[3, 4]);
    until("node 2 knows half of the split", || {
        (applied(2) == applied(1)) != nodes[2].replication().topology().groups.contains_key(&child)
    });

    let [first, second, survivors @ ..] = nodes;
    drop((first, second));
    let (node, rebuild) = (&survivors[1], Rebuild { lost: [NodeId(0), NodeId(1)].into(), accept_loss: true });
    duolog_simulator::pass(std::time::Duration::from_secs(3));
    node.run(node.operations().recover(rebuild)).unwrap();
    until_served(&survivors);

    // A fork that the catalog lacks keeps its id.
    until("the split has ended", || node.replication().topology().running_split().is_none());
    let dir = groups_dir.get().unwrap();
    let fork = std::fs::read_to_string(dir.join("2/fork.json")).unwrap().replace(' ', "");
    std::fs::create_dir_all(dir.join("3")).unwrap();
    std::fs::write(dir.join("3/fork.json"), fork.replace(r#""child":2"#, r#""child":3"#)).unwrap();
    let moved = vec![TopicPartition { topic: node.topic_id("t"), partition: 4 }];
    let error = node.run(node.replication().begin_split(child, moved, SplitReason::Manual, None)).unwrap_err();
    assert!(error.to_string().contains("node 2 has data of broker group 3"), "{error}");
}

#[scenario]
fn rebuilt_parent_that_has_lost_the_split_splits_again() {
    check_rebuild([3, 0, 1], 2, [0, 1]);
}

#[scenario]
fn rebuilt_catalog_that_has_lost_the_split_learns_it_from_a_fork() {
    check_rebuild([0, 1, 3], 0, [2, 3]);
}
