//! Conversion of a record from either protocol to a message.

use duolog_broker::api::lite::LITE_TOPIC_HEADER;
use duolog_broker::api::messages::{DELIVER_AT_HEADER, MessageFields};
use duolog_broker::api::properties::{
    ENCODING_HEADER, KIND_HEADER, ORIGIN_TOPIC_HEADER, PRIORITY_HEADER, STORE_HOST_HEADER, store_time,
};
use duolog_record::Record;
use duolog_types::TopicPartition;

use crate::grpc::protocol::digest;
use crate::grpc::protocol::time::to_timestamp;
use crate::grpc::protocol::validator::Kind;
use crate::proto::{DeadLetterQueue, Encoding, Message, Resource, SystemProperties};

/// A record's location.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RecordLocation<'a> {
    /// The topic as the client names it.
    pub(crate) topic: &'a Resource,
    pub(crate) partition: TopicPartition,
    /// Whether every key is a message group.
    pub(crate) is_fifo: bool,
    /// Store host for records that have none.
    pub(crate) host: &'a str,
}

/// Converts a record to a message.
pub(crate) fn to_message(record: &Record, location: RecordLocation<'_>) -> Message {
    let (fields, parsed) = MessageFields::parse(record, location.partition, location.is_fifo);
    let kind = parsed.get(KIND_HEADER).and_then(Kind::from_str_name);
    let encoding = parsed.get(ENCODING_HEADER).and_then(Encoding::from_str_name);
    let body = record.value.clone().unwrap_or_default();
    let mut system = SystemProperties {
        tag: fields.tag,
        keys: fields.keys,
        message_id: fields.message_id,
        body_digest: Some(digest::of(&body)),
        born_timestamp: Some(to_timestamp(fields.born)),
        born_host: fields.born_host,
        store_timestamp: Some(to_timestamp(store_time(record))),
        store_host: parsed.text(STORE_HOST_HEADER).unwrap_or_else(|| location.host.to_owned()),
        delivery_timestamp: parsed.time(DELIVER_AT_HEADER).map(to_timestamp),
        queue_id: i32::try_from(location.partition.partition).unwrap_or(i32::MAX),
        queue_offset: Some(record.offset.0),
        message_group: fields.message_group,
        priority: parsed.text(PRIORITY_HEADER).and_then(|priority| priority.parse().ok()),
        lite_topic: parsed.text(LITE_TOPIC_HEADER),
        trace_context: fields.trace_context,
        ..SystemProperties::default()
    };
    system.set_body_encoding(encoding.unwrap_or(Encoding::Identity));
    system.set_message_type(kind.unwrap_or(match (&system.message_group, &system.delivery_timestamp) {
        (Some(_), _) => Kind::Fifo,
        (None, Some(_)) => Kind::Delay,
        (None, None) if system.lite_topic.is_some() => Kind::Lite,
        (None, None) => Kind::Normal,
    }));
    let letter = |topic| DeadLetterQueue { topic, message_id: system.message_id.clone() };
    system.dead_letter_queue = parsed.text(ORIGIN_TOPIC_HEADER).map(letter);
    Message {
        topic: Some(location.topic.clone()),
        user_properties: fields.properties,
        system_properties: Some(system),
        body,
    }
}
