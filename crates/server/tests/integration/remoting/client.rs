//! A blocking client of the remoting protocol. It shares no code with the server's codec.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BufMut, Bytes};
use ring::hmac;
use serde_json::{Value, json};

pub const LIMIT: Duration = Duration::from_secs(30);

pub const SUCCESS: i32 = 0;
const RESPONSE: i32 = 1;
const ONE_WAY: i32 = 2;

/// A request or a response.
#[derive(Debug, Clone, Default)]
pub struct Frame {
    pub is_binary: bool,
    /// The language and version in a request's JSON header. `None` means Java 5.5.0.
    pub sender: Option<(&'static str, i32)>,
    pub code: i32,
    pub opaque: i32,
    pub flag: i32,
    pub remark: String,
    pub fields: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Frame {
    pub fn new(code: i32, fields: &[(&str, &str)]) -> Self {
        let fields = fields.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Self { code, fields, ..Self::default() }
    }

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

    /// Asks for a group's committed offset of queue 0.
    pub fn query_offset(group: &str, topic: &str) -> Self {
        Self::new(14, &[("consumerGroup", group), ("topic", topic), ("queueId", "0"), ("setZeroIfNotFound", "false")])
    }

    pub fn heartbeat(client_id: &str, group: &str) -> Self {
        let body = json!({ "clientID": client_id, "consumerDataSet": [{ "groupName": group }] });
        Self { body: body.to_string().into(), ..Self::new(34, &[]) }
    }

    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.fields.insert(name.to_owned(), value.to_string());
        self
    }

    pub fn one_way(self) -> Self {
        Self { flag: ONE_WAY, ..self }
    }

    pub fn signed(self, user: &str, secret: &str) -> Self {
        let request = self.with("AccessKey", user);
        let mut content: Vec<u8> = request.fields.values().flat_map(|value| value.bytes()).collect();
        content.extend(&request.body);
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        request.with("Signature", STANDARD.encode(hmac::sign(&key, &content)))
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{self:?}: {error}"))
    }

    pub fn body_contains(&self, text: &str) -> bool {
        self.body.windows(text.len()).any(|window| window == text.as_bytes())
    }

    fn encode(&self) -> Vec<u8> {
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
        let (mut header, mut fields) = (Vec::<u8>::new(), Vec::<u8>::new());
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

    fn decode(mut frame: Bytes) -> Self {
        let (is_binary, length) = (frame.get_u8() == 1, frame.get_uint(3) as usize);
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
        let (opaque, flag, remark) = (header.get_i32(), header.get_i32(), text(&mut header, 4));
        let fields_bytes = header.get_u32() as usize;
        assert_eq!(fields_bytes, header.len());
        let mut fields = BTreeMap::new();
        while !header.is_empty() {
            fields.insert(text(&mut header, 2), text(&mut header, 4));
        }
        Self { code, opaque, flag, remark, fields, ..Self::default() }
    }
}

pub struct Client {
    pub socket: TcpStream,
    last_opaque: i32,
}

impl Client {
    pub fn connect(address: &str) -> Self {
        let socket = TcpStream::connect(address).expect("the node accepts connections");
        socket.set_read_timeout(Some(LIMIT)).expect("a valid timeout");
        socket.set_nodelay(true).expect("a TCP socket");
        Self { socket, last_opaque: 0 }
    }

    /// Writes a request, and returns its `opaque`.
    pub fn write(&mut self, request: Frame) -> i32 {
        self.last_opaque += 1;
        let frame = Frame { opaque: self.last_opaque, ..request }.encode();
        self.socket.write_all(&frame).expect("the connection is open");
        self.last_opaque
    }

    /// The next frame, which may be a request of the broker.
    pub fn read(&mut self) -> Frame {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length).expect("a frame");
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.socket.read_exact(&mut frame).expect("a complete frame");
        Frame::decode(frame.into())
    }

    /// The next response. Requests of the broker are skipped.
    pub fn response(&mut self) -> Frame {
        loop {
            let frame = self.read();
            if frame.flag & RESPONSE != 0 {
                return frame;
            }
        }
    }

    /// Panics unless the next response is the one to this request.
    pub fn call(&mut self, request: Frame) -> Frame {
        let opaque = self.write(request);
        let response = self.response();
        assert_eq!(response.opaque, opaque, "{response:?}");
        response
    }

    /// Waits for the next byte, and returns whether the node closed the connection instead.
    pub fn is_closed(&mut self) -> bool {
        self.socket.read(&mut [0]).map_or_else(|error| error.kind() == ErrorKind::ConnectionReset, |bytes| bytes == 0)
    }
}
