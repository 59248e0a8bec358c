//! Connection handshake: after the listener's own, it validates the HTTP/2 preface and replays it to the HTTP/2
//! server. Other protocols are rejected here, and an idle peer times out.
//!
//! If the listener requires signatures, a connection is on probation until its first valid one: the node reads little of it,
//! and closes it after the handshake's time limit.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use duolog_broker::api::messages::ConnectionId;
use duolog_broker::resources::{Client, TooManyConnections};
use duolog_frontend::config::ListenerConfig;
use duolog_frontend::handshake::{self, Established, Stream};
use duolog_frontend::listener::{Accepted, ConnectionPermit};
use duolog_types::{Principal, Session};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

/// The HTTP/2 connection preface (RFC 9113, 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Reading pauses after this many bytes of a connection on probation.
const PROBATION_BYTES: usize = 64 << 10;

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
    pub(crate) peer: Arc<Peer>,
    probation: Option<Probation>,
    abort: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Whether the task has yielded since the last flush; see [`Connection::poll_turn`].
    has_yielded: bool,
    permit: ConnectionPermit,
}

/// The limits of a connection before its first valid signature.
struct Probation {
    passed: Pin<Box<WaitForCancellationFutureOwned>>,
    end: Pin<Box<Sleep>>,
    bytes_left: usize,
}

/// The client end of a connection, available to each of its requests.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) connection: ConnectionId,
    pub(crate) address: SocketAddr,
    /// Set once the connection is authenticated. With signatures, it counts for the user of the first.
    pub(crate) client: OnceLock<Result<Client, TooManyConnections>>,
    /// Its principal is anonymous if `requires_signature` is set.
    pub(crate) session: Session,
    /// Whether each request names and proves its own user.
    pub(crate) requires_signature: bool,
    pub(crate) advertise_client_address: bool,
    /// Cancelled by the first valid signature.
    pub(crate) probation: CancellationToken,
}

impl Peer {
    /// `principal` is `None` if the listener requires signatures.
    pub(crate) fn new(address: SocketAddr, principal: Option<Principal>, listener: &ListenerConfig) -> Self {
        Self {
            connection: ConnectionId(NEXT_ID.fetch_add(1, Ordering::Relaxed)),
            address,
            client: OnceLock::new(),
            requires_signature: principal.is_none(),
            session: Session::new(principal.unwrap_or(Principal::Anonymous), address.ip(), listener.name.clone()),
            advertise_client_address: listener.advertise_client_address,
            probation: CancellationToken::new(),
        }
    }

    /// The peer of a request.
    pub(crate) fn of(extensions: &tonic::Extensions) -> &Self {
        extensions.get::<Arc<Self>>().expect("every connection has a peer")
    }
}

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Performs the handshake. The connection fails once the listener aborts its permit.
pub(crate) async fn begin(accepted: Accepted, limit: Duration) -> Result<Connection, HandshakeError> {
    let Accepted { stream, peer, config, permit } = accepted;
    let handshake = async {
        let Established { mut stream, peer, principal } = handshake::establish(stream, peer, &config).await?;
        read_preface(&mut stream).await.map(|()| (stream, Arc::new(Peer::new(peer, principal, &config))))
    };
    let (transport, peer) = timeout(limit, handshake).await.map_err(|_| HandshakeError::TooSlow(limit))??;
    let probation = peer.requires_signature.then(|| Probation {
        passed: Box::pin(peer.probation.clone().cancelled_owned()),
        end: Box::pin(sleep(limit)),
        bytes_left: PROBATION_BYTES,
    });
    permit.eviction_guard.protect(probation.is_none());
    let abort = Box::pin(permit.aborted());
    Ok(Connection { transport, preface: PREFACE, peer, probation, abort, has_yielded: false, permit })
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
    type ConnectInfo = Arc<Peer>;

    fn connect_info(&self) -> Arc<Peer> {
        self.peer.clone()
    }
}

impl Connection {
    fn poll_abort(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.probation.take_if(|probation| probation.passed.as_mut().poll(context).is_ready()).is_some() {
            self.permit.eviction_guard.protect(true);
        }
        if self.probation.as_mut().is_some_and(|probation| probation.end.as_mut().poll(context).is_ready()) {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the client sent no valid signature in time"));
        }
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
        // `poll_abort` has registered for the end of the probation.
        if self.probation.as_ref().is_some_and(|probation| probation.bytes_left == 0) {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.transport).poll_read(context, buffer))?;
        if let Some(probation) = &mut self.probation {
            probation.bytes_left = probation.bytes_left.saturating_sub(buffer.filled().len() - before);
        }
        Poll::Ready(Ok(()))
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
