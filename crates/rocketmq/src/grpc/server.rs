//! The RocketMQ server: it serves the connections of a listener and owns the background tasks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::clients::LocalClients;
use duolog_frontend::handshake::log_rejection;
use duolog_frontend::listener::{Accepted, Listener, Port};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;

use crate::common::transaction_checks::Producers;
use crate::common::{isolation, tasks};
use crate::config::RocketmqConfig;
use crate::grpc::api::sync_lite_subscription::{NotifyEvicted, SyncLite};
use crate::grpc::auth::access::{admit, connect};
use crate::grpc::handshake::{self, Connection};
use crate::grpc::limits::request_budget::{Budgeted, Budgets};
use crate::grpc::limits::response_budget;
use crate::grpc::routing::forward::{self, Forwarded};
use crate::grpc::server_state::ServerState;
use crate::grpc::service::Service;
use crate::grpc::transaction_check;
use crate::metrics::RocketmqMetrics;
use crate::proto::messaging_service_server::MessagingServiceServer;

/// Keep-alive settings that detect an unreachable client.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// HTTP/2 flow-control windows per stream and per connection.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// Maximum size of a request's metadata.
const METADATA_BYTES_MAX: u32 = 16 << 10;
/// Connections that finished the handshake and wait to be served.
const ESTABLISHED_MAX: usize = 64;
/// Pause between two scans for expired clients.
const EXPIRY_PAUSE: Duration = Duration::from_secs(5);

/// A RocketMQ front end.
pub struct RocketmqServer {
    state: ServerState,
}

impl RocketmqServer {
    /// Creates a front end for a broker.
    pub fn new(broker: Broker, config: RocketmqConfig) -> Self {
        Self { state: ServerState::new(broker, config) }
    }

    /// This node's clients, for [`duolog_broker::clients::register_calls`].
    #[must_use]
    pub fn clients(&self) -> Box<dyn LocalClients> {
        Box::new(self.state.clone())
    }

    /// Returns the metrics.
    #[must_use]
    pub fn metrics(&self) -> Arc<RocketmqMetrics> {
        self.state.metrics.clone()
    }

    pub(crate) fn forwarded_bytes(&self) -> usize {
        let budget_bytes = forward::budget_bytes(&self.state) as usize;
        self.state.forwarded_budgets.lock().values().map(|budget| budget_bytes - budget.available_permits()).sum()
    }

    /// Returns the gRPC producers of all nodes, for [`crate::check_transactions`].
    #[must_use]
    pub fn producers(&self) -> Arc<dyn Producers> {
        Arc::new(self.state.clone())
    }

    /// Serves until `shutdown` resolves. It then stops accepting, ends long polls and telemetry, waits up to
    /// [`RocketmqConfig::shutdown_grace_ms`] for other requests, and closes all connections. Call it at most once.
    ///
    /// # Panics
    /// If one of its background tasks panics.
    pub fn serve(&self, ports: Vec<Port>, shutdown: BoxFuture<'static, ()>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let server = &self.state;
            let service = Arc::new(server.clone());
            server.broker.calls().register::<transaction_check::FindProducers>(&service);
            server.broker.calls().register::<transaction_check::RelayCheck>(&service);
            server.broker.calls().register::<Forwarded>(&service);
            server.broker.calls().register::<SyncLite>(&service);
            server.broker.calls().register::<NotifyEvicted>(&service);
            let (established, incoming) = mpsc::channel(ESTABLISHED_MAX);
            let mut tasks = JoinSet::new();
            tasks.spawn(serve_http2(server.clone(), incoming));
            tasks.spawn(expire_clients(server.clone()));
            tasks.spawn(response_budget::run(server.responses.clone(), server.stop.clone()));
            let grace = Duration::from_millis(server.config.shutdown_grace_ms);
            let listener =
                Listener::new("RocketMQ", ports, server.config.connections_max, self.state.metrics.connections.clone())
                    .with_disconnects(isolation::disconnects(&server.broker));
            let begin = |accepted| begin_connection(server.clone(), accepted, established.clone());
            tokio::join!(listener.serve(shutdown, &server.stop, grace, begin), tasks::join(tasks));
        })
    }
}

/// Removes expired clients until the front end stops.
async fn expire_clients(server: ServerState) {
    while !server.stop.is_cancelled() {
        server.clients.expire();
        server.metrics.clients.set(server.clients.count() as u64);
        server.stop.run_until_cancelled(tokio::time::sleep(EXPIRY_PAUSE)).await;
    }
}

/// Performs the handshake and passes the connection to the HTTP/2 server. A shutdown does not wait for a handshake.
async fn begin_connection(server: ServerState, accepted: Accepted, established: mpsc::Sender<io::Result<Connection>>) {
    let limit = Duration::from_millis(server.config.handshake_timeout_ms);
    let peer = accepted.peer;
    let listener = accepted.config.name.clone();
    let begin = async {
        match handshake::begin(accepted, limit).await {
            Ok(connection)
                if !connection.peer.requires_signature
                    && !connect(&server, &connection.peer, &connection.peer.session) => {}
            // Sending fails only if the front end has stopped.
            Ok(connection) => drop(established.send(Ok(connection)).await),
            Err(error) if error.is_silent() => {}
            Err(error) => {
                server.metrics.connections.broken.inc();
                log_rejection("RocketMQ", &listener, peer, &error);
            }
        }
    };
    server.stop.run_until_cancelled(begin).await;
}

/// Serves HTTP/2 until the front end stops and all connections have closed.
async fn serve_http2(server: ServerState, incoming: mpsc::Receiver<io::Result<Connection>>) {
    let stop = server.stop.clone();
    let bytes_max = server.config.message_bytes_max;
    let streams_max = server.config.streams_max;
    let auth = server.clone();
    let budgets = Budgets::new(
        &server.config,
        server.broker.resources().unlisted(),
        server.metrics.clone(),
        move |peer, headers| admit(&auth, peer, headers),
    );
    let service = MessagingServiceServer::new(Service::new(server))
        .max_decoding_message_size(bytes_max)
        // A response may hold several maximum-size messages.
        .max_encoding_message_size(usize::MAX);
    let served = Server::builder()
        .max_concurrent_streams(streams_max)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_header_list_size(METADATA_BYTES_MAX)
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        // There is only one service, so requests need no router.
        .serve_with_incoming_shutdown(
            Budgeted { service, budgets },
            ReceiverStream::new(incoming),
            stop.cancelled_owned(),
        )
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "RocketMQ front end failed");
    }
}
