//! The encoder of request frames, which the fuzz seeds use too.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::{Encodable, Request, StrBytes};

/// A request frame as a client sends it.
pub fn frame<R: Request>(version: i16, correlation_id: i32, request: &R) -> Bytes {
    let mut buffer = BytesMut::new();
    buffer.put_i32(0);
    RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str("test")))
        .encode(&mut buffer, ApiKey::try_from(R::KEY).unwrap().request_header_version(version))
        .unwrap();
    request.encode(&mut buffer, version).unwrap();
    let length = buffer.len() as i32 - 4;
    buffer[..4].copy_from_slice(&length.to_be_bytes());
    buffer.freeze()
}
