//! Dead letters: retention restarts, headers describe the origin, and size limits do not apply.

use duolog_broker::api::TopicRef;
use duolog_broker::api::messages::{BORN_TIME_HEADER, DELIVER_AT_HEADER, DeliveredMessage};
use duolog_simulator::scenario;
use duolog_types::TimestampMs;

use crate::common::Node;
use crate::deferred::node::now;
use crate::pop::node::{HOUR_MS, consumer};

/// Dead-letters the topic's only message and returns the dead letter.
fn move_to_dead_letters(node: &Node) -> DeliveredMessage {
    let out = node.receive(1, HOUR_MS);
    node.runtime.block_on(node.broker.pop().dead_letter(consumer(), out[0].receipt)).unwrap();
    let mut letters = node.receive_with(|request| request.topic = TopicRef::Name("%DLQ%g".to_owned())).unwrap();
    assert_eq!(letters.len(), 1);
    letters.remove(0)
}

/// The message is older than the dead-letter topic's seven days of retention.
#[scenario]
fn dead_letter_has_new_timestamp_and_keeps_born_time() {
    for (headers, born) in [(&[][..], "1"), (&[(BORN_TIME_HEADER, "5")], "5")] {
        let node = Node::with_topic(&[]);
        node.send_at(TimestampMs(1), "old", None, headers);
        let before = now().0;
        let letter = move_to_dead_letters(&node).record;
        assert!(letter.timestamp.0 >= before, "{:?} is before {before}", letter.timestamp);
        let told = letter.headers.iter().filter(|header| header.key == BORN_TIME_HEADER.as_bytes());
        let told: Vec<&[u8]> = told.map(|header| header.value.as_deref().unwrap()).collect();
        assert_eq!(told, [born.as_bytes()]);
    }
}

/// The message exceeds the default limit of 1 MiB and has a malformed delivery time; the dead-letter topic accepts
/// delayed messages.
#[scenario]
fn dead_letter_bypasses_produce_validation() {
    let large = "x".repeat(1_500_000);
    for (letters, value, headers) in [
        (&[][..], large.as_str(), &[][..]),
        (&[("message.type", "MIXED")], "a", &[(DELIVER_AT_HEADER, "tomorrow")]),
        (&[("message.timestamp.after.max.ms", "0"), ("message.timestamp.before.max.ms", "0")], "a", &[]),
    ] {
        let node = Node::with_topic(&[("max.message.bytes", "2097152")]);
        node.create_topic("%DLQ%g", letters);
        node.send(value, None, headers);
        assert_eq!(move_to_dead_letters(&node).record.value.as_deref(), Some(value.as_bytes()), "{letters:?}");
        assert!(node.receive(1, HOUR_MS).is_empty(), "it is settled");
    }
}
