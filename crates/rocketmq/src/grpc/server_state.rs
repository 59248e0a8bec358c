//! State shared by all handlers: broker, config, metrics, clients and budgets.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use duolog_broker::{Broker, CallService};
use duolog_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::config::RocketmqConfig;
use crate::grpc::clients::client_registry::Clients;
use crate::grpc::limits::response_budget::{TIMEOUT, UnreadResponses};
use crate::grpc::protocol::error_codes::RequestError;
use crate::metrics::RocketmqMetrics;

/// Shared by all connections; cheap to clone.
#[derive(Clone)]
pub(crate) struct ServerState(Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) broker: Broker,
    pub(crate) config: RocketmqConfig,
    pub(crate) metrics: Arc<RocketmqMetrics>,
    pub(crate) clients: Clients,
    /// The memory of the requests that this node has forwarded, by receiver.
    pub(crate) forwarded_budgets: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
    /// Responses that clients have not fully read yet.
    pub(crate) responses: Arc<UnreadResponses>,
    /// Cancelled on shutdown, which ends long polls and telemetry streams.
    pub(crate) stop: CancellationToken,
    turn: AtomicU32,
}

impl ServerState {
    pub(crate) fn new(broker: Broker, config: RocketmqConfig) -> Self {
        let metrics = Arc::new(RocketmqMetrics::default());
        Self(Arc::new(Shared {
            clients: Clients::new(config.clients_max, Duration::from_millis(config.client_expiration_ms)),
            forwarded_budgets: Mutex::default(),
            responses: Arc::new(UnreadResponses::new(TIMEOUT)),
            stop: CancellationToken::new(),
            turn: AtomicU32::new(0),
            broker,
            config,
            metrics,
        }))
    }
}

impl Shared {
    /// How long a request is retried while there is no leader.
    pub(crate) fn retry(&self) -> Duration {
        Duration::from_millis(self.config.retry_ms)
    }

    /// Returns the next round-robin counter value.
    pub(crate) fn next_turn(&self) -> u32 {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }
}

impl CallService for ServerState {
    type Error = RequestError;

    fn is_transient(error: &RequestError) -> bool {
        error.is_transient()
    }
}

impl Deref for ServerState {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}
