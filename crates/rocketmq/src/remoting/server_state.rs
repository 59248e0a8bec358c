//! State shared by all connections and handlers.

use std::sync::Arc;

use duolog_broker::Broker;
use tokio_util::sync::CancellationToken;

use super::access::Signers;
use super::api::pull::Resets;
use super::clients::Clients;
use crate::config::RemotingConfig;
use crate::metrics::RemotingMetrics;

/// Cheap to clone.
pub(super) type Server = Arc<ServerState>;

pub(super) struct ServerState {
    pub(super) broker: Broker,
    pub(super) config: RemotingConfig,
    pub(super) metrics: Arc<RemotingMetrics>,
    pub(super) signers: Signers,
    pub(super) clients: Clients,
    pub(super) resets: Resets,
    /// Cancelled on shutdown, which ends long polls.
    pub(super) stop: CancellationToken,
}
