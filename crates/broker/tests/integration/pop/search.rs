//! Lookups of messages by id, key and offset.

use std::time::Duration;

use duolog_broker::Boundary;
use duolog_broker::api::messages::{Delivery, SendMessage};
use duolog_broker::api::search::{Criterion, Search};
use duolog_record::{BatchBuilder, Record};
use duolog_simulator::scenario;
use duolog_types::{Offset, TimestampMs, TopicPartition};

use super::node::{HOUR_MS, topic};
use crate::common::{Node, TIMEOUT, until};

fn partition(node: &Node, partition: u32) -> TopicPartition {
    TopicPartition { topic: node.broker.metadata().topic_head(&topic()).unwrap().id, partition }
}

fn value(record: &Record) -> String {
    String::from_utf8(record.value.as_deref().unwrap().to_vec()).unwrap()
}

/// The values that a search for the key `k` finds, and whether it was late.
fn search(node: &Node, change: impl FnOnce(&mut Search)) -> (String, bool) {
    let mut search = Search {
        partitions: vec![partition(node, 0), partition(node, 1)],
        criterion: Criterion::Key("k".to_owned()),
        times: None,
        count_max: 32,
        bytes_max: 1 << 20,
        time_max: TIMEOUT,
    };
    change(&mut search);
    let found = node.runtime.block_on(node.broker.partitions().search(&search)).unwrap();
    (found.records.iter().map(|(_, record)| value(record)).collect(), found.is_late)
}

#[scenario]
fn search_finds_the_newest_matches_within_its_limits() {
    let node = Node::start();
    node.create_topic_of("t", 2, &[]);
    node.send_to(0, TimestampMs(10), "a", None, &[("KEYS", "j k"), ("UNIQ_KEY", "first")]);
    // More than the first window.
    let mut builder = BatchBuilder::new();
    builder.push(TimestampMs(15), Some(b"other".as_slice()), Some(b"x".as_slice())).unwrap();
    let batch = builder.build().unwrap().into_bytes();
    let others =
        vec![
            SendMessage { topic: topic(), partition: 0, batch, delivery: Delivery::Now, has_light_queues: false };
            1_100
        ];
    assert!(node.runtime.block_on(node.broker.partitions().send_messages(others, TIMEOUT)).iter().all(Result::is_ok));
    // The timestamps contradict the order of arrival.
    let [since, _, too_new] = [(0, 40, "b"), (1, 30, "c"), (0, 20, "d")].map(|(partition, born_ms, value)| {
        let before = node.next_millisecond();
        node.send_to(partition, TimestampMs(born_ms), value, Some("k"), &[]);
        before
    });

    let found = |values: &str| (values.to_owned(), false);
    assert_eq!(search(&node, |_| {}), found("dcba"));
    assert_eq!(search(&node, |search| search.count_max = 2), found("dc"));
    assert_eq!(search(&node, |search| search.bytes_max = 1), found("d"));
    assert_eq!(search(&node, |search| search.partitions.truncate(1)), found("dba"));
    assert_eq!(search(&node, |search| search.times = Some(since..=TimestampMs(too_new.0 - 1))), found("cb"));
    assert_eq!(search(&node, |search| search.criterion = Criterion::Id("first".to_owned())), found("a"));
    assert_eq!(search(&node, |search| search.criterion = Criterion::Id("k".to_owned())), found(""));
    assert_eq!(search(&node, |search| search.criterion = Criterion::Value("a".to_owned())), found("a"));
    assert_eq!(search(&node, |search| search.time_max = Duration::ZERO), (String::new(), true));
}

#[scenario]
fn only_an_offset_in_the_partition_has_a_message() {
    let node = Node::with_topic(&[]);
    node.send_each(&["a", "b"]);
    let at = |offset| {
        node.runtime.block_on(node.broker.partitions().message_at(partition(&node, 0), Offset(offset))).unwrap()
    };
    let values = [-1, 0, 1, 2].map(|offset| at(offset).as_ref().map(value).unwrap_or_default());
    assert_eq!(values, ["", "a", "b", ""]);
}

#[scenario]
fn seek_to_the_store_time_of_a_message_finds_it() {
    let node = Node::with_topic(&[("duolog.flush", "async")]);
    let queue = node.broker.metadata().queue_of(partition(&node, 0)).unwrap();
    let partitions = node.broker.partitions();
    let check = |offset: i64| {
        let find = |boundary| node.runtime.block_on(partitions.boundary(&queue, boundary)).unwrap().0;
        let record = node.runtime.block_on(partitions.message_at(queue.partition, Offset(offset))).unwrap().unwrap();
        let (time, later) = (record.arrival, TimestampMs(record.arrival.0 + 1));
        let found = [Boundary::AtOrAfter(time), Boundary::AtOrBefore(time), Boundary::AtOrAfter(later)].map(find);
        assert_eq!(found, [offset, offset, offset + 1]);
        time
    };
    let of_tail = [0, 1, 2].map(|offset| {
        let before = node.next_millisecond();
        node.send_at(TimestampMs(9 - offset), "late", None, &[]);
        until("the message is visible", || {
            node.runtime.block_on(partitions.boundary(&queue, Boundary::End)) == Ok(Offset(offset + 1))
        });
        let time = check(offset);
        assert!(time >= before);
        time
    });
    // A delivery is applied after its messages.
    assert_eq!(node.receive(16, HOUR_MS).len(), 3);
    assert_eq!([0, 1, 2].map(check), of_tail);
}
