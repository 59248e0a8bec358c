//! Constructors for kafka-protocol's name types.

use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::{TestNode, topic_ref};

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn name(name: &str) -> TopicName {
    TopicName(text(name))
}

pub fn group(id: &str) -> GroupId {
    GroupId(text(id))
}

/// The id of a topic, or an unused id if the node does not know the topic.
pub fn uuid(node: &TestNode, topic: &str) -> Uuid {
    Uuid::from_bytes(node.metadata().topic_head(&topic_ref(topic)).map_or([1; 16], |head| head.id.0))
}
