//! Single Kafka requests, for what librdkafka does not expose.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::Result;
use bytes::Bytes;
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

/// A batch's length field counts the bytes after this position.
pub const LENGTH_END_BYTES: usize = 12;

/// Encodes a request with its length and its header.
pub fn frame<R: Request>(version: i16, request: &R) -> Result<Vec<u8>> {
    let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
    let mut frame = vec![0; 4];
    header.encode(&mut frame, R::header_version(version))?;
    request.encode(&mut frame, version)?;
    let length = u32::try_from(frame.len() - 4)?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

/// Sends a request and reads its response. The stream must not be used after an error.
pub fn call<R: Request>(stream: &mut TcpStream, version: i16, request: &R) -> Result<R::Response> {
    stream.write_all(&frame(version, request)?)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut body)?;
    let mut body = Bytes::from(body);
    ResponseHeader::decode(&mut body, R::Response::header_version(version))?;
    R::Response::decode(&mut body, version)
}
