//! Reads the frames of a connection.
//!
//! A small frame is read without a memory permit. A large frame acquires one after its first bytes have arrived, so a
//! client that only announces a frame blocks nobody.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use duolog_frontend::memory_pool::{MemoryPermit, MemoryPool};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::time::{Instant, timeout_at};

use crate::remoting::protocol::codec::{self, FrameError, HeaderForm, LENGTH_BYTES};
use crate::remoting::protocol::command::Command;

/// The size of one read.
const READ_BYTES: usize = 64 << 10;
const SMALL_FRAME_BYTES_MAX: usize = 32 << 10;
/// A frame that holds a permit fails after this long without data.
const STALL_MAX: Duration = Duration::from_secs(5);
/// A frame that holds a permit must be complete in this time.
const FRAME_TIME_MAX: Duration = Duration::from_secs(120);

/// A decoded frame.
pub(super) struct Frame {
    pub(super) command: Command,
    pub(super) form: HeaderForm,
    /// Its size on the wire.
    pub(super) bytes: usize,
    /// `None` for a small frame.
    pub(super) permit: Option<MemoryPermit>,
}

/// Why no further frame can be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    /// The client has closed the connection, or the socket has failed.
    #[error(transparent)]
    Disconnected(#[from] io::Error),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("a frame had no data for {} s, or was incomplete after {} s", STALL_MAX.as_secs(), FRAME_TIME_MAX.as_secs())]
    Stalled,
}

/// A buffered reader of frames. An idle connection has no buffer.
pub(super) struct Reader<R> {
    socket: R,
    ahead: BytesMut,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(socket: R) -> Self {
        Self { socket, ahead: BytesMut::new() }
    }

    /// Reads the next frame. A large one takes its permit from `budget`.
    ///
    /// # Cancel safety
    /// A part of the frame may be lost.
    pub(super) async fn read(&mut self, budget: &MemoryPool) -> Result<Frame, ReadError> {
        self.fill(LENGTH_BYTES).await?;
        let length = codec::frame_length(self.ahead.get_u32().to_be_bytes())?;
        self.fill(length.min(SMALL_FRAME_BYTES_MAX)).await?;
        if length > SMALL_FRAME_BYTES_MAX {
            // Boxed, so that its timer is not part of every read.
            return Box::pin(self.read_large(length, budget)).await;
        }
        // A slice would keep the whole buffer alive.
        let (command, form) = codec::decode(&self.ahead[..length], Bytes::copy_from_slice)?;
        self.ahead.advance(length);
        Ok(Frame { command, form, bytes: LENGTH_BYTES + length, permit: None })
    }

    async fn read_large(&mut self, length: usize, budget: &MemoryPool) -> Result<Frame, ReadError> {
        let permit = budget.admit(length).await;
        let deadline = Instant::now() + FRAME_TIME_MAX;
        let mut frame = BytesMut::with_capacity(length);
        let buffered = self.ahead.len().min(length);
        frame.extend_from_slice(&self.ahead[..buffered]);
        self.ahead.advance(buffered);
        while frame.len() < length {
            let missing = length - frame.len();
            let mut spare = (&mut frame).limit(missing);
            let read = timeout_at(deadline.min(Instant::now() + STALL_MAX), self.socket.read_buf(&mut spare));
            if read.await.map_err(|_| ReadError::Stalled)?? == 0 {
                return Err(ReadError::Disconnected(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        let frame = frame.freeze();
        let (command, form) = codec::decode(&frame, |body| frame.slice_ref(body))?;
        Ok(Frame { command, form, bytes: LENGTH_BYTES + length, permit: Some(permit) })
    }

    /// Reads until at least `bytes` are buffered.
    async fn fill(&mut self, bytes: usize) -> io::Result<()> {
        while self.ahead.len() < bytes {
            poll_fn(|cx| self.poll_read(cx)).await?;
        }
        Ok(())
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut space = [const { MaybeUninit::<u8>::uninit() }; READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut space);
        if Pin::new(&mut self.socket).poll_read(cx, &mut buffer)?.is_pending() {
            if self.ahead.is_empty() {
                self.ahead = BytesMut::new();
            }
            return Poll::Pending;
        }
        if buffer.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        self.ahead.extend_from_slice(buffer.filled());
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn stream_of(commands: &[Command]) -> Vec<u8> {
        let mut stream = Vec::new();
        for command in commands {
            codec::encode_head(command, HeaderForm::Binary, &mut stream);
            stream.extend_from_slice(&command.body);
        }
        stream
    }

    #[tokio::test]
    async fn frames_are_intact_wherever_reads_end() {
        let sizes = [0, 9, SMALL_FRAME_BYTES_MAX, 30, READ_BYTES / 3, 3 * READ_BYTES, 1];
        let commands =
            sizes.map(|size: usize| Command::success().with_body(Vec::from_iter((0..size).map(|at| at as u8))));
        let (stream, budget) = (stream_of(&commands), MemoryPool::new(1_000));
        for cut in 0..100 {
            let (first, second) = stream.split_at(cut);
            let mut reader = Reader::new(AsyncReadExt::chain(first, second));
            for expected in &commands {
                assert!(reader.read(&budget).await.unwrap().command == *expected, "cut at {cut}");
            }
            assert!(matches!(reader.read(&budget).await, Err(ReadError::Disconnected(_))));
        }
    }

    #[tokio::test]
    async fn only_a_large_frame_waits_for_memory() {
        let stream = stream_of(&[Command::success(), Command::success().with_body(vec![0_u8; SMALL_FRAME_BYTES_MAX])]);
        let (mut reader, budget) = (Reader::new(&stream[..]), MemoryPool::new(100));
        let taken = [budget.admit(50).await, budget.admit(50).await];
        assert!(reader.read(&budget).await.unwrap().permit.is_none());
        let mut large = Box::pin(reader.read(&budget));
        assert!((&mut large).now_or_never().is_none());
        drop(taken);
        assert!(large.await.unwrap().permit.is_some());
    }
}
