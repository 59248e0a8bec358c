//! The network between the nodes: a relay in front of each node's inter-node port, and the state of each link.
//!
//! A link is directed. A connection from node 0 to node 1 uses two links:
//!
//! ```text
//!            link 0→1: requests         ┌──────────────┐
//!   node 0 ───────────────────────────▶ │    relay     │ ───▶ node 1, listen.grpc
//!          ◀─────────────────────────── │ nodes[1].grpc│ ◀───
//!            link 1→0: responses        └──────────────┘
//! ```
//!
//! All nodes use the same address for node 1, because addresses are part of the replicated membership. The source node
//! of a connection is identified by its socket (`socket_owner`). Connections from other processes are clients and are
//! never affected.

mod relay;
mod socket_owner;

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// The state of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    Open,
    /// Bytes are held until the link reopens, like retransmitted packets.
    Held,
    /// Bytes are delayed by this much.
    Slow(Duration),
}

/// A relay port and its target.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The node that owns the target port.
    pub node: u32,
    pub relay_port: u16,
    pub target_port: u16,
}

/// The relays. They run until this is dropped.
pub struct Network {
    shared: std::sync::Arc<Shared>,
    // Dropping the runtime stops the relays.
    _runtime: Runtime,
}

struct Shared {
    node_count: u32,
    /// By [`Shared::index`].
    links: Vec<watch::Sender<Link>>,
    /// Process ids of the nodes; 0: not running.
    processes: Vec<AtomicU32>,
    /// Connections between nodes: (source, target, abort handle).
    connections: Mutex<Vec<(u32, u32, AbortHandle)>>,
}

impl Network {
    /// # Errors
    /// A relay's port is in use.
    pub fn start(node_count: u32, routes: &[Route]) -> Result<Network> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let count = (node_count * node_count) as usize;
        let shared = std::sync::Arc::new(Shared {
            node_count,
            links: (0..count).map(|_| watch::Sender::new(Link::Open)).collect(),
            processes: (0..node_count).map(|_| AtomicU32::new(0)).collect(),
            connections: Mutex::new(Vec::new()),
        });
        for route in routes {
            let listener = std::net::TcpListener::bind(("127.0.0.1", route.relay_port))
                .with_context(|| format!("the relay of node {} cannot listen", route.node))?;
            listener.set_nonblocking(true)?;
            runtime.spawn(relay::serve(shared.clone(), *route, listener));
        }
        Ok(Network { shared, _runtime: runtime })
    }

    /// Sets the node's process id; `None` if it is down.
    pub fn set_process(&self, node: u32, process: Option<u32>) {
        self.shared.processes[node as usize].store(process.unwrap_or(0), Ordering::Relaxed);
    }

    /// Sets the state of the link from `from` to `to`, for current and future connections.
    pub fn set(&self, from: u32, to: u32, link: Link) {
        self.shared.link(from, to).send_replace(link);
    }

    /// Opens every link.
    pub fn heal(&self) {
        self.shared.links.iter().for_each(|link| {
            link.send_replace(Link::Open);
        });
    }

    /// Resets every connection between the two nodes.
    pub fn reset(&self, one: u32, other: u32) {
        let mut connections = self.shared.lock();
        connections.retain(|(from, to, connection)| {
            let is_between = (*from, *to) == (one, other) || (*from, *to) == (other, one);
            if is_between {
                connection.abort();
            }
            !is_between && !connection.is_finished()
        });
    }
}

impl Shared {
    fn link(&self, from: u32, to: u32) -> &watch::Sender<Link> {
        &self.links[(from * self.node_count + to) as usize]
    }

    // A panic cannot leave the list inconsistent.
    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<(u32, u32, AbortHandle)>> {
        self.connections.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(120);

    /// A relay with both ends in this process, which is node 0. Node 1 is an echo server.
    fn network() -> (Network, TcpStream) {
        let echo = TcpListener::bind("127.0.0.1:0").expect("a port");
        let target_port = echo.local_addr().expect("an address").port();
        std::thread::spawn(move || {
            for stream in echo.incoming() {
                let mut stream = stream.expect("a connection");
                std::thread::spawn(move || std::io::copy(&mut stream.try_clone().expect("a clone"), &mut stream));
            }
        });
        let relay_port = TcpListener::bind("127.0.0.1:0").and_then(|port| port.local_addr()).expect("a port").port();
        let network = Network::start(2, &[Route { node: 1, relay_port, target_port }]).expect("a network");
        network.set_process(0, Some(std::process::id()));
        let stream = TcpStream::connect(("127.0.0.1", relay_port)).expect("a connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a limit");
        (network, stream)
    }

    fn round_trip(stream: &mut TcpStream, text: &[u8; 4]) -> std::io::Result<()> {
        stream.write_all(text)?;
        expect_echo(stream, text)
    }

    fn expect_echo(stream: &mut TcpStream, text: &[u8; 4]) -> std::io::Result<()> {
        let mut heard = [0; 4];
        stream.read_exact(&mut heard)?;
        assert_eq!(&heard, text);
        Ok(())
    }

    #[test]
    fn blocked_link_buffers_both_directions_until_unblocked() {
        let (network, mut stream) = network();
        round_trip(&mut stream, b"open").expect("an open link");
        for (from, to) in [(0, 1), (1, 0)] {
            network.set(from, to, Link::Held);
            stream.set_read_timeout(Some(Duration::from_millis(300))).expect("a limit");
            let error = round_trip(&mut stream, b"held").expect_err("a held link");
            stream.set_read_timeout(Some(TIMEOUT)).expect("a limit");
            assert!(matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut), "{error}");
            network.set(from, to, Link::Open);
            expect_echo(&mut stream, b"held").expect("the link is open again");
        }
    }

    #[test]
    fn slow_link_adds_latency() {
        let (network, mut stream) = network();
        network.set(0, 1, Link::Slow(Duration::from_millis(120)));
        let begin = std::time::Instant::now();
        round_trip(&mut stream, b"slow").expect("a slow link");
        assert!(begin.elapsed() >= Duration::from_millis(120), "{:?}", begin.elapsed());
    }

    #[test]
    fn a_reset_ends_the_connection() {
        let (network, mut stream) = network();
        round_trip(&mut stream, b"open").expect("an open link");
        network.reset(1, 0);
        assert!(matches!(stream.read(&mut [0; 1]), Err(error) if error.kind() == ErrorKind::ConnectionReset));
    }

    #[test]
    fn client_connections_bypass_link_faults() {
        let (network, mut stream) = network();
        round_trip(&mut stream, b"node").expect("an open link");
        network.set_process(0, None);
        network.set(0, 1, Link::Held);
        network.set(1, 0, Link::Held);
        let mut client = TcpStream::connect(stream.peer_addr().expect("an address")).expect("a connection");
        client.set_read_timeout(Some(TIMEOUT)).expect("a limit");
        round_trip(&mut client, b"pass").expect("a client");
    }
}
