//! Conversion of a message to a single-record batch.

use std::borrow::Cow;

use bytes::Bytes;
use duolog_broker::api::lite::LITE_TOPIC_HEADER;
use duolog_broker::api::messages::{
    BORN_TIME_HEADER, DELIVER_AT_HEADER, FIFO_HEADER, KEYS_HEADER, MESSAGE_ID_HEADER, STORE_TIME_HEADER, TAG_HEADER,
};
use duolog_broker::api::properties::{
    BORN_HOST_HEADER, ENCODING_HEADER, KIND_HEADER, PRIORITY_HEADER, STORE_HOST_HEADER, TRACE_HEADER, header_of,
};
use duolog_record::BatchBuilder;
use duolog_types::TimestampMs;

use crate::common::sending::record_timestamp;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::protocol::time::from_timestamp;
use crate::grpc::protocol::validator::Kind;
use crate::proto::{Code, Encoding, Message, SystemProperties};

/// Enough for the reserved headers of most messages and a few properties.
const HEADERS_EXPECTED: usize = 12;

/// A header's name and value.
type Header<'a> = (Cow<'a, str>, Cow<'a, str>);

/// The host and time at which a message was accepted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stamp<'a> {
    pub(crate) host: &'a str,
    pub(crate) now: TimestampMs,
    /// Whether the leader's clock will be the record's timestamp.
    pub(crate) is_log_append_time: bool,
}

/// Builds the batch of a validated message.
pub(crate) fn to_batch(message: &Message, kind: Kind, stamp: Stamp<'_>) -> Result<Bytes, RequestError> {
    let nothing = SystemProperties::default();
    let system = message.system_properties.as_ref().unwrap_or(&nothing);
    let born = system.born_timestamp.as_ref().map_or(stamp.now, from_timestamp);
    let timestamp = record_timestamp(born, stamp.now);
    let key = system.message_group.as_ref().or(system.keys.first());
    let mut headers = headers_of(system, kind, stamp);
    if stamp.is_log_append_time || timestamp != born {
        headers.push((BORN_TIME_HEADER.into(), born.0.to_string().into()));
    }
    headers.extend(message.user_properties.iter().map(|(name, value)| (header_of(name), Cow::from(value))));
    let headers = headers.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
    let mut builder = BatchBuilder::new();
    let built = builder.push_with_header_slices(timestamp, key.map(String::as_bytes), Some(&message.body), headers);
    let batch = built.map(|_| ()).and_then(|()| builder.build());
    batch.map(|batch| batch.into_bytes()).map_err(|error| RequestError::new(Code::BadRequest, error.to_string()))
}

fn headers_of<'a>(system: &'a SystemProperties, kind: Kind, stamp: Stamp<'a>) -> Vec<Header<'a>> {
    let mut headers: Vec<Header<'a>> = Vec::with_capacity(HEADERS_EXPECTED);
    headers.push((MESSAGE_ID_HEADER.into(), Cow::from(&system.message_id)));
    let mut put = |name: &'static str, value: Option<Cow<'a, str>>| {
        headers.extend(value.filter(|value| !value.is_empty()).map(|value| (Cow::from(name), value)));
    };
    put(TAG_HEADER, system.tag.as_ref().map(Cow::from));
    put(KEYS_HEADER, Some(system.keys.join(" ").into()));
    put(FIFO_HEADER, system.message_group.as_ref().map(|_| "1".into()));
    put(KIND_HEADER, (kind != Kind::Normal).then(|| kind.as_str_name().into()));
    put(DELIVER_AT_HEADER, system.delivery_timestamp.as_ref().map(|time| from_timestamp(time).0.to_string().into()));
    put(PRIORITY_HEADER, system.priority.map(|priority| priority.to_string().into()));
    put(LITE_TOPIC_HEADER, system.lite_topic.as_ref().map(Cow::from));
    put(BORN_HOST_HEADER, Some(Cow::from(&system.born_host)));
    put(STORE_HOST_HEADER, Some(stamp.host.into()));
    put(STORE_TIME_HEADER, Some(stamp.now.0.to_string().into()));
    put(TRACE_HEADER, system.trace_context.as_ref().map(Cow::from));
    let encoding = system.body_encoding();
    put(ENCODING_HEADER, (encoding == Encoding::Gzip).then(|| encoding.as_str_name().into()));
    headers
}
