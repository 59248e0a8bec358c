//! The source of sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::timeout;

use crate::socket::{ServerSocket, Socket};

/// Time limit of a connection attempt to one IP address.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The network of one host. The default is TCP.
#[derive(Clone, Default)]
pub struct Network(Option<Arc<dyn Net>>);

/// A network that is not TCP.
pub trait Net: Send + Sync {
    /// Opens a port. Port 0 selects a free one.
    ///
    /// # Errors
    /// The port is in use.
    fn listen(&self, address: SocketAddr) -> io::Result<ServerSocket>;

    /// Connects to a port, without a time limit.
    fn connect(&self, host: String, port: u16) -> BoxFuture<'static, io::Result<Socket>>;
}

impl Network {
    /// Replaces TCP.
    pub fn simulated(net: impl Net + 'static) -> Self {
        Self(Some(Arc::new(net)))
    }

    /// Opens a port. Port 0 selects a free one.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub async fn listen(&self, address: SocketAddr) -> io::Result<ServerSocket> {
        match &self.0 {
            None => TcpListener::bind(address).await.map(ServerSocket::Tcp),
            Some(net) => net.listen(address),
        }
    }

    /// Connects to a port.
    ///
    /// # Errors
    /// The name cannot be resolved, or no address responds within [`CONNECT_TIMEOUT`].
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<Socket> {
        self.connect_within(host, port, CONNECT_TIMEOUT).await
    }

    /// Like [`Self::connect`], with another time limit per address.
    ///
    /// # Errors
    /// The name cannot be resolved, or no address responds.
    pub async fn connect_within(&self, host: &str, port: u16, limit: Duration) -> io::Result<Socket> {
        match &self.0 {
            None => connect_tcp_within(host, port, limit).await.map(Socket::Tcp),
            Some(net) => timeout(limit, net.connect(host.to_owned(), port)).await?,
        }
    }
}

/// Resolves the host, and connects to the first of its addresses that responds. No address is cached.
///
/// # Errors
/// The name cannot be resolved, or no address responds.
pub async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    connect_tcp_within(host, port, CONNECT_TIMEOUT).await
}

/// Like [`connect_tcp`], with another time limit per address.
///
/// # Errors
/// The name cannot be resolved, or no address responds.
pub async fn connect_tcp_within(host: &str, port: u16, limit: Duration) -> io::Result<TcpStream> {
    let mut failure = io::Error::other("the host name has no address");
    for address in lookup_host((host.trim_matches(['[', ']']), port)).await? {
        match timeout(limit, TcpStream::connect(address)).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
