//! The fields of a record from any protocol, as gRPC consumers and operators see them.
//!
//! A Kafka record gets a stable message id derived from its topic, partition and offset. Its headers become user
//! properties, and the last duplicate wins. A non-UTF-8 value is base64-encoded under the name plus `.base64`; a header
//! with a non-UTF-8 name is dropped. The key becomes the message group in FIFO topics and the message key elsewhere.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use duolog_record::{KEYS_HEADER, MESSAGE_ID_HEADER, Record, TAG_HEADER};
use duolog_types::{TimestampMs, TopicPartition};

use super::BORN_TIME_HEADER;
use super::properties::{
    BORN_HOST_HEADER, KIND_HEADER, SHARDING_KEY, TRACE_CONTEXT, TRACE_HEADER, TRANSACTION_ID, derived_id,
    message_group, property_of,
};

/// A message's RocketMQ attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MessageFields {
    /// Its id.
    pub message_id: String,
    /// Its tag.
    pub tag: Option<String>,
    /// Its keys.
    pub keys: Vec<String>,
    /// Its message group.
    pub message_group: Option<String>,
    /// Creation time at the producer.
    pub born: TimestampMs,
    /// The producer's self-reported host.
    pub born_host: String,
    /// The producer's trace context.
    pub trace_context: Option<String>,
    /// User properties.
    pub properties: HashMap<String, String>,
}

impl MessageFields {
    /// Reads the headers once. With `is_fifo`, every key is a message group.
    #[must_use]
    pub fn parse(record: &Record, partition: TopicPartition, is_fifo: bool) -> (Self, ReservedHeaders<'_>) {
        let (reserved, properties) = split_headers(record);
        let group = message_group(record, is_fifo);
        let mut fields = Self {
            message_id: reserved.text(MESSAGE_ID_HEADER).unwrap_or_else(|| derived_id(partition, record.offset)),
            tag: reserved.text(TAG_HEADER),
            keys: match (reserved.get(KEYS_HEADER), &record.key) {
                (Some(keys), _) => keys.split(' ').filter(|key| !key.is_empty()).map(str::to_owned).collect(),
                (None, Some(key)) if group.is_none() => text_of(key).into_iter().collect(),
                (None, _) => Vec::new(),
            },
            message_group: group.map(|group| text_of(group).unwrap_or_else(|| STANDARD.encode(group))),
            born: reserved.time(BORN_TIME_HEADER).unwrap_or(record.timestamp),
            born_host: reserved.text(BORN_HOST_HEADER).unwrap_or_default(),
            trace_context: reserved.text(TRACE_HEADER),
            properties,
        };
        // RocketMQ 5.5.0 shows these among the user properties as well.
        let added = [
            (SHARDING_KEY, fields.message_group.clone()),
            (TRACE_CONTEXT, fields.trace_context.clone()),
            (TRANSACTION_ID, (reserved.get(KIND_HEADER) == Some("TRANSACTION")).then(|| fields.message_id.clone())),
        ];
        fields.properties.extend(added.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
        (fields, reserved)
    }
}

/// The headers of a record that are not user properties, in order.
pub struct ReservedHeaders<'a>(Vec<(&'a str, &'a [u8])>);

impl ReservedHeaders<'_> {
    /// The last header of a name, unless it is empty or not UTF-8.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().rfind(|(known, _)| *known == name)?;
        std::str::from_utf8(value).ok().filter(|text| !text.is_empty())
    }

    /// A copy of [`Self::get`].
    #[must_use]
    pub fn text(&self, name: &str) -> Option<String> {
        self.get(name).map(str::to_owned)
    }

    /// [`Self::get`] as a time.
    #[must_use]
    pub fn time(&self, name: &str) -> Option<TimestampMs> {
        self.get(name)?.parse().ok().map(TimestampMs)
    }
}

fn split_headers(record: &Record) -> (ReservedHeaders<'_>, HashMap<String, String>) {
    let mut reserved = Vec::with_capacity(record.headers.len());
    let mut properties = HashMap::new();
    for header in &record.headers {
        let Ok(name) = std::str::from_utf8(&header.key) else { continue };
        let value = header.value.as_deref().unwrap_or_default();
        let Some(name) = property_of(name) else {
            reserved.push((name, value));
            continue;
        };
        match text_of(value) {
            Some(text) => properties.insert(name.to_owned(), text),
            None => properties.insert(format!("{name}.base64"), STANDARD.encode(value)),
        };
    }
    (ReservedHeaders(reserved), properties)
}

fn text_of(bytes: &[u8]) -> Option<String> {
    std::str::from_utf8(bytes).ok().map(str::to_owned)
}
