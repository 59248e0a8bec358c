//! The reader of length-prefixed frames, for the Kafka and remoting protocols. Each protocol validates the length.
//!
//! A frame reserves its memory only after its first bytes arrive. If the rest is late, the frame moves to the pool of slow
//! requests. A client on a slow link therefore delays no client on a fast one.

use std::io;
use std::mem::{self, MaybeUninit};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use duolog_resources::{Client, PoolKind, Reservation};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::time::timeout;

/// Bytes read before a frame acquires its permit. This bounds a connection's memory outside the budget.
pub const UNADMITTED_BYTES_MAX: usize = 32 << 10;

/// A frame is slow if it is incomplete this long after its reservation.
const SLOW_AFTER: Duration = Duration::from_millis(100);

/// A frame that holds a permit fails after this long without data.
const STALL_MAX: Duration = Duration::from_secs(5);

/// A read of this size bypasses the buffer.
const DIRECT_READ_BYTES_MIN: usize = 8 << 10;

/// Why a frame is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The socket failed.
    #[error("socket: {0}")]
    Socket(io::Error),
    /// The client closed the connection.
    #[error("connection closed mid-frame")]
    HalfFrame,
    /// The frame stalled while holding a permit that other requests may need.
    #[error("frame stalled: no data for {} s", STALL_MAX.as_secs())]
    Stalled,
    /// The frame did not arrive in time.
    #[error("frame incomplete after {} ms", .0.as_millis())]
    TimedOut(Duration),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::HalfFrame } else { Self::Socket(error) }
    }
}

/// A buffered reader of frames. It holds a buffer only while bytes are unread, so an idle connection has none.
pub struct FrameReader<R, const READ_AHEAD_BYTES: usize> {
    socket: R,
    /// Bytes that were read ahead; empty once all are consumed.
    ahead: Vec<u8>,
    consumed: usize,
}

impl<R: AsyncRead + Unpin, const READ_AHEAD_BYTES: usize> FrameReader<R, READ_AHEAD_BYTES> {
    /// Wraps a socket.
    pub fn new(socket: R) -> Self {
        Self { socket, ahead: Vec::new(), consumed: 0 }
    }

    /// Waits for an unread byte; `false` when the client has closed the connection. Nothing is consumed.
    pub fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.ahead.is_empty() {
            let mut space = [const { MaybeUninit::<u8>::uninit() }; READ_AHEAD_BYTES];
            let mut buffer = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut self.socket).poll_read(cx, &mut buffer))?;
            self.ahead = buffer.filled().to_vec();
        }
        Poll::Ready(Ok(!self.ahead.is_empty()))
    }

    /// The bytes that were read ahead and are not consumed.
    pub fn unread(&self) -> &[u8] {
        &self.ahead[self.consumed..]
    }

    /// The size of the buffer.
    pub fn capacity(&self) -> usize {
        self.ahead.capacity()
    }

    /// Discards unread bytes.
    pub fn consume(&mut self, count: usize) {
        self.consumed += count;
        if self.consumed == self.ahead.len() {
            (self.ahead, self.consumed) = (Vec::new(), 0);
        }
    }

    /// Consumes a prefix and a frame, if both were read ahead. The result shares its allocation with no other frame.
    pub fn take_frame(&mut self, prefix_bytes: usize, length: usize) -> Option<Bytes> {
        if self.consumed == 0 && self.ahead.len() == prefix_bytes + length {
            let mut frame = Bytes::from(mem::take(&mut self.ahead));
            frame.advance(prefix_bytes);
            return Some(frame);
        }
        let frame = Bytes::copy_from_slice(self.unread().get(prefix_bytes..prefix_bytes + length)?);
        self.consume(prefix_bytes + length);
        Some(frame)
    }

    /// Reads the part of a frame of `length` bytes that needs no permit. The caller limits the time.
    pub async fn read_head(&mut self, frame: &mut BytesMut, length: usize) -> Result<(), ReadError> {
        let head_bytes = length.min(UNADMITTED_BYTES_MAX);
        while frame.len() < head_bytes {
            self.read_once(frame, head_bytes).await?;
        }
        Ok(())
    }

    /// Waits for the frame's permit, and then reads what follows its head within `time_max`.
    pub async fn read_rest(
        &mut self,
        frame: &mut BytesMut,
        length: usize,
        client: &Client,
        time_max: Duration,
    ) -> Result<Reservation, ReadError> {
        let mut permit = client.reserve(PoolKind::Requests, length).await;
        if let Ok(read) = timeout(SLOW_AFTER.min(time_max), self.read_to(frame, length)).await {
            return read.map(|()| permit);
        }
        // The unfilled part of the buffer takes no memory.
        permit.resize(frame.len().saturating_sub(UNADMITTED_BYTES_MAX));
        let read = async {
            let slow_permit = client.reserve(PoolKind::SlowRequests, length).await;
            drop(permit);
            self.read_to(frame, length).await.map(|()| slow_permit)
        };
        timeout(time_max.saturating_sub(SLOW_AFTER), read).await.map_err(|_| ReadError::TimedOut(time_max))?
    }

    /// Cancelling it loses no bytes.
    async fn read_to(&mut self, frame: &mut BytesMut, length: usize) -> Result<(), ReadError> {
        while frame.len() < length {
            timeout(STALL_MAX, self.read_once(frame, length)).await.map_err(|_| ReadError::Stalled)??;
        }
        Ok(())
    }

    async fn read_once(&mut self, frame: &mut BytesMut, length: usize) -> io::Result<()> {
        let missing = length - frame.len();
        frame.reserve(missing);
        match self.read_buf(&mut frame.limit(missing)).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

impl<R: AsyncRead + Unpin, const READ_AHEAD_BYTES: usize> AsyncRead for FrameReader<R, READ_AHEAD_BYTES> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ahead.is_empty() && out.remaining() >= DIRECT_READ_BYTES_MIN {
            return Pin::new(&mut this.socket).poll_read(cx, out);
        }
        ready!(this.poll_fill(cx))?;
        let count = out.remaining().min(this.ahead.len() - this.consumed);
        out.put_slice(&this.ahead[this.consumed..this.consumed + count]);
        this.consume(count);
        Poll::Ready(Ok(()))
    }
}
