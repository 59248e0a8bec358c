//! Element limits for requests, enforced on the incoming bytes before decoding. Two bytes on the wire can decode to
//! hundreds in memory.
//!
//! ```text
//! tag of a field ─▶ its length ─┬─▶ a message that may hold elements: its fields, in the same way
//!                               └─▶ anything else: skipped
//! ```
//!
//! A request that the scanner cannot parse is rejected, because unscanned bytes must not reach the decoder.

use tonic::Status;

/// Limit on a request's messages, entries, topics, subscriptions and addresses. Clients send one message or one batch
/// of receipt handles.
const ELEMENTS_MAX: usize = 1_024;
/// Limit on user properties and keys across all messages of a request, and on the lite topics of a subscription.
const PROPERTIES_MAX: usize = 16_384;
/// Maximum length of a protobuf varint.
const VARINT_BYTES_MAX: u32 = 10;

/// A protobuf message type that may contain elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessageSchema {
    /// A type without elements, or an unknown one.
    Plain,
    SendMessage,
    AckMessage,
    SyncLiteSubscription,
    QueryRoute,
    QueryAssignment,
    QueryOffset,
    /// ReceiveMessage, PullMessage, UpdateOffset and GetOffset.
    OfQueue,
    Telemetry,
    Settings,
    RetryPolicy,
    CustomizedBackoff,
    Publishing,
    Subscription,
    Metric,
    RecoverOrphanedTransaction,
    VerifyMessage,
    Message,
    SystemProperties,
    MessageQueue,
    Broker,
    Endpoints,
}

/// A field of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    One(MessageSchema),
    /// An item of a repeated field.
    Element(MessageSchema),
    /// A property or key of a message, or a lite topic.
    Property,
    /// Packed small integers; each byte may be one element.
    Numbers,
}

impl MessageSchema {
    /// The request type of an RPC path.
    pub(crate) fn of_path(path: &str) -> Self {
        match path.rsplit('/').next() {
            Some("SendMessage") => Self::SendMessage,
            Some("AckMessage") => Self::AckMessage,
            Some("SyncLiteSubscription") => Self::SyncLiteSubscription,
            Some("QueryRoute") => Self::QueryRoute,
            Some("QueryAssignment") => Self::QueryAssignment,
            Some("QueryOffset") => Self::QueryOffset,
            Some("ReceiveMessage" | "PullMessage" | "UpdateOffset" | "GetOffset") => Self::OfQueue,
            Some("Telemetry") => Self::Telemetry,
            _ => Self::Plain,
        }
    }

    /// A field by its number in service.proto or definition.proto.
    fn field(self, number: u32) -> Field {
        match (self, number) {
            (Self::SendMessage, 1) => Field::Element(Self::Message),
            (Self::AckMessage, 3)
            | (Self::CustomizedBackoff | Self::Publishing, 1)
            | (Self::Subscription | Self::Endpoints, 2) => Field::Element(Self::Plain),
            (Self::Message | Self::SystemProperties, 2) | (Self::SyncLiteSubscription, 4) => Field::Property,
            (Self::MessageQueue, 5) => Field::Numbers,
            (Self::RecoverOrphanedTransaction, 1) | (Self::VerifyMessage, 2) => Field::One(Self::Message),
            (Self::Message, 3) => Field::One(Self::SystemProperties),
            (Self::OfQueue, 2) | (Self::QueryOffset, 1) => Field::One(Self::MessageQueue),
            (Self::MessageQueue, 4) => Field::One(Self::Broker),
            (Self::QueryRoute | Self::Settings | Self::Metric, 2) | (Self::QueryAssignment | Self::Broker, 3) => {
                Field::One(Self::Endpoints)
            }
            (Self::Telemetry, 2) => Field::One(Self::Settings),
            (Self::Telemetry, 5) => Field::One(Self::RecoverOrphanedTransaction),
            (Self::Telemetry, 7) => Field::One(Self::VerifyMessage),
            (Self::Settings, 3) => Field::One(Self::RetryPolicy),
            (Self::RetryPolicy, 3) => Field::One(Self::CustomizedBackoff),
            (Self::Settings, 5) => Field::One(Self::Publishing),
            (Self::Settings, 6) => Field::One(Self::Subscription),
            (Self::Settings, 8) => Field::One(Self::Metric),
            _ => Field::One(Self::Plain),
        }
    }
}

/// Meaning of the next varint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Tag,
    Value,
    LengthOf(Field),
}

/// Incremental scanner for one request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Scanner {
    /// Bytes read or skipped.
    position: usize,
    /// Enclosing messages and their end positions, innermost last. The schema bounds the depth.
    enclosing: Vec<(MessageSchema, usize)>,
    /// Bytes still to skip.
    skipping: usize,
    next: Next,
    /// The partly read varint.
    number: u64,
    number_bytes: u32,
    elements: usize,
    properties: usize,
}

impl Scanner {
    /// Creates a scanner for a request of `length` bytes.
    pub(crate) fn new(shape: MessageSchema, length: usize) -> Self {
        let mut walk = Self {
            position: 0,
            enclosing: Vec::new(),
            skipping: 0,
            next: Next::Tag,
            number: 0,
            number_bytes: 0,
            elements: 0,
            properties: 0,
        };
        walk.enter(shape, length);
        walk
    }

    /// Scans the next bytes of the request.
    ///
    /// # Errors
    /// The request has too many elements or is malformed.
    pub(crate) fn read(&mut self, mut bytes: &[u8]) -> Result<(), Status> {
        while let [byte, rest @ ..] = bytes {
            if self.skipping > 0 {
                let now = self.skipping.min(bytes.len());
                (self.skipping, self.position) = (self.skipping - now, self.position + now);
                bytes = &bytes[now..];
            } else {
                self.position += 1;
                bytes = rest;
                if let Some(number) = self.read_number(*byte)? {
                    self.read_field(number)?;
                }
            }
            self.leave()?;
        }
        Ok(())
    }

    /// Returns the varint once its last byte is read.
    fn read_number(&mut self, byte: u8) -> Result<Option<u64>, Status> {
        self.number |= u64::from(byte & 0x7f) << (7 * self.number_bytes);
        self.number_bytes += 1;
        // Only one bit of the last byte fits in 64 bits.
        if self.number_bytes == VARINT_BYTES_MAX && byte > 1 {
            return Err(self.malformed("a varint has more than 64 bits"));
        }
        if byte & 0x80 != 0 {
            return Ok(None);
        }
        self.number_bytes = 0;
        Ok(Some(std::mem::take(&mut self.number)))
    }

    fn read_field(&mut self, number: u64) -> Result<(), Status> {
        let field = match std::mem::replace(&mut self.next, Next::Tag) {
            Next::Tag => return self.read_tag(number),
            Next::Value => return Ok(()),
            Next::LengthOf(field) => field,
        };
        let length = self.within(number)?;
        let shape = match field {
            Field::One(shape) => shape,
            Field::Element(shape) => self.count_elements(1).map(|()| shape)?,
            Field::Property => self.count_property().map(|()| MessageSchema::Plain)?,
            Field::Numbers => self.count_elements(length).map(|()| MessageSchema::Plain)?,
        };
        self.enter(shape, length);
        Ok(())
    }

    /// A tag is the field number plus a three-bit wire type.
    fn read_tag(&mut self, tag: u64) -> Result<(), Status> {
        let number = u32::try_from(tag).unwrap_or(0) >> 3;
        if number == 0 {
            return Err(self.malformed("invalid field number"));
        }
        let field = self.enclosing.last().map_or(Field::One(MessageSchema::Plain), |(shape, _)| shape.field(number));
        match tag & 7 {
            0 => {
                self.next = Next::Value;
                if field == Field::Numbers {
                    self.count_elements(1)?;
                }
            }
            1 => self.skipping = self.within(8)?,
            2 => self.next = Next::LengthOf(field),
            5 => self.skipping = self.within(4)?,
            // Groups, which proto3 does not have.
            _ => return Err(self.malformed("unknown wire type")),
        }
        Ok(())
    }

    /// Checks that a length fits in the enclosing message.
    fn within(&self, length: u64) -> Result<usize, Status> {
        let left = self.enclosing.last().map_or(0, |(_, end)| end - self.position);
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > left {
            return Err(self.malformed(&format!("a value of {length} bytes, where {left} are left")));
        }
        Ok(length)
    }

    fn enter(&mut self, shape: MessageSchema, length: usize) {
        match shape {
            MessageSchema::Plain => self.skipping = length,
            shape => self.enclosing.push((shape, self.position + length)),
        }
    }

    /// Leaves the messages that end here.
    fn leave(&mut self) -> Result<(), Status> {
        while self.enclosing.last().is_some_and(|(_, end)| *end == self.position) {
            if self.next != Next::Tag || self.number_bytes > 0 {
                return Err(self.malformed("a message ends mid-field"));
            }
            self.enclosing.pop();
        }
        Ok(())
    }

    fn count_elements(&mut self, count: usize) -> Result<(), Status> {
        self.elements = self.elements.saturating_add(count);
        let what = "messages, entries, topics, subscriptions or addresses";
        check_limit(ELEMENTS_MAX, self.elements, what)
    }

    fn count_property(&mut self) -> Result<(), Status> {
        self.properties += 1;
        check_limit(PROPERTIES_MAX, self.properties, "lite topics, properties and keys")
    }

    fn malformed(&self, why: &str) -> Status {
        let reason = format!("malformed request: {why}, before byte {}", self.position);
        Status::invalid_argument(reason)
    }
}

fn check_limit(limit: usize, found: usize, what: &str) -> Result<(), Status> {
    if found > limit {
        let reason = format!("the request has too many {what}: expected at most {limit}, found {found} or more");
        return Err(Status::invalid_argument(reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use tonic::{Code, Status};

    use super::*;
    use crate::proto::settings::PubSub;
    use crate::proto::telemetry_command::Command;
    use crate::proto::*;

    /// Returns the scan result and asserts that it does not depend on the framing.
    fn walk(shape: MessageSchema, bytes: &[u8]) -> Result<(), (Code, String)> {
        let in_frames_of = |size: usize| -> Result<(), Status> {
            let mut walk = Scanner::new(shape, bytes.len());
            bytes.chunks(size).try_for_each(|frame| walk.read(frame))?;
            assert_eq!(
                (walk.position, walk.enclosing.len(), walk.skipping),
                (bytes.len(), 0, 0),
                "it is read to its end"
            );
            Ok(())
        };
        let ended = |size| in_frames_of(size).map_err(|status| (status.code(), status.message().to_owned()));
        let whole = ended(bytes.len().max(1));
        for size in [1, 2, 3, 7, 1_000] {
            assert_eq!(ended(size), whole, "in frames of {size} bytes");
        }
        whole
    }

    fn endpoints(addresses: usize) -> Endpoints {
        Endpoints { addresses: vec![Address::default(); addresses], ..Endpoints::default() }
    }

    fn telemetry(settings: Settings) -> (MessageSchema, Vec<u8>) {
        let command = TelemetryCommand { status: None, command: Some(Command::Settings(settings)) };
        (MessageSchema::Telemetry, command.encode_to_vec())
    }

    /// Requests with `count` elements, one for each place where elements can occur.
    fn requests(count: usize) -> Vec<(MessageSchema, Vec<u8>)> {
        let queue = || {
            let broker = Broker { endpoints: Some(endpoints(count)), ..Broker::default() };
            Some(MessageQueue { broker: Some(broker), ..MessageQueue::default() })
        };
        let publishing = Publishing { topics: vec![Resource::default(); count], ..Publishing::default() };
        let subscriptions = vec![SubscriptionEntry::default(); count];
        let subscription = Subscription { subscriptions, ..Subscription::default() };
        let customized = CustomizedBackoff { next: vec![prost_types::Duration::default(); count] };
        let strategy = Some(retry_policy::Strategy::CustomizedBackoff(customized));
        let metric = Metric { endpoints: Some(endpoints(count)), ..Metric::default() };
        vec![
            (
                MessageSchema::SendMessage,
                SendMessageRequest { messages: vec![Message::default(); count] }.encode_to_vec(),
            ),
            (
                MessageSchema::AckMessage,
                AckMessageRequest { entries: vec![AckMessageEntry::default(); count], ..Default::default() }
                    .encode_to_vec(),
            ),
            (
                MessageSchema::QueryRoute,
                QueryRouteRequest { endpoints: Some(endpoints(count)), ..Default::default() }.encode_to_vec(),
            ),
            (
                MessageSchema::QueryAssignment,
                QueryAssignmentRequest { endpoints: Some(endpoints(count)), ..Default::default() }.encode_to_vec(),
            ),
            (
                MessageSchema::QueryOffset,
                QueryOffsetRequest { message_queue: queue(), ..Default::default() }.encode_to_vec(),
            ),
            (
                MessageSchema::OfQueue,
                ReceiveMessageRequest { message_queue: queue(), ..Default::default() }.encode_to_vec(),
            ),
            (
                MessageSchema::OfQueue,
                GetOffsetRequest {
                    message_queue: Some(MessageQueue { accept_message_types: vec![1; count], ..Default::default() }),
                    ..Default::default()
                }
                .encode_to_vec(),
            ),
            telemetry(Settings { pub_sub: Some(PubSub::Publishing(publishing)), ..Settings::default() }),
            telemetry(Settings { pub_sub: Some(PubSub::Subscription(subscription)), ..Settings::default() }),
            telemetry(Settings { access_point: Some(endpoints(count)), ..Settings::default() }),
            telemetry(Settings { metric: Some(metric), ..Settings::default() }),
            telemetry(Settings {
                backoff_policy: Some(RetryPolicy { strategy, ..RetryPolicy::default() }),
                ..Settings::default()
            }),
        ]
    }

    #[test]
    fn elements_are_counted_wherever_they_are() {
        for (shape, bytes) in requests(ELEMENTS_MAX) {
            assert_eq!(walk(shape, &bytes), Ok(()), "{shape:?}");
        }
        for (shape, bytes) in requests(ELEMENTS_MAX + 1) {
            let (code, reason) = walk(shape, &bytes).unwrap_err();
            assert_eq!(code, Code::InvalidArgument, "{shape:?}");
            assert!(reason.contains("expected at most 1024, found 1025"), "{reason}");
        }
        // Unpacked encoding: tags and values alternate.
        let mut queue = [0x28_u8, 1].repeat(ELEMENTS_MAX + 1);
        assert!(walk(MessageSchema::MessageQueue, &queue).is_err());
        queue.truncate(2 * ELEMENTS_MAX);
        assert_eq!(walk(MessageSchema::MessageQueue, &queue), Ok(()));
    }

    #[test]
    fn properties_and_keys_of_all_messages_count_together() {
        let request = |keys: usize, properties: usize| {
            let system = SystemProperties { keys: vec![String::new(); keys], ..SystemProperties::default() };
            let message = Message { system_properties: Some(system), ..Message::default() };
            let user_properties = (0..properties).map(|at| (at.to_string(), String::new())).collect();
            let other = Message { user_properties, ..Message::default() };
            let messages = SendMessageRequest { messages: vec![message.clone(), other.clone()] }.encode_to_vec();
            let recover = RecoverOrphanedTransactionCommand { message: Some(message), ..Default::default() };
            let verify = VerifyMessageCommand { message: Some(other), ..Default::default() };
            let command = |command| TelemetryCommand { status: None, command: Some(command) }.encode_to_vec();
            let recover = command(Command::RecoverOrphanedTransactionCommand(recover));
            (messages, recover, command(Command::VerifyMessageCommand(verify)))
        };
        let half = PROPERTIES_MAX / 2;
        assert_eq!(walk(MessageSchema::SendMessage, &request(half, half).0), Ok(()));
        let (messages, ..) = request(half, half + 1);
        assert!(walk(MessageSchema::SendMessage, &messages).unwrap_err().1.contains("properties and keys"));
        let (_, recover, verify) = request(PROPERTIES_MAX + 1, PROPERTIES_MAX + 1);
        for bytes in [recover, verify] {
            assert!(walk(MessageSchema::Telemetry, &bytes).unwrap_err().1.contains("properties and keys"));
        }
    }

    #[test]
    fn subscription_may_fill_the_greatest_quota() {
        for (count, is_accepted) in [(PROPERTIES_MAX, true), (PROPERTIES_MAX + 1, false)] {
            let request =
                SyncLiteSubscriptionRequest { lite_topic_set: vec![String::new(); count], ..Default::default() };
            assert_eq!(walk(MessageSchema::SyncLiteSubscription, &request.encode_to_vec()).is_ok(), is_accepted);
            assert_eq!(
                duolog_types::GroupConfig::new([("lite.sub.client.quota", count.to_string())]).is_ok(),
                is_accepted
            );
        }
    }

    #[test]
    fn request_with_false_lengths_is_rejected() {
        let many = [0x12_u8, 0].repeat(PROPERTIES_MAX);
        let hidden_in_group = [&[0x7b][..], &many[..], &[0x7c][..]].concat();
        for (bytes, why) in [
            // A two-byte message whose system properties claim many more bytes.
            ([&[0x0a, 2, 0x1a, 0x7f][..], &many[..]].concat(), "a value of 127 bytes, where 0 are left"),
            (vec![0x0a, 3, 0x1a, 0x80, 0x80, 0x01], "ends mid-field"),
            (vec![0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01], "where 0 are left"),
            (vec![0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02], "more than 64 bits"),
            (vec![0xff; 11], "more than 64 bits"),
            (vec![0x80, 0x80, 0x80, 0x80, 0x90, 0x01, 0], "invalid field number"),
            (vec![0x02, 0], "invalid field number"),
            (vec![0x0a], "ends mid-field"),
            (vec![0x08], "ends mid-field"),
            (vec![0x09, 1, 2, 3], "a value of 8 bytes, where 3 are left"),
            (vec![0x0d, 1, 2, 3], "a value of 4 bytes, where 3 are left"),
            (hidden_in_group, "unknown wire type"),
        ] {
            let (code, reason) = walk(MessageSchema::SendMessage, &bytes).unwrap_err();
            assert_eq!(code, Code::InvalidArgument);
            assert!(reason.contains(why), "{reason}, expected {why}");
        }
    }

    #[test]
    fn unknown_fields_are_skipped() {
        let bytes = [0x78, 0xff, 0x01, 0x79, 1, 2, 3, 4, 5, 6, 7, 8, 0x7d, 1, 2, 3, 4, 0x7a, 2, 0xff, 0xff, 0x0a, 0];
        assert_eq!(walk(MessageSchema::SendMessage, &bytes), Ok(()));
        assert!(SendMessageRequest::decode(&bytes[..]).is_ok_and(|request| request.messages.len() == 1));
        assert_eq!(walk(MessageSchema::Plain, &[0xff; 20]), Ok(()), "unknown types are not scanned");
        assert_eq!(MessageSchema::of_path("/apache.rocketmq.v2.MessagingService/Heartbeat"), MessageSchema::Plain);
    }
}
