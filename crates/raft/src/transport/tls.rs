//! Mutual TLS on the inter-node port: the accept loop, and the diagnosis of a mismatch.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use duolog_net::{Network, ServerSocket, Socket, oldest_of_busiest};
use duolog_security::audit;
use duolog_security::tls::{Acceptor, AcceptorOptions, Connector, NodeFiles, TlsError};
use duolog_types::Principal;
use futures_util::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::transport::connector::{Connection, Incoming};

/// Time limit of a TLS handshake, on both sides.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Handshakes in progress. A further one replaces the oldest one of the address that has the most.
const HANDSHAKES_MAX: usize = 256;
/// Time limit of a diagnosis.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(1);
/// The port's name in the audit log.
const LISTENER: &str = "grpc";
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first byte of a TLS alert.
const TLS_ALERT: u8 = 0x15;

/// Both sides of a node's mutual TLS.
#[derive(Debug, Clone)]
pub struct NodeTls {
    /// For connections from other nodes.
    pub acceptor: Acceptor,
    /// For connections to other nodes.
    pub connector: Connector,
}

impl NodeTls {
    /// Loads the files.
    ///
    /// # Errors
    /// A file is unusable, or the certificate is not a node certificate.
    pub fn new(files: &NodeFiles) -> Result<Self, TlsError> {
        let options = AcceptorOptions { http2: true, nodes: true, ..AcceptorOptions::default() };
        Ok(Self { acceptor: Acceptor::new(files, options)?, connector: Connector::for_node(files)? })
    }

    /// The acceptor of the node-to-node port.
    #[must_use]
    /// For connections from other nodes.
    pub fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }
}

/// Accepts the connections that present a node certificate, and closes all others.
pub fn accept(listener: ServerSocket, acceptor: Acceptor) -> Incoming {
    let handshakes = Handshakes { listener, acceptor, tasks: JoinSet::new(), pending: VecDeque::new() };
    let next = |mut handshakes: Handshakes| async move { Some((handshakes.next().await, handshakes)) };
    futures_util::stream::unfold(handshakes, next).boxed()
}

struct Handshakes {
    listener: ServerSocket,
    acceptor: Acceptor,
    tasks: JoinSet<Option<Connection>>,
    /// The oldest is first.
    pending: VecDeque<(IpAddr, AbortHandle)>,
}

impl Handshakes {
    async fn next(&mut self) -> io::Result<Connection> {
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.tasks.join_next() => {
                    if let Ok(Some(connection)) = ended {
                        return Ok(connection);
                    }
                }
                // A replaced handshake holds its socket until its task has ended.
                accepted = self.listener.accept(), if self.tasks.len() <= HANDSHAKES_MAX => {
                    let (socket, peer) = accepted?;
                    self.begin(socket, peer.ip());
                }
            }
        }
    }

    fn begin(&mut self, socket: Socket, peer: IpAddr) {
        self.pending.retain(|(_, task)| !task.is_finished());
        if self.pending.len() >= HANDSHAKES_MAX {
            let oldest = oldest_of_busiest(self.pending.iter().map(|(peer, _)| *peer).enumerate());
            if let Some((_, task)) = oldest.and_then(|index| self.pending.remove(index)) {
                task.abort();
            }
        }
        self.pending.push_back((peer, self.tasks.spawn(handshake(self.acceptor.clone(), socket, peer))));
    }
}

async fn handshake(acceptor: Acceptor, socket: Socket, peer: IpAddr) -> Option<Connection> {
    match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(socket)).await.ok()? {
        Ok((stream, Some(Principal::Node))) => Some(Connection::new(Box::new(stream))),
        Ok(_) => {
            audit::login_failed(LISTENER, peer, "certificate", None, "the inter-node port requires a node certificate");
            None
        }
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            audit::login_failed(LISTENER, peer, "certificate", None, error);
            None
        }
        Err(error) => {
            tracing::debug!(%peer, %error, "inter-node TLS handshake failed");
            None
        }
    }
}

/// Connects to find out whether TLS keeps a node from responding. The result is a phrase whose subject is that node.
pub(crate) async fn mismatch(network: &Network, host: &str, port: u16, tls: Option<&Connector>) -> Option<String> {
    let diagnose = async {
        let mut socket = network.connect(host, port).await.ok()?;
        let Some(tls) = tls else {
            socket.write_all(HTTP2_PREFACE).await.ok()?;
            return (socket.read_u8().await.ok()? == TLS_ALERT).then(|| "requires TLS".to_owned());
        };
        let (error, what) = match tls.connect(host, socket).await {
            // A node that accepts the certificate responds to the preface with its HTTP/2 settings.
            Ok(mut stream) => {
                // The read reports why a write failed.
                let _ = stream.write_all(HTTP2_PREFACE).await;
                (stream.read_u8().await.err()?, "requires a TLS certificate that its CA has signed")
            }
            Err(error) => (error, "does not use TLS, or its certificate is not trusted"),
        };
        (error.kind() == io::ErrorKind::InvalidData).then(|| format!("{what} ({error})"))
    };
    timeout(DIAGNOSIS_TIMEOUT, diagnose).await.ok()?
}
