//! Validation of sent messages, with the protocol's error codes.

use duolog_broker::api::lite::LIGHT_QUEUES_HEADER;
use duolog_types::MessageType;

use crate::common::lite;
use crate::common::message::{BODY_BYTES_MAX, is_system_property};
use crate::grpc::protocol::digest;
use crate::grpc::protocol::error_codes::RequestError;
use crate::proto::{self, Code, Message, SystemProperties};

/// Maximum total size of a message's user property names and values.
const PROPERTIES_BYTES_MAX: usize = 16 << 10;
const PROPERTIES_MAX: usize = 128;
const MESSAGE_ID_BYTES_MAX: usize = 255;
const MESSAGE_GROUP_BYTES_MAX: usize = 64;

/// The protocol's message type.
pub(crate) type Kind = proto::MessageType;

/// Message types that a topic accepts.
pub(crate) fn accepted(topic: MessageType) -> &'static [Kind] {
    match topic {
        MessageType::Normal => &[Kind::Normal],
        MessageType::Fifo => &[Kind::Fifo],
        MessageType::Delay => &[Kind::Delay],
        MessageType::Transaction => &[Kind::Transaction],
        MessageType::Priority => &[Kind::Priority],
        MessageType::Lite => &[Kind::Lite],
        MessageType::Mixed => &[Kind::Normal, Kind::Fifo, Kind::Delay, Kind::Transaction],
    }
}

/// Validates a normalized message against the topic type and returns its kind.
pub(crate) fn message(message: &Message, topic: MessageType) -> Result<Kind, RequestError> {
    let system = message.system_properties.as_ref();
    let system = system.ok_or_else(|| RequestError::new(Code::BadRequest, "the message has no system properties"))?;
    body(message, system)?;
    names(system)?;
    properties(message)?;
    kind(system, topic)
}

fn body(message: &Message, system: &SystemProperties) -> Result<(), RequestError> {
    let found = message.body.len();
    if found == 0 {
        return Err(RequestError::new(Code::MessageBodyEmpty, "the message has no body"));
    }
    if found > BODY_BYTES_MAX {
        let reason = format!("the body has {found} bytes: expected at most {BODY_BYTES_MAX}");
        return Err(RequestError::new(Code::MessageBodyTooLarge, reason));
    }
    digest::check(&message.body, system.body_digest.as_ref())
}

fn names(system: &SystemProperties) -> Result<(), RequestError> {
    let id = &system.message_id;
    if is_blank(id) || id.len() > MESSAGE_ID_BYTES_MAX {
        return Err(RequestError::new(
            Code::IllegalMessageId,
            format!("message id {id:?}: expected 1 to {MESSAGE_ID_BYTES_MAX} bytes"),
        ));
    }
    if let Some(tag) = system.tag.as_ref().filter(|tag| is_blank(tag) || tag.contains('|')) {
        let reason = format!("tag {tag:?}: expected a word without '|' and without control characters");
        return Err(RequestError::new(Code::IllegalMessageTag, reason));
    }
    if let Some(key) = system.keys.iter().find(|key| is_blank(key)) {
        let reason = format!("key {key:?}: expected a word without control characters");
        return Err(RequestError::new(Code::IllegalMessageKey, reason));
    }
    let group = system.message_group.as_ref();
    if let Some(group) = group.filter(|group| is_blank(group) || group.len() > MESSAGE_GROUP_BYTES_MAX) {
        let reason = format!("message group {group:?}: expected 1 to {MESSAGE_GROUP_BYTES_MAX} bytes");
        return Err(RequestError::new(Code::IllegalMessageGroup, reason));
    }
    system.lite_topic.as_deref().map_or(Ok(()), lite_topic)
}

/// Validates the name of a lite topic.
pub(crate) fn lite_topic(name: &str) -> Result<(), RequestError> {
    lite::check_name(name).map_err(|why| RequestError::new(Code::IllegalLiteTopic, why))
}

fn properties(message: &Message) -> Result<(), RequestError> {
    let properties = &message.user_properties;
    let bytes: usize = properties.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > PROPERTIES_BYTES_MAX || properties.len() > PROPERTIES_MAX {
        let reason = format!(
            "the message has {} properties of {bytes} bytes: expected at most {PROPERTIES_MAX} of {PROPERTIES_BYTES_MAX} bytes",
            properties.len()
        );
        return Err(RequestError::new(Code::MessagePropertiesTooLarge, reason));
    }
    let illegal = |reason| Err(RequestError::new(Code::IllegalMessagePropertyKey, reason));
    if let Some(name) =
        properties.keys().find(|name| name.chars().any(char::is_control) || is_system_property(name.as_str()))
    {
        return illegal(format!(
            "property {name:?}: the name has control characters or is reserved: choose another one"
        ));
    }
    // RocketMQ has no separate code for values.
    if let Some((name, _)) = properties.iter().find(|(_, value)| value.chars().any(char::is_control)) {
        return illegal(format!("property {name:?}: its value has control characters"));
    }
    properties.get(LIGHT_QUEUES_HEADER).map_or(Ok(()), |list| lite::check_dispatch(list).or_else(illegal))
}

/// As in RocketMQ, the properties determine the type. The declared type matters only if it is TRANSACTION.
fn kind(system: &SystemProperties, topic: MessageType) -> Result<Kind, RequestError> {
    let conflict = |what: String| RequestError::new(Code::MessagePropertyConflictWithType, what);
    let kind = match (system.message_type() == Kind::Transaction, system.delivery_timestamp.is_some()) {
        (true, true) => return Err(conflict("a transactional message cannot have a delivery timestamp".to_owned())),
        (true, false) => Kind::Transaction,
        (false, true) => Kind::Delay,
        _ if system.message_group.is_some() => Kind::Fifo,
        _ if system.priority.is_some() => Kind::Priority,
        _ if system.lite_topic.is_some() => Kind::Lite,
        _ => Kind::Normal,
    };
    if let Some(priority) = system.priority.filter(|priority| *priority < 0) {
        return Err(RequestError::new(Code::BadRequest, format!("priority {priority}: expected 0 or greater")));
    }
    if accepted(topic).contains(&kind) {
        return Ok(kind);
    }
    let names: Vec<&str> = accepted(topic).iter().map(Kind::as_str_name).collect();
    Err(conflict(format!("message type {} is not allowed: the topic accepts {}", kind.as_str_name(), names.join(", "))))
}

fn is_blank(text: &str) -> bool {
    text.trim().is_empty() || text.chars().any(char::is_control)
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;

    use super::*;

    fn good() -> Message {
        Message {
            system_properties: Some(SystemProperties { message_id: "01A".to_owned(), ..SystemProperties::default() }),
            body: "body".into(),
            ..Message::default()
        }
    }

    fn with(change: impl FnOnce(&mut Message, &mut SystemProperties)) -> Message {
        let mut message = good();
        let mut system = message.system_properties.take().unwrap();
        change(&mut message, &mut system);
        message.system_properties = Some(system);
        message
    }

    #[test]
    fn each_violation_has_its_error_code() {
        for (bad, code) in [
            (Message { system_properties: None, ..good() }, Code::BadRequest),
            (with(|m, _| m.body.clear()), Code::MessageBodyEmpty),
            (with(|m, _| m.body = vec![0; BODY_BYTES_MAX + 1].into()), Code::MessageBodyTooLarge),
            (with(|_, s| s.message_id.clear()), Code::IllegalMessageId),
            (with(|_, s| s.tag = Some("a|b".to_owned())), Code::IllegalMessageTag),
            (with(|_, s| s.keys.push(" ".to_owned())), Code::IllegalMessageKey),
            (with(|_, s| s.message_group = Some("g".repeat(65))), Code::IllegalMessageGroup),
            (with(|_, s| s.lite_topic = Some("a.b".to_owned())), Code::IllegalLiteTopic),
            (with(|m, _| m.user_properties = [("TAGS".into(), "x".into())].into()), Code::IllegalMessagePropertyKey),
            (with(|m, _| m.user_properties = [("DELAY".into(), "3".into())].into()), Code::IllegalMessagePropertyKey),
            (with(|m, _| m.user_properties = [("a".into(), "x\ty".into())].into()), Code::IllegalMessagePropertyKey),
            (
                with(|m, _| m.user_properties = [("a".into(), "x".repeat(17_000))].into()),
                Code::MessagePropertiesTooLarge,
            ),
        ] {
            assert_eq!(message(&bad, MessageType::Normal).unwrap_err().code(), code);
        }
    }

    #[test]
    fn message_type_must_match_properties_and_topic() {
        let at = Some(Timestamp { seconds: 1, nanos: 0 });
        let fifo = |kind: Kind| {
            with(|_, s| {
                s.message_group = Some("g".to_owned());
                s.set_message_type(kind);
            })
        };
        let delay = with(|_, s| s.delivery_timestamp = at);
        let half = with(|_, s| s.set_message_type(Kind::Transaction));
        assert_eq!(message(&good(), MessageType::Normal).unwrap(), Kind::Normal);
        assert_eq!(message(&fifo(Kind::Unspecified), MessageType::Fifo).unwrap(), Kind::Fifo);
        assert_eq!(message(&delay, MessageType::Delay).unwrap(), Kind::Delay);
        assert_eq!(message(&half, MessageType::Transaction).unwrap(), Kind::Transaction);
        assert_eq!(message(&fifo(Kind::Fifo), MessageType::Mixed).unwrap(), Kind::Fifo);
        // RocketMQ 5.5.0 accepts these, with these types.
        let delayed_in_group = with(|_, s| (s.message_group, s.delivery_timestamp) = (Some("g".to_owned()), at));
        for (lenient, kind) in [
            (fifo(Kind::Normal), Kind::Fifo),
            (fifo(Kind::Transaction), Kind::Transaction),
            (with(|_, s| s.set_message_type(Kind::Fifo)), Kind::Normal),
            (delayed_in_group, Kind::Delay),
        ] {
            assert_eq!(message(&lenient, MessageType::Mixed).unwrap(), kind);
        }
        let urgent = |kind: Kind, priority| {
            with(|_, s| {
                s.priority = Some(priority);
                s.set_message_type(kind);
            })
        };
        for kind in [Kind::Unspecified, Kind::Priority] {
            assert_eq!(message(&urgent(kind, 0), MessageType::Priority).unwrap(), Kind::Priority);
        }
        let negative = message(&urgent(Kind::Priority, -1), MessageType::Priority).unwrap_err();
        assert_eq!(negative.code(), Code::BadRequest);
        for (bad, topic) in [
            (fifo(Kind::Fifo), MessageType::Normal),
            (with(|_, s| (s.message_type, s.delivery_timestamp) = (Kind::Transaction.into(), at)), MessageType::Mixed),
            (good(), MessageType::Fifo),
            (delay, MessageType::Normal),
            (half, MessageType::Normal),
            (with(|_, s| s.lite_topic = Some("l".to_owned())), MessageType::Mixed),
            (with(|_, s| s.set_message_type(Kind::Fifo)), MessageType::Fifo),
            (good(), MessageType::Priority),
            (good(), MessageType::Lite),
            (with(|_, s| (s.lite_topic, s.delivery_timestamp) = (Some("l".to_owned()), at)), MessageType::Lite),
            (with(|_, s| s.set_message_type(Kind::Priority)), MessageType::Priority),
            (urgent(Kind::Normal, 1), MessageType::Normal),
            (urgent(Kind::Priority, 1), MessageType::Normal),
            (urgent(Kind::Priority, 1), MessageType::Mixed),
        ] {
            let code = message(&bad, topic).unwrap_err().code();
            assert_eq!(code, Code::MessagePropertyConflictWithType, "{topic:?}");
        }
    }
}
