//! The gRPC client for inter-node RPCs, and the probe that needs no identity.

use std::error::Error;
use std::io;
use std::time::Duration;

use duolog_net::{CONNECT_TIMEOUT, Network};
use duolog_node::identity::{IdentityError, NodeFile};
use duolog_security::tls::Connector;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tonic::{ConnectError, Request, Response, Status};

use crate::transport::codec::{self, proto};
use crate::transport::connector::Connection;
use crate::transport::tls::HANDSHAKE_TIMEOUT;

/// HTTP/2 window size. A smaller window would limit throughput to one window per round trip.
const WINDOW_BYTES: u32 = 8 << 20;
/// A node that does not respond to a probe in this time is unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_000);

pub(crate) type Client = proto::cluster_client::ClusterClient<Channel>;

/// Opens a connection, with TLS if there is a connector.
pub async fn dial(network: Network, host: String, port: u16, tls: Option<Connector>) -> io::Result<Connection> {
    let socket = network.connect(&host, port).await?;
    Ok(Connection::new(match tls {
        Some(tls) => Box::new(timeout(HANDSHAKE_TIMEOUT, tls.connect(&host, socket)).await??),
        None => Box::new(socket),
    }))
}

/// A lazily connected channel. It calls `dial` again after every failure.
pub fn channel<F>(mut dial: impl FnMut() -> F + Send + 'static) -> Channel
where
    F: Future<Output = io::Result<Connection>> + Send + 'static,
{
    erased_channel(Box::new(move || Box::pin(dial())))
}

/// Not generic, so that tonic's client is compiled once.
fn erased_channel(mut dial: Box<dyn FnMut() -> BoxFuture<'static, io::Result<Connection>> + Send>) -> Channel {
    Endpoint::from_static("http://node")
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        // Detects a peer that vanished without a reset, but tolerates a pause of one or two elections.
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(5))
        .keep_alive_while_idle(true)
        // A response that crosses the cancellation of its request counts as an error. By default, 1,024 of them close
        // the connection with all other requests.
        .http2_max_local_error_reset_streams(None::<usize>)
        .connect_with_connector_lazy(tower::service_fn(move |_| dial().map_ok(TokioIo::new)))
}

/// Whether a request failed because its channel could not connect. No part of such a request was sent.
pub fn failed_to_connect(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// The client of a channel.
pub fn over(channel: Channel) -> Client {
    Client::new(channel)
        .max_decoding_message_size(codec::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(codec::MESSAGE_BYTES_MAX)
}

/// Queries a node's identity, and optionally announces the caller.
///
/// # Errors
/// The node is unreachable.
pub async fn probe(mut client: Client, request: proto::ProbeRequest) -> Result<proto::ProbeReply, Status> {
    within(PROBE_TIMEOUT, Request::new(request), |request| client.probe(request)).await
}

/// Sends a request with a timeout. tonic's own starts only once the channel is connected, and a slow name server or a
/// paused peer delays that.
pub async fn within<T, A, F: Future<Output = Result<Response<A>, Status>>>(
    limit: Duration,
    mut request: Request<T>,
    send: impl FnOnce(Request<T>) -> F,
) -> Result<A, Status> {
    request.set_timeout(limit);
    let reply = timeout(CONNECT_TIMEOUT + limit, send(request)).await;
    reply.map_err(|_| Status::deadline_exceeded("timed out"))?.map(Response::into_inner)
}

/// Returns the fatal error message if a peer reports this node as removed or lost.
pub fn removal(own: &NodeFile, peer: &proto::ProbeReply) -> Option<String> {
    if peer.lost.contains(&own.incarnation.0) {
        return Some(IdentityError::Fenced(own.node_id).to_string());
    }
    peer.removed.contains(&own.incarnation.0).then(|| {
        format!(
            "node {} was removed from the cluster (reported by node {}). To add it again, start it with an empty data_dir",
            own.node_id, peer.node_id,
        )
    })
}

/// Whether a peer remembers a generation of this node's data directory that the directory lacks.
pub fn remembers_more(own: &NodeFile, peer: &proto::Directories) -> bool {
    let known = peer.peers.iter().find(|known| known.incarnation == own.incarnation.0);
    known
        .and_then(|known| known.generation)
        .is_some_and(|known| !own.history.contains(codec::generation_from_wire(known)))
}
