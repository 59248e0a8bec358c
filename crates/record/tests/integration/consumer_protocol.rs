//! The ConsumerProtocol codec, against the bytes of a real client and against kafka-protocol's generated encoders.
//!
//! The captures are what DescribeGroups returned for a consumer in rack "east" of the topics "a" and "bc", with two
//! partitions each.

use std::collections::{BTreeMap, BTreeSet};

use duolog_record::consumer_protocol::{
    Subscription, decode_assignment, decode_subscription, decode_topics, encode_assignment, encode_subscription,
};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName};
use kafka_protocol::protocol::Encodable;
use proptest::prelude::*;

/// Version 3 with the cooperative-sticky assignor. The member owned "a" when it added "bc".
const SUBSCRIPTION: &[u8] = include_bytes!("golden/librdkafka-2.16.0-subscription.bin");
/// From the range assignor.
const ASSIGNMENT: &[u8] = include_bytes!("golden/librdkafka-2.16.0-assignment.bin");

#[test]
fn captured_subscription_is_decoded_unless_truncated() {
    let (mut owned, topics) = (Vec::new(), BTreeSet::from(["a", "bc"].map(str::to_owned)));
    assert_eq!(decode_topics(SUBSCRIPTION).as_ref(), Some(&topics));
    let subscription = decode_subscription(SUBSCRIPTION, |topic, partition| owned.push(format!("{topic}-{partition}")));
    assert_eq!(subscription, Some(Subscription { topics, rack: Some("east".into()) }));
    assert_eq!(owned, ["a-0", "a-1"]);
    for end in 0..SUBSCRIPTION.len() {
        assert_eq!(decode_subscription(&SUBSCRIPTION[..end], |_, _| {}), None, "{end} bytes");
    }
}

#[test]
fn captured_assignment_is_decoded_unless_truncated() {
    let mut assigned = Vec::new();
    let user_data = decode_assignment(ASSIGNMENT, |topic, partition| assigned.push(format!("{topic}-{partition}")));
    assert!(user_data.unwrap().is_empty());
    assert_eq!(assigned, ["a-0", "a-1", "bc-0", "bc-1"]);
    assert!(decode_assignment(&[], |_, _| panic!("a new member has no partitions")).is_some());
    for end in 1..ASSIGNMENT.len() {
        assert_eq!(decode_assignment(&ASSIGNMENT[..end], |_, _| {}), None, "{end} bytes");
    }
}

#[test]
fn encoders_match_the_generated_ones() {
    fn version_0(message: impl Encodable) -> Vec<u8> {
        let mut bytes = vec![0, 0];
        message.encode(&mut bytes, 0).unwrap();
        bytes
    }
    let subscription = ConsumerProtocolSubscription::default().with_topics(vec!["a".into(), "bc".into()]);
    assert_eq!(encode_subscription(&["a", "bc"]), version_0(subscription));
    let topics = [("a", vec![0, 2]), ("b", vec![])].map(|(name, partitions)| {
        TopicPartition::default().with_topic(TopicName(name.into())).with_partitions(partitions)
    });
    let assignment = ConsumerProtocolAssignment::default().with_assigned_partitions(topics.into());
    assert_eq!(encode_assignment(&BTreeMap::from([("a", vec![0, 2]), ("b", vec![])])), version_0(assignment));
}

#[test]
fn parses_topics_and_returns_none_if_malformed() {
    let bytes = b"\0\x03\0\0\0\x02\0\x01a\0\x02bc and more";
    assert_eq!(decode_topics(bytes), Some(["a", "bc"].map(str::to_owned).into()));
    assert_eq!(decode_topics(b"\0\0\0\0\0\0"), Some(BTreeSet::new()));
    for end in 0..13 {
        assert_eq!(decode_topics(&bytes[..end]), None, "{end} bytes");
    }
    assert_eq!(decode_topics(b"\0\0\x7f\xff\xff\xff\0\x01a"), None);
}

#[test]
fn negative_version_is_ignored_only_for_the_topics() {
    let bytes = b"\xff\xff\0\0\0\0\xff\xff\xff\xff";
    assert_eq!(decode_topics(bytes), Some(BTreeSet::new()));
    assert_eq!(decode_subscription(bytes, |_, _| {}), None);
    assert_eq!(decode_assignment(bytes, |_, _| {}), None);
}

#[test]
fn null_topic_or_array_is_malformed() {
    for bytes in [&b"\0\0\0\0\0\x01\xff\xff\0\0\0\0\0\0\0\0"[..], b"\0\0\xff\xff\xff\xff\0\0\0\0"] {
        assert_eq!(decode_topics(bytes), None);
        assert_eq!(decode_subscription(bytes, |_, _| {}), None);
        assert_eq!(decode_assignment(bytes, |_, _| {}), None);
    }
}

proptest! {
    #[test]
    fn garbage_never_causes_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
        decode_subscription(&bytes, |_, _| {});
        decode_assignment(&bytes, |_, _| {});
    }
}
