//! Connected and listening sockets.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

/// One end of a connection.
pub enum Socket {
    /// TCP, without Nagle's algorithm.
    Tcp(TcpStream),
    /// A simulated network.
    Simulated(Box<dyn SimulatedSocket>),
}

/// One end of a simulated connection.
pub trait SimulatedSocket: AsyncRead + AsyncWrite + Send + Sync + Unpin {
    /// The address of this end.
    fn local_addr(&self) -> SocketAddr;

    /// Returns the next byte without consuming it; `None` at the end of the stream.
    fn poll_peek(&self, context: &mut Context<'_>) -> Poll<io::Result<Option<u8>>>;
}

/// A listening socket.
pub enum ServerSocket {
    /// TCP.
    Tcp(TcpListener),
    /// A simulated network.
    Simulated(Box<dyn SimulatedServerSocket>),
}

/// A listening socket of a simulated network.
pub trait SimulatedServerSocket: Send + Sync {
    /// The bound address.
    fn local_addr(&self) -> SocketAddr;

    /// Returns the next connection and the address of its peer.
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<(Socket, SocketAddr)>;
}

impl ServerSocket {
    /// Waits for a connection, and returns it with the address of its peer. Cancelling the future loses no connection.
    ///
    /// # Errors
    /// Those of accept(2).
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;
                // With Nagle's algorithm, a response waits 40 ms for the peer's delayed ACK. The call fails only on a
                // broken connection, whose first read reports the error.
                let _ = stream.set_nodelay(true);
                Ok((Socket::Tcp(stream), peer))
            }
            Self::Simulated(listener) => Ok(poll_fn(|context| listener.poll_accept(context)).await),
        }
    }

    /// The bound address.
    ///
    /// # Errors
    /// Those of getsockname(2).
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            Self::Simulated(listener) => Ok(listener.local_addr()),
        }
    }
}

impl Socket {
    /// The address of this end.
    ///
    /// # Errors
    /// Those of getsockname(2).
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.local_addr(),
            Self::Simulated(stream) => Ok(stream.local_addr()),
        }
    }

    /// Waits for the next byte without consuming it; `None` at the end of the stream.
    ///
    /// # Errors
    /// The connection has failed.
    pub async fn peek(&self) -> io::Result<Option<u8>> {
        match self {
            Self::Tcp(stream) => {
                let mut byte = [0];
                Ok((stream.peek(&mut byte).await? > 0).then_some(byte[0]))
            }
            Self::Simulated(stream) => poll_fn(|context| stream.poll_peek(context)).await,
        }
    }

    /// Registers the socket with the current runtime. Otherwise each of its events would first wake a thread of
    /// its former runtime.
    ///
    /// # Errors
    /// The file descriptor cannot be duplicated.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        if let Self::Tcp(stream) = self {
            *stream = TcpStream::from_std(stream.as_fd().try_clone_to_owned()?.into())?;
        }
        Ok(())
    }
}

macro_rules! delegate {
    ($socket:ident.$method:ident($($argument:ident),*)) => {
        match $socket.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).$method($($argument),*),
            Self::Simulated(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Socket {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_read(context, buffer))
    }
}

impl AsyncWrite for Socket {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(context, bytes))
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(context, pieces))
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        true
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(context))
    }
}
