//! Request frame reader.
//!
//! ```text
//! 0        4                      4 + length
//! ┌────────┬──────────────────────┐
//! │ length │ header, then body    │   length: i32, big endian, of what follows it
//! └────────┴──────────────────────┘
//! ```
//!
//! A frame acquires its memory permit only after its first bytes arrive, or all of them if it is small. A client that
//! announces a large frame and sends nothing therefore blocks no other client.
//!
//! Each frame has its own allocation. Everything decoded from it is a slice of that allocation.

use std::io;
use std::mem::{self, MaybeUninit};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use duolog_frontend::handshake::{TLS_HANDSHAKE, UNEXPECTED_TLS};
use duolog_frontend::memory_pool::{MemoryPermit, MemoryPool};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::time::timeout;

/// Size of the shortest header: API key, version, correlation id.
pub(crate) const HEAD_BYTES_MIN: usize = 8;

/// Size of the length field.
const LENGTH_BYTES: usize = 4;
/// Read size for small frames.
const READ_AHEAD_BYTES: usize = 8 << 10;
/// Bytes read before a frame acquires its permit. This bounds a connection's memory outside the budget.
const UNADMITTED_BYTES_MAX: usize = 32 << 10;
/// Largest frame that is allocated in full before it acquires its permit.
const RESERVED_BYTES_MAX: usize = 1 << 20;
/// A frame that holds a permit fails after this long without data.
const STALL_MAX: Duration = Duration::from_secs(5);

/// A complete frame and its memory permit.
#[derive(Debug)]
pub(crate) struct Frame {
    /// Header and body, without the length.
    pub(crate) bytes: Bytes,
    /// Held until the response is built, or until a waiting request no longer needs its frame.
    pub(crate) admission: MemoryPermit,
}

/// Frame read errors.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    /// The length is negative or too small for a header.
    #[error("invalid frame length {0}: expected at least {HEAD_BYTES_MIN} bytes")]
    Impossible(i32),
    /// The length exceeds the limit.
    #[error("frame of {found} bytes is larger than the limit of {limit} bytes")]
    TooLarge {
        /// The length.
        found: usize,
        /// The limit.
        limit: usize,
    },
    /// The length is the start of a TLS handshake.
    #[error("{UNEXPECTED_TLS}")]
    Tls,
    /// The client disconnected mid-frame.
    #[error("connection closed mid-frame")]
    HalfFrame,
    /// The frame stalled while holding a permit that other requests may need.
    #[error("frame stalled: no data for {} s", STALL_MAX.as_secs())]
    Stalled,
    /// The frame did not arrive in time.
    #[error("frame incomplete after {0} ms")]
    TimedOut(u64),
    /// The socket failed.
    #[error("socket: {0}")]
    Socket(#[from] io::Error),
}

/// A buffered reader of frames. It holds a buffer only while bytes are unread, so an idle connection has none.
pub(crate) struct FrameReader<R> {
    socket: R,
    /// Bytes that were read ahead; empty once all are consumed.
    ahead: Vec<u8>,
    consumed: usize,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(socket: R) -> Self {
        Self { socket, ahead: Vec::new(), consumed: 0 }
    }

    /// Waits for an unread byte; `false` when the client has closed the connection. Nothing is consumed.
    pub(crate) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.ahead.is_empty() {
            let mut space = [const { MaybeUninit::<u8>::uninit() }; READ_AHEAD_BYTES];
            let mut buffer = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut self.socket).poll_read(cx, &mut buffer))?;
            self.ahead = buffer.filled().to_vec();
        }
        Poll::Ready(Ok(!self.ahead.is_empty()))
    }

    /// Reads a frame whose first byte has arrived.
    pub(crate) async fn read_frame(
        &mut self,
        budget: &MemoryPool,
        frame_bytes_max: usize,
        timeout_ms: u64,
    ) -> Result<Frame, FrameError> {
        let Some(bytes) = self.take_complete(frame_bytes_max) else {
            // Boxed, so that its timers are not part of every connection.
            return Box::pin(read_incomplete(self, budget, frame_bytes_max, timeout_ms)).await;
        };
        let admission = budget.admit(bytes.len()).await;
        Ok(Frame { bytes, admission })
    }

    /// Takes the next frame if its length is valid and all of it was read ahead.
    fn take_complete(&mut self, frame_bytes_max: usize) -> Option<Bytes> {
        let (length, rest) = self.ahead[self.consumed..].split_first_chunk::<LENGTH_BYTES>()?;
        let frame_bytes = checked_length(i32::from_be_bytes(*length), HEAD_BYTES_MIN, frame_bytes_max).ok()?;
        if self.consumed == 0 && rest.len() == frame_bytes {
            let mut bytes = Bytes::from(mem::take(&mut self.ahead));
            bytes.advance(LENGTH_BYTES);
            return Some(bytes);
        }
        let bytes = Bytes::copy_from_slice(rest.get(..frame_bytes)?);
        self.consume(LENGTH_BYTES + frame_bytes);
        Some(bytes)
    }

    fn consume(&mut self, count: usize) {
        self.consumed += count;
        if self.consumed == self.ahead.len() {
            (self.ahead, self.consumed) = (Vec::new(), 0);
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for FrameReader<R> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ahead.is_empty() && out.remaining() >= READ_AHEAD_BYTES {
            return Pin::new(&mut this.socket).poll_read(cx, out);
        }
        ready!(this.poll_fill(cx))?;
        let count = out.remaining().min(this.ahead.len() - this.consumed);
        out.put_slice(&this.ahead[this.consumed..this.consumed + count]);
        this.consume(count);
        Poll::Ready(Ok(()))
    }
}

/// Reads a frame that may have to wait for the client.
async fn read_incomplete<R: AsyncRead + Unpin>(
    reader: &mut R,
    budget: &MemoryPool,
    frame_bytes_max: usize,
    timeout_ms: u64,
) -> Result<Frame, FrameError> {
    let limit = Duration::from_millis(timeout_ms);
    let length =
        timeout(limit, reader.read_i32()).await.map_err(|_| FrameError::TimedOut(timeout_ms))?.map_err(half_frame)?;
    let frame_bytes = checked_length(length, HEAD_BYTES_MIN, frame_bytes_max)?;
    // Reserved but unfilled capacity costs no memory, and a typical frame is never copied.
    let mut body = BytesMut::with_capacity(if frame_bytes <= RESERVED_BYTES_MAX { frame_bytes } else { 0 });
    timeout(limit, fill(reader, &mut body, frame_bytes.min(UNADMITTED_BYTES_MAX), 2 * limit))
        .await
        .map_err(|_| FrameError::TimedOut(timeout_ms))??;
    let admission = budget.admit(frame_bytes).await;
    timeout(limit, fill(reader, &mut body, frame_bytes, STALL_MAX))
        .await
        .map_err(|_| FrameError::TimedOut(timeout_ms))??;
    Ok(Frame { bytes: body.freeze(), admission })
}

/// Validates the length of a frame.
pub(crate) fn checked_length(length: i32, bytes_min: usize, bytes_max: usize) -> Result<usize, FrameError> {
    match usize::try_from(length) {
        Ok(found) if (bytes_min..=bytes_max).contains(&found) => Ok(found),
        _ if length.to_be_bytes().starts_with(&[TLS_HANDSHAKE, 3]) => Err(FrameError::Tls),
        Ok(found) if found > bytes_max => Err(FrameError::TooLarge { found, limit: bytes_max }),
        _ => Err(FrameError::Impossible(length)),
    }
}

/// Reads until `body` holds `bytes` bytes. Fails if no data arrives for `stall_max`.
async fn fill<R: AsyncRead + Unpin>(
    reader: &mut R,
    body: &mut BytesMut,
    bytes: usize,
    stall_max: Duration,
) -> Result<(), FrameError> {
    body.reserve(bytes.saturating_sub(body.len()));
    while body.len() < bytes {
        let missing = bytes - body.len();
        let mut spare = (&mut *body).limit(missing);
        let read = timeout(stall_max, reader.read_buf(&mut spare)).await.map_err(|_| FrameError::Stalled)?;
        if read.map_err(half_frame)? == 0 {
            return Err(FrameError::HalfFrame);
        }
    }
    Ok(())
}

fn half_frame(error: io::Error) -> FrameError {
    if error.kind() == io::ErrorKind::UnexpectedEof { FrameError::HalfFrame } else { FrameError::Socket(error) }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    async fn read(bytes: &[u8]) -> Result<Bytes, String> {
        let mut reader = FrameReader::new(bytes);
        assert!(poll_fn(|cx| reader.poll_fill(cx)).await.unwrap());
        reader.read_frame(&MemoryPool::new(1_000), 20, 1_000).await.map(|f| f.bytes).map_err(|e| e.to_string())
    }

    #[tokio::test]
    async fn frames_are_intact_wherever_reads_end() {
        let sizes = [8, 100, READ_AHEAD_BYTES - 122, 9, 3 * READ_AHEAD_BYTES, 8, RESERVED_BYTES_MAX + 1, 30];
        let frames: Vec<Vec<u8>> = sizes.iter().map(|size| (0..*size).map(|at| (at % 251) as u8).collect()).collect();
        let mut stream = Vec::new();
        for frame in &frames {
            stream.extend_from_slice(&(frame.len() as i32).to_be_bytes());
            stream.extend_from_slice(frame);
        }
        for cut in 0..130 {
            let (first, second) = stream.split_at(cut);
            let mut reader = FrameReader::new(AsyncReadExt::chain(first, second));
            for expected in &frames {
                assert!(poll_fn(|cx| reader.poll_fill(cx)).await.unwrap());
                let frame = reader.read_frame(&MemoryPool::new(1_000), usize::MAX, 60_000).await.unwrap();
                assert!(frame.bytes[..] == expected[..], "frame of {} bytes, cut at {cut}", expected.len());
            }
            assert_eq!(reader.ahead.capacity(), 0, "an idle reader holds a buffer");
            assert!(!poll_fn(|cx| reader.poll_fill(cx)).await.unwrap());
        }
    }

    #[tokio::test]
    async fn complete_frames_pass_and_others_report_reason() {
        assert_eq!(read(b"\0\0\0\x08abcdefgh").await, Ok(Bytes::from_static(b"abcdefgh")));
        for (bytes, expected) in [
            (&b"\xff\xff\xff\xff"[..], "invalid frame length -1: expected at least 8 bytes"),
            (b"\0\0\0\x07abcdefg", "invalid frame length 7: expected at least 8 bytes"),
            (b"\0\0\0\x15", "frame of 21 bytes is larger than the limit of 20 bytes"),
            (b"\x16\x03\x01\x02", UNEXPECTED_TLS),
            (b"\0\0", "connection closed mid-frame"),
            (b"\0\0\0\x08abc", "connection closed mid-frame"),
        ] {
            assert_eq!(read(bytes).await, Err(expected.to_owned()), "{bytes:?}");
        }
    }
}
