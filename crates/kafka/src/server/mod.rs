//! The Kafka server: it serves the connections of a listener.

mod connection;
mod login;
pub(crate) mod registry;
mod response_queue;

use std::sync::Arc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_frontend::listener::{Listener, Port};
use duolog_frontend::memory_pool::MemoryPool;
use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::config::KafkaConfig;
use crate::metrics::KafkaMetrics;
use crate::server_state::ServerState;

/// A Kafka front end. It can serve several listeners, which share its budget and metrics.
pub struct KafkaServer {
    state: ServerState,
    budget: MemoryPool,
}

impl KafkaServer {
    /// Creates a front end for a broker.
    #[must_use]
    pub fn new(broker: Broker, config: KafkaConfig) -> Self {
        let budget = MemoryPool::new(config.request_budget_bytes);
        Self { state: ServerState::new(broker, registry::supported_apis(), config), budget }
    }

    /// Returns the metrics.
    #[must_use]
    pub fn metrics(&self) -> Arc<KafkaMetrics> {
        self.state.metrics.clone()
    }

    /// The memory that requests and unwritten responses hold. It is 0 without clients.
    #[must_use]
    pub fn reserved_bytes(&self) -> usize {
        self.budget.reserved_bytes() + self.state.unwritten.bytes()
    }

    /// Serves until `shutdown` resolves. It then stops accepting and reading, writes pending responses for up to
    /// [`KafkaConfig::shutdown_grace_ms`], and closes all connections.
    pub fn serve(&self, ports: Vec<Port>, shutdown: BoxFuture<'static, ()>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let config = &self.state.config;
            let grace = Duration::from_millis(config.shutdown_grace_ms);
            let stop = CancellationToken::new();
            let serve_connection =
                |accepted| connection::run(self.state.clone(), self.budget.clone(), accepted, stop.clone());
            let listener =
                Listener::new("Kafka", ports, config.connections_max, self.state.metrics.connections.clone());
            listener.serve(shutdown, &stop, grace, serve_connection).await;
        })
    }
}
