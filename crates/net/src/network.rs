//! The source of sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::timeout;

use crate::resolver::Resolver;
use crate::socket::{ServerSocket, Socket};

/// Time limit of a connection attempt to one IP address.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The network of one host. The default is TCP.
#[derive(Clone, Default)]
pub struct Network {
    simulated: Option<Arc<dyn Net>>,
    resolver: Option<Resolver>,
}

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
        Self { simulated: Some(Arc::new(net)), resolver: None }
    }

    /// Makes TCP connections use the last good addresses while DNS fails. Another host may have taken such an address, so the
    /// caller MUST verify whom it reaches.
    #[must_use]
    pub fn with_resolver(self, resolver: Resolver) -> Self {
        Self { resolver: Some(resolver), ..self }
    }

    /// Opens a port. Port 0 selects a free one.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub async fn listen(&self, address: SocketAddr) -> io::Result<ServerSocket> {
        match &self.simulated {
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
        match &self.simulated {
            None if let Some(resolver) = &self.resolver => {
                connect_resolved(resolver, host, port, limit).await.map(Socket::Tcp)
            }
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
async fn connect_tcp_within(host: &str, port: u16, limit: Duration) -> io::Result<TcpStream> {
    connect_first(lookup_host((host.trim_matches(['[', ']']), port)).await?.collect(), port, limit).await
}

/// Connects to the known addresses of a host, and switches to new ones as soon as a lookup finds them.
async fn connect_resolved(resolver: &Resolver, host: &str, port: u16, limit: Duration) -> io::Result<TcpStream> {
    let Some(name) = resolver.name(host) else { return connect_tcp_within(host, port, limit).await };
    let known = name.addresses().await?;
    tokio::select! {
        biased;
        connected = connect_first(known.clone(), port, limit) => connected,
        moved = name.moved_from(&known) => connect_first(moved, port, limit).await,
    }
}

async fn connect_first(addresses: Vec<SocketAddr>, port: u16, limit: Duration) -> io::Result<TcpStream> {
    let mut failure = io::Error::other("the host name has no address");
    for mut address in addresses {
        address.set_port(port);
        match timeout(limit, TcpStream::connect(address)).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
