//! The backlog of one topic does not delay the timers of another.

use duolog_broker::api::TopicRef;
use duolog_broker::api::messages::{Delivery, SendMessage};
use duolog_simulator::{pass, scenario};
use std::time::Duration;

use super::node::{Node, TIMEOUT, after, batch};
use crate::common::fetch_request;

fn busy() -> TopicRef {
    TopicRef::Name("busy".to_owned())
}

/// A node with `count` messages in the topic "busy", and after them one in "t".
fn with_backlog(count: usize, delivery: fn() -> Delivery) -> Node {
    let node = Node::start_with_topic(&[]);
    node.create_topic_of("busy", 1, &[]);
    let delivery = delivery();
    let message = SendMessage { topic: busy(), partition: 0, batch: batch(b"x"), delivery, has_light_queues: false };
    let sent = node.runtime.block_on(node.broker.partitions().send_messages(vec![message; count], TIMEOUT));
    assert!(sent.iter().all(Result::is_ok));
    node.hide("quiet", delivery);
    node
}

#[scenario]
fn check_of_another_topic_is_in_the_first_scan() {
    let node = with_backlog(600, || Delivery::OnCommit { check_at: after(1_000) });
    pass(Duration::from_secs(2));
    assert!(node.due_checks().iter().any(|check| check.topic == "t"));
}

#[scenario]
fn delayed_message_of_another_topic_is_in_the_first_round() {
    let node = with_backlog(2_500, || Delivery::At(after(1_000)));
    assert_eq!(node.fetch(0, 10_000).len(), 1);
    let mut fetch = fetch_request(0, 0, 1, 0);
    fetch.partitions[0].topic = busy();
    let delivered = node.runtime.block_on(node.broker.partitions().fetch(fetch)).swap_remove(0).unwrap().high_watermark;
    assert!(delivered.0 < 2_000, "{delivered}");
}
