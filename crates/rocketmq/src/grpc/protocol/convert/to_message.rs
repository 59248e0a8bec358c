//! Conversion of a record from either protocol to a message.
//!
//! A Kafka record gets a stable message id derived from its topic, partition and offset. Its headers become user
//! properties, and the last duplicate wins. A non-UTF-8 value is base64-encoded under the name plus `.base64`; a header
//! with a non-UTF-8 name is dropped. The key becomes the message group in FIFO topics and the message key elsewhere.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use duolog_broker::api::lite::LITE_TOPIC_HEADER;
use duolog_broker::api::messages::{BORN_TIME_HEADER, DELIVER_AT_HEADER, KEYS_HEADER, MESSAGE_ID_HEADER, TAG_HEADER};
use duolog_broker::api::properties::{
    BORN_HOST_HEADER, ENCODING_HEADER, KIND_HEADER, ORIGIN_TOPIC_HEADER, PRIORITY_HEADER, SHARDING_KEY,
    STORE_HOST_HEADER, TRACE_CONTEXT, TRACE_HEADER, TRANSACTION_ID, derived_id, message_group, property_of, store_time,
};
use duolog_record::Record;
use duolog_types::{TimestampMs, TopicPartition};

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
    let parsed = Headers::of(record);
    let group = message_group(record, location.is_fifo);
    let keys = match (parsed.text(KEYS_HEADER), &record.key) {
        (Some(keys), _) => keys.split(' ').filter(|key| !key.is_empty()).map(str::to_owned).collect(),
        (None, Some(key)) if group.is_none() => text_of(key).into_iter().collect(),
        (None, _) => Vec::new(),
    };
    let kind = parsed.text(KIND_HEADER).and_then(|name| Kind::from_str_name(&name));
    let encoding = parsed.text(ENCODING_HEADER).and_then(|name| Encoding::from_str_name(&name));
    let body = record.value.clone().unwrap_or_default();
    let mut system = SystemProperties {
        tag: parsed.text(TAG_HEADER),
        keys,
        message_id: parsed.text(MESSAGE_ID_HEADER).unwrap_or_else(|| derived_id(location.partition, record.offset)),
        body_digest: Some(digest::of(&body)),
        born_timestamp: Some(to_timestamp(parsed.time(BORN_TIME_HEADER).unwrap_or(record.timestamp))),
        born_host: parsed.text(BORN_HOST_HEADER).unwrap_or_default(),
        store_timestamp: Some(to_timestamp(store_time(record))),
        store_host: parsed.text(STORE_HOST_HEADER).unwrap_or_else(|| location.host.to_owned()),
        delivery_timestamp: parsed.time(DELIVER_AT_HEADER).map(to_timestamp),
        queue_id: i32::try_from(location.partition.partition).unwrap_or(i32::MAX),
        queue_offset: Some(record.offset.0),
        message_group: group.map(|group| text_of(group).unwrap_or_else(|| STANDARD.encode(group))),
        priority: parsed.text(PRIORITY_HEADER).and_then(|priority| priority.parse().ok()),
        lite_topic: parsed.text(LITE_TOPIC_HEADER),
        trace_context: parsed.text(TRACE_HEADER),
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
    let mut user_properties = parsed.properties;
    user_properties.extend(added_properties(&system));
    Message { topic: Some(location.topic.clone()), user_properties, system_properties: Some(system), body }
}

/// System properties that RocketMQ 5.5.0 shows among the user properties as well.
fn added_properties(system: &SystemProperties) -> impl Iterator<Item = (String, String)> {
    let transaction_id = (system.message_type() == Kind::Transaction).then(|| system.message_id.clone());
    let added = [
        (SHARDING_KEY, system.message_group.clone()),
        (TRACE_CONTEXT, system.trace_context.clone()),
        (TRANSACTION_ID, transaction_id),
    ];
    added.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
}

/// A record's headers, split into reserved headers and user properties.
struct Headers<'a> {
    /// Reserved headers, in the record's order.
    own: Vec<(&'a str, &'a Bytes)>,
    properties: HashMap<String, String>,
}

impl<'a> Headers<'a> {
    fn of(record: &'a Record) -> Self {
        static EMPTY: Bytes = Bytes::new();
        let mut parsed = Self { own: Vec::with_capacity(record.headers.len()), properties: HashMap::new() };
        for header in &record.headers {
            let Ok(name) = std::str::from_utf8(&header.key) else { continue };
            let value = header.value.as_ref().unwrap_or(&EMPTY);
            let Some(name) = property_of(name) else {
                parsed.own.push((name, value));
                continue;
            };
            match text_of(value) {
                Some(text) => parsed.properties.insert(name.to_owned(), text),
                None => parsed.properties.insert(format!("{name}.base64"), STANDARD.encode(value)),
            };
        }
        parsed
    }

    fn text(&self, name: &str) -> Option<String> {
        let (_, value) = self.own.iter().rfind(|(known, _)| *known == name)?;
        text_of(value).filter(|text| !text.is_empty())
    }

    fn time(&self, name: &str) -> Option<TimestampMs> {
        self.text(name)?.parse().ok().map(TimestampMs)
    }
}

fn text_of(bytes: &[u8]) -> Option<String> {
    std::str::from_utf8(bytes).ok().map(str::to_owned)
}
