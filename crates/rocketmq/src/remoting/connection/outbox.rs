//! The frames that a connection has yet to write, and the limits on their size.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use duolog_broker::prometheus::Gauge;
use duolog_frontend::write_buffer::WriteBuffer;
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

pub(in crate::remoting) struct Outbox {
    /// The form of the client's last frame.
    pub(in crate::remoting) form: HeaderForm,
    /// Its size is part of `on_node`.
    buffer: WriteBuffer,
    on_node: Gauge,
    is_closed: bool,
}

impl Outbox {
    pub(in crate::remoting) fn new(on_node: Gauge) -> Self {
        Self { form: HeaderForm::Json, buffer: WriteBuffer::default(), on_node, is_closed: false }
    }

    pub(in crate::remoting) fn bytes(&self) -> usize {
        self.buffer.bytes()
    }

    pub(in crate::remoting) fn is_full(&self) -> bool {
        self.buffer.bytes() > BYTES_MAX
            || (self.buffer.bytes() > BYTES_GUARANTEED && self.on_node.get() > NODE_BYTES_MAX)
    }

    /// Appends a frame. Returns `false` if the outbox is closed.
    pub(in crate::remoting) fn push(&mut self, command: Command) -> bool {
        if self.is_closed {
            return false;
        }
        let before = self.buffer.bytes();
        self.buffer.append_with(|tail| codec::encode_head(&command, self.form, tail));
        if command.body.len() <= COPIED_BYTES_MAX {
            self.buffer.append_with(|tail| tail.extend_from_slice(&command.body));
        } else {
            self.buffer.extend([command.body]);
        }
        self.on_node.inc_by((self.buffer.bytes() - before) as u64);
        true
    }

    pub(in crate::remoting) fn is_blocked(&self) -> bool {
        self.buffer.is_blocked()
    }

    /// Writes and flushes everything.
    pub(in crate::remoting) fn poll_write<W: AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        output: &mut W,
        stall_max: Duration,
    ) -> Poll<io::Result<()>> {
        let before = self.buffer.bytes();
        let result = self.buffer.poll_write(cx, output, stall_max);
        if self.buffer.bytes() < before {
            self.on_node.dec_by((before - self.buffer.bytes()) as u64);
        }
        result
    }

    /// Discards all frames, also future ones.
    pub(in crate::remoting) fn close(&mut self) {
        self.on_node.dec_by(self.buffer.bytes() as u64);
        *self = Self { is_closed: true, ..Self::new(self.on_node.clone()) };
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use duolog_frontend::write_buffer::SLICES_MAX;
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
            let write = poll_fn(|cx| outbox.poll_write(cx, &mut output, Duration::from_secs(60)));
            tokio::try_join!(write, input.read_exact(&mut received)).unwrap();
            assert!(received == expected, "pipe of {pipe_bytes} bytes");
            assert_eq!(unread.get(), 0);
        }
    }
}
