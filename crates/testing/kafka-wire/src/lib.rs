//! Kafka's frames for every test that drives its own socket: blocking, pipelined, or deliberately slow.
//!
//! It shares no code with the product's client, and panics where that returns an error.
#![warn(missing_docs)]

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

/// A request with its length and its header. The client id is `test`.
///
/// # Panics
/// The request has a field that its version lacks.
pub fn frame<R: Request>(version: i16, correlation_id: i32, request: &R) -> Bytes {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str("test")));
    let mut frame = BytesMut::new();
    frame.put_u32(0);
    header.encode(&mut frame, R::header_version(version)).expect("a header has only the fields of its version");
    request.encode(&mut frame, version).expect("a request has only the fields of its version");
    let length = u32::try_from(frame.len() - 4).expect("a request is below 4 GiB");
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame.freeze()
}

/// Decodes a response frame without its length. Returns the correlation id too.
///
/// # Panics
/// The frame is invalid, or has bytes after the response.
pub fn response<M: Decodable + HeaderVersion>(version: i16, frame: impl Into<Bytes>) -> (i32, M) {
    let mut frame = frame.into();
    let header = ResponseHeader::decode(&mut frame, M::header_version(version)).expect("a node writes valid headers");
    let response = M::decode(&mut frame, version).expect("a node writes valid responses");
    assert!(frame.is_empty(), "a response has {} bytes after its end", frame.len());
    (header.correlation_id, response)
}
