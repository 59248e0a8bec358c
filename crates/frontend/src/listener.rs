//! The accept loop, with its connection limit and graceful shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::config::ListenerConfig;

/// Backoff after a failed accept, so that running out of file descriptors does not cause a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Receives the connection events of a listener, for a protocol's metrics and log.
pub trait ConnectionObserver: Send + Sync {
    /// A connection was accepted.
    fn opened(&self) {}
    /// An accepted connection was closed.
    fn closed(&self) {}
    /// A new connection is closed because `limit` connections are open.
    fn rejected(&self, peer: SocketAddr, limit: usize);
}

/// A listening socket with its settings.
pub struct Port {
    /// The socket.
    pub socket: TcpListener,
    /// The settings.
    pub config: Arc<ListenerConfig>,
}

impl From<TcpListener> for Port {
    fn from(socket: TcpListener) -> Self {
        Self { socket, config: Arc::default() }
    }
}

/// Accepts the connections of a protocol's ports, and closes those above a shared limit.
pub struct Listener {
    protocol: &'static str,
    ports: Vec<Port>,
    connections_max: usize,
    observer: Arc<dyn ConnectionObserver>,
    /// Has one token per open connection.
    open: TaskTracker,
    abort: CancellationToken,
}

/// A connection within the limit.
pub struct Accepted {
    /// The socket.
    pub stream: TcpStream,
    /// The remote address.
    pub peer: SocketAddr,
    /// The settings of the port.
    pub config: Arc<ListenerConfig>,
    /// Must live as long as the socket.
    pub permit: ConnectionPermit,
}

/// Counts a connection as open until it is dropped, even by a panic.
pub struct ConnectionPermit {
    observer: Arc<dyn ConnectionObserver>,
    abort: CancellationToken,
    _token: TaskTrackerToken,
}

impl ConnectionPermit {
    /// Resolves when the grace period of a shutdown has expired. The holder must then close the connection.
    pub fn aborted(&self) -> WaitForCancellationFutureOwned {
        self.abort.clone().cancelled_owned()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.observer.closed();
    }
}

impl Listener {
    /// Wraps at least one port. `protocol` names the listener in the log.
    pub fn new(
        protocol: &'static str,
        ports: Vec<Port>,
        connections_max: usize,
        observer: Arc<dyn ConnectionObserver>,
    ) -> Self {
        Self { protocol, ports, connections_max, observer, open: TaskTracker::new(), abort: CancellationToken::new() }
    }

    /// Waits for the next connection within the limit. Cancelling the future loses no connection.
    pub async fn accept(&mut self) -> Accepted {
        loop {
            // The first port has priority, so the order rotates.
            self.ports.rotate_left(1);
            let (accepted, index, _) = select_all(self.ports.iter().map(|port| Box::pin(port.socket.accept()))).await;
            match accepted {
                Ok((_stream, peer)) if self.open.len() >= self.connections_max => {
                    self.observer.rejected(peer, self.connections_max);
                }
                Ok((stream, peer)) => {
                    self.observer.opened();
                    let (observer, abort) = (self.observer.clone(), self.abort.clone());
                    let permit = ConnectionPermit { observer, abort, _token: self.open.token() };
                    return Accepted { stream, peer, config: self.ports[index].config.clone(), permit };
                }
                Err(error) => {
                    tracing::warn!(protocol = self.protocol, %error, "failed to accept a connection");
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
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
        loop {
            let accepted = tokio::select! {
                () = &mut shutdown => break,
                accepted = self.accept() => accepted,
            };
            tokio::spawn(self.abort.clone().run_until_cancelled_owned(serve_connection(accepted)));
        }
        let Self { protocol, ports, open, abort, .. } = self;
        drop(ports);
        stop.cancel();
        open.close();
        if timeout(grace, open.wait()).await.is_err() {
            tracing::info!(protocol, connections = open.len(), "closing connections with in-flight requests");
            abort.cancel();
            open.wait().await;
        }
    }
}
