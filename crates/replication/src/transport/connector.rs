//! Inter-node transport: TCP or a simulated network.

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use duolog_security::tls::ServerStream;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tonic::transport::server::{Connected, TcpIncoming};

/// A byte stream.
pub trait Stream: Any + AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: Any + AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

/// A connection between two nodes.
pub struct Connection {
    stream: Box<dyn Stream>,
    /// Bytes that were read to identify the protocol, and that the next read returns again.
    pub(crate) unread: Vec<u8>,
}

impl Connection {
    /// Wraps a stream.
    #[must_use]
    pub fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, unread: Vec::new() }
    }

    /// Registers an accepted socket with the current runtime. Otherwise each of its events would first wake a thread of
    /// the runtime that accepted it.
    pub(crate) fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let stream: &mut dyn Any = &mut *self.stream;
        let socket = match stream.downcast_mut::<ServerStream<TcpStream>>() {
            Some(tls) => Some(tls.get_mut().0.get_mut()),
            None => stream.downcast_mut::<TcpStream>(),
        };
        if let Some(socket) = socket {
            *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        }
        Ok(())
    }
}

/// Incoming connections.
pub type Incoming = BoxStream<'static, io::Result<Connection>>;

/// A network that is not TCP.
pub trait Net: Send + Sync {
    /// Accepts connections.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>>;
    /// Connects to a node.
    fn connect(&self, host: String, port: u16) -> BoxFuture<'static, io::Result<Connection>>;
}

/// Accepts TCP connections.
pub(crate) async fn listen_tcp(address: SocketAddr) -> io::Result<Incoming> {
    let listener = tokio::net::TcpListener::bind(address).await?;
    // The server builder's setting does not apply to an external listener. With Nagle's algorithm, a follower's
    // responses wait 40 ms for the leader's delayed ACK.
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    Ok(incoming.map(|stream| Ok(Connection::new(Box::new(stream?)))).boxed())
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
