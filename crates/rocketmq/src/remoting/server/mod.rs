//! The remoting server: it serves the connections of all ports and owns the background tasks.

mod connection_task;
mod local_clients;
mod reader;

use std::sync::Arc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::clients::LocalClients;
use duolog_broker::resources::{Limits, Resources};
use duolog_frontend::listener::{Listener, Port};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::api::transaction::RemotingProducers;
use super::server_state::{Server, ServerState};
use super::{api, members};
use crate::common::transaction_checks::Producers;
use crate::common::{isolation, tasks};
use crate::config::RemotingConfig;
use crate::metrics::RemotingMetrics;

/// How long a shutdown waits for requests in flight.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// A signature covers the body, so a client's first frame is read before it can be checked. Such frames have pools of this size.
const UNAUTHENTICATED_BYTES: usize = 8 << 20;

/// The front end of RocketMQ's remoting protocol.
pub struct RemotingServer {
    state: Server,
}

impl RemotingServer {
    /// Creates a front end for a broker.
    #[must_use]
    pub fn new(broker: Broker, config: RemotingConfig) -> Self {
        let state = ServerState {
            broker,
            config,
            metrics: Arc::new(RemotingMetrics::new(connection_task::metric_label)),
            clients: Default::default(),
            signers: Default::default(),
            stop: CancellationToken::new(),
        };
        Self { state: Server(Arc::new(state)) }
    }

    /// This node's clients, for [`duolog_broker::clients::register_calls`].
    #[must_use]
    pub fn clients(&self) -> Box<dyn LocalClients> {
        Box::new(self.state.clone())
    }

    /// Returns the metrics.
    #[must_use]
    pub fn metrics(&self) -> Arc<RemotingMetrics> {
        self.state.metrics.clone()
    }

    /// The producers that respond to transaction checks.
    #[must_use]
    pub fn producers(&self) -> Arc<dyn Producers> {
        Arc::new(RemotingProducers(self.state.clone()))
    }

    /// Serves the ports of all listeners and broker groups until `shutdown` resolves. It then stops accepting and reading, ends
    /// long polls, waits up to five seconds for other requests, and closes all connections. Call it at most once.
    /// `added_ports` brings the ports of broker groups that are added meanwhile.
    ///
    /// # Panics
    /// If one of its background tasks panics.
    pub fn serve(
        &self,
        ports: Vec<Port>,
        added_ports: mpsc::Receiver<Port>,
        shutdown: BoxFuture<'static, ()>,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let server = &self.state;
            let mut tasks = JoinSet::new();
            api::register_calls(server);
            tasks.spawn(members::expire(server.clone()));
            let request_bytes = UNAUTHENTICATED_BYTES;
            let slow_request_bytes = UNAUTHENTICATED_BYTES;
            let unauthenticated =
                Resources::new(Limits { request_bytes, slow_request_bytes, ..Limits::default() }).unlisted();
            let serve_connection = |accepted| connection_task::run(server.clone(), unauthenticated.clone(), accepted);
            let listener = Listener::new(
                connection_task::PROTOCOL,
                ports,
                server.config.connections_max,
                self.state.metrics.connections.clone(),
            )
            .with_added_ports(added_ports)
            .with_disconnects(isolation::disconnects(&server.broker));
            tokio::join!(listener.serve(shutdown, &server.stop, SHUTDOWN_GRACE, serve_connection), tasks::join(tasks));
        })
    }
}
