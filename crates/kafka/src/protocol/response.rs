//! Responses as buffer lists for vectored writes, so that record payloads are never copied.

use bytes::{BufMut, Bytes, BytesMut};
use duolog_broker::NotLoaded;
use duolog_broker::api::{ItemResult, UnreadBatches, VerifiedPiece};
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion};

use crate::protocol::header::RequestHeader;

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

/// Most listings have no error code that clients retry, but all clients try another node after a disconnect.
impl From<NotLoaded> for CloseReason {
    fn from(error: NotLoaded) -> Self {
        Self(error.to_string())
    }
}

/// A frame as a list of buffers. It starts with its length.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    pub(crate) buffers: Vec<Bytes>,
    /// The rest of a large Fetch response.
    pub(crate) continuations: Vec<Continuation>,
}

/// A part of a frame that is read once everything before it is written.
#[derive(Debug)]
pub(crate) struct Continuation {
    pub(crate) batches: UnreadBatches,
    /// They follow the batches.
    pub(crate) buffers: Vec<Bytes>,
}

impl Continuation {
    pub(crate) fn bytes(&self) -> usize {
        self.batches.size_bytes() + self.buffers.iter().map(Bytes::len).sum::<usize>()
    }

    /// The error code is already written, so a failure closes the connection.
    pub(crate) async fn read(self, accepts_pages: bool) -> ItemResult<VerifiedPiece> {
        let mut piece = self.batches.read(accepts_pages).await?;
        piece.buffers.extend(self.buffers);
        Ok(piece)
    }
}

impl Pieces {
    /// Builds a frame and writes its length into the first four bytes of `first`.
    pub(crate) fn framed(first: BytesMut, rest: impl IntoIterator<Item = Bytes>) -> Result<Self, CloseReason> {
        Self::continued(first, rest, Vec::new())
    }

    /// As [`Self::framed`], for a frame that ends with `continuations`.
    pub(crate) fn continued(
        mut first: BytesMut,
        rest: impl IntoIterator<Item = Bytes>,
        continuations: Vec<Continuation>,
    ) -> Result<Self, CloseReason> {
        let rest: Vec<Bytes> = rest.into_iter().filter(|piece| !piece.is_empty()).collect();
        let bytes = first.len() - 4 + total_bytes(&rest, &continuations);
        let length = i32::try_from(bytes)
            .map_err(|_| CloseReason(format!("response of {bytes} bytes is too large for a frame")))?;
        first[..4].copy_from_slice(&length.to_be_bytes());
        let mut pieces = Vec::with_capacity(1 + rest.len());
        pieces.push(first.freeze());
        pieces.extend(rest);
        Ok(Self { buffers: pieces, continuations })
    }

    /// The size of the frame.
    pub(crate) fn bytes(&self) -> usize {
        total_bytes(&self.buffers, &self.continuations)
    }
}

fn total_bytes(buffers: &[Bytes], continuations: &[Continuation]) -> usize {
    buffers.iter().map(Bytes::len).chain(continuations.iter().map(Continuation::bytes)).sum()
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
