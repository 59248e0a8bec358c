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
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use duolog_broker::{MemoryPermit, MemoryPool};
use duolog_frontend::handshake::{TLS_HANDSHAKE, UNEXPECTED_TLS};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt};
use tokio::time::timeout;

/// Size of the shortest header: API key, version, correlation id.
pub(crate) const HEAD_BYTES_MIN: usize = 8;

/// Bytes read before a frame acquires its permit. This bounds a connection's memory outside the budget.
const UNADMITTED_BYTES_MAX: usize = 32 << 10;
/// Bytes reserved for a frame before it acquires its permit.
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

/// Waits for the first byte of a frame; `false` when the client closed the connection between frames.
///
/// # Cancel safety
/// Nothing is consumed.
pub(crate) async fn next_begins<R: AsyncBufRead + Unpin>(reader: &mut R) -> io::Result<bool> {
    Ok(!reader.fill_buf().await?.is_empty())
}

/// Reads a frame whose first byte has arrived.
pub(crate) async fn read_frame<R: AsyncRead + Unpin>(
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
    let mut body = BytesMut::with_capacity(frame_bytes.min(RESERVED_BYTES_MAX));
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
    use super::*;

    async fn read(bytes: &[u8]) -> Result<Bytes, String> {
        let mut reader = bytes;
        read_frame(&mut reader, &MemoryPool::new(1_000), 20, 1_000).await.map(|f| f.bytes).map_err(|e| e.to_string())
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
