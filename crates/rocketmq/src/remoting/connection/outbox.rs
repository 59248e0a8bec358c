//! The frames that a connection has yet to write. All that are ready go out in one system call.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use duolog_broker::prometheus::Gauge;
use tokio::io::AsyncWrite;

use crate::remoting::protocol::codec::{self, HeaderForm};
use crate::remoting::protocol::command::Command;

/// Unwritten bytes above which a connection gets no more messages.
const BYTES_MAX: usize = 64 << 20;
/// Unwritten bytes of all connections above which each is limited to [`BYTES_GUARANTEED`].
const NODE_BYTES_MAX: u64 = 256 << 20;
const BYTES_GUARANTEED: usize = 256 << 10;
/// A larger body is written from its own buffer.
const COPIED_BYTES_MAX: usize = 4 << 10;
/// Buffers per system call.
const SLICES_MAX: usize = 64;
/// The first allocation of a run of small frames.
const TAIL_BYTES_MIN: usize = 1 << 10;

pub(in crate::remoting) struct Outbox {
    /// The form of the client's last frame.
    pub(in crate::remoting) form: HeaderForm,
    pieces: VecDeque<Bytes>,
    /// The bytes after `pieces`.
    tail: Vec<u8>,
    /// The size of `pieces` and `tail`. It is part of `on_node`.
    bytes: usize,
    on_node: Gauge,
    needs_flush: bool,
    is_closed: bool,
}

impl Outbox {
    pub(in crate::remoting) fn new(on_node: Gauge) -> Self {
        Self {
            form: HeaderForm::Json,
            pieces: VecDeque::new(),
            tail: Vec::new(),
            bytes: 0,
            on_node,
            needs_flush: false,
            is_closed: false,
        }
    }

    pub(in crate::remoting) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(in crate::remoting) fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX || (self.bytes > BYTES_GUARANTEED && self.on_node.get() > NODE_BYTES_MAX)
    }

    /// Appends a frame. Returns `false` if the outbox is closed.
    pub(in crate::remoting) fn push(&mut self, command: Command) -> bool {
        if self.is_closed {
            return false;
        }
        if self.tail.is_empty() {
            self.tail.reserve(TAIL_BYTES_MIN);
        }
        let start = self.tail.len();
        codec::encode_head(&command, self.form, &mut self.tail);
        let bytes = self.tail.len() - start + command.body.len();
        self.bytes += bytes;
        self.on_node.inc_by(bytes as u64);
        if command.body.len() <= COPIED_BYTES_MAX {
            self.tail.extend_from_slice(&command.body);
        } else {
            self.seal_tail();
            self.pieces.push_back(command.body);
        }
        true
    }

    /// Writes and flushes everything.
    pub(in crate::remoting) fn poll_write<W: AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        output: &mut W,
    ) -> Poll<io::Result<()>> {
        while self.bytes > 0 {
            // While the socket is blocked, small frames keep sharing the tail.
            if self.pieces.is_empty() {
                self.seal_tail();
            }
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = self.pieces.len().min(SLICES_MAX - 1);
            for (slice, piece) in slices.iter_mut().zip(&self.pieces).take(count) {
                *slice = IoSlice::new(piece);
            }
            let with_tail = count == self.pieces.len() && !self.tail.is_empty();
            slices[count] = IoSlice::new(&self.tail);
            let slices = &slices[..count + usize::from(with_tail)];
            let written = ready!(Pin::new(&mut *output).poll_write_vectored(cx, slices))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.consume(written);
        }
        if self.needs_flush {
            ready!(Pin::new(output).poll_flush(cx))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Discards all frames, also future ones.
    pub(in crate::remoting) fn close(&mut self) {
        self.on_node.dec_by(self.bytes as u64);
        *self = Self { is_closed: true, ..Self::new(self.on_node.clone()) };
    }

    fn seal_tail(&mut self) {
        self.pieces.push_back(mem::take(&mut self.tail).into());
    }

    fn consume(&mut self, mut written: usize) {
        self.needs_flush = true;
        self.bytes -= written;
        self.on_node.dec_by(written as u64);
        while written > 0 {
            if self.pieces.is_empty() {
                self.seal_tail();
            }
            let count = written.min(self.pieces[0].len());
            self.pieces[0].advance(count);
            if self.pieces[0].is_empty() {
                self.pieces.pop_front();
            }
            written -= count;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn frames_are_intact_wherever_writes_end() {
        for pipe_bytes in [61, 5_000, 1 << 20] {
            let (unread, mut expected) = (Gauge::default(), Vec::new());
            let mut outbox = Outbox::new(unread.clone());
            for index in 0..=3 * SLICES_MAX {
                let body_bytes = [0, COPIED_BYTES_MAX + 1, 10][index % 3];
                let command = Command::success().with_body(vec![index as u8; body_bytes]);
                codec::encode_head(&command, HeaderForm::Json, &mut expected);
                expected.extend_from_slice(&command.body);
                assert!(outbox.push(command));
            }
            assert_eq!(unread.get(), expected.len() as u64);
            let (mut output, mut input) = tokio::io::duplex(pipe_bytes);
            let mut received = vec![0; expected.len()];
            let write = poll_fn(|cx| outbox.poll_write(cx, &mut output));
            tokio::try_join!(write, input.read_exact(&mut received)).unwrap();
            assert!(received == expected, "pipe of {pipe_bytes} bytes");
            assert_eq!(unread.get(), 0);
        }
    }
}
