//! HTTP listener that limits the number and lifetime of connections. Idle or slow clients can neither exhaust file
//! descriptors nor lock out other clients.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use duolog_frontend::handshake::{
    self, Established, HandshakeError, Stream, UNEXPECTED_TLS, establish_with, log_rejection,
};
use duolog_frontend::listener::{Accepted, EvictionGuard, Listener, Port};
use duolog_net::Socket;
use duolog_security::login::CREDENTIALS_BYTES_MAX;
use duolog_types::Principal;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// After this time a connection takes no further request.
const KEEP_ALIVE: Duration = Duration::from_secs(60);
/// After this time a connection is closed, unless a long-running request is in flight.
const LIFETIME: Duration = Duration::from_secs(120);
/// Time for the handshake, and for the head of each request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A client that reads nothing for this long is disconnected, because its response holds memory.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest head of a request.
const HEAD_BYTES_MAX: usize = CREDENTIALS_BYTES_MAX + (8 << 10);
/// The response to `http://` on a port with TLS. It is no redirect, because the request may already have exposed a password.
const TLS_REQUIRED: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    This port requires TLS. Use https:// instead of http://.\n";
/// How long such a client has to read that response.
const LINGER: Duration = Duration::from_secs(1);

/// The connection of a request, as a request extension.
#[derive(Clone)]
pub struct Connection {
    pub peer: SocketAddr,
    pub listener: Arc<str>,
    pub has_tls: bool,
    /// The limit of all HTTP connections.
    pub connections_max: usize,
    /// Whether the client connected to a loopback address.
    pub is_loopback: bool,
    /// `None` if every request needs credentials.
    pub principal: Option<Principal>,
    pub long_requests: LongRequests,
    /// Protected only during an authenticated request.
    pub eviction_guard: EvictionGuard,
}

/// Serves each connection in its own task, until the future is dropped.
pub async fn serve(ports: Vec<Port>, connections_max: usize, router: Router) {
    let listener = Listener::new("HTTP", ports, connections_max, Arc::default());
    let serve_one = |accepted| serve_connection(accepted, connections_max, router.clone());
    listener.serve(std::future::pending(), &CancellationToken::new(), Duration::ZERO, serve_one).await;
}

async fn serve_connection(Accepted { stream, peer, config, permit }: Accepted, connections_max: usize, router: Router) {
    let is_loopback = stream.local_addr().is_ok_and(|address| address.ip().to_canonical().is_loopback());
    let opening = async {
        let established = establish_with(stream, peer, &config, explain_tls).await?;
        let is_tls =
            matches!(&established.stream, Stream::Left(plain) if plain.peek().await? == Some(handshake::TLS_HANDSHAKE));
        Ok((established, is_tls))
    };
    let Established { stream, peer, principal } = match timeout(HEAD_TIMEOUT, opening).await {
        Ok(Ok((established, false))) => established,
        Ok(Ok((established, true))) => return log_rejection("HTTP", &config.name, established.peer, &UNEXPECTED_TLS),
        Ok(Err(HandshakeError::Silent)) | Err(_) => return,
        Ok(Err(error)) => return log_rejection("HTTP", &config.name, peer, &error),
    };
    let long_requests = LongRequests::default();
    let connection = Connection {
        peer,
        listener: config.name.clone(),
        has_tls: !matches!(stream, Stream::Left(_)),
        connections_max,
        is_loopback,
        principal,
        long_requests: long_requests.clone(),
        eviction_guard: permit.eviction_guard.clone(),
    };
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        request.extensions_mut().insert(connection.clone());
        router.call(request)
    });
    let stream = TokioIo::new(LimitedStream { stream, end: Box::pin(sleep(LIFETIME)), stall: None, long_requests });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    // Otherwise hyper copies a body, and its reservation returns before it is written.
    http.writev(true);
    let mut serving = std::pin::pin!(http.serve_connection(stream, service));
    let served = match timeout(KEEP_ALIVE, serving.as_mut()).await {
        Ok(served) => served,
        Err(_) => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = served {
        tracing::debug!(%peer, %error, "HTTP connection closed");
    }
}

/// Responds to a plaintext HTTP request on a port with TLS. Other protocols get no response.
async fn explain_tls(mut socket: Socket) {
    let respond = async {
        if socket.peek().await?.is_some_and(|byte| byte.is_ascii_uppercase()) {
            socket.write_all(TLS_REQUIRED).await?;
            socket.shutdown().await?;
            // Closing a socket with unread bytes resets the connection, which may discard the response.
            tokio::io::copy(&mut socket, &mut tokio::io::sink()).await?;
        }
        io::Result::Ok(())
    };
    // The connection is rejected in any case.
    let _ = timeout(LINGER, respond).await;
}

/// Number of in-flight requests on a connection that may outlast its lifetime.
#[derive(Clone, Default)]
pub struct LongRequests(Arc<AtomicUsize>);

impl LongRequests {
    /// Keeps the connection open until the returned guard is dropped.
    pub fn begin(&self) -> LongRequestGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        LongRequestGuard(self.0.clone())
    }
}

/// Guard for one long-running request.
pub struct LongRequestGuard(Arc<AtomicUsize>);

impl Drop for LongRequestGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A connection that closes when its lifetime expires or its client stops reading.
struct LimitedStream {
    stream: Stream,
    end: Pin<Box<Sleep>>,
    /// Set while the socket blocks a write.
    stall: Option<Pin<Box<Sleep>>>,
    long_requests: LongRequests,
}

impl LimitedStream {
    fn poll_end(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while self.end.as_mut().poll(context).is_ready() {
            if self.long_requests.0.load(Ordering::Relaxed) == 0 {
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.end.as_mut().reset(Instant::now() + LIFETIME);
        }
        Ok(())
    }
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_end(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_end(context)?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, pieces);
        if written.is_ready() || self.long_requests.0.load(Ordering::Relaxed) > 0 {
            self.stall = None;
            return written;
        }
        let stall = self.stall.get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT)));
        stall.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_end(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_end(context)?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
