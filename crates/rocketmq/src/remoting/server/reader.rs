//! The frames of a connection. A small frame is read without a memory permit.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use duolog_broker::resources::{Client, Reservation};
use duolog_frontend::frame_reader::{FrameReader, ReadError, UNADMITTED_BYTES_MAX};
use duolog_net::visitor;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::remoting::protocol::codec::{self, FrameError, HeaderForm, LENGTH_BYTES};
use crate::remoting::protocol::command::Command;

/// The size of one read.
const READ_BYTES: usize = 64 << 10;
/// A frame that holds a permit must be complete in this time.
const FRAME_TIME_MAX: Duration = Duration::from_secs(120);

/// A decoded frame.
pub(super) struct Frame {
    pub(super) command: Command,
    pub(super) form: HeaderForm,
    /// Its size on the wire.
    pub(super) bytes: usize,
    /// `None` for a small frame.
    pub(super) permit: Option<Reservation>,
}

/// Why no further frame can be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Invalid(#[from] FrameError),
}

pub(super) type Reader<R> = FrameReader<R, READ_BYTES>;

/// Reads the next frame. A large one is never read on a shard, and reserves its memory.
///
/// # Cancel safety
/// A part of the frame may be lost.
pub(super) async fn read_frame<R: AsyncRead + Unpin>(
    reader: &mut Reader<R>,
    client: &Client,
) -> Result<Frame, InputError> {
    let length = codec::frame_length(reader.read_u32().await.map_err(ReadError::from)?.to_be_bytes())?;
    let is_small = length <= UNADMITTED_BYTES_MAX;
    let bytes = LENGTH_BYTES + length;
    if !is_small {
        visitor::go_home().await;
    }
    if is_small && let Some(frame) = reader.unread().get(..length) {
        // A slice would keep the whole buffer alive.
        let (command, form) = codec::decode(frame, Bytes::copy_from_slice)?;
        reader.consume(length);
        return Ok(Frame { command, form, bytes, permit: None });
    }
    let mut frame = BytesMut::new();
    reader.read_head(&mut frame, length).await?;
    if is_small {
        let (command, form) = codec::decode(&frame, Bytes::copy_from_slice)?;
        return Ok(Frame { command, form, bytes, permit: None });
    }
    // Boxed, so that its timers are not part of every read.
    let permit = Box::pin(reader.read_rest(&mut frame, length, client, FRAME_TIME_MAX)).await?;
    let frame = frame.freeze();
    let (command, form) = codec::decode(&frame, |body| frame.slice_ref(body))?;
    Ok(Frame { command, form, bytes, permit: Some(permit) })
}

#[cfg(test)]
mod tests {
    use duolog_broker::resources::{Limits, PoolKind, Resources};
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
        let sizes = [0, 9, UNADMITTED_BYTES_MAX, 30, READ_BYTES / 3, 3 * READ_BYTES, 1];
        let commands =
            sizes.map(|size: usize| Command::success().with_body(Vec::from_iter((0..size).map(|at| at as u8))));
        let stream = stream_of(&commands);
        let client = Client::default();
        for cut in 0..100 {
            let (first, second) = stream.split_at(cut);
            let mut reader = Reader::new(AsyncReadExt::chain(first, second));
            for expected in &commands {
                assert!(read_frame(&mut reader, &client).await.unwrap().command == *expected, "cut at {cut}");
            }
            assert!(matches!(read_frame(&mut reader, &client).await, Err(InputError::Read(ReadError::HalfFrame))));
        }
    }

    #[tokio::test]
    async fn only_a_large_frame_waits_for_memory() {
        let stream = stream_of(&[Command::success(), Command::success().with_body(vec![0_u8; UNADMITTED_BYTES_MAX])]);
        let mut reader = Reader::new(&stream[..]);
        let client = Resources::new(Limits { request_bytes: 100, ..Limits::default() }).unlisted();
        let taken = client.reserve(PoolKind::Requests, 100).await;
        assert!(read_frame(&mut reader, &client).await.unwrap().permit.is_none());
        let mut large = Box::pin(read_frame(&mut reader, &client));
        assert!((&mut large).now_or_never().is_none());
        drop(taken);
        assert!(large.await.unwrap().permit.is_some());
    }
}
