//! Connection handshake: after the listener's own, it validates the HTTP/2 preface and replays it to the HTTP/2
//! server. Other protocols are rejected here, and an idle peer times out.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use duolog_broker::api::messages::ConnectionId;
use duolog_frontend::handshake::{self, Established, Stream};
use duolog_frontend::listener::{Accepted, ConnectionPermit};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::timeout;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::transport::server::Connected;

/// The HTTP/2 connection preface (RFC 9113, 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Handshake errors.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error(transparent)]
    Listener(#[from] handshake::HandshakeError),
    #[error("the peer did not start HTTP/2 within {0:?}")]
    TooSlow(Duration),
    #[error("expected HTTP/2, with or without TLS, found {0:?}")]
    NoHttp2(String),
    #[error(transparent)]
    Socket(#[from] io::Error),
}

impl HandshakeError {
    /// Whether the peer closed without sending data.
    pub(crate) fn is_silent(&self) -> bool {
        matches!(self, Self::Listener(handshake::HandshakeError::Silent))
    }
}

/// A connection that has completed the handshake.
pub(crate) struct Connection {
    transport: Stream,
    /// The part of the preface not yet replayed.
    preface: &'static [u8],
    peer: Peer,
    abort: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Whether the task has yielded since the last flush; see [`Connection::poll_turn`].
    has_yielded: bool,
    _permit: ConnectionPermit,
}

/// A connection's remote address and id, available to each of its requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    pub(crate) connection: ConnectionId,
}

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Performs the handshake. The connection fails once the listener aborts its permit.
pub(crate) async fn begin(accepted: Accepted, limit: Duration) -> Result<Connection, HandshakeError> {
    let Accepted { stream, peer, config, permit } = accepted;
    let handshake = async {
        let Established { mut stream, peer, .. } = handshake::establish(stream, peer, &config).await?;
        read_preface(&mut stream).await.map(|()| (stream, peer))
    };
    let (transport, address) = timeout(limit, handshake).await.map_err(|_| HandshakeError::TooSlow(limit))??;
    let peer = Peer { address, connection: ConnectionId(NEXT_ID.fetch_add(1, Ordering::Relaxed)) };
    let abort = Box::pin(permit.aborted());
    Ok(Connection { transport, preface: PREFACE, peer, abort, has_yielded: false, _permit: permit })
}

/// Reads exactly the preface and fails as soon as the bytes differ.
async fn read_preface(stream: &mut (impl AsyncRead + Unpin)) -> Result<(), HandshakeError> {
    let mut found = [0; PREFACE.len()];
    let mut length = 0;
    while length < PREFACE.len() {
        let read = stream.read(&mut found[length..]).await?;
        length += read;
        let is_valid = PREFACE.starts_with(&found[..length]);
        if read == 0 && length == 0 {
            return Err(handshake::HandshakeError::Silent.into());
        }
        if read == 0 || !is_valid {
            return Err(HandshakeError::NoHttp2(found[..length].escape_ascii().to_string()));
        }
    }
    Ok(())
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer
    }
}

impl Connection {
    fn poll_abort(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.abort.as_mut().poll(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }

    /// Yields once before the first write after a flush, so that concurrent responses are batched. The runtime runs a
    /// just-woken connection before other tasks, so each response would otherwise get its own write.
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_abort(context)?;
        if !self.preface.is_empty() {
            let (now, later) = self.preface.split_at(self.preface.len().min(buffer.remaining()));
            buffer.put_slice(now);
            self.preface = later;
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.transport).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_abort(context)?;
        ready!(self.poll_turn(context));
        Pin::new(&mut self.transport).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.has_yielded = false;
        Pin::new(&mut self.transport).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_abort(context)?;
        ready!(self.poll_turn(context));
        Pin::new(&mut self.transport).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_http2_preface_is_accepted() {
        read_preface(&mut &PREFACE[..]).await.unwrap();
        for (bytes, is_silent) in [(&b""[..], true), (b"GET / HTTP/1.1\r\n", false), (&PREFACE[..20], false)] {
            let error = read_preface(&mut &bytes[..]).await.unwrap_err();
            assert_eq!(error.is_silent(), is_silent, "{error}");
        }
    }
}
