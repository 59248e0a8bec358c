//! Topics, consumer groups and half messages of the test brokers.

use duolog_broker::TransactionState;
use duolog_broker::api::messages::{DeferredHandle, Delivery, SendMessage};
use duolog_broker::api::{ConfigEdit, EpochCheck, GroupId, OffsetQuery};
use duolog_record::{BatchBuilder, RecordHeader};
use duolog_test_broker::{TIMEOUT, TestNode, topic_ref, until};
use duolog_types::TimestampMs;

use super::Node;

/// Creates a topic whose partitions have these leaders, and waits until they serve it. Every node then knows the topic,
/// and all earlier changes of the catalog.
pub fn create_topic(nodes: &[Node], name: &str, message_type: &str, leaders: &[i32]) {
    nodes[0].broker.create_topic_on(name, leaders, &[("message.type", message_type)]);
    for node in nodes {
        until("the node knows the topic", || node.broker.metadata().topic(&topic_ref(name)).is_ok());
    }
    for (partition, leader) in (0..).zip(leaders) {
        let broker = &nodes[*leader as usize].broker;
        until("the leader serves the partition", || {
            let end =
                broker.partitions().list_offset(topic_ref(name), partition, OffsetQuery::Latest, EpochCheck::default());
            broker.run(end).is_ok()
        });
    }
}

pub fn delete_topic(broker: &TestNode, name: &str) {
    broker.run(broker.controller().delete_topics(vec![topic_ref(name)], TIMEOUT)).remove(0).unwrap();
}

/// Replaces the configs of group `g`.
pub fn configure_group(broker: &TestNode, configs: &[(&str, &str)]) {
    let edit =
        ConfigEdit::Replacement(configs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect());
    broker.run(broker.controller().alter_group_config(GroupId("g".to_owned()), edit, false)).unwrap();
}

/// The committed offset of group `g`. It follows the acknowledgements with a delay.
pub fn committed(broker: &TestNode, topic: &str, partition: u32) -> Option<i64> {
    let stored = broker.run(broker.operations().group_overview(&GroupId("g".to_owned()))).ok()??.progress;
    let at = duolog_types::TopicPartition { topic: broker.topic_id(topic), partition };
    Some(stored.commits.get(&at)?.offset.0)
}

/// Transfers all leaderships of a node, which does not take them back.
pub fn step_down(broker: &TestNode) {
    until("the node leads nothing", || {
        broker.run(broker.transfer_leaderships());
        broker.replication().groups().all(|group| !group.current_leadership().is_self)
    });
}

/// Stores a half message in partition 0 that is due for a transaction check.
pub fn orphan(broker: &TestNode, topic: &str, headers: &[RecordHeader]) -> DeferredHandle {
    let now = TimestampMs(jiff::Timestamp::now().as_millisecond());
    let mut builder = BatchBuilder::new();
    builder.push_with_headers(now, None, Some(&b"half"[..]), headers).unwrap();
    let (batch, delivery) = (builder.build().unwrap().into_bytes(), Delivery::OnCommit { check_at: now });
    let message = SendMessage { topic: topic_ref(topic), partition: 0, batch, delivery, has_light_queues: false };
    let sent = broker.run(broker.partitions().send_messages(vec![message], TIMEOUT)).remove(0).unwrap();
    broker.partitions().confirm(sent).unwrap().handle.unwrap()
}

/// The number of recorded checks of a half message; `None` unless its transaction is open.
pub fn checks(broker: &TestNode, handle: DeferredHandle) -> Option<u32> {
    let state = broker.deferred().transaction(handle).unwrap()?.state;
    if let TransactionState::Open { checks, .. } = state { Some(checks) } else { None }
}
