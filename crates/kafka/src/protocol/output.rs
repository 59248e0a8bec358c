//! The encoder of handwritten responses. Unlike kafka-protocol, it never copies record batches.

use std::mem;

use bytes::{BufMut, Bytes, BytesMut};
use duolog_broker::api::UnreadBatches;

use crate::protocol::convert::{KafkaNode, broker_id};
use crate::protocol::header::RequestHeader;
use crate::protocol::response::{self, CloseReason, Continuation, Pieces, Response};

/// Encoder output: finished buffers and the current one.
pub(crate) struct Output {
    pub(crate) buffer: BytesMut,
    done: Vec<Bytes>,
    /// They follow `done`.
    continuations: Vec<Continuation>,
    pub(crate) flexible: bool,
}

impl Output {
    pub(crate) fn new(buffer: BytesMut, flexible: bool) -> Self {
        Self { buffer, done: Vec::new(), continuations: Vec::new(), flexible }
    }

    /// Starts the response to a request.
    pub(crate) fn response(header: RequestHeader, flexible: bool) -> Self {
        Self::new(response::begin(header, i16::from(flexible)), flexible)
    }

    pub(crate) fn array(&mut self, count: usize) {
        self.length(count);
    }

    /// Writes a four-byte length, or a compact one (varint of length + 1).
    fn length(&mut self, length: usize) {
        if self.flexible {
            self.uvarint(length + 1);
        } else {
            self.buffer.put_i32(i32::try_from(length).unwrap_or(i32::MAX));
        }
    }

    pub(crate) fn string(&mut self, text: &str) {
        if self.flexible {
            self.uvarint(text.len() + 1);
        } else {
            self.buffer.put_i16(i16::try_from(text.len()).unwrap_or(i16::MAX));
        }
        self.buffer.put_slice(text.as_bytes());
    }

    pub(crate) fn nullable_string(&mut self, text: Option<&str>) {
        match text {
            Some(text) => self.string(text),
            None if self.flexible => self.buffer.put_u8(0),
            None => self.buffer.put_i16(-1),
        }
    }

    /// Writes an error code and its message.
    pub(crate) fn error(&mut self, code: i16, message: Option<&str>) {
        self.buffer.put_i16(code);
        self.nullable_string(message);
    }

    /// Writes the addresses of leaders (KIP-951).
    pub(crate) fn endpoints(&mut self, nodes: &[KafkaNode]) {
        self.array(nodes.len());
        for node in nodes {
            self.buffer.put_i32(broker_id(node.id).0);
            self.string(&node.host);
            self.buffer.put_i32(i32::from(node.kafka_port));
            self.nullable_string(node.rack.as_deref());
            self.no_tagged_fields();
        }
    }

    pub(crate) fn null_array(&mut self) {
        if self.flexible { self.buffer.put_u8(0) } else { self.buffer.put_i32(-1) }
    }

    pub(crate) fn no_tagged_fields(&mut self) {
        if self.flexible {
            self.buffer.put_u8(0);
        }
    }

    pub(crate) fn uvarint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.buffer.put_u8((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.buffer.put_u8(value as u8);
    }

    /// Appends record buffers without copying.
    pub(crate) fn records(&mut self, pieces: Vec<Bytes>) {
        self.records_with_unread(pieces, Vec::new());
    }

    /// As [`Self::records`], followed by batches that are read while the response is written.
    pub(crate) fn records_with_unread(&mut self, pieces: Vec<Bytes>, unread: Vec<UnreadBatches>) {
        let bytes: usize = pieces.iter().map(Bytes::len).chain(unread.iter().map(UnreadBatches::size_bytes)).sum();
        self.length(bytes);
        if bytes > 0 {
            // The first buffer receives the frame length later, so it must stay first.
            let fields = self.buffer.split().freeze();
            self.last_buffers().push(fields);
            self.last_buffers().extend(pieces);
            self.continuations.extend(unread.into_iter().map(|batches| Continuation { batches, buffers: Vec::new() }));
        }
    }

    fn last_buffers(&mut self) -> &mut Vec<Bytes> {
        self.continuations.last_mut().map_or(&mut self.done, |last| &mut last.buffers)
    }

    pub(crate) fn finish(mut self) -> Result<Response, CloseReason> {
        let fields = mem::take(&mut self.buffer).freeze();
        self.last_buffers().push(fields);
        let mut pieces = self.done.into_iter();
        let first = pieces.next().expect("a buffer was pushed");
        Ok(Response::Frame(Pieces::continued(BytesMut::from(first), pieces, self.continuations)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_pieces_are_not_copied() {
        let pieces: Vec<Bytes> = [b"a header", b"the body"].into_iter().map(|b| Bytes::copy_from_slice(b)).collect();
        let mut out = Output::new(BytesMut::from(&[0; 8][..]), true);
        out.records(pieces.clone());
        assert_eq!(out.done[0].last(), Some(&17), "the compact length of 16 bytes");
        for (taken, given) in out.done[1..].iter().zip(&pieces) {
            assert_eq!(taken.as_ptr(), given.as_ptr());
        }
    }
}
