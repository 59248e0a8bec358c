//! A client's side of the remoting protocol, for the integration tests and the chaos runner.
//!
//! It shares no code with the server's codec, so that an error in one does not hide itself. It panics on malformed input.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BufMut, Bytes};
use ring::hmac;
use serde_json::{Value, json};

/// The code of a successful response.
pub const SUCCESS: i32 = 0;
const RESPONSE: i32 = 1;
const ONE_WAY: i32 = 2;

/// A request or a response.
#[derive(Debug, Clone, Default)]
pub struct Frame {
    /// Whether the header is binary instead of JSON.
    pub is_binary: bool,
    /// The language and version in a request's JSON header. `None` means Java 5.5.0.
    pub sender: Option<(&'static str, i32)>,
    /// The request code or the response code.
    pub code: i32,
    /// Matches a response to its request.
    pub opaque: i32,
    /// The bits for a response and for a one-way request.
    pub flag: i32,
    /// The text of an error.
    pub remark: String,
    /// The request's own header (`extFields`).
    pub fields: BTreeMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
}

impl Frame {
    /// A request without a body.
    pub fn new(code: i32, fields: &[(&str, &str)]) -> Self {
        let fields = fields.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Self { code, fields, ..Self::default() }
    }

    /// Requests a topic's route.
    pub fn route(topic: &str) -> Self {
        Self::new(105, &[("topic", topic)])
    }

    /// Sends to queue 0.
    pub fn send(topic: &str, body: &str) -> Self {
        let fields = [("a", "producers"), ("b", topic), ("c", "TBW102"), ("d", "4"), ("e", "0"), ("f", "0")];
        let request = Self { body: body.into(), ..Self::new(310, &fields) };
        request.with("g", 1_700_000_000_000_i64).with("h", 0).with("i", "TAGS\u{1}tag\u{2}").with("j", 0)
    }

    /// Pulls from queue 0. The broker may hold the request.
    pub fn pull(group: &str, topic: &str, offset: i64) -> Self {
        let fields = [("consumerGroup", group), ("topic", topic), ("queueId", "0"), ("subscription", "*")];
        let request = Self::new(11, &fields).with("queueOffset", offset).with("maxMsgNums", 32);
        request.with("sysFlag", 6).with("suspendTimeoutMillis", 20_000)
    }

    /// Requests a group's committed offset of queue 0.
    pub fn query_offset(group: &str, topic: &str) -> Self {
        Self::new(14, &[("consumerGroup", group), ("topic", topic), ("queueId", "0"), ("setZeroIfNotFound", "false")])
    }

    /// Registers a member of a consumer group.
    pub fn heartbeat(client_id: &str, group: &str) -> Self {
        let body = json!({ "clientID": client_id, "consumerDataSet": [{ "groupName": group }] });
        Self { body: body.to_string().into(), ..Self::new(34, &[]) }
    }

    /// Sets a field.
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.fields.insert(name.to_owned(), value.to_string());
        self
    }

    /// Requests no response.
    pub fn one_way(self) -> Self {
        Self { flag: ONE_WAY, ..self }
    }

    /// Signs the fields and the body.
    pub fn signed(self, user: &str, secret: &str) -> Self {
        let request = self.with("AccessKey", user);
        let mut content: Vec<u8> = request.fields.values().flat_map(|value| value.bytes()).collect();
        content.extend(&request.body);
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        request.with("Signature", STANDARD.encode(hmac::sign(&key, &content)))
    }

    /// The body, as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{self:?}: {error}"))
    }

    /// Whether the body contains the bytes of a text.
    pub fn body_contains(&self, text: &str) -> bool {
        self.body.windows(text.len()).any(|window| window == text.as_bytes())
    }

    /// Whether this is a response.
    pub fn is_response(&self) -> bool {
        self.flag & RESPONSE != 0
    }

    /// The messages in the response to a pull.
    pub fn messages(&self) -> Vec<PulledMessage> {
        let mut body = Bytes::copy_from_slice(&self.body);
        std::iter::from_fn(|| (!body.is_empty()).then(|| PulledMessage::take(&mut body))).collect()
    }

    /// The frame, with its length field.
    pub fn encode(&self) -> Vec<u8> {
        let header = if self.is_binary { self.binary_header() } else { self.json_header() };
        let mut frame = Vec::new();
        frame.put_u32((4 + header.len() + self.body.len()) as u32);
        frame.put_u8(self.is_binary.into());
        frame.put_uint(header.len() as u64, 3);
        frame.put_slice(&header);
        frame.put_slice(&self.body);
        frame
    }

    fn json_header(&self) -> Vec<u8> {
        let (language, version) = self.sender.unwrap_or(("JAVA", 513));
        let header = json!({
            "code": self.code, "opaque": self.opaque, "flag": self.flag, "extFields": self.fields,
            "language": language, "version": version,
        });
        header.to_string().into()
    }

    fn binary_header(&self) -> Vec<u8> {
        let mut header = Vec::<u8>::new();
        let mut fields = Vec::<u8>::new();
        for (name, value) in &self.fields {
            fields.put_u16(name.len() as u16);
            fields.put_slice(name.as_bytes());
            fields.put_u32(value.len() as u32);
            fields.put_slice(value.as_bytes());
        }
        header.put_i16(self.code as i16);
        // Java, version 513.
        header.put_slice(&[0, 2, 1]);
        for number in [self.opaque, self.flag, 0, fields.len() as i32] {
            header.put_i32(number);
        }
        header.put_slice(&fields);
        header
    }

    /// Decodes a frame without its length field.
    pub fn decode(mut frame: Bytes) -> Self {
        let is_binary = frame.get_u8() == 1;
        let length = frame.get_uint(3) as usize;
        let header = frame.split_to(length);
        let head = if is_binary { Self::of_binary_header(header) } else { Self::of_json_header(&header) };
        Self { is_binary, body: frame.to_vec(), ..head }
    }

    fn of_json_header(header: &[u8]) -> Self {
        let header: Value = serde_json::from_slice(header).expect("a JSON header");
        let [code, opaque, flag] = ["code", "opaque", "flag"].map(|name| header[name].as_i64().expect(name) as i32);
        let remark = header["remark"].as_str().unwrap_or_default().to_owned();
        let fields: Option<BTreeMap<String, String>> =
            serde_json::from_value(header["extFields"].clone()).expect("fields are strings");
        Self { code, opaque, flag, remark, fields: fields.unwrap_or_default(), ..Self::default() }
    }

    fn of_binary_header(mut header: Bytes) -> Self {
        fn text(header: &mut Bytes, length_bytes: usize) -> String {
            let length = header.get_uint(length_bytes) as usize;
            String::from_utf8(header.split_to(length).to_vec()).expect("UTF-8")
        }
        let code = i32::from(header.get_i16());
        header.advance(3);
        let opaque = header.get_i32();
        let flag = header.get_i32();
        let remark = text(&mut header, 4);
        let fields_bytes = header.get_u32() as usize;
        assert_eq!(fields_bytes, header.len());
        let mut fields = BTreeMap::new();
        while !header.is_empty() {
            fields.insert(text(&mut header, 2), text(&mut header, 4));
        }
        Self { code, opaque, flag, remark, fields, ..Self::default() }
    }
}

/// A message in the response to a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PulledMessage {
    /// Its offset in the queue.
    pub queue_offset: i64,
    /// The number by which a send-back names it.
    pub commit_log_offset: i64,
    /// The body.
    pub body: Bytes,
    /// The system properties and the user properties.
    pub properties: BTreeMap<String, String>,
}

impl PulledMessage {
    /// Removes one message from the start of `input`.
    fn take(input: &mut Bytes) -> Self {
        let size = input.get_u32() as usize;
        let mut message = input.split_to(size - 4);
        // Magic, body CRC, queue id and flag.
        message.advance(16);
        let queue_offset = message.get_i64();
        let commit_log_offset = message.get_i64();
        let flags = message.get_i32();
        // The time and the host of its birth and of its storage. A flag marks an IPv6 host.
        for bit in [16, 32] {
            message.advance(if flags & bit == 0 { 16 } else { 28 });
        }
        // Reconsume times and prepared offset.
        message.advance(12);
        let [body, _topic, properties] = [4, 1, 2].map(|length_bytes| {
            let length = message.get_uint(length_bytes) as usize;
            message.split_to(length)
        });
        let text = std::str::from_utf8(&properties).expect("UTF-8");
        let pairs = text.split('\u{2}').filter_map(|pair| pair.split_once('\u{1}'));
        let properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { queue_offset, commit_log_offset, body, properties }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::remoting::protocol::message::Message;

    #[test]
    fn messages_of_the_server_are_decoded() {
        let mut body = BytesMut::new();
        let mut expected = Vec::new();
        for (queue_offset, host) in [(3, "[2001:db8::1]:1"), (4, "10.0.0.1:1")] {
            let message = Message {
                topic: "t".to_owned(),
                queue_id: 1,
                flag: 2,
                queue_offset,
                commit_log_offset: 70,
                born_timestamp: 5,
                born_host: ([10, 0, 0, 2], 6).into(),
                store_timestamp: 7,
                store_host: host.parse().unwrap(),
                reconsume_times: 9,
                properties: BTreeMap::from([("a".into(), "b".into())]),
                body: Bytes::from_static(b"abcd"),
            };
            message.encode(&mut body);
            let body = message.body;
            let properties = message.properties;
            let properties = properties.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
            expected.push(PulledMessage { queue_offset, commit_log_offset: 70, body, properties });
        }
        assert_eq!(Frame { body: body.to_vec(), ..Frame::default() }.messages(), expected);
    }
}
