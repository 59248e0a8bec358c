//! HTTP listener that limits the number and lifetime of connections. Idle or slow clients can neither exhaust file
//! descriptors nor lock out other clients.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use duolog_frontend::listener::{self, Accepted, ConnectionObserver, ConnectionPermit, Port};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// Connection lifetime. It is extended while a long-running request is in flight.
const LIFETIME: Duration = Duration::from_secs(60);

/// A listener that closes connections above the limit.
pub struct LimitedListener(listener::Listener);

impl LimitedListener {
    pub fn new(ports: Vec<Port>, connections_max: usize) -> Self {
        Self(listener::Listener::new("HTTP", ports, connections_max, Arc::new(LogRejections)))
    }
}

struct LogRejections;

impl ConnectionObserver for LogRejections {
    fn rejected(&self, peer: SocketAddr, _limit: usize) {
        tracing::debug!(%peer, "rejected HTTP connection: connection limit reached");
    }
}

impl Listener for LimitedListener {
    type Io = LimitedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (LimitedStream, SocketAddr) {
        let Accepted { stream, peer, permit, .. } = self.0.accept().await;
        let end = Box::pin(sleep(LIFETIME));
        (LimitedStream { stream, end, long_requests: LongRequests::default(), _permit: permit }, peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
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

impl Connected<IncomingStream<'_, LimitedListener>> for LongRequests {
    fn connect_info(connection: IncomingStream<'_, LimitedListener>) -> Self {
        connection.io().long_requests.clone()
    }
}

/// A connection that closes when its lifetime expires.
pub struct LimitedStream {
    stream: TcpStream,
    end: Pin<Box<Sleep>>,
    long_requests: LongRequests,
    _permit: ConnectionPermit,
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
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_end(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
