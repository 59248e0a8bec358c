//! Conversion between values and messages. Every field derives from the value, so any change is detected.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use duolog_checker::history::Value;
use duolog_checker::history::messages::{Kind, id, tag};
use duolog_rocketmq::proto::{Digest, DigestType, Encoding, Message, MessageType, Resource, SystemProperties};
use duolog_types::fnv1a;
use prost_types::Timestamp;

/// The user property that every message has.
const PROPERTY: &str = "sequence";

/// The message for a value, without type-specific properties.
pub fn message(topic: &str, value: Value) -> Message {
    let (sequence, tag) = (sequence(value), tag(value));
    let system = SystemProperties {
        tag: Some(tag),
        keys: vec![key(value)],
        message_id: id(value),
        body_encoding: Encoding::Identity.into(),
        message_type: MessageType::Normal.into(),
        born_timestamp: Some(timestamp(SystemTime::now())),
        ..SystemProperties::default()
    };
    Message {
        topic: Some(resource(topic)),
        user_properties: [(PROPERTY.to_string(), sequence.to_string())].into(),
        system_properties: Some(system),
        body: value.payload().into(),
    }
}

/// The properties string of a value's message in the remoting protocol.
pub fn properties(value: Value) -> String {
    let properties =
        [("UNIQ_KEY", id(value)), ("TAGS", tag(value)), ("KEYS", key(value)), (PROPERTY, sequence(value).to_string())];
    properties.map(|(name, text)| format!("{name}\u{1}{text}\u{2}")).concat()
}

/// Gives the message a wrong body digest, which the broker must reject.
pub fn spoil(mut message: Message) -> Message {
    let digest = Digest { r#type: DigestType::Sha1.into(), checksum: "0".repeat(40) };
    message.system_properties.get_or_insert_default().body_digest = Some(digest);
    message
}

/// The value of a delivered message. An altered message is foreign.
pub fn value(message: &Message) -> Value {
    let value = Value::of_payload(&message.body);
    let Value::Sent { .. } = value else { return value };
    let system = message.system_properties.clone().unwrap_or_default();
    let is_intact = system.message_id == id(value)
        && system.tag == Some(tag(value))
        && system.keys == [key(value)]
        && message.user_properties.get(PROPERTY) == Some(&sequence(value).to_string());
    if is_intact { value } else { foreign(&message.body) }
}

/// The value of a record that Kafka read, or of a pulled message. `header` gives the bytes of a header or a property.
pub fn value_of_record<'a>(payload: &[u8], header: impl Fn(&str) -> Option<&'a [u8]>) -> Value {
    let value = Value::of_payload(payload);
    let Value::Sent { .. } = value else { return value };
    let is_intact = header("UNIQ_KEY") == Some(id(value).as_bytes())
        && header("TAGS") == Some(tag(value).as_bytes())
        && header(PROPERTY) == Some(sequence(value).to_string().as_bytes());
    if is_intact { value } else { foreign(payload) }
}

pub fn kind_of(kind: Kind) -> MessageType {
    match kind {
        Kind::Normal | Kind::Letters | Kind::Filtered | Kind::Remoting => MessageType::Normal,
        Kind::Fifo => MessageType::Fifo,
        Kind::Delay => MessageType::Delay,
        Kind::Transaction => MessageType::Transaction,
    }
}

pub fn resource(name: &str) -> Resource {
    Resource { resource_namespace: String::new(), name: name.to_string() }
}

pub fn timestamp(time: SystemTime) -> Timestamp {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp { seconds: since.as_secs() as i64, nanos: since.subsec_nanos() as i32 }
}

pub fn duration(duration: Duration) -> prost_types::Duration {
    prost_types::Duration { seconds: duration.as_secs() as i64, nanos: duration.subsec_nanos() as i32 }
}

fn key(value: Value) -> String {
    format!("key-{}", sequence(value))
}

fn sequence(value: Value) -> u64 {
    match value {
        Value::Sent { sequence, .. } => sequence,
        Value::Foreign { .. } => 0,
    }
}

/// The value of an altered message.
fn foreign(body: &[u8]) -> Value {
    Value::Foreign { digest: fnv1a(body) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_round_trips_and_detects_corruption() {
        let sent = Value::Sent { producer: 20_001, sequence: 17 };
        let good = message("t", sent);
        assert_eq!(value(&good), sent);
        let change = |change: fn(&mut SystemProperties)| {
            let mut message = good.clone();
            change(message.system_properties.as_mut().expect("a message of ours"));
            message
        };
        for bad in [
            change(|system| system.message_id.push('0')),
            change(|system| system.tag = None),
            change(|system| system.keys.clear()),
            Message { user_properties: Default::default(), ..good.clone() },
            Message { body: good.body.slice(1..), ..good.clone() },
        ] {
            assert!(matches!(value(&bad), Value::Foreign { .. }), "{bad:?}");
        }
    }
}
