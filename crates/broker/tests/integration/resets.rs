//! Offset resets of RocketMQ groups.

use std::future::ready;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::api::{OffsetCommits, PartitionOffset, PullPosition, RunningConsumers};
use duolog_record::group::CommittedOffset;
use duolog_simulator::scenario;
use duolog_test_broker::TestNode;
use duolog_types::{Offset, TopicPartition};

use crate::common::{Node, topic, until};
use crate::pop::node::{HOUR_MS, group, values};

pub const CLUSTERING: RunningConsumers = RunningConsumers { has_clustering: true, broadcasting: Vec::new() };

pub fn partition(broker: &Broker) -> TopicPartition {
    TopicPartition { topic: broker.metadata().topic_head(&topic()).unwrap().id, partition: 0 }
}

pub async fn reset(broker: &Broker, offset: i64, running: RunningConsumers) {
    broker.groups().reset_consumers(&group(), vec![(partition(broker), Offset(offset))], &running).await.unwrap();
}

/// The offset to which a pull is redirected.
pub async fn pull(broker: &Broker, offset: i64) -> Option<i64> {
    let group = group();
    let position =
        PullPosition { group: &group, broadcasting_client: None, partition: partition(broker), offset: Offset(offset) };
    broker.groups().unless_reset(position, ready(())).await.unwrap().err().map(|redirect| redirect.to.0)
}

/// Commits as a pull consumer, and returns the committed offset.
fn commit(node: &Node, offset: i64) -> Option<Offset> {
    let (offset, metadata) = (Offset(offset), CommittedOffset::PULL_METADATA.to_owned());
    let request = OffsetCommits {
        group: group(),
        member_id: None,
        instance_id: None,
        generation: -1,
        supports_member_epochs: false,
        retention_ms: None,
        partitions: vec![PartitionOffset { topic: topic(), partition: 0, offset, leader_epoch: None, metadata }],
    };
    until("the coordinator serves", || {
        node.runtime.block_on(node.broker.groups().commit_offsets(request.clone())) == [Ok(())]
    });
    node.committed("g")
}

#[scenario]
fn reset_outlasts_commits_and_a_restart_until_a_pull_follows_it() {
    let node = Node::with_topic(&[]);
    node.send_each(&["a", "b", "c"]);
    node.runtime.block_on(reset(&node.broker, 1, CLUSTERING));
    let node = node.restart();
    assert_eq!(commit(&node, 3), Some(Offset(1)));
    let redirect = |offset| node.runtime.block_on(pull(&node.broker, offset));
    assert_eq!([3, 3, 1, 2].map(redirect), [Some(1), Some(1), None, None]);
    assert_eq!(commit(&node, 2), Some(Offset(2)));

    node.runtime.block_on(reset(&node.broker, 0, RunningConsumers::default()));
    assert_eq!([0, 1].map(redirect), [None, None], "a consumer that starts later is not delayed");
}

#[scenario]
fn every_node_can_continue_a_reset() {
    let nodes = TestNode::cluster::<3>(&|_, _| {});
    nodes[0].create_topic("t", 1, &[]);
    nodes[0].run(reset(&nodes[0].broker, 0, CLUSTERING));
    for node in &nodes {
        until("the node has the topic", || node.broker.metadata().topic_head(&topic()).is_ok());
        until("the node has the reset", || node.run(pull(&node.broker, 7)) == Some(0));
    }
    assert_eq!(nodes[1].run(pull(&nodes[1].broker, 0)), None);
    for node in &nodes {
        assert_eq!(node.run(pull(&node.broker, 7)), None, "a lagging replica must not repeat the reset");
    }
}

#[scenario]
fn pop_follows_a_reset_before_its_next_offset_sync() {
    let node = Node::start_with(|settings, _| settings.consumer_offset_interval = Duration::from_secs(3_600));
    node.create_topic("t", &[]);
    node.send_each(&["a", "b"]);
    assert_eq!(values(&node.receive(16, HOUR_MS)), ["a", "b"]);
    node.runtime.block_on(reset(&node.broker, 1, RunningConsumers::default()));
    until("the group has moved", || values(&node.receive(16, HOUR_MS)) == ["b"]);
}
