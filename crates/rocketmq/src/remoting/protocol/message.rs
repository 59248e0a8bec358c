//! The encodings of messages. All integers are big-endian and signed.
//!
//! ```text
//! stored:      size 4 │ magic 4 │ body CRC 4 │ queue id 4 │ flag 4 │ queue offset 8 │ commit-log offset 8 │ system flag 4
//!              │ born time 8 │ born host │ store time 8 │ store host │ reconsume times 4 │ prepared offset 8
//!              │ length 4, body │ length 1, topic │ length 2, properties
//! host:        IP address 4 or 16 │ port 4
//! in a batch:  size 4 │ unused 8 │ flag 4 │ length 4, body │ length 2, properties
//! properties:  name │ byte 1 │ value │ byte 2 │ …
//! ```
//!
//! A size includes itself. The CRC is the CRC-32 of the body without its top bit.
//!
//! The Java client silently drops a message that it cannot decode, with all that follow it in the response. So
//! [`Message::encode`] writes a valid message whatever its fields contain.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use bytes::{BufMut, Bytes, BytesMut};

use super::codes;
use super::error::{RemotingError, Result};

/// The names of system properties, as in `MessageConst` of RocketMQ 5.5.0. The broker's API has the others.
pub(crate) mod property {
    pub(crate) const UNIQ_KEY: &str = "UNIQ_KEY";
    pub(crate) const TAGS: &str = "TAGS";
    pub(crate) const KEYS: &str = "KEYS";
    pub(crate) const DELAY_LEVEL: &str = "DELAY";
    pub(crate) const TIMER_DELAY_SEC: &str = "TIMER_DELAY_SEC";
    pub(crate) const TIMER_DELAY_MS: &str = "TIMER_DELAY_MS";
    pub(crate) const TIMER_DELIVER_MS: &str = "TIMER_DELIVER_MS";
    /// The time at which a timer has fired. A message that is sent again with it is not delayed by a timer.
    pub(crate) const TIMER_OUT_MS: &str = "TIMER_OUT_MS";
    /// Marks a message that cancels an earlier timer message.
    pub(crate) const TIMER_DELETE_KEY: &str = "TIMER_DEL_UNIQKEY";
    pub(crate) const TRANSACTIONAL: &str = "TRAN_MSG";
    pub(crate) const PRODUCER_GROUP: &str = "PGROUP";
    pub(crate) const PRIORITY: &str = "_SYS_MSG_PRIORITY_";
    pub(crate) const LITE_TOPIC: &str = "__LITE_TOPIC";
    pub(crate) const LIGHT_QUEUE_OFFSETS: &str = "INNER_MULTI_QUEUE_OFFSET";
    pub(crate) const RETRY_TOPIC: &str = "RETRY_TOPIC";
    pub(crate) const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
    pub(crate) const REPLY_TO_CLIENT: &str = "REPLY_TO_CLIENT";
    pub(crate) const CLUSTER: &str = "CLUSTER";
    pub(crate) const REAL_TOPIC: &str = "REAL_TOPIC";
    pub(crate) const REAL_QUEUE_ID: &str = "REAL_QID";
    pub(crate) const REGION: &str = "MSG_REGION";
    pub(crate) const BORN_HOST: &str = "__BORNHOST";
    pub(crate) const POP_RECEIPT: &str = "POP_CK";
    /// Duolog's own: what the body stands for, if it is a placeholder.
    pub(crate) const BODY: &str = "__BODY";
}

pub(crate) const TOPIC_BYTES_MAX: usize = i8::MAX as usize;
pub(crate) const PROPERTIES_BYTES_MAX: usize = i16::MAX as usize;
/// More than a Java producer fits into the largest body.
const BATCH_MESSAGES_MAX: usize = 65_536;

const MAGIC: u32 = 0xDAA3_20A7;
/// Bits of the system flag.
const BORN_HOST_V6: i32 = 16;
const STORE_HOST_V6: i32 = 32;
/// A stored message with IPv6 hosts, without its body, topic and properties.
const FIXED_BYTES_MAX: usize = 115;

const NAME_END: u8 = 1;
const VALUE_END: u8 = 2;
/// Clients lose or misroute a message without these properties.
const ESSENTIAL: [&str; 6] = [
    property::UNIQ_KEY,
    property::TAGS,
    property::RETRY_TOPIC,
    property::PRODUCER_GROUP,
    property::POP_RECEIPT,
    property::BODY,
];

/// The properties of a message. Most names and values are borrowed from its record.
pub(crate) type Properties<'a> = BTreeMap<Cow<'a, str>, Cow<'a, str>>;

/// A message as a consumer gets it (`MessageExt`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Message<'a> {
    /// Cut to [`TOPIC_BYTES_MAX`] when encoded.
    pub(crate) topic: String,
    pub(crate) queue_id: i32,
    /// The application's own flag.
    pub(crate) flag: i32,
    pub(crate) queue_offset: i64,
    /// An encoded [`super::offset_id::Position`].
    pub(crate) commit_log_offset: i64,
    /// In milliseconds since the epoch.
    pub(crate) born_timestamp: i64,
    pub(crate) born_host: SocketAddr,
    /// In milliseconds since the epoch.
    pub(crate) store_timestamp: i64,
    pub(crate) store_host: SocketAddr,
    pub(crate) reconsume_times: i32,
    /// The encoding omits those that are not [representable](is_representable), and the largest ones beyond
    /// [`PROPERTIES_BYTES_MAX`].
    pub(crate) properties: Properties<'a>,
    /// Uncompressed.
    pub(crate) body: Bytes,
}

impl Message<'_> {
    /// Appends the stored form.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let topic = &self.topic.as_bytes()[..self.topic.len().min(TOPIC_BYTES_MAX)];
        let properties_bytes: usize = self.properties.iter().map(|(name, value)| property_bytes(name, value)).sum();
        out.reserve(FIXED_BYTES_MAX + self.body.len() + topic.len() + properties_bytes.min(PROPERTIES_BYTES_MAX));
        let if_v6 = |host: SocketAddr, bit: i32| if host.ip().to_canonical().is_ipv6() { bit } else { 0 };

        let start = out.len();
        out.put_u32(0);
        out.put_u32(MAGIC);
        out.put_u32(crc32fast::hash(&self.body) & 0x7FFF_FFFF);
        out.put_i32(self.queue_id);
        out.put_i32(self.flag);
        out.put_i64(self.queue_offset);
        out.put_i64(self.commit_log_offset);
        out.put_i32(if_v6(self.born_host, BORN_HOST_V6) | if_v6(self.store_host, STORE_HOST_V6));
        out.put_i64(self.born_timestamp);
        put_host(out, self.born_host);
        out.put_i64(self.store_timestamp);
        put_host(out, self.store_host);
        out.put_i32(self.reconsume_times);
        out.put_i64(0);
        out.put_u32(self.body.len() as u32);
        out.put_slice(&self.body);
        out.put_u8(topic.len() as u8);
        out.put_slice(topic);
        let properties = self.properties.iter().map(|(name, value)| (&**name, &**value));
        if properties_bytes <= PROPERTIES_BYTES_MAX {
            put_properties(out, properties);
        } else {
            let mut ranked: Vec<(&str, &str)> = properties.collect();
            ranked.sort_by_key(|(name, value)| (!ESSENTIAL.contains(name), property_bytes(name, value)));
            put_properties(out, ranked.into_iter());
        }
        let size = (out.len() - start) as u32;
        out[start..start + 4].copy_from_slice(&size.to_be_bytes());
    }
}

fn put_host(out: &mut BytesMut, host: SocketAddr) {
    match host.ip().to_canonical() {
        IpAddr::V4(address) => out.put_slice(&address.octets()),
        IpAddr::V6(address) => out.put_slice(&address.octets()),
    }
    out.put_u32(host.port().into());
}

/// Writes the length and the properties. It skips each one that no longer fits.
fn put_properties<'a>(out: &mut BytesMut, properties: impl Iterator<Item = (&'a str, &'a str)>) {
    let start = out.len();
    let mut length = 0;
    out.put_u16(0);
    for (name, value) in properties {
        let longer = length + property_bytes(name, value);
        if longer <= PROPERTIES_BYTES_MAX && is_representable(name) && is_representable(value) {
            out.put_slice(name.as_bytes());
            out.put_u8(NAME_END);
            out.put_slice(value.as_bytes());
            out.put_u8(VALUE_END);
            length = longer;
        }
    }
    out[start..start + 2].copy_from_slice(&(length as u16).to_be_bytes());
}

fn property_bytes(name: &str, value: &str) -> usize {
    name.len() + value.len() + 2
}

/// Whether a text can be the name or the value of a property.
pub(crate) fn is_representable(text: &str) -> bool {
    // Without an early exit, the compiler can check many bytes at once.
    !text.is_empty() && !text.bytes().fold(false, |found, byte| found | matches!(byte, NAME_END | VALUE_END))
}

/// The names and values in a properties string. Like the Java client, it skips those that are empty.
pub(crate) fn properties_of(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = text.split(char::from(VALUE_END)).filter_map(|pair| pair.split_once(char::from(NAME_END)));
    pairs.filter(|(name, value)| !name.is_empty() && !value.is_empty())
}

/// One property of a properties string. The last of duplicates wins.
pub(crate) fn find_property<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    properties_of(text).filter(|(found, _)| *found == name).last().map(|(_, value)| value)
}

/// A properties string with one more property.
pub(crate) fn with_property(text: &str, name: &str, value: &str) -> String {
    let name_end = char::from(NAME_END);
    let value_end = char::from(VALUE_END);
    format!("{}{value_end}{name}{name_end}{value}{value_end}", text.trim_end_matches(value_end))
}

/// A message as a producer sends it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SentMessage<'a> {
    /// The application's own flag.
    pub(crate) flag: i32,
    pub(crate) body: &'a [u8],
    /// The properties string.
    pub(crate) properties: Cow<'a, str>,
}

/// The messages in the body of a batch request. There is at least one.
pub(crate) fn decode_batch(mut body: &[u8]) -> Result<Vec<SentMessage<'_>>> {
    let illegal = |remark: String| RemotingError::new(codes::MESSAGE_ILLEGAL, remark);
    let mut messages = Vec::new();
    while messages.is_empty() || !body.is_empty() {
        let count = messages.len();
        if count == BATCH_MESSAGES_MAX {
            return Err(illegal(format!("the batch has more than {count} messages: send smaller batches")));
        }
        let message = take_message(&mut body);
        messages.push(message.ok_or_else(|| illegal(format!("message {count} of the batch is malformed")))?);
    }
    Ok(messages)
}

fn take_message<'a>(input: &mut &'a [u8]) -> Option<SentMessage<'a>> {
    let size = u32::from_be_bytes(*input.first_chunk::<4>()?) as usize;
    let (message, following) = (*input).split_at_checked(size)?;
    *input = following;
    let (flag, rest) = message.get(12..)?.split_first_chunk::<4>()?;
    let (body_bytes, rest) = rest.split_first_chunk::<4>()?;
    let (body, rest) = rest.split_at_checked(u32::from_be_bytes(*body_bytes) as usize)?;
    let (properties_bytes, properties) = rest.split_first_chunk::<2>()?;
    if usize::from(u16::from_be_bytes(*properties_bytes)) != properties.len() {
        return None;
    }
    Some(SentMessage { flag: i32::from_be_bytes(*flag), body, properties: String::from_utf8_lossy(properties) })
}

#[cfg(test)]
pub(crate) mod tests {
    use bytes::Buf;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    /// The body of a batch request.
    pub(crate) fn encode_batch(messages: &[SentMessage<'_>]) -> Vec<u8> {
        let mut out: Vec<u8> = Vec::new();
        for SentMessage { flag, body, properties } in messages {
            out.put_u32((22 + body.len() + properties.len()) as u32);
            out.put_u64(0);
            out.put_i32(*flag);
            out.put_u32(body.len() as u32);
            out.put_slice(body);
            out.put_u16(properties.len() as u16);
            out.put_slice(properties.as_bytes());
        }
        out
    }

    pub(crate) fn owned(properties: impl IntoIterator<Item = (String, String)>) -> Properties<'static> {
        properties.into_iter().map(|(name, value)| (Cow::Owned(name), Cow::Owned(value))).collect()
    }

    fn message() -> Message<'static> {
        Message {
            topic: "t".to_owned(),
            queue_id: 1,
            flag: 2,
            queue_offset: 3,
            commit_log_offset: 4,
            born_timestamp: 5,
            born_host: ([10, 0, 0, 1], 6).into(),
            store_timestamp: 7,
            store_host: ([10, 0, 0, 2], 8).into(),
            reconsume_times: 9,
            properties: owned([("a".to_owned(), "b".to_owned())]),
            body: Bytes::from_static(b"abcd"),
        }
    }

    /// Encodes a message after another one. Reads its body, topic and properties with Java's signed lengths.
    pub(crate) fn as_received(sent: &Message<'_>) -> (Bytes, Bytes, BTreeMap<String, String>) {
        let mut out = BytesMut::new();
        message().encode(&mut out);
        let start = out.len();
        sent.encode(&mut out);
        let mut input = out.freeze().slice(start..);
        let size = input.len();
        assert_eq!(usize::try_from(input.get_i32()), Ok(size));
        input.advance(32);
        let flags = input.get_i32();
        for bit in [16, 32] {
            input.advance(if flags & bit == 0 { 16 } else { 28 });
        }
        input.advance(12);
        let length = usize::try_from(input.get_i32()).unwrap();
        let body = input.split_to(length);
        let length = usize::try_from(input.get_i8()).unwrap();
        let topic = input.split_to(length);
        let length = usize::try_from(input.get_i16()).unwrap();
        assert_eq!(length, input.len());
        let properties = properties_of(std::str::from_utf8(&input).unwrap());
        (body, topic, properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn stored_message_has_its_fields_in_order() {
        let mut out = BytesMut::new();
        message().encode(&mut out);
        let expected = "00000064 daa320a7 6d82cd11 00000001 00000002 0000000000000003 0000000000000004 00000000 \
                        0000000000000005 0a000001 00000006 0000000000000007 0a000002 00000008 00000009 \
                        0000000000000000 00000004 61626364 01 74 0004 61016202";
        assert_eq!(hex::encode(&out), expected.replace(' ', ""));
    }

    #[test]
    fn oversized_properties_lose_the_largest_but_never_the_tag() {
        let small = (0..3_000).map(|number| (format!("p{number:04}"), "value".to_owned()));
        let large = [("TAGS", 100), ("UNIQ_KEY", 100), ("large", 100), ("huge", 70_000)];
        let properties = owned(small.chain(large.map(|(name, bytes)| (name.to_owned(), "x".repeat(bytes)))));
        let (_, _, received) = as_received(&Message { properties, ..message() });
        let kept = ["TAGS", "UNIQ_KEY", "p0000", "large", "huge"].map(|name| received.contains_key(name));
        assert_eq!(kept, [true, true, true, false, false]);
    }

    #[test]
    fn properties_string_may_lack_its_last_separator() {
        let text = "a\u{1}1\u{2}empty\u{1}\u{2}\u{1}nameless\u{2}bare\u{2}a\u{1}2";
        assert_eq!(properties_of(text).collect::<Vec<_>>(), [("a", "1"), ("a", "2")]);
        assert_eq!([find_property(text, "a"), find_property(text, "empty")], [Some("2"), None]);
        for text in ["a\u{1}1", "a\u{1}1\u{2}"] {
            assert_eq!(with_property(text, "b", "2"), "a\u{1}1\u{2}b\u{1}2\u{2}");
        }
    }

    #[test]
    fn batch_is_limited_and_never_empty() {
        let one = encode_batch(&[SentMessage { flag: 0, body: b"", properties: "".into() }]);
        assert_eq!(decode_batch(&one.repeat(BATCH_MESSAGES_MAX)).unwrap().len(), BATCH_MESSAGES_MAX);
        for bad in [one.repeat(BATCH_MESSAGES_MAX + 1), Vec::new(), vec![0; 22]] {
            assert_eq!(decode_batch(&bad).unwrap_err().code, codes::MESSAGE_ILLEGAL);
        }
    }

    proptest! {
        #[test]
        fn any_message_is_decodable(
            topic in "[a-z]{1,249}",
            body in vec(any::<u8>(), 0..50),
            mut properties in btree_map("[ab\\x01\\x02]{0,3}", "[aé\\x01\\x02]{0,3}", 0..8),
            hosts in any::<[IpAddr; 2]>(),
        ) {
            let [born_host, store_host] = hosts.map(|address| SocketAddr::new(address, 1));
            let body = Bytes::from(body);
            let sent =
                Message { topic, body, properties: owned(properties.clone()), born_host, store_host, ..message() };
            properties.retain(|name, value| is_representable(name) && is_representable(value));
            let topic = Bytes::from(sent.topic.bytes().take(127).collect::<Vec<u8>>());
            prop_assert_eq!(as_received(&sent), (sent.body.clone(), topic, properties));
        }

        #[test]
        fn batch_round_trips_unless_truncated(parts in vec((any::<i32>(), vec(any::<u8>(), 0..20), ".{0,9}"), 1..5)) {
            let messages: Vec<SentMessage<'_>> = parts
                .iter()
                .map(|(flag, body, text)| SentMessage { flag: *flag, body, properties: text.as_str().into() })
                .collect();
            let bytes = encode_batch(&messages);
            prop_assert_eq!(decode_batch(&bytes).unwrap(), messages.clone());
            prop_assert!(decode_batch(&bytes[..bytes.len() - 1]).is_err());
        }

        #[test]
        fn corrupt_batch_never_panics(position in 0..58_usize, byte in any::<u8>()) {
            let mut bytes = encode_batch(&[SentMessage { flag: 0, body: b"body", properties: "a\u{1}b".into() }]).repeat(2);
            bytes[position] = byte;
            let _ = decode_batch(&bytes);
        }
    }
}
