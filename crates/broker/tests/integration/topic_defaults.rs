//! Cluster defaults of topic configs.

use duolog_broker::BrokerError;
use duolog_broker::api::{Acks, ConfigChange, ConfigEdit, ProducePartition, TopicRef};
use duolog_simulator::scenario;
use duolog_types::TimestampMs;

use crate::common::{Node, TIMEOUT, batch_at};

fn set(node: &Node, key: &str, value: &str, validate_only: bool) -> Result<(), BrokerError> {
    let edit = ConfigEdit::Changes(vec![ConfigChange::Set(key.to_owned(), value.to_owned())]);
    node.runtime.block_on(node.broker.controller().alter_topic_defaults(edit, validate_only))
}

/// Whether a topic accepts a record of 2,000 bytes.
fn accepts(node: &Node, topic: &str) -> bool {
    let records = batch_at(TimestampMs(1), &[7; 2_000]);
    let request =
        ProducePartition { topic: TopicRef::Name(topic.to_owned()), partition: 0, records, is_pipelined: false };
    match node
        .runtime
        .block_on(node.broker.partitions().produce(vec![request], Acks::All { timeout: TIMEOUT }, Default::default()))
        .remove(0)
    {
        Ok(_) => true,
        Err(BrokerError::MessageTooLarge { .. }) => false,
        Err(error) => panic!("{error}"),
    }
}

#[scenario]
fn default_applies_at_once_to_topics_that_do_not_override_it() {
    let node = Node::with_topic(&[]);
    node.create_topic("other", &[]);
    node.create_topic("own", &[("max.message.bytes", "5000")]);
    set(&node, "message.max.bytes", "1000", true).unwrap();
    assert!(accepts(&node, "t"));
    set(&node, "message.max.bytes", "1000", false).unwrap();
    node.create_topic("new", &[]);
    assert_eq!(["t", "other", "own", "new"].map(|topic| accepts(&node, topic)), [false, false, true, false]);
    node.runtime
        .block_on(node.broker.controller().alter_topic_defaults(ConfigEdit::Replacement(Vec::new()), false))
        .unwrap();
    assert!(accepts(&node, "t") && accepts(&node, "new"));
}

#[scenario]
fn rejections_name_the_reason() {
    let node = Node::with_topic(&[("duolog.replication", "async")]);
    for (key, value, expected) in [
        ("min.insync.replicas", "2", "topic t: duolog.replication=async contradicts min.insync.replicas=2"),
        ("log.retention.ms", "soon", "invalid value"),
        ("retention.ms", "1", "the name of its cluster default is log.retention.ms"),
        ("num.partitions", "1", "unknown or read-only"),
    ] {
        for validate_only in [true, false] {
            let error = set(&node, key, value, validate_only).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
