//! The stream of a connection, as its reader and its writer share it.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use duolog_net::{Socket, visitor};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::either::Either;

use crate::handshake::Stream;

/// Clones use the same stream. One task has them all, so their lock is never contended.
#[derive(Clone)]
pub struct SharedStream(Arc<Mutex<Stream>>);

impl SharedStream {
    /// Runs a connection that may become a [`visitor`] of a shard. Its socket moves with it.
    pub async fn serve<F>(stream: Stream, connection: impl FnOnce(Self) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let stream = Self(Arc::new(Mutex::new(stream)));
        visitor::serve(Box::pin(connection(stream.clone())), move || stream.move_to_current_runtime()).await
    }

    fn move_to_current_runtime(&self) {
        let moved = match &mut *self.0.lock() {
            Either::Left(socket) => socket.move_to_current_runtime(),
            Either::Right(tls) => tls.get_mut().0.get_mut().move_to_current_runtime(),
        };
        // After a failure, the socket's former thread passes on its events.
        tracing::debug!(thread = std::thread::current().name(), socket_error = ?moved.err(), "moved a connection");
    }

    /// Calls `write` with the non-blocking TCP socket, if written bytes reach it unchanged.
    pub fn with_plain_tcp<T>(&self, write: impl FnOnce(BorrowedFd<'_>) -> T) -> Option<T> {
        match &*self.0.lock() {
            Either::Left(Socket::Tcp(socket)) => Some(write(socket.as_fd())),
            Either::Left(Socket::Simulated(_)) | Either::Right(_) => None,
        }
    }
}

impl AsyncRead for SharedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buffer)
    }
}

impl AsyncWrite for SharedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}
