//! The Kafka server: it serves the connections of a listener.

mod audit;
mod connection;
mod login;
pub(crate) mod registry;
mod request_time;
mod response_queue;
mod response_turn;

use std::sync::Arc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_frontend::listener::{Listener, Port};
use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::config::KafkaConfig;
use crate::metrics::KafkaMetrics;
use crate::server_state::ServerState;

/// A Kafka front end. It can serve several listeners, which share its metrics.
pub struct KafkaServer {
    state: ServerState,
}

impl KafkaServer {
    /// Creates a front end for a broker.
    #[must_use]
    pub fn new(broker: Broker, config: KafkaConfig) -> Self {
        Self { state: ServerState::new(broker, registry::supported_apis(), config) }
    }

    /// Returns the metrics.
    #[must_use]
    pub fn metrics(&self) -> Arc<KafkaMetrics> {
        self.state.metrics.clone()
    }

    /// Serves until `shutdown` resolves. It then stops accepting and reading, writes pending responses for up to
    /// [`KafkaConfig::shutdown_grace_ms`], and closes all connections.
    pub fn serve(&self, ports: Vec<Port>, shutdown: BoxFuture<'static, ()>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let config = &self.state.config;
            let grace = Duration::from_millis(config.shutdown_grace_ms);
            let stop = CancellationToken::new();
            let serve_connection = |accepted| connection::run(self.state.clone(), accepted, stop.clone());
            let listener =
                Listener::new("Kafka", ports, config.connections_max, self.state.metrics.connections.clone());
            listener.serve(shutdown, &stop, grace, serve_connection).await;
        })
    }
}
