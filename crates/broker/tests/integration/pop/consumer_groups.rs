//! Consumer group configs, and Kafka's group tools applied to pop groups.

use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::messages::{Consumer, DeliveredMessage, Receive};
use duolog_broker::api::{ConfigEdit, EpochCheck, GroupId, OffsetCommits, OffsetQuery, PartitionOffset, TopicRef};
use duolog_simulator::{pass, scenario};
use duolog_types::{Offset, TimestampMs};

use crate::common::{Node, until};
use crate::pop::node::{HOUR_MS, group, topic, values};

impl Node {
    pub fn configure(&self, configs: &[(&str, &str)]) -> Result<(), BrokerError> {
        let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        self.runtime.block_on(self.broker.controller().alter_group_config(
            group(),
            ConfigEdit::Replacement(configs),
            false,
        ))
    }

    fn receive_as(&self, client_id: &str, change: impl FnOnce(&mut Receive)) -> Vec<DeliveredMessage> {
        let change = |request: &mut Receive| {
            request.consumer.client_id = client_id.to_owned();
            change(request);
        };
        self.receive_with(change).unwrap()
    }

    fn acknowledge_as(&self, client_id: &str, message: &DeliveredMessage) -> Result<(), BrokerError> {
        let consumer = Consumer { group: group(), client_id: client_id.to_owned() };
        self.runtime.block_on(self.broker.pop().acknowledge(consumer, vec![message.receipt])).remove(0)
    }

    /// A group's committed offset in partition 0.
    pub fn committed(&self, group: &str) -> Option<Offset> {
        let request = Some(vec![(topic(), 0)]);
        let offsets =
            self.runtime.block_on(self.broker.groups().fetch_offsets(GroupId(group.to_owned()), request)).unwrap();
        offsets[0].committed.as_ref().map(|committed| committed.offset)
    }

    fn wait_committed(&self, group: &str, offset: i64) {
        until(&format!("{group} has committed {offset}"), || self.committed(group) == Some(Offset(offset)));
    }

    pub fn commit(&self, offset: i64) {
        let partition = PartitionOffset {
            topic: topic(),
            partition: 0,
            offset: Offset(offset),
            leader_epoch: None,
            metadata: String::new(),
        };
        let request = OffsetCommits {
            retention_ms: None,
            group: group(),
            member_id: None,
            instance_id: None,
            generation: -1,
            supports_member_epochs: false,
            partitions: vec![partition],
        };
        assert_eq!(self.runtime.block_on(self.broker.groups().commit_offsets(request)), [Ok(())]);
    }
}

#[scenario]
fn broadcast_consumers_receive_all_and_resume() {
    let node = Node::with_topic(&[]);
    node.configure(&[("consumption.mode", "broadcasting")]).unwrap();
    node.send_each(&["a", "b"]);
    for client_id in ["one", "two"] {
        let got = node.receive_as(client_id, |_| {});
        assert_eq!(values(&got), ["a", "b"], "{client_id}");
        node.acknowledge_as(client_id, &got[0]).unwrap();
        let other = node.acknowledge_as("three", &got[1]);
        assert!(matches!(other, Err(BrokerError::InvalidReceipt(_))), "a receipt of another consumer: {other:?}");
        node.acknowledge_as(client_id, &got[1]).unwrap();
    }
    node.wait_committed("g@one", 2);

    let node = node.restart();
    node.send("c", None, &[]);
    assert_eq!(values(&node.receive_as("one", |_| {})), ["c"]);
    let given_up = node.receive_as("two", |request| request.invisible_ms = 1);
    assert_eq!(values(&given_up), ["c"]);
    pass(Duration::from_millis(5));
    assert!(node.receive_as("two", |request| request.attempts_max = 1).is_empty());
    let dead = TopicRef::Name("%DLQ%g".to_owned());
    let letters = |request: &mut Receive| {
        request.topic = dead.clone();
        request.consumer.group = GroupId("operators".to_owned());
    };
    until("the group has a dead letter", || node.receive_with(letters).is_ok_and(|letters| values(&letters) == ["c"]));
}

#[scenario]
fn reset_of_a_broadcasting_group_moves_each_consumer() {
    let node = Node::with_topic(&[]);
    node.configure(&[("consumption.mode", "broadcasting")]).unwrap();
    node.send_each(&["a", "b"]);
    let [partition, _] = ["one", "two"].map(|client_id| {
        let got = node.receive_as(client_id, |_| {});
        node.wait_committed(&format!("g@{client_id}"), 0);
        got[1].partition
    });
    let reset = node.broker.groups().reset_consumers(&group(), vec![(partition, Offset(1))], &Default::default());
    node.runtime.block_on(reset).unwrap();
    for client_id in ["one", "two"] {
        until("the consumer has moved", || values(&node.receive_as(client_id, |_| {})) == ["b"]);
    }
}

#[scenario]
fn paused_group_only_acknowledges_and_deleted_progress_starts_over() {
    let node = Node::start_with(|settings, _| settings.consumer_offset_interval = Duration::from_secs(3_600));
    node.create_topic("t", &[]);
    node.send_each(&["a", "b"]);
    let first = node.receive(1, HOUR_MS).remove(0);
    node.configure(&[("consumption.paused", "true")]).unwrap();
    assert_eq!(node.receive_with(|_| {}).err(), Some(BrokerError::GroupPaused("g".to_owned())));
    node.acknowledge(first.receipt).unwrap();

    let host = node.broker.metadata().queue_of(first.partition).unwrap().broker;
    node.configure(&[("consumption.paused", (host.0 + 1).to_string().as_str())]).unwrap();
    assert_eq!(values(&node.receive(16, HOUR_MS)), ["b"]);
    node.runtime.block_on(node.broker.pop().delete_progress(&group(), host, host)).unwrap();
    assert_eq!(values(&node.receive(16, HOUR_MS)), ["a", "b"]);
}

#[scenario]
fn deletion_of_progress_fails_until_its_caller_knows_the_child() {
    let node = Node::start_with(|settings, _| settings.consumer_offset_interval = Duration::from_secs(3_600));
    node.create_topic("t", &[("retention.ms", "-1")]);
    node.send_each(&["a"]);
    let partition = node.receive(1, HOUR_MS)[0].partition;
    let parent = node.broker.metadata().host_of(partition).unwrap();
    node.split_off(partition);
    let child = node.broker.metadata().host_of(partition).unwrap();

    let delete = |host, last_host| node.runtime.block_on(node.broker.pop().delete_progress(&group(), host, last_host));
    assert_eq!(delete(parent, parent), Err(BrokerError::LeaderNotAvailable));
    assert_eq!([delete(parent, child), delete(child, child)], [Ok(()), Ok(())]);
    assert_eq!(values(&node.receive(1, HOUR_MS)), ["a"]);
}

#[scenario]
fn group_starts_at_configured_position() {
    let node = Node::with_topic(&[]);
    node.send_at(TimestampMs(3_000), "a", None, &[]);
    let between = node.next_millisecond();
    node.send_each(&["b", "c"]);
    let start = |name: &str, at: &str| {
        let group = GroupId(name.to_owned());
        let edit = ConfigEdit::Replacement(vec![("consumption.start".to_owned(), at.to_owned())]);
        node.runtime.block_on(node.broker.controller().alter_group_config(group.clone(), edit, false)).unwrap();
        node.receive_with(|request| request.consumer.group = group).unwrap()
    };
    assert_eq!(values(&start("first", "first")), ["a", "b", "c"]);
    assert_eq!(values(&start("by-time", &between.0.to_string())), ["b", "c"]);
    assert!(start("later", &node.next_millisecond().0.to_string()).is_empty());
    assert!(start("last", "last").is_empty());

    let node = node.restart();
    node.send("d", None, &[]);
    let last = node.receive_with(|request| request.consumer.group = GroupId("last".to_owned())).unwrap();
    assert_eq!(values(&last), ["d"], "the original log end applies, also under the next leader");
}

/// As a group with `consumeMessageOrderly` in RocketMQ 5.5.0.
#[scenario]
fn ordered_group_keeps_queue_order_regardless_of_keys() {
    let node = Node::with_topic(&[]);
    node.configure(&[("consumption.order", "fifo")]).unwrap();
    let messages = [("1", None), ("2", None), ("3", Some("a")), ("4", Some("b"))];
    for (value, key) in messages {
        node.send(value, key, &[]);
    }
    for (value, _) in messages {
        let next = node.receive(1, HOUR_MS);
        assert_eq!(values(&next), [value]);
        node.send_to(1, TimestampMs(1), "of another queue", None, &[]);
        let others = node.receive(16, HOUR_MS);
        assert_eq!(values(&others), ["of another queue"]);
        for message in next.iter().chain(&others) {
            node.acknowledge(message.receipt).unwrap();
        }
    }
    node.configure(&[("consumption.order", "sideways")]).unwrap_err();
}

#[scenario]
fn fifo_topic_orders_keyless_records() {
    let node = Node::with_topic(&[("message.type", "FIFO")]);
    for (value, key) in [("1", None), ("2", None), ("a", Some("a"))] {
        node.send(value, key, &[]);
    }
    let first = node.receive(1, HOUR_MS);
    assert_eq!(values(&node.receive(16, HOUR_MS)), ["a"]);
    node.acknowledge(first[0].receipt).unwrap();
    assert_eq!(values(&node.receive(16, HOUR_MS)), ["2"]);
}

#[scenario]
fn names_allow_rocketmq_characters() {
    let node = Node::start();
    node.create_topic("shop%orders|eu", &[("message.type", "NORMAL")]);
    node.create_topic("t", &[]);
    node.send("a", None, &[]);
    let consumer = Consumer { group: GroupId("shop%billing|eu".to_owned()), client_id: "c".to_owned() };
    let got = node.receive_with(|request| request.consumer = consumer.clone()).unwrap();
    node.runtime.block_on(node.broker.pop().dead_letter(consumer, got[0].receipt)).unwrap();
    let letters = node.receive_with(|request| request.topic = TopicRef::Name("%DLQ%shop%billing|eu".to_owned()));
    assert_eq!(values(&letters.unwrap()), ["a"]);
}

#[scenario]
fn kafka_tools_describe_and_reset_pop_offsets() {
    let node = Node::with_topic(&[]);
    node.send_each(&["a", "b", "c"]);
    let got = node.receive(3, HOUR_MS);
    node.wait_committed("g", 0);
    node.acknowledge(got[0].receipt).unwrap();
    node.wait_committed("g", 1);
    node.acknowledge(got[2].receipt).unwrap();
    node.acknowledge(got[1].receipt).unwrap();
    node.wait_committed("g", 3);
    let end = node.runtime.block_on(node.broker.partitions().list_offset(
        topic(),
        0,
        OffsetQuery::Latest,
        EpochCheck::default(),
    ));
    assert_eq!(end.unwrap().offset, Offset(3), "the lag is 0");
    let listed = || node.runtime.block_on(node.broker.groups().list_groups()).unwrap();
    until("the group is listed", || listed().iter().any(|listing| listing.group == group()));

    node.commit(1);
    let again = node.receive_with(|request| request.wait_max = Duration::from_secs(30)).unwrap();
    assert_eq!((values(&again), again[0].attempt), (vec!["b", "c"], 1));

    // The group's offset is reset while no consumer is active.
    let node = node.restart();
    node.commit(0);
    let again = node.receive_with(|request| request.wait_max = Duration::from_secs(30)).unwrap();
    assert_eq!(values(&again), ["a", "b", "c"]);
}

/// The leader fails after another delivery, but before it sees the external commit.
#[scenario]
fn offset_reset_survives_leader_failure_before_sync() {
    let node = Node::start_with(|settings, _| settings.consumer_offset_interval = Duration::from_secs(3_600));
    node.create_topic("t", &[]);
    node.send_each(&["a", "b", "c"]);
    for message in node.receive(2, HOUR_MS) {
        node.acknowledge(message.receipt).unwrap();
    }
    node.commit(0);
    assert_eq!(values(&node.receive(1, HOUR_MS)), ["c"]);

    let node = node.restart();
    let again = node.receive_with(|request| request.wait_max = Duration::from_secs(30)).unwrap();
    assert_eq!((values(&again), again[0].attempt), (vec!["a", "b", "c"], 1));
    // The seek happened only once.
    for message in again {
        node.acknowledge(message.receipt).unwrap();
    }
    node.wait_committed("g", 3);
    assert!(node.receive(16, HOUR_MS).is_empty());
}

/// As after an allowed loss: new records must not be skipped.
#[scenario]
fn group_committed_beyond_log_end_starts_at_log_end() {
    let node = Node::with_topic(&[]);
    node.commit(7);
    node.send_each(&["a", "b", "c"]);
    // The log end was 3 when the group was first loaded.
    assert!(node.receive_as("one", |_| {}).is_empty());
    node.send("d", None, &[]);
    assert_eq!(values(&node.receive_as("one", |_| {})), ["d"]);
}
