//! The frames that a connection has yet to write, and the limits on their size.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use duolog_broker::resources::{Client, PoolKind};
use duolog_frontend::write_buffer::WriteBuffer;
use tokio::io::AsyncWrite;

use crate::remoting::protocol::codec::{self, HeaderForm};
use crate::remoting::protocol::command::Command;

/// A connection with fewer unwritten bytes is never full.
const BYTES_GUARANTEED: usize = 256 << 10;
/// A larger body is written from its own buffer.
const COPIED_BYTES_MAX: usize = 4 << 10;

pub(in crate::remoting) struct Outbox {
    /// The form of the client's last frame.
    pub(in crate::remoting) form: HeaderForm,
    buffer: WriteBuffer,
    is_closed: bool,
}

impl Outbox {
    pub(in crate::remoting) fn new(client: &Client) -> Self {
        Self { form: HeaderForm::Json, buffer: WriteBuffer::new(client), is_closed: false }
    }

    pub(in crate::remoting) fn bytes(&self) -> usize {
        self.buffer.bytes()
    }

    pub(in crate::remoting) fn set_client(&mut self, client: &Client) {
        self.buffer.set_client(client);
    }

    /// Whether it holds all of its client's share.
    pub(in crate::remoting) fn is_full(&self) -> bool {
        self.buffer.bytes() > BYTES_GUARANTEED && self.buffer.client().available_bytes(PoolKind::Responses) == 0
    }

    /// Whether even a response that is already built must be dropped. Its messages may then lose an attempt.
    pub(in crate::remoting) fn overflows(&self) -> bool {
        self.buffer.bytes() > self.buffer.client().limit_bytes(PoolKind::Responses) / 2
    }

    /// Appends a frame. Returns `false` if the outbox is closed.
    pub(in crate::remoting) fn push(&mut self, command: Command) -> bool {
        if self.is_closed {
            return false;
        }
        self.buffer.append_with(|tail| codec::encode_head(&command, self.form, tail));
        if command.body.len() <= COPIED_BYTES_MAX {
            self.buffer.append_with(|tail| tail.extend_from_slice(&command.body));
        } else {
            self.buffer.extend([command.body]);
        }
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
        self.buffer.poll_write(cx, output, stall_max)
    }

    /// Discards all frames, also future ones.
    pub(in crate::remoting) fn close(&mut self) {
        self.buffer.clear();
        self.is_closed = true;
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
            let client = Client::default();
            let mut expected = Vec::new();
            let mut outbox = Outbox::new(&client);
            let unread = || client.pool_usage(PoolKind::Responses).reserved_bytes;
            for index in 0..=3 * SLICES_MAX {
                let body_bytes = [0, COPIED_BYTES_MAX + 1, 10][index % 3];
                let command = Command::success().with_body(vec![index as u8; body_bytes]);
                codec::encode_head(&command, HeaderForm::Json, &mut expected);
                expected.extend_from_slice(&command.body);
                assert!(outbox.push(command));
            }
            assert!(expected.len() - unread() < COPIED_BYTES_MAX);
            let (mut output, mut input) = tokio::io::duplex(pipe_bytes);
            let mut received = vec![0; expected.len()];
            let write = poll_fn(|cx| outbox.poll_write(cx, &mut output, Duration::from_secs(60)));
            tokio::try_join!(write, input.read_exact(&mut received)).unwrap();
            assert!(received == expected, "pipe of {pipe_bytes} bytes");
            assert_eq!(unread(), 0);
        }
    }
}
