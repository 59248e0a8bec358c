//! The accept loop, with its connection limit and graceful shutdown.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use duolog_net::{ServerSocket, Socket, oldest_of_busiest};
use futures_util::future::select_all;
use futures_util::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::config::{ListenerConfig, TlsMode};
use crate::handshake::log_rejection;
use crate::metrics::ConnectionMetrics;

/// Backoff after a failed accept, so that running out of file descriptors does not cause a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A listening socket with its settings.
pub struct Port {
    /// The socket.
    pub socket: ServerSocket,
    /// The settings.
    pub config: Arc<ListenerConfig>,
}

impl From<ServerSocket> for Port {
    fn from(socket: ServerSocket) -> Self {
        Self { socket, config: Arc::default() }
    }
}

/// Accepts the connections of a protocol's ports, up to a shared limit. At the limit, a new connection evicts one
/// that has yet to authenticate. If there is none, the new connection is closed.
pub struct Listener {
    protocol: &'static str,
    ports: Vec<Port>,
    added_ports: Option<mpsc::Receiver<Port>>,
    disconnects: Option<BoxStream<'static, ()>>,
    connections_max: usize,
    metrics: Arc<ConnectionMetrics>,
    /// Has one token per open connection.
    open: TaskTracker,
    abort: CancellationToken,
    registrations: Registrations,
    next_id: u64,
    /// Cancelled when the last evicted connection has closed.
    evicted: Option<CancellationToken>,
}

/// The open connections of listeners with authentication, the oldest first.
type Registrations = Arc<Mutex<BTreeMap<u64, Registration>>>;

struct Registration {
    address: IpAddr,
    eviction_guard: EvictionGuard,
    abort: CancellationToken,
    closed: CancellationToken,
}

/// Whether a connection is safe from eviction. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct EvictionGuard(Arc<AtomicBool>);

impl EvictionGuard {
    /// Protects the connection once its client has authenticated, or ends the protection.
    pub fn protect(&self, is_protected: bool) {
        self.0.store(is_protected, Ordering::Relaxed);
    }
}

/// A connection within the limit.
pub struct Accepted {
    /// The socket.
    pub stream: Socket,
    /// The remote address.
    pub peer: SocketAddr,
    /// The settings of the port.
    pub config: Arc<ListenerConfig>,
    /// Must live as long as the socket.
    pub permit: ConnectionPermit,
}

/// Counts a connection as open until it is dropped, even by a panic.
pub struct ConnectionPermit {
    /// On a listener with authentication, the connection can be evicted until this protects it.
    pub eviction_guard: EvictionGuard,
    id: u64,
    registrations: Registrations,
    metrics: Arc<ConnectionMetrics>,
    abort: CancellationToken,
    _token: TaskTrackerToken,
    /// Dropped after the token.
    _closed: DropGuard,
}

impl ConnectionPermit {
    /// Resolves on eviction, on a disconnect, or when the grace period of a shutdown has expired. The holder must then close the connection.
    pub fn aborted(&self) -> WaitForCancellationFutureOwned {
        self.abort.clone().cancelled_owned()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.registrations.lock().remove(&self.id);
        self.metrics.open.dec();
    }
}

impl Listener {
    /// Wraps at least one port. `protocol` names the listener in the log.
    pub fn new(
        protocol: &'static str,
        ports: Vec<Port>,
        connections_max: usize,
        metrics: Arc<ConnectionMetrics>,
    ) -> Self {
        Self {
            protocol,
            ports,
            added_ports: None,
            disconnects: None,
            connections_max,
            metrics,
            open: TaskTracker::new(),
            abort: CancellationToken::new(),
            registrations: Registrations::default(),
            next_id: 0,
            evicted: None,
        }
    }

    /// Makes [`Self::serve`] also accept the connections of ports that open later.
    #[must_use]
    pub fn with_added_ports(self, added_ports: mpsc::Receiver<Port>) -> Self {
        Self { added_ports: Some(added_ports), ..self }
    }

    /// Makes [`Self::serve`] abort all open connections at each item.
    #[must_use]
    pub fn with_disconnects(self, disconnects: BoxStream<'static, ()>) -> Self {
        Self { disconnects: Some(disconnects), ..self }
    }

    /// Waits for the next connection within the limit. Cancelling the future loses no connection.
    pub async fn accept(&mut self) -> Accepted {
        loop {
            // An evicted connection holds its file descriptor until its task has run.
            if let Some(closed) = self.evicted.take() {
                let _ = timeout(ACCEPT_BACKOFF, closed.cancelled()).await;
            }
            // The first port has priority, so the order rotates.
            self.ports.rotate_left(1);
            let (accepted, index, _) = select_all(self.ports.iter().map(|port| Box::pin(port.socket.accept()))).await;
            match accepted {
                Ok((stream, peer)) => {
                    let config = self.ports[index].config.clone();
                    if self.open.len() >= self.connections_max {
                        self.metrics.rejected.inc();
                        if !self.evict() {
                            let reason = format!("connection limit reached ({})", self.connections_max);
                            log_rejection(self.protocol, &config.name, peer, &reason);
                            continue;
                        }
                        let reason = "connection limit reached: evicted a connection that is not authenticated";
                        log_rejection(self.protocol, &config.name, peer, &reason);
                    }
                    let permit = self.permit(peer.ip(), &config);
                    return Accepted { stream, peer, config, permit };
                }
                Err(error) => {
                    tracing::warn!(protocol = self.protocol, %error, "failed to accept a connection");
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// Aborts a connection that is not protected. Returns whether there was one.
    fn evict(&mut self) -> bool {
        let mut registrations = self.registrations.lock();
        let unauthenticated =
            registrations.iter().filter(|(_, registration)| !registration.eviction_guard.0.load(Ordering::Relaxed));
        let oldest = oldest_of_busiest(unauthenticated.map(|(id, registration)| (*id, registration.address)));
        let Some(registration) = oldest.and_then(|id| registrations.remove(&id)) else { return false };
        registration.abort.cancel();
        self.evicted = Some(registration.closed);
        true
    }

    fn permit(&mut self, address: IpAddr, config: &ListenerConfig) -> ConnectionPermit {
        self.metrics.open.inc();
        self.metrics.accepted.inc();
        self.next_id += 1;
        let id = self.next_id;
        let eviction_guard = EvictionGuard::default();
        let abort = self.abort.child_token();
        let closed = CancellationToken::new();
        if config.requires_credentials || matches!(&config.tls, TlsMode::Required(tls) if tls.requires_certificate()) {
            let registration = Registration {
                address,
                eviction_guard: eviction_guard.clone(),
                abort: abort.clone(),
                closed: closed.clone(),
            };
            self.registrations.lock().insert(id, registration);
        }
        let registrations = self.registrations.clone();
        let metrics = self.metrics.clone();
        ConnectionPermit {
            eviction_guard,
            id,
            registrations,
            metrics,
            abort,
            _token: self.open.token(),
            _closed: closed.drop_guard(),
        }
    }

    /// Runs `serve_connection` in one task per connection until `shutdown` resolves. It then closes the ports, cancels
    /// `stop` and waits up to `grace` for the connections to close. It aborts the remaining ones, and returns when every
    /// permit is dropped.
    pub async fn serve<F: Future<Output = ()> + Send + 'static>(
        mut self,
        shutdown: impl Future<Output = ()>,
        stop: &CancellationToken,
        grace: Duration,
        serve_connection: impl Fn(Accepted) -> F,
    ) {
        tokio::pin!(shutdown);
        let mut added_ports = self.added_ports.take();
        let mut disconnects = self.disconnects.take();
        loop {
            let accepted = tokio::select! {
                () = &mut shutdown => break,
                accepted = self.accept() => accepted,
                Some(port) = async { added_ports.as_mut()?.recv().await } => {
                    self.ports.push(port);
                    continue;
                }
                Some(()) = async { disconnects.as_mut()?.next().await } => {
                    std::mem::take(&mut self.abort).cancel();
                    continue;
                }
            };
            let abort = accepted.permit.abort.clone();
            // Boxed, because the wrapper reserves the size of its future three times.
            tokio::spawn(abort.run_until_cancelled_owned(Box::pin(serve_connection(accepted))));
        }
        let Self { protocol, ports, open, abort, .. } = self;
        drop((ports, added_ports));
        stop.cancel();
        open.close();
        if timeout(grace, open.wait()).await.is_err() {
            tracing::info!(protocol, connections = open.len(), "closing connections with in-flight requests");
            abort.cancel();
            open.wait().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn only_connections_that_have_yet_to_authenticate_are_evicted() {
        for (requires_credentials, protected, expected) in
            [(true, 1, Some([false, true])), (true, 2, None), (false, 0, None)]
        {
            let socket = ServerSocket::Tcp(TcpListener::bind("127.0.0.1:0").await.unwrap());
            let address = socket.local_addr().unwrap();
            let config = Arc::new(ListenerConfig { requires_credentials, ..ListenerConfig::default() });
            let mut listener = Listener::new("test", vec![Port { socket, config }], 2, Arc::default());
            let mut open = Vec::new();
            for index in 0..2 {
                let client = TcpStream::connect(address).await.unwrap();
                let accepted = listener.accept().await;
                accepted.permit.eviction_guard.protect(index < protected);
                open.push((accepted, client));
            }
            let mut late = TcpStream::connect(address).await.unwrap();
            let aborted = tokio::select! {
                biased;
                _accepted = listener.accept() => Some([0, 1].map(|index| open[index].0.permit.abort.is_cancelled())),
                _ = late.read_u8() => None,
            };
            assert_eq!(aborted, expected);
        }
    }
}
