//! Produce (0), versions 0–2. They are advertised for librdkafka's feature detection, but rejected with
//! UNSUPPORTED_FOR_MESSAGE_FORMAT because they carry record formats 0 and 1. kafka-protocol does not implement them.
//!
//! ```text
//! request   acks i16, timeout i32, [topic string, [partition i32, records bytes]]
//! response  [topic string, [partition i32, error i16, base offset i64, (2: log append time i64)]], (1: throttle i32)
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;

use crate::protocol::response::{self, CloseReason, Pieces, Response};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

/// First version that is served.
pub(crate) const VERSIONS_END: i16 = 3;

/// Builds the error response for a body that passed schema validation.
pub(crate) fn reject(server: &ServerState, context: &RequestContext, body: &Bytes) -> Result<Response, CloseReason> {
    let header = context.header;
    let reason = format!(
        "version {} has record format 0 or 1: upgrade the client, or configure it for Kafka 0.11 or later",
        header.version
    );
    context.client.log_rejection("Produce", "UnsupportedForMessageFormat", &reason);
    let short = |error| CloseReason(format!("Produce version {}: {error}", header.version));
    let mut body = body.clone();
    let acks = body.try_get_i16().map_err(|error| short(error.to_string()))?;
    if acks == 0 {
        return Err(CloseReason(format!(
            "Produce version {} with acks = 0: record formats 0 and 1 are not supported",
            header.version
        )));
    }
    let mut response = response::begin(header, 0);
    copy_topics(server, header.version, &mut body, &mut response).map_err(|error| short(error.to_string()))?;
    if header.version >= 1 {
        response.put_i32(0);
    }
    Pieces::framed(response, []).map(Response::Frame)
}

fn copy_topics(
    server: &ServerState,
    version: i16,
    body: &mut Bytes,
    response: &mut BytesMut,
) -> Result<(), bytes::TryGetError> {
    let _timeout_ms = body.try_get_i32()?;
    let topics = body.try_get_i32()?;
    response.put_i32(topics.max(0));
    for _ in 0..topics {
        let name_bytes = body.try_get_i16()?;
        let name = body.split_to(usize::try_from(name_bytes).unwrap_or(0));
        response.put_i16(name_bytes.max(0));
        response.put_slice(&name);
        let partitions = body.try_get_i32()?;
        response.put_i32(partitions.max(0));
        for _ in 0..partitions {
            response.put_i32(body.try_get_i32()?);
            let records_bytes = body.try_get_i32()?;
            body.advance(usize::try_from(records_bytes).unwrap_or(0));
            response.put_i16(server.rejection(ResponseError::UnsupportedForMessageFormat, "").code);
            response.put_i64(-1);
            if version >= 2 {
                response.put_i64(-1);
            }
        }
    }
    Ok(())
}
