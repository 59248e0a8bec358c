//! The gRPC listener, with its connection limit and graceful shutdown.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::api::messages::MessageApi;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::Server;

use crate::config::RocketmqConfig;
use crate::grpc::access::is_signed;
use crate::grpc::handshake::{self, Connection, HandshakeError, OpenConnection};
use crate::grpc::request_budget::{Budgeted, Budgets};
use crate::grpc::response_budget;
use crate::grpc::server_state::Context;
use crate::grpc::service::Service;
use crate::grpc::transaction_check;
use crate::metrics::RocketmqMetrics;
use crate::proto::messaging_service_server::MessagingServiceServer;
use crate::tls;

pub use crate::tls::TlsError;

/// Backoff after a failed accept, so that running out of file descriptors does not cause a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Keep-alive settings that detect an unreachable client.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// HTTP/2 flow-control windows per stream and per connection.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// Maximum size of a request's metadata.
const METADATA_BYTES_MAX: u32 = 16 << 10;
/// Connections that finished the handshake and wait to be served.
const BEGUN_MAX: usize = 64;

/// A RocketMQ front end.
pub struct RocketmqServer<B> {
    context: Context<B>,
    tls: TlsAcceptor,
}

impl<B: MessageApi> RocketmqServer<B> {
    /// Creates a front end for a broker.
    ///
    /// # Errors
    /// TLS setup failed.
    pub fn new(broker: B, config: RocketmqConfig) -> Result<Self, TlsError> {
        let own_id = broker.node_id();
        let own_host = config.nodes.iter().find(|node| node.id == own_id).map(|node| node.host.clone());
        let tls = tls::acceptor(own_host, config.certificate.as_ref())?;
        Ok(Self { context: Context::new(broker, own_id, config), tls })
    }

    /// Returns the metrics.
    #[must_use]
    pub fn metrics(&self) -> Arc<RocketmqMetrics> {
        self.context.metrics.clone()
    }

    /// Serves until `shutdown` resolves. It then stops accepting, ends long polls and telemetry, waits up to
    /// [`RocketmqConfig::shutdown_grace_ms`] for other requests, and closes all connections. Call it at most once.
    pub async fn serve(&self, listener: TcpListener, shutdown: impl Future<Output = ()>) {
        let (begun, incoming) = mpsc::channel(BEGUN_MAX);
        let (abort, beginning) = (CancellationToken::new(), TaskTracker::new());
        let stop = self.context.stop.clone();
        let mut serving = tokio::spawn(serve_http2(self.context.clone(), incoming));
        let checking = tokio::spawn(transaction_check::run(self.context.clone()));
        let relaying = tokio::spawn(transaction_check::relay(self.context.clone()));
        let sweeping = tokio::spawn(response_budget::run(self.context.answers.clone(), stop.clone()));
        tokio::pin!(shutdown);
        loop {
            tokio::select! {
                () = &mut shutdown => break,
                accepted = listener.accept() => self.admit(accepted, &begun, &beginning, &abort).await,
            }
        }
        drop((listener, begun));
        stop.cancel();
        let grace = Duration::from_millis(self.context.config.shutdown_grace_ms);
        if timeout(grace, &mut serving).await.is_err() {
            let connections = self.context.metrics.connections();
            tracing::info!(connections, "closing RocketMQ connections with in-flight requests");
        }
        abort.cancel();
        beginning.close();
        beginning.wait().await;
        if !serving.is_finished() {
            // All connections now fail.
            let _ = serving.await;
        }
        let _ = (checking.await, relaying.await, sweeping.await);
    }

    async fn admit(
        &self,
        accepted: io::Result<(TcpStream, SocketAddr)>,
        begun: &mpsc::Sender<io::Result<Connection>>,
        beginning: &TaskTracker,
        abort: &CancellationToken,
    ) {
        let (tcp, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a RocketMQ connection");
                sleep(ACCEPT_PAUSE).await;
                return;
            }
        };
        let (metrics, config) = (&self.context.metrics, &self.context.config);
        if metrics.connections() >= config.connections_max as u64 {
            metrics.connection_refused();
            tracing::warn!(%peer, limit = config.connections_max, "rejected connection: connection limit reached");
            return;
        }
        let open = OpenConnection::new(metrics.clone());
        let limit = Duration::from_millis(config.handshake_timeout_ms);
        let (tls, begun, metrics, abort) = (self.tls.clone(), begun.clone(), metrics.clone(), abort.clone());
        beginning.spawn(async move {
            let begins = async {
                match handshake::begin(tcp, &tls, limit, open, abort.clone()).await {
                    // Sending fails only if the front end has stopped.
                    Ok(connection) => drop(begun.send(Ok(connection)).await),
                    Err(HandshakeError::Silent) => {}
                    Err(error) => {
                        metrics.connection_broken();
                        tracing::debug!(%peer, %error, "connection closed");
                    }
                }
            };
            tokio::select! {
                () = begins => {}
                () = abort.cancelled() => {}
            }
        });
    }
}

/// Serves HTTP/2 until the front end stops and all connections have closed.
async fn serve_http2<B: MessageApi>(context: Context<B>, incoming: mpsc::Receiver<io::Result<Connection>>) {
    let stop = context.stop.clone();
    let bytes_max = context.config.message_bytes_max;
    let streams_max = context.config.streams_max;
    let auth = context.clone();
    let budgets = Budgets::new(&context.config, context.metrics.clone(), move |headers| is_signed(&auth, headers));
    let service = MessagingServiceServer::new(Service::new(context))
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
        .add_service(Budgeted::new(service, budgets))
        .serve_with_incoming_shutdown(ReceiverStream::new(incoming), stop.cancelled_owned())
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "RocketMQ front end failed");
    }
}
