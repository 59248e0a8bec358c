//! Responses as buffer lists for vectored writes, so that record payloads are never copied.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use tokio::io::AsyncWrite;
use tokio::time::{Sleep, sleep};

use crate::protocol::header::RequestHeader;

/// Maximum buffers per system call.
const PIECES_PER_WRITE_MAX: usize = 64;

/// The outcome of a request.
pub(crate) enum Response {
    /// A complete frame.
    Frame(Pieces),
    /// Built at write time, after all earlier responses are written.
    Late(Box<dyn FnOnce() -> Result<Response, CloseReason> + Send>),
    /// No response: Produce with acks = 0.
    Omitted,
}

impl Response {
    /// The frame to write now, if any.
    pub(crate) fn now(self) -> Result<Option<Pieces>, CloseReason> {
        match self {
            Self::Frame(pieces) => Ok(Some(pieces)),
            Self::Late(decide) => decide()?.now(),
            Self::Omitted => Ok(None),
        }
    }
}

/// Why a connection is closed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct CloseReason(pub(crate) String);

/// Frames as a list of buffers. Each frame starts with its length.
#[derive(Debug, Default)]
pub(crate) struct Pieces(VecDeque<Bytes>);

impl Pieces {
    /// Builds a frame and writes its length into the first four bytes of `first`.
    pub(crate) fn framed(mut first: BytesMut, rest: impl IntoIterator<Item = Bytes>) -> Result<Self, CloseReason> {
        let rest: Vec<Bytes> = rest.into_iter().filter(|piece| !piece.is_empty()).collect();
        let bytes = first.len() - 4 + rest.iter().map(Bytes::len).sum::<usize>();
        let length = i32::try_from(bytes)
            .map_err(|_| CloseReason(format!("response of {bytes} bytes is too large for a frame")))?;
        first[..4].copy_from_slice(&length.to_be_bytes());
        let mut pieces = VecDeque::with_capacity(1 + rest.len());
        pieces.push_back(first.freeze());
        pieces.extend(rest);
        Ok(Self(pieces))
    }

    /// Bytes that are left to write.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    /// Appends the frames of `next`.
    pub(crate) fn append(&mut self, next: Self) {
        self.0.extend(next.0);
    }

    /// Writes everything, and flushes. TLS packs the buffers of one write into as few records as possible.
    ///
    /// # Errors
    /// Socket errors; `TimedOut` if the client reads nothing for `stall_ms_max`.
    pub(crate) async fn write_to<W: AsyncWrite + Unpin>(mut self, writer: &mut W, stall_ms_max: u64) -> io::Result<()> {
        let mut stall = StallTimer::new(stall_ms_max);
        poll_fn(|cx| self.poll_write_to(cx, &mut *writer, &mut stall)).await
    }

    /// A step of [`Self::write_to`].
    pub(crate) fn poll_write_to<W: AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        writer: &mut W,
        stall: &mut StallTimer,
    ) -> Poll<io::Result<()>> {
        while !self.0.is_empty() {
            match self.poll_write_once(cx, Pin::new(&mut *writer)) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(written)) => self.advance(written),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return stall.poll_expired(cx).map(Err),
            }
            stall.timer = None;
        }
        match Pin::new(writer).poll_flush(cx) {
            Poll::Ready(flushed) => Poll::Ready(flushed),
            Poll::Pending => stall.poll_expired(cx).map(Err),
        }
    }

    fn poll_write_once<W: AsyncWrite>(&self, cx: &mut Context<'_>, writer: Pin<&mut W>) -> Poll<io::Result<usize>> {
        if self.0.len() == 1 {
            return writer.poll_write(cx, &self.0[0]);
        }
        let mut slices = [IoSlice::new(&[]); PIECES_PER_WRITE_MAX];
        for (slice, piece) in slices.iter_mut().zip(&self.0) {
            *slice = IoSlice::new(piece);
        }
        writer.poll_write_vectored(cx, &slices[..self.0.len().min(PIECES_PER_WRITE_MAX)])
    }

    fn advance(&mut self, mut bytes: usize) {
        while bytes > 0 {
            let piece = self.0.front_mut().expect("no more was written than there was");
            if bytes < piece.len() {
                piece.advance(bytes);
                return;
            }
            bytes -= piece.len();
            self.0.pop_front();
        }
    }
}

/// Limits the time that a write makes no progress. The timer exists only while the socket is full.
pub(crate) struct StallTimer {
    limit: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

impl StallTimer {
    pub(crate) fn new(stall_ms_max: u64) -> Self {
        Self { limit: Duration::from_millis(stall_ms_max), timer: None }
    }

    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let limit = self.limit;
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(limit)));
        timer.as_mut().poll(cx).map(|()| io::Error::from(io::ErrorKind::TimedOut))
    }
}

/// Starts a frame: a length placeholder, then the response header.
pub(crate) fn begin(header: RequestHeader, header_version: i16) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(256);
    buffer.put_i32(0);
    let own = ResponseHeader::default().with_correlation_id(header.correlation_id);
    own.encode(&mut buffer, header_version).expect("a response header without tagged fields always encodes");
    buffer
}

/// Encodes a message of kafka-protocol in a version.
pub(crate) fn encode<M: Encodable + HeaderVersion>(
    header: RequestHeader,
    version: i16,
    message: &M,
) -> Result<Response, CloseReason> {
    let mut buffer = begin(header, M::header_version(version));
    message.encode(&mut buffer, version).map_err(|error| {
        let api = ApiKey::try_from(header.api_key);
        CloseReason(format!("failed to encode the response to {api:?} version {version}: {error}"))
    })?;
    Ok(Response::Frame(Pieces::framed(buffer, [])?))
}
