//! State shared by all connections and handlers.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::{Broker, CallService};
use duolog_types::Endpoint;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::clients::Clients;
use super::convert::Store;
use super::protocol::error::RemotingError;
use crate::config::RemotingConfig;
use crate::metrics::RemotingMetrics;

/// How long a request waits for a leader. Clients wait 3 s, and a synchronous send then still tries another broker.
pub(super) const LEADER_WAIT: Duration = Duration::from_secs(2);

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct Server(pub(super) Arc<ServerState>);

impl Deref for Server {
    type Target = ServerState;

    fn deref(&self) -> &ServerState {
        &self.0
    }
}

pub(super) struct ServerState {
    pub(super) broker: Broker,
    pub(super) config: RemotingConfig,
    pub(super) metrics: Arc<RemotingMetrics>,
    /// The users that have signed a request on this node. If such a user is unknown, it was deleted. Any other unknown user
    /// is named by a certificate.
    pub(super) signers: Mutex<HashSet<String>>,
    pub(super) clients: Clients,
    /// Cancelled on shutdown, which ends long polls.
    pub(super) stop: CancellationToken,
}

impl Server {
    /// This broker, as its messages name it.
    pub(super) fn store(&self, host: SocketAddr) -> Store<'_> {
        Store { cluster: &self.config.cluster_name, host }
    }

    /// The address of an endpoint in an offset id, which cannot hold a host name. `None` if this node cannot resolve the name.
    pub(super) async fn resolve(&self, endpoint: &Endpoint) -> Option<SocketAddr> {
        let ip = match endpoint.host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => ip,
            Err(_) => self.config.resolver.as_ref()?.last_address(&endpoint.host).await?,
        };
        Some(SocketAddr::new(ip.to_canonical(), endpoint.port))
    }
}

impl CallService for Server {
    const RETRY_TIME: Duration = LEADER_WAIT;
    type Error = RemotingError;

    fn is_transient(error: &RemotingError) -> bool {
        error.is_transient()
    }
}
