//! Conversion of a record from any protocol to a message.
//!
//! A header value that cannot be a property is base64-encoded under the name plus `.base64`. A header with an empty value
//! or an unusable name is dropped. A reserved name gets the suffix `.header`.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use duolog_broker::api::lite::LITE_TOPIC_HEADER;
use duolog_broker::api::messages::{
    BORN_TIME_HEADER, DELIVER_AT_HEADER, KEYS_HEADER, MESSAGE_ID_HEADER, STORE_TIME_HEADER, TAG_HEADER,
};
use duolog_broker::api::properties::{
    BORN_HOST_HEADER, DELAY_LEVEL_HEADER, ENCODING_HEADER, FLAG_HEADER, KIND_HEADER, ORIGIN_TOPIC_HEADER,
    PRIORITY_HEADER, PRODUCER_GROUP_HEADER, RETRIES_HEADER, SHARDING_KEY, TIMER_DELAY_MS_HEADER,
    TIMER_DELAY_SEC_HEADER, TRACE_CONTEXT, TRACE_HEADER, TRANSACTION_ID, derived_id, message_group, property_of,
    store_time,
};
use duolog_broker::api::queues::Queue;
use duolog_record::{BodyCodec, Record};
use duolog_types::{MessageType, limits};

use super::producer_rules::{OVERSIZED, PLACEHOLDER, is_blank, is_reserved, placeholder_reason};
use crate::proto::Encoding;
use crate::proto::MessageType as Kind;
use crate::remoting::protocol::message::{Message, Properties, TOPIC_BYTES_MAX, is_representable, property};
use crate::remoting::protocol::offset_id::Position;
use crate::remoting::protocol::send_header::PLAIN_BODY_BYTES_MAX;

/// RocketMQ's default. The Java client traces the consumption of a message only if it has a region.
const REGION: &str = "DefaultRegion";
/// It leaves room for the additions of a client.
const RETRIES_MAX: i32 = i32::MAX / 2;

/// The headers of the broker. One that is empty or not UTF-8 counts as missing.
#[derive(Default)]
struct OwnHeaders<'a> {
    id: Option<&'a str>,
    tag: Option<&'a str>,
    keys: Option<&'a str>,
    kind: Option<&'a str>,
    flag: Option<&'a str>,
    born_host: Option<&'a str>,
    born_time: Option<&'a str>,
    deliver_at: Option<&'a str>,
    delay_level: Option<&'a str>,
    delay_s: Option<&'a str>,
    delay_ms: Option<&'a str>,
    priority: Option<&'a str>,
    lite_topic: Option<&'a str>,
    trace: Option<&'a str>,
    encoding: Option<&'a str>,
    origin_topic: Option<&'a str>,
    retries: Option<&'a str>,
    producer_group: Option<&'a str>,
}

/// The broker that delivers a message.
#[derive(Debug, Clone, Copy)]
pub(in crate::remoting) struct Store<'a> {
    pub(in crate::remoting) cluster: &'a str,
    /// It becomes part of the message's offset id.
    pub(in crate::remoting) host: SocketAddr,
}

/// Converts a record of a queue.
pub(in crate::remoting) fn to_message<'a>(record: &'a Record, queue: &Queue, store: Store<'a>) -> Message<'a> {
    let (own, mut properties) = split_headers(record);
    add_system_properties(&mut properties, &own, record, queue);
    // A responder derives the reply topic from it, and fails without it.
    properties.insert(property::CLUSTER.into(), store.cluster.into());
    let mut body = record.value.clone();
    if own.encoding == Some(Encoding::Gzip.as_str_name()) {
        match BodyCodec::Gzip.decompress(body.as_deref().unwrap_or_default(), PLAIN_BODY_BYTES_MAX) {
            Ok(plain) => body = Some(plain),
            Err(_) => put(&mut properties, ENCODING_HEADER, Encoding::Gzip.as_str_name().as_bytes()),
        }
    }
    let body = match placeholder_reason(body.as_deref()) {
        Some(reason) => {
            if reason == OVERSIZED {
                tracing::warn!(topic = &*queue.topic, partition = queue.partition.partition, offset = %record.offset,
                    "a record is too large for a classic client, which gets it without its body: read it with a Kafka client");
            }
            properties.insert(property::BODY.into(), reason.into());
            Bytes::from_static(PLACEHOLDER)
        }
        None => body.unwrap_or_default(),
    };
    let born_address: Option<IpAddr> = parsed(own.born_host);
    if let (None, Some(name)) = (born_address, own.born_host) {
        put(&mut properties, property::BORN_HOST, name.as_bytes());
    }
    // A consumer replaces its retry topic with the origin, but would not recognize a truncated name.
    let is_long_retry = queue.topic.len() > TOPIC_BYTES_MAX && queue.topic.starts_with(limits::RETRY_TOPIC_PREFIX);
    Message {
        topic: own.origin_topic.filter(|_| is_long_retry).unwrap_or(&*queue.topic).to_owned(),
        queue_id: queue.id.cast_signed(),
        flag: parsed(own.flag).unwrap_or(0),
        queue_offset: record.offset.0,
        commit_log_offset: Position::Visible { partition_number: queue.number, offset: record.offset }.encode(),
        born_timestamp: parsed(own.born_time).unwrap_or(record.timestamp.0),
        born_host: SocketAddr::new(born_address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), 0),
        store_timestamp: store_time(record).0,
        store_host: store.host,
        reconsume_times: parsed::<i32>(own.retries).unwrap_or(0).clamp(0, RETRIES_MAX),
        properties,
        body,
    }
}

/// Separates the broker's headers from the user properties. The last of duplicates wins.
fn split_headers(record: &Record) -> (OwnHeaders<'_>, Properties<'_>) {
    let mut own = OwnHeaders::default();
    let mut properties = Properties::new();
    // RocketMQ's producers in other languages can send blank properties.
    let is_of_kafka = LazyCell::new(|| record.headers.iter().all(|header| header.key != STORE_TIME_HEADER));
    for header in &record.headers {
        let Some(name) = utf8(&header.key) else { continue };
        let value: &[u8] = header.value.as_deref().unwrap_or_default();
        let field = match name {
            MESSAGE_ID_HEADER => &mut own.id,
            TAG_HEADER => &mut own.tag,
            KEYS_HEADER => &mut own.keys,
            KIND_HEADER => &mut own.kind,
            FLAG_HEADER => &mut own.flag,
            BORN_HOST_HEADER => &mut own.born_host,
            BORN_TIME_HEADER => &mut own.born_time,
            DELIVER_AT_HEADER => &mut own.deliver_at,
            DELAY_LEVEL_HEADER => &mut own.delay_level,
            TIMER_DELAY_SEC_HEADER => &mut own.delay_s,
            TIMER_DELAY_MS_HEADER => &mut own.delay_ms,
            PRIORITY_HEADER => &mut own.priority,
            LITE_TOPIC_HEADER => &mut own.lite_topic,
            TRACE_HEADER => &mut own.trace,
            ENCODING_HEADER => &mut own.encoding,
            ORIGIN_TOPIC_HEADER => &mut own.origin_topic,
            RETRIES_HEADER => &mut own.retries,
            PRODUCER_GROUP_HEADER => &mut own.producer_group,
            _ => {
                match property_of(name) {
                    Some(name) if is_reserved(name) => put(&mut properties, format!("{name}.header"), value),
                    Some(name) if is_blank(name.as_bytes()) && *is_of_kafka => {}
                    Some(name) if !value.is_empty() && is_blank(value) && *is_of_kafka => {
                        put_base64(&mut properties, name, value)
                    }
                    Some(name) => put(&mut properties, name, value),
                    None => {}
                }
                continue;
            }
        };
        *field = text_of(value);
    }
    for field in [&mut own.delay_level, &mut own.priority] {
        field.take_if(|text| text.parse::<i32>().is_err());
    }
    for field in [&mut own.deliver_at, &mut own.delay_s, &mut own.delay_ms] {
        field.take_if(|text| text.parse::<i64>().is_err());
    }
    (own, properties)
}

fn add_system_properties<'a>(properties: &mut Properties<'a>, own: &OwnHeaders<'a>, record: &'a Record, queue: &Queue) {
    let id = own.id.filter(|id| is_representable(id));
    let id = id.map_or_else(|| Cow::Owned(derived_id(queue.partition, record.offset)), Cow::Borrowed);
    let group = message_group(record, queue.head.message_type == MessageType::Fifo);
    let key = record.key.as_deref().filter(|_| group.is_none());
    let is_transactional = own.kind == Some(Kind::Transaction.as_str_name());
    let is_first_copy = own.origin_topic.is_some() && !properties.contains_key(property::ORIGIN_MESSAGE_ID);
    let timer = own.deliver_at.filter(|_| own.delay_level.is_none());
    for (name, value) in [
        (property::TAGS, own.tag),
        (property::KEYS, own.keys.or_else(|| text_of(key?))),
        (property::REGION, Some(REGION)),
        (property::DELAY_LEVEL, own.delay_level),
        (property::TIMER_DELAY_SEC, own.delay_s),
        (property::TIMER_DELAY_MS, own.delay_ms),
        (property::TIMER_DELIVER_MS, timer.filter(|_| own.delay_s.or(own.delay_ms).is_none())),
        (property::TIMER_OUT_MS, timer),
        (property::PRIORITY, own.priority),
        (property::LITE_TOPIC, own.lite_topic),
        (property::RETRY_TOPIC, own.origin_topic),
        (property::PRODUCER_GROUP, own.producer_group),
        (property::TRANSACTIONAL, is_transactional.then_some("true")),
        (TRACE_CONTEXT, own.trace),
    ] {
        if let Some(value) = value {
            put(properties, name, value.as_bytes());
        }
    }
    if let Some(group) = group.filter(|group| !group.is_empty()) {
        let text = text_of(group).filter(|text| is_representable(text));
        properties.insert(SHARDING_KEY.into(), text.map_or_else(|| Cow::Owned(STANDARD.encode(group)), Cow::Borrowed));
    }
    // RocketMQ keeps these messages in a system topic, and notes their real queue.
    if own.deliver_at.or(own.delay_level).is_some() {
        properties.insert(property::REAL_TOPIC.into(), queue.topic.to_string().into());
        properties.insert(property::REAL_QUEUE_ID.into(), queue.id.to_string().into());
    }
    if is_first_copy {
        properties.insert(property::ORIGIN_MESSAGE_ID.into(), id.clone());
    }
    if is_transactional {
        properties.insert(TRANSACTION_ID.into(), id.clone());
    }
    properties.insert(property::UNIQ_KEY.into(), id);
}

fn put<'a>(properties: &mut Properties<'a>, name: impl Into<Cow<'a, str>>, value: &'a [u8]) {
    let name = name.into();
    match text_of(value).filter(|text| is_representable(text)) {
        Some(text) => drop(properties.insert(name, text.into())),
        None if value.is_empty() => drop(properties.remove(&name)),
        None => put_base64(properties, &name, value),
    }
}

fn put_base64(properties: &mut Properties<'_>, name: &str, value: &[u8]) {
    properties.insert(format!("{name}.base64").into(), STANDARD.encode(value).into());
}

fn text_of(bytes: &[u8]) -> Option<&str> {
    utf8(bytes).filter(|text| !text.is_empty())
}

/// Most headers are short and ASCII, which is faster to check than UTF-8.
fn utf8(bytes: &[u8]) -> Option<&str> {
    if bytes.is_ascii() {
        // SAFETY: ASCII is valid UTF-8.
        return Some(unsafe { std::str::from_utf8_unchecked(bytes) });
    }
    std::str::from_utf8(bytes).ok()
}

fn parsed<T: FromStr>(text: Option<&str>) -> Option<T> {
    text?.parse().ok()
}
