//! Request frame reader.
//!
//! ```text
//! 0        4                      4 + length
//! ┌────────┬──────────────────────┐
//! │ length │ header, then body    │   length: i32, big endian, of what follows it
//! └────────┴──────────────────────┘
//! ```
//!
//! Each frame has its own allocation. Everything decoded from it is a slice of that allocation.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use duolog_broker::resources::{Client, PoolKind, Reservation};
use duolog_frontend::frame_reader::{FrameReader, ReadError};
use duolog_frontend::handshake::{TLS_HANDSHAKE, UNEXPECTED_TLS};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::timeout;

/// Size of the shortest header: API key, version, correlation id.
pub(crate) const HEAD_BYTES_MIN: usize = 8;

/// Size of the length field.
const LENGTH_BYTES: usize = 4;
/// Read size for small frames.
const READ_AHEAD_BYTES: usize = 8 << 10;
/// Largest frame that is allocated in full before it acquires its permit.
const RESERVED_BYTES_MAX: usize = 1 << 20;

/// A complete frame and its memory permit.
#[derive(Debug)]
pub(crate) struct Frame {
    /// Header and body, without the length.
    pub(crate) bytes: Bytes,
    /// Held until the response is built, or until a waiting request no longer needs its frame.
    pub(crate) permit: Reservation,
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
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<io::Error> for FrameError {
    fn from(error: io::Error) -> Self {
        Self::Read(error.into())
    }
}

pub(crate) type Reader<R> = FrameReader<R, READ_AHEAD_BYTES>;

/// The API key and the length of the frame that begins with these bytes, if they include both.
pub(crate) fn peek_head(mut bytes: &[u8]) -> Option<(i16, usize)> {
    let length = bytes.try_get_u32().ok()?;
    Some((bytes.try_get_i16().ok()?, length as usize))
}

/// Reads a frame whose first byte has arrived.
pub(crate) async fn read_frame<R: AsyncRead + Unpin>(
    reader: &mut Reader<R>,
    client: &Client,
    bytes_max: usize,
    time_max: Duration,
) -> Result<Frame, FrameError> {
    if let Some(prefix) = reader.unread().first_chunk() {
        let length = checked_length(i32::from_be_bytes(*prefix), HEAD_BYTES_MIN, bytes_max)?;
        if let Some(bytes) = reader.take_frame(LENGTH_BYTES, length) {
            return Ok(Frame { bytes, permit: client.reserve(PoolKind::Requests, length).await });
        }
    }
    // Boxed, so that its timers are not part of every connection.
    Box::pin(async move {
        let timed_out = |_| ReadError::TimedOut(time_max);
        let length = timeout(time_max, reader.read_i32()).await.map_err(timed_out)??;
        let length = checked_length(length, HEAD_BYTES_MIN, bytes_max)?;
        // Reserved but unfilled capacity costs no memory, and a typical frame is never copied.
        let mut frame = BytesMut::with_capacity(if length <= RESERVED_BYTES_MAX { length } else { 0 });
        timeout(time_max, reader.read_head(&mut frame, length)).await.map_err(timed_out)??;
        let permit = reader.read_rest(&mut frame, length, client, time_max).await?;
        Ok(Frame { bytes: frame.freeze(), permit })
    })
    .await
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

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    async fn read(bytes: &[u8]) -> Result<Bytes, String> {
        let mut reader = Reader::new(bytes);
        assert!(poll_fn(|cx| reader.poll_fill(cx)).await.unwrap());
        read_frame(&mut reader, &Client::default(), 20, Duration::from_secs(60))
            .await
            .map(|f| f.bytes)
            .map_err(|e| e.to_string())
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
            let mut reader = Reader::new(AsyncReadExt::chain(first, second));
            for expected in &frames {
                assert!(poll_fn(|cx| reader.poll_fill(cx)).await.unwrap());
                let frame =
                    read_frame(&mut reader, &Client::default(), usize::MAX, Duration::from_secs(60)).await.unwrap();
                assert!(frame.bytes[..] == expected[..], "frame of {} bytes, cut at {cut}", expected.len());
            }
            assert_eq!(reader.capacity(), 0, "an idle reader holds a buffer");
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
