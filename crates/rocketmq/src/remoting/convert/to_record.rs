//! Conversion of a send request to a record batch.

use std::borrow::Cow;
use std::str::FromStr;

use bytes::Bytes;
use duolog_broker::api::DelayLevels;
use duolog_broker::api::lite::{LIGHT_QUEUES_HEADER, LITE_TOPIC_HEADER};
use duolog_broker::api::messages::{
    BORN_TIME_HEADER, DELIVER_AT_HEADER, Delivery, FIFO_HEADER, KEYS_HEADER, MESSAGE_ID_HEADER, STORE_TIME_HEADER,
    TAG_HEADER, TopicHead,
};
use duolog_broker::api::properties::{
    BORN_HOST_HEADER, CHECK_IMMUNITY, CHECK_TIMES, DELAY_LEVEL_HEADER, FLAG_HEADER, KIND_HEADER, ORIGIN_PREFIX,
    ORIGIN_TOPIC_HEADER, PRIORITY_HEADER, PRODUCER_GROUP_HEADER, RETRIES_HEADER, SHARDING_KEY, TIMER_DELAY_MS_HEADER,
    TIMER_DELAY_SEC_HEADER, TRACE_CONTEXT, TRACE_HEADER, TRANSACTION_ID, header_of,
};
use duolog_record::{BatchBuilder, Compression};
use duolog_types::{MessageType, Principal, Session, TimestampMs, TimestampType};

use super::producer_rules::{EMPTY, NULL, value_of};
use crate::common::sending::{on_commit, record_timestamp};
use crate::proto::MessageType as Kind;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::message::{PROPERTIES_BYTES_MAX, SentMessage, decode_batch, properties_of, property};
use crate::remoting::protocol::send_header::{SendHeader, check_size};

/// Properties that describe one transfer or delivery. An application that sends a received message again includes them.
const TRANSIENT: [&str; 17] = [
    "WAIT",
    "MIN_OFFSET",
    "MAX_OFFSET",
    "CONSUME_START_TIME",
    "1ST_POP_TIME",
    "RECONSUME_TIME",
    "MAX_RECONSUME_TIMES",
    "__CRC32#",
    property::CLUSTER,
    property::REAL_TOPIC,
    property::REAL_QUEUE_ID,
    property::POP_RECEIPT,
    property::REGION,
    property::LIGHT_QUEUE_OFFSETS,
    property::BORN_HOST,
    TRANSACTION_ID,
    CHECK_TIMES,
];
const REPLY_ADDRESS_PREFIX: &str = "User:";
/// Enough for the reserved headers of most messages and a few properties.
const HEADERS_EXPECTED: usize = 12;

/// A header's name and value.
type Header<'a> = (Cow<'a, str>, Cow<'a, str>);

/// The circumstances of a send.
#[derive(Debug, Clone, Copy)]
pub(in crate::remoting) struct Arrival<'a> {
    pub(in crate::remoting) session: &'a Session,
    pub(in crate::remoting) now: TimestampMs,
    pub(in crate::remoting) delay_levels: &'a DelayLevels,
    /// The target topic; `None` for a retry topic.
    pub(in crate::remoting) topic: Option<TopicHead>,
}

/// The messages of a send.
#[derive(Debug, Clone)]
pub(in crate::remoting) struct Converted {
    pub(in crate::remoting) batch: Bytes,
    /// The number of records.
    pub(in crate::remoting) count: u32,
    pub(in crate::remoting) delivery: Delivery,
    /// The values of the property `INNER_MULTI_DISPATCH`.
    pub(in crate::remoting) light_queues: Vec<String>,
}

/// Converts the message or the batch of a send request. What the producer compressed is stored in an LZ4 batch.
pub(in crate::remoting) fn to_batch(header: &SendHeader<'_>, body: &[u8], arrival: Arrival<'_>) -> Result<Converted> {
    let decompressed = header.decompress(body)?;
    let codec = if decompressed.is_some() { Compression::Lz4 } else { Compression::None };
    let body = decompressed.as_deref().unwrap_or(body);
    let mut builder = BatchBuilder::new().compression(codec);
    let mut delivery = Delivery::Now;
    let mut light_queues = Vec::new();
    if header.is_batch {
        for message in decode_batch(body)? {
            check_size("properties string", message.properties.len(), PROPERTIES_BYTES_MAX)?;
            push(&mut builder, &mut light_queues, header, &message, arrival)?;
        }
    } else {
        let message = SentMessage { flag: header.flag, body, properties: header.properties.into() };
        delivery = push(&mut builder, &mut light_queues, header, &message, arrival)?;
    }
    let count = builder.record_count().cast_unsigned();
    let batch = builder.build().map_err(|error| illegal(error.to_string()))?.into_bytes();
    Ok(Converted { batch, count, delivery, light_queues })
}

/// The value of `REPLY_TO_CLIENT` in a stored request. It includes the user, because any client can claim any id.
pub(in crate::remoting) fn reply_address(principal: &Principal, client_id: &str) -> String {
    format!("{REPLY_ADDRESS_PREFIX}{}/{client_id}", principal.name())
}

/// Adds the record of a message, and returns when it becomes visible.
fn push(
    builder: &mut BatchBuilder,
    light_queues: &mut Vec<String>,
    header: &SendHeader<'_>,
    message: &SentMessage<'_>,
    arrival: Arrival<'_>,
) -> Result<Delivery> {
    let is_retry = arrival.topic.is_none();
    let (system, mut headers) = split_properties(&message.properties, is_retry);
    light_queues.extend(system.light_queues.map(str::to_owned));
    let delay = system.delay(arrival.now, arrival.delay_levels)?;
    let delivery = system.delivery(delay.map(|delay| delay.until), header.is_batch, is_retry, arrival.now)?;
    let born = header.born.unwrap_or(arrival.now);
    let timestamp = record_timestamp(born, arrival.now);
    let has_own_time = arrival.topic.is_none_or(|topic| topic.timestamp_type == TimestampType::LogAppendTime);
    let (kind, deliver_at) = match delivery {
        Delivery::OnCommit { .. } => (Kind::Transaction, None),
        Delivery::At(time) if !is_retry => (Kind::Delay, Some(time.0)),
        _ if system.message_group.is_some() => (Kind::Fifo, None),
        _ if system.priority.is_some() => (Kind::Priority, None),
        _ => (Kind::Normal, None),
    };
    let producer_group = (kind == Kind::Transaction).then(|| system.producer_group.unwrap_or(header.producer_group));
    if producer_group == Some("") {
        return Err(illegal("a transactional message needs a producer group, which gets its checks".to_owned()));
    }
    let texts = [
        (MESSAGE_ID_HEADER, system.id),
        (TAG_HEADER, system.tag),
        (KEYS_HEADER, system.keys),
        (FIFO_HEADER, system.message_group.map(|_| "1")),
        (KIND_HEADER, (kind != Kind::Normal).then(|| kind.as_str_name())),
        (PRIORITY_HEADER, system.priority),
        (LITE_TOPIC_HEADER, system.lite_topic),
        (LIGHT_QUEUES_HEADER, system.light_queues),
        (TRACE_HEADER, system.trace),
        (ORIGIN_TOPIC_HEADER, system.origin_topic),
        (PRODUCER_GROUP_HEADER, producer_group),
        (BORN_HOST_HEADER, Some(&*arrival.session.host)),
    ];
    headers.extend(texts.into_iter().filter_map(|(name, text)| Some((Cow::from(name), Cow::from(text?)))));
    let numbers = [
        (STORE_TIME_HEADER, Some(arrival.now.0)),
        (BORN_TIME_HEADER, (has_own_time || timestamp != born).then_some(born.0)),
        (DELIVER_AT_HEADER, deliver_at),
        (FLAG_HEADER, (message.flag != 0).then_some(i64::from(message.flag))),
        (RETRIES_HEADER, (header.reconsume_times != 0).then_some(i64::from(header.reconsume_times))),
    ];
    headers.extend(numbers.into_iter().filter_map(|(name, n)| Some((Cow::from(name), Cow::from(n?.to_string())))));
    if let (Kind::Delay, Some(Delay { header: Some((name, value)), .. })) = (kind, delay) {
        headers.push((Cow::from(name), Cow::from(value.to_string())));
    }
    if let Some(client) = system.reply_to {
        // A request that an application passes on to another topic keeps its requester.
        let address = match client.starts_with(REPLY_ADDRESS_PREFIX) {
            true => client.to_owned(),
            false => reply_address(&arrival.session.principal, client),
        };
        headers.push((Cow::from(property::REPLY_TO_CLIENT), Cow::from(address)));
    }

    // In a FIFO topic every key is a message group, while a classic producer expects the order of its queue.
    let is_fifo_topic = arrival.topic.is_some_and(|topic| topic.message_type == MessageType::Fifo);
    let first_key = system.keys.filter(|_| !is_fifo_topic).and_then(|keys| keys.split(' ').find(|key| !key.is_empty()));
    let key = system.message_group.or(first_key).map(str::as_bytes);
    let headers = headers.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
    let pushed = builder.push_with_header_slices(timestamp, key, value_of(message.body, system.placeholder), headers);
    pushed.map(|_| delivery).map_err(|error| illegal(error.to_string()))
}

/// The system properties that are not stored under their own name, or that affect the send.
#[derive(Default)]
struct SystemProperties<'a> {
    id: Option<&'a str>,
    tag: Option<&'a str>,
    keys: Option<&'a str>,
    message_group: Option<&'a str>,
    priority: Option<&'a str>,
    lite_topic: Option<&'a str>,
    light_queues: Option<&'a str>,
    trace: Option<&'a str>,
    origin_topic: Option<&'a str>,
    reply_to: Option<&'a str>,
    transactional: Option<&'a str>,
    producer_group: Option<&'a str>,
    check_immunity: Option<&'a str>,
    delay_level: Option<&'a str>,
    delay_s: Option<&'a str>,
    delay_ms: Option<&'a str>,
    deliver_at_ms: Option<&'a str>,
    fired_timer: Option<&'a str>,
    cancelled_timer: Option<&'a str>,
    placeholder: Option<&'a str>,
}

#[derive(Clone, Copy)]
struct Delay {
    until: TimestampMs,
    /// What the producer asked for, unless that was the time itself.
    header: Option<(&'static str, i64)>,
}

/// Returns the system properties, and the headers of all others.
fn split_properties(text: &str, is_retry: bool) -> (SystemProperties<'_>, Vec<Header<'_>>) {
    let mut system = SystemProperties::default();
    let mut headers = Vec::with_capacity(HEADERS_EXPECTED);
    for (name, value) in properties_of(text) {
        let field = match name {
            property::UNIQ_KEY => &mut system.id,
            property::TAGS => &mut system.tag,
            property::KEYS => &mut system.keys,
            SHARDING_KEY => &mut system.message_group,
            property::PRIORITY => &mut system.priority,
            property::LITE_TOPIC => &mut system.lite_topic,
            LIGHT_QUEUES_HEADER => &mut system.light_queues,
            TRACE_CONTEXT => &mut system.trace,
            // Elsewhere, gRPC consumers would take the message for a dead letter.
            property::RETRY_TOPIC if is_retry => &mut system.origin_topic,
            property::REPLY_TO_CLIENT => &mut system.reply_to,
            property::TRANSACTIONAL => &mut system.transactional,
            property::PRODUCER_GROUP => &mut system.producer_group,
            property::DELAY_LEVEL => &mut system.delay_level,
            property::TIMER_DELAY_SEC => &mut system.delay_s,
            property::TIMER_DELAY_MS => &mut system.delay_ms,
            property::TIMER_DELIVER_MS => &mut system.deliver_at_ms,
            property::TIMER_OUT_MS => &mut system.fired_timer,
            property::TIMER_DELETE_KEY => &mut system.cancelled_timer,
            property::BODY if matches!(value, NULL | EMPTY) => &mut system.placeholder,
            // Only the broker states the position of an original.
            _ if is_retry && name.starts_with(ORIGIN_PREFIX) => continue,
            _ if TRANSIENT.contains(&name) => continue,
            _ => {
                if name == CHECK_IMMUNITY {
                    system.check_immunity = Some(value);
                }
                headers.push((header_of(name), Cow::from(value)));
                continue;
            }
        };
        *field = Some(value);
    }
    (system, headers)
}

impl SystemProperties<'_> {
    /// A message in a batch and a retry are never half messages, even if they are copies of one.
    fn delivery(
        &self,
        deliver_at: Option<TimestampMs>,
        is_in_batch: bool,
        is_retry: bool,
        now: TimestampMs,
    ) -> Result<Delivery> {
        if self.cancelled_timer.is_some() {
            let name = property::TIMER_DELETE_KEY;
            return Err(illegal(format!("{name} is not supported: cancel a delayed message with `recallMessage`")));
        }
        let is_marked = self.transactional.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let is_half = is_marked && !is_in_batch && !is_retry;
        match deliver_at {
            Some(time) if !is_half && !is_in_batch => Ok(Delivery::At(time)),
            Some(time) if time > now => {
                let what = if is_half { "a transactional message" } else { "a message in a batch" };
                Err(illegal(format!("{what} cannot be delayed: remove the delay, or send it as a single message")))
            }
            _ if is_half => Ok(on_commit(None, self.check_immunity, now)),
            _ => Ok(Delivery::Now),
        }
    }

    /// The first of several delays counts, in RocketMQ's order of precedence.
    fn delay(&self, now: TimestampMs, levels: &DelayLevels) -> Result<Option<Delay>> {
        let after =
            |delay_ms, header| Delay { until: TimestampMs(now.0.saturating_add(delay_ms)), header: Some(header) };
        if let Some(level @ 1..) = number::<i32>(property::DELAY_LEVEL, self.delay_level)? {
            let level = levels.nearest(level.cast_unsigned());
            return Ok(Some(after(levels.delay_ms(level), (DELAY_LEVEL_HEADER, i64::from(level)))));
        }
        if self.fired_timer.is_some() {
            return Ok(None);
        }
        if let Some(seconds) = number::<i64>(property::TIMER_DELAY_SEC, self.delay_s)? {
            return Ok(Some(after(seconds.saturating_mul(1_000), (TIMER_DELAY_SEC_HEADER, seconds))));
        }
        if let Some(delay_ms) = number(property::TIMER_DELAY_MS, self.delay_ms)? {
            return Ok(Some(after(delay_ms, (TIMER_DELAY_MS_HEADER, delay_ms))));
        }
        let time = number(property::TIMER_DELIVER_MS, self.deliver_at_ms)?;
        Ok(time.map(|time| Delay { until: TimestampMs(time), header: None }))
    }
}

fn number<T: FromStr>(name: &str, text: Option<&str>) -> Result<Option<T>> {
    let Some(text) = text else { return Ok(None) };
    text.parse().map(Some).map_err(|_| illegal(format!("property {name} is \"{text:.80}\": expected an integer")))
}

fn illegal(remark: String) -> RemotingError {
    RemotingError::new(codes::MESSAGE_ILLEGAL, remark)
}
