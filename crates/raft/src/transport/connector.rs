//! The connections between nodes, with or without TLS.

use std::any::Any;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use duolog_net::{ServerSocket, Socket};
use duolog_security::tls::{ClientStream, ServerStream};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// A byte stream.
pub trait Stream: Any + AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: Any + AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

/// A connection between two nodes.
pub struct Connection {
    stream: Box<dyn Stream>,
    /// Bytes that were read to identify the protocol, and that the next read returns again.
    pub unread: Vec<u8>,
}

impl Connection {
    /// Wraps a stream.
    #[must_use]
    pub fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, unread: Vec::new() }
    }

    /// See [`Socket::move_to_current_runtime`].
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let stream: &mut dyn Any = &mut *self.stream;
        let socket = if let Some(tls) = stream.downcast_mut::<ServerStream<Socket>>() {
            Some(tls.get_mut().0.get_mut())
        } else if let Some(tls) = stream.downcast_mut::<ClientStream<Socket>>() {
            Some(tls.get_mut().0.get_mut())
        } else {
            stream.downcast_mut::<Socket>()
        };
        socket.map_or(Ok(()), Socket::move_to_current_runtime)
    }
}

/// Incoming connections.
pub type Incoming = BoxStream<'static, io::Result<Connection>>;

/// Accepts connections without TLS.
pub fn accept(listener: ServerSocket) -> Incoming {
    let next = |listener: ServerSocket| async move {
        Some((listener.accept().await.map(|(socket, _)| Connection::new(Box::new(socket))), listener))
    };
    futures_util::stream::unfold(listener, next).boxed()
}

impl Connected for Connection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut *self.stream).poll_read(context, buffer);
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(self.unread.drain(..count).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
