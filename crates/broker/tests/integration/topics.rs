//! Partition placement, and when partitions are reported to exist.

use std::time::Duration;

use crate::common::{Node, TIMEOUT};
use duolog_broker::BrokerError;
use duolog_broker::api::{ConfigChange, ConfigEdit, NewPartitions, NewTopic, TopicRef};
use duolog_simulator::{DiskTiming, scenario};
use duolog_test_broker::eventually;
use duolog_types::BrokerGroupId;

impl Node {
    fn hosts(&self, topic: &TopicRef) -> Vec<BrokerGroupId> {
        self.broker.metadata().topic(topic).unwrap().partitions.iter().map(|partition| partition.broker_group).collect()
    }
}

/// In another broker group the leader epoch could be lower, which librdkafka treats as stale.
#[scenario]
fn recreated_topic_keeps_its_placement() {
    let node = Node::start();
    let topic = TopicRef::Name("t".to_owned());
    node.create_topic("t", &[]);
    let hosts = node.hosts(&topic);
    for _ in 0..10 {
        let deleted = node.runtime.block_on(node.broker.controller().delete_topics(vec![topic.clone()], TIMEOUT));
        assert!(deleted[0].is_ok(), "{deleted:?}");
        node.create_topic("t", &[]);
        assert_eq!(node.hosts(&topic), hosts);
    }
}

/// Both edits are planned on the same version of the topic, so the second one is planned again.
#[scenario]
fn conflicting_edits_of_one_request_all_apply() {
    let node = Node::with_topic(&[]);
    let configs = [("retention.bytes", "5"), ("retention.ms", "7")];
    let edits = configs
        .map(|(key, value)| ("t".to_owned(), ConfigEdit::Changes(vec![ConfigChange::Set(key.into(), value.into())])));
    assert_eq!(
        node.runtime.block_on(node.broker.controller().alter_topic_configs(edits.into(), false)),
        [Ok(()), Ok(())]
    );
    let view = node.broker.metadata().topic(&TopicRef::Name("t".to_owned())).unwrap();
    assert_eq!(view.config.explicit().collect::<Vec<_>>(), configs);
}

/// Requests a partition count for topic `t`, and again once the catalog has it. Returns the second response, a
/// rejection. It must wait for the hosting groups, which could otherwise accept records for a deleted topic of that
/// name.
fn request_twice(
    prepare: impl FnOnce(&Node),
    partitions: usize,
    request: impl AsyncFn(&Node) -> Result<(), BrokerError>,
) -> BrokerError {
    let disk = DiskTiming::default();
    let node = Node::start_with(|_, options| options.log.driver = disk.driver());
    prepare(&node);
    let topic = TopicRef::Name("t".to_owned());
    let replicas = [0, 1, 2].map(|id| node.broker.replication().group(BrokerGroupId(id)).unwrap());
    let before = replicas.each_ref().map(|replica| replica.log().last());
    // The hosting groups are one flush behind the catalog.
    disk.slow_down(Duration::from_millis(200));
    let second = async {
        eventually("the catalog has it", || {
            node.broker.metadata().topic(&topic).is_ok_and(|view| view.partitions.len() == partitions)
        })
        .await;
        let rejection = request(&node).await.unwrap_err();
        let hosts = node.hosts(&topic);
        for (replica, before) in replicas.iter().zip(before).filter(|(replica, _)| hosts.contains(&replica.id())) {
            assert!(replica.log().flushed() > before, "{rejection:?} before broker group {} had it", replica.id());
        }
        rejection
    };
    let (first, rejection) = node.runtime.block_on(async { tokio::join!(request(&node), second) });
    first.unwrap();
    node.stop();
    rejection
}

#[scenario]
fn topic_exists_error_waits_for_broker_groups() {
    let topic = NewTopic {
        name: "t".to_owned(),
        partitions: Some(3),
        replication_factor: None,
        assignments: Vec::new(),
        configs: Vec::new(),
    };
    let create = async |node: &Node| {
        node.broker.controller().create_topics(vec![topic.clone()], TIMEOUT, false).await.remove(0).map(drop)
    };
    let rejection = request_twice(|_| {}, 3, create);
    assert!(matches!(rejection, BrokerError::TopicExists(_)), "{rejection:?}");
}

#[scenario]
fn partitions_exist_error_waits_for_broker_groups() {
    let more = NewPartitions { topic: "t".to_owned(), count: 3, assignments: Vec::new() };
    let grow = async |node: &Node| {
        node.broker.controller().create_partitions(vec![more.clone()], TIMEOUT, false).await.remove(0)
    };
    let rejection = request_twice(|node| node.create_topic_of("t", 1, &[]), 3, grow);
    assert!(matches!(rejection, BrokerError::InvalidPartitions(_)), "{rejection:?}");
}
