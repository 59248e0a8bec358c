//! The checks of RocketMQ's classic producer. A consumer gets only messages that pass them, whoever wrote the record.
//!
//! They are those of `Validators.checkMessage` and `Message.putUserProperty`. The encoding enforces the lengths.

use crate::common::message::is_system_property;
use crate::remoting::protocol::message::property;
use crate::remoting::protocol::send_header::PLAIN_BODY_BYTES_MAX;

/// The body of a message whose value no producer could have sent.
pub(super) const PLACEHOLDER: &[u8] = b" ";
/// The values of [`property::BODY`].
pub(super) const NULL: &str = "null";
pub(super) const EMPTY: &str = "empty";
pub(super) const OVERSIZED: &str = "oversized";

/// The system properties in which a producer can send any text: by a setter, in a request, or by passing a message on.
const FREE_TEXT: [&str; 10] = [
    "BUYER_ID",
    "INSTANCE_ID",
    "CORRELATION_ID",
    "TTL",
    "TRACE_ON",
    "ORIGIN_GROUP",
    "DLQ_ORIGIN_MESSAGE_ID",
    property::REPLY_TO_CLIENT,
    property::RETRY_TOPIC,
    property::ORIGIN_MESSAGE_ID,
];

/// The value of [`property::BODY`], if a record's value needs the placeholder.
pub(super) fn placeholder_reason(value: Option<&[u8]>) -> Option<&'static str> {
    match value {
        None => Some(NULL),
        Some([]) => Some(EMPTY),
        Some(value) => (value.len() > PLAIN_BODY_BYTES_MAX).then_some(OVERSIZED),
    }
}

/// The record's value for a body. A message that a consumer passes on gets its original value back.
pub(super) fn value_of<'a>(body: &'a [u8], reason: Option<&str>) -> Option<&'a [u8]> {
    match (body, reason) {
        (PLACEHOLDER, Some(NULL)) => None,
        (PLACEHOLDER, Some(EMPTY)) => Some(&[]),
        _ => Some(body),
    }
}

/// Whether a header must not become the property of the same name.
pub(super) fn is_reserved(name: &str) -> bool {
    is_system_property(name) && !FREE_TEXT.contains(&name)
}

/// Whether Java's `trim` leaves nothing.
pub(super) fn is_blank(text: &[u8]) -> bool {
    text.iter().all(|byte| *byte <= b' ')
}
