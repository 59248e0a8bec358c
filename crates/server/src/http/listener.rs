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
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep};

/// Connection lifetime. It is extended while a long-running request is in flight.
const LIFETIME: Duration = Duration::from_secs(60);
/// Backoff after a failed accept. Prevents a busy loop when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A listener that closes connections above the limit.
pub struct LimitedListener {
    listener: TcpListener,
    permits: Arc<Semaphore>,
}

impl LimitedListener {
    pub fn new(listener: TcpListener, connections_max: usize) -> Self {
        Self { listener, permits: Arc::new(Semaphore::new(connections_max)) }
    }
}

impl Listener for LimitedListener {
    type Io = LimitedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (LimitedStream, SocketAddr) {
        loop {
            match self.listener.accept().await {
                Ok((stream, peer)) => match self.permits.clone().try_acquire_owned() {
                    Ok(permit) => {
                        let end = Box::pin(sleep(LIFETIME));
                        return (
                            LimitedStream { stream, end, long_answers: LongRequests::default(), _permit: permit },
                            peer,
                        );
                    }
                    Err(_) => tracing::debug!(%peer, "rejected HTTP connection: connection limit reached"),
                },
                Err(error) => {
                    tracing::warn!(%error, "failed to accept HTTP connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// Number of in-flight requests on a connection that may outlast its lifetime.
#[derive(Clone, Default)]
pub struct LongRequests(Arc<AtomicUsize>);

impl LongRequests {
    /// Keeps the connection open until the returned guard is dropped.
    pub fn begin(&self) -> LongAnswer {
        self.0.fetch_add(1, Ordering::Relaxed);
        LongAnswer(self.0.clone())
    }
}

/// Guard for one long-running request.
pub struct LongAnswer(Arc<AtomicUsize>);

impl Drop for LongAnswer {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Connected<IncomingStream<'_, LimitedListener>> for LongRequests {
    fn connect_info(connection: IncomingStream<'_, LimitedListener>) -> Self {
        connection.io().long_answers.clone()
    }
}

/// A connection that closes when its lifetime expires.
pub struct LimitedStream {
    stream: TcpStream,
    end: Pin<Box<Sleep>>,
    long_answers: LongRequests,
    _permit: OwnedSemaphorePermit,
}

impl LimitedStream {
    fn poll_end(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while self.end.as_mut().poll(context).is_ready() {
            if self.long_answers.0.load(Ordering::Relaxed) == 0 {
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
