//! Mapping between RocketMQ message properties and record headers.
//!
//! The names are those of `MessageConst` in RocketMQ 5.5.0. `docs/reference/rocketmq.md` has the tables.

use std::borrow::Cow;

use duolog_record::light::LITE_TOPIC_HEADER;
use duolog_record::{KEYS_HEADER, MESSAGE_ID_HEADER, Record, TAG_HEADER};
use duolog_types::{MessageType, Offset, PlaceBy, TimestampMs, TopicPartition, limits};
use md5::{Digest, Md5};

use crate::message::{BORN_TIME_HEADER, DELIVER_AT_HEADER, FIFO_HEADER, STORE_TIME_HEADER};

pub use duolog_record::ORIGIN_TOPIC_HEADER;

/// Header with the message type as the protocol names it, unless that is NORMAL.
pub const KIND_HEADER: &str = "__TYPE";
/// Header with the host of the producer.
pub const BORN_HOST_HEADER: &str = "__BORN_HOST";
/// Header with the address of the front end that accepted the message.
pub const STORE_HOST_HEADER: &str = "__STORE_HOST";
/// Header with the producer's trace context.
pub const TRACE_HEADER: &str = "__TRACE_CONTEXT";
/// Header with the encoding of the body as the protocol names it, unless that is IDENTITY.
pub const ENCODING_HEADER: &str = "__ENCODING";
/// Header with the priority of a message that has one.
pub const PRIORITY_HEADER: &str = "__PRIORITY";
/// The prefix of the headers that name the origin of a dead letter or a retry.
pub const ORIGIN_PREFIX: &str = "DLQ_ORIGIN_";
/// Header with the partition in [`ORIGIN_TOPIC_HEADER`]. Without it, that topic is only the claim of a classic consumer.
pub const ORIGIN_PARTITION_HEADER: &str = "DLQ_ORIGIN_PARTITION";
/// Header with the offset in that partition.
pub const ORIGIN_OFFSET_HEADER: &str = "DLQ_ORIGIN_OFFSET";
/// Header with the number of times that a classic consumer sent the message back, unless that is 0.
pub const RETRIES_HEADER: &str = "__RECONSUME_TIMES";
/// Header with the application's flag of a classic producer's message, unless that is 0.
pub const FLAG_HEADER: &str = "__FLAG";
/// Header of a classic producer's half message with its producer group, which receives the transaction checks.
pub const PRODUCER_GROUP_HEADER: &str = "__PRODUCER_GROUP";
/// Header with the delay level of a classic producer's message or of a retry.
pub const DELAY_LEVEL_HEADER: &str = "__DELAY_LEVEL";
/// Header with a classic producer's `TIMER_DELAY_SEC`.
pub const TIMER_DELAY_SEC_HEADER: &str = "__TIMER_DELAY_SEC";
/// Header with a classic producer's `TIMER_DELAY_MS`.
pub const TIMER_DELAY_MS_HEADER: &str = "__TIMER_DELAY_MS";

/// Property with the message group.
pub const SHARDING_KEY: &str = "__SHARDINGKEY";
/// Property with the trace context.
pub const TRACE_CONTEXT: &str = "TRACE_CONTEXT";
/// Property of a transactional message with its message id.
pub const TRANSACTION_ID: &str = "__transactionId__";
/// Property of a half message: seconds before its first transaction check.
pub const CHECK_IMMUNITY: &str = "CHECK_IMMUNITY_TIME_IN_SECONDS";
/// Property of a transactional message: the number of transaction checks. Absent if there were none.
pub const CHECK_TIMES: &str = "TRANSACTION_CHECK_TIMES";

/// Headers that are not user properties.
const OWN_HEADERS: [&str; 20] = [
    TAG_HEADER,
    KEYS_HEADER,
    MESSAGE_ID_HEADER,
    FIFO_HEADER,
    KIND_HEADER,
    BORN_HOST_HEADER,
    BORN_TIME_HEADER,
    STORE_HOST_HEADER,
    STORE_TIME_HEADER,
    TRACE_HEADER,
    ENCODING_HEADER,
    PRIORITY_HEADER,
    ORIGIN_TOPIC_HEADER,
    DELIVER_AT_HEADER,
    DELAY_LEVEL_HEADER,
    TIMER_DELAY_SEC_HEADER,
    TIMER_DELAY_MS_HEADER,
    RETRIES_HEADER,
    FLAG_HEADER,
    PRODUCER_GROUP_HEADER,
];
/// Headers with this prefix are not user properties either.
const OWN_PREFIX: &str = "duolog.";
/// Prefix that escapes a user property whose name collides with a broker header.
const ESCAPE_PREFIX: &str = "duolog.property.";

/// The header that stores a user property.
#[must_use]
pub fn header_of(property: &str) -> Cow<'_, str> {
    if is_own(property) { format!("{ESCAPE_PREFIX}{property}").into() } else { property.into() }
}

/// The user property that a header stores; `None` for a header of the broker.
#[must_use]
pub fn property_of(header: &str) -> Option<&str> {
    if is_own(header) { header.strip_prefix(ESCAPE_PREFIX) } else { Some(header) }
}

fn is_own(header: &str) -> bool {
    OWN_HEADERS.contains(&header) || header.starts_with(OWN_PREFIX)
}

/// Derives an id for a record without one: "01", like client ids, plus 32 hex digits.
#[must_use]
pub fn derived_id(partition: TopicPartition, offset: Offset) -> String {
    let md5 = Md5::new()
        .chain_update(partition.topic.0)
        .chain_update(partition.partition.to_be_bytes())
        .chain_update(offset.0.to_be_bytes());
    format!("01{}", hex::encode_upper(md5.finalize()))
}

/// Whether a topic holds the dead letters or the retries of a RocketMQ consumer group.
#[must_use]
pub fn holds_copies(topic: &str) -> bool {
    topic.starts_with(limits::DEAD_LETTER_TOPIC_PREFIX) || topic.starts_with(limits::RETRY_TOPIC_PREFIX)
}

/// The key of a record, if it is a message group. In a topic of type FIFO every key is one.
#[must_use]
pub fn message_group(record: &Record, is_fifo_topic: bool) -> Option<&[u8]> {
    let is_marked = || record.headers.iter().any(|header| header.key == FIFO_HEADER.as_bytes());
    record.key.as_deref().filter(|_| is_fifo_topic || is_marked())
}

/// What determines the partition of a record in a topic of this type; `None` if any partition will do.
#[must_use]
pub fn placement(record: &Record, message_type: MessageType) -> Option<PlaceBy<'_>> {
    let by_type = match message_type {
        MessageType::Lite => text(record, LITE_TOPIC_HEADER).map(PlaceBy::LiteTopic),
        MessageType::Priority => {
            text(record, PRIORITY_HEADER).and_then(|text| text.parse().ok()).map(PlaceBy::Priority)
        }
        _ => None,
    };
    by_type
        .or_else(|| message_group(record, false).map(PlaceBy::MessageGroup))
        .or(record.key.as_deref().map(PlaceBy::Key))
}

/// Whether a record was sent as a half message.
pub(crate) fn is_transactional(record: &Record) -> bool {
    text(record, KIND_HEADER) == Some("TRANSACTION")
}

/// A property as a filter sees it. A value that is empty or not UTF-8 counts as missing.
pub(crate) fn for_filter<'a>(record: &'a Record, is_fifo_topic: bool, name: &str) -> Option<Cow<'a, str>> {
    let group = || message_group(record, is_fifo_topic);
    let system = match name {
        TAG_HEADER | MESSAGE_ID_HEADER | ORIGIN_TOPIC_HEADER => text(record, name),
        KEYS_HEADER => text(record, name).or_else(|| utf8(record.key.as_deref().filter(|_| group().is_none())?)),
        SHARDING_KEY => group().and_then(utf8),
        TRACE_CONTEXT => text(record, TRACE_HEADER),
        TRANSACTION_ID => text(record, MESSAGE_ID_HEADER).filter(|_| is_transactional(record)),
        "TRAN_MSG" => is_transactional(record).then_some("true"),
        "TIMER_DELIVER_MS" => text(record, DELIVER_AT_HEADER),
        "_SYS_MSG_PRIORITY_" => text(record, PRIORITY_HEADER),
        "__LITE_TOPIC" => text(record, LITE_TOPIC_HEADER),
        "RETRY_TOPIC" => text(record, ORIGIN_TOPIC_HEADER),
        "__BORNHOST" => text(record, BORN_HOST_HEADER),
        "BORN_TIMESTAMP" => {
            return Some(
                text(record, BORN_TIME_HEADER).map_or_else(|| record.timestamp.0.to_string().into(), Cow::from),
            );
        }
        _ => None,
    };
    system.or_else(|| text(record, &header_of(name))).map(Cow::from)
}

/// The last header with a name wins, as in the message that a consumer gets.
pub(crate) fn text<'a>(record: &'a Record, header: &str) -> Option<&'a str> {
    utf8(record.headers.iter().rfind(|found| found.key == header.as_bytes())?.value.as_deref()?)
}

fn utf8(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.is_empty())
}

/// RocketMQ's store time: the arrival of the record. A half message has not arrived yet, so it has the time at which a
/// front end received it.
#[must_use]
pub fn store_time(record: &Record) -> TimestampMs {
    if record.arrival != Record::NO_ARRIVAL {
        return record.arrival;
    }
    text(record, STORE_TIME_HEADER).and_then(|text| text.parse().ok()).map_or(record.timestamp, TimestampMs)
}

#[cfg(test)]
mod tests {
    use duolog_record::RecordHeader;
    use duolog_types::TopicId;

    use super::*;

    fn record(headers: &[(&'static str, &'static str)]) -> Record {
        let headers = headers.iter().map(|(name, value)| RecordHeader::text(name, *value)).collect();
        Record {
            offset: Offset(0),
            timestamp: TimestampMs(5),
            arrival: Record::NO_ARRIVAL,
            key: Some("key".into()),
            value: None,
            headers,
        }
    }

    #[test]
    fn derived_id_is_the_md5_of_the_location() {
        let partition = TopicPartition { topic: TopicId([9; 16]), partition: 2 };
        assert_eq!(derived_id(partition, Offset(7)), "014A90612AD3E34A2AAFA2E66A3A5B4043");
    }

    #[test]
    fn store_time_is_the_arrival_or_else_the_receipt() {
        for (arrival, header, expected) in [(90, "70", 90), (-1, "70", 70), (-1, "soon", 5)] {
            let record = Record { arrival: TimestampMs(arrival), ..record(&[(STORE_TIME_HEADER, header)]) };
            assert_eq!(store_time(&record), TimestampMs(expected), "{arrival} {header}");
        }
    }

    #[test]
    fn filter_properties_match_rocketmq_5_5_0() {
        let full = record(&[
            (TAG_HEADER, "t"),
            (KEYS_HEADER, "k1 k2"),
            (MESSAGE_ID_HEADER, "01A"),
            (FIFO_HEADER, "1"),
            (KIND_HEADER, "TRANSACTION"),
            (BORN_HOST_HEADER, "host"),
            (BORN_TIME_HEADER, "3"),
            (STORE_TIME_HEADER, "4"),
            (TRACE_HEADER, "trace"),
            (PRIORITY_HEADER, "2"),
            (DELIVER_AT_HEADER, "9"),
            (ORIGIN_TOPIC_HEADER, "origin"),
            ("duolog.property.__BORN_HOST", "of the user"),
            ("empty", ""),
            (RETRIES_HEADER, "1"),
            ("a", "1"),
        ]);
        let of_kafka = record(&[]);
        for (name, in_full, in_kafka) in [
            ("TAGS", Some("t"), None),
            ("KEYS", Some("k1 k2"), Some("key")),
            ("UNIQ_KEY", Some("01A"), None),
            ("__SHARDINGKEY", Some("key"), None),
            ("__BORNHOST", Some("host"), None),
            ("BORN_TIMESTAMP", Some("3"), Some("5")),
            ("TRACE_CONTEXT", Some("trace"), None),
            ("TIMER_DELIVER_MS", Some("9"), None),
            ("_SYS_MSG_PRIORITY_", Some("2"), None),
            ("TRAN_MSG", Some("true"), None),
            ("__transactionId__", Some("01A"), None),
            ("RETRY_TOPIC", Some("origin"), None),
            ("__BORN_HOST", Some("of the user"), None),
            ("a", Some("1"), None),
            ("empty", None, None),
            ("RECONSUME_TIME", None, None),
            ("__RECONSUME_TIMES", None, None),
            ("__TYPE", None, None),
            ("__STORE_TIME", None, None),
        ] {
            assert_eq!(for_filter(&full, false, name).as_deref(), in_full, "{name}");
            assert_eq!(for_filter(&of_kafka, false, name).as_deref(), in_kafka, "{name}");
        }
        assert_eq!(for_filter(&of_kafka, true, "__SHARDINGKEY").as_deref(), Some("key"));
        assert_eq!(for_filter(&of_kafka, true, "KEYS"), None);
    }

    #[test]
    fn property_headers_never_collide_with_broker_headers() {
        for name in ["color", "__TypeId__", "duolog", "__FIFO", "duolog.deliver-at", "duolog.property.x"] {
            assert_eq!(property_of(&header_of(name)), Some(name));
        }
        assert_eq!(header_of("color"), "color");
        assert_eq!([property_of("__FIFO"), property_of("duolog.deliver-at")], [None, None]);
    }
}
