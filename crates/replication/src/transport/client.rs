//! The gRPC client for inter-node RPCs, and the probe that needs no identity.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};

use crate::model::identity::NodeFile;
use crate::transport::codec::{self, proto};
use crate::transport::connector::Net;

/// HTTP/2 window size. A smaller window would limit throughput to one window per round trip.
const WINDOW_BYTES: u32 = 8 << 20;
/// A node that does not respond to a probe in this time is unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_000);

pub(crate) type Client = proto::cluster_client::ClusterClient<Channel>;

/// A lazily connected client. It reconnects by itself.
pub(crate) fn connect(host: &str, grpc_port: u16, net: Option<Arc<dyn Net>>) -> Result<Client, String> {
    let endpoint = Endpoint::from_shared(format!("http://{host}:{grpc_port}"))
        .map_err(|error| format!("address {host}:{grpc_port}: {error}"))?
        .connect_timeout(Duration::from_millis(500))
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        // Detects a peer that vanished without a reset, but tolerates a pause of one or two elections.
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(5))
        .keep_alive_while_idle(true);
    let channel = match net {
        None => endpoint.connect_lazy(),
        Some(net) => endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let connection = net.connect(uri.host().unwrap_or_default().to_owned(), uri.port_u16().unwrap_or_default());
            connection.map_ok(TokioIo::new)
        })),
    };
    Ok(Client::new(channel)
        .max_decoding_message_size(codec::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(codec::MESSAGE_BYTES_MAX))
}

/// Queries a node's identity, and optionally announces the caller.
///
/// # Errors
/// The node is unreachable.
pub(crate) async fn probe(mut client: Client, announced: Option<proto::Member>) -> Result<proto::ProbeReply, Status> {
    let mut request = Request::new(proto::ProbeRequest { announced });
    request.set_timeout(PROBE_TIMEOUT);
    Ok(client.probe(request).await?.into_inner())
}

/// Returns the fatal error message if a peer reports this node as removed.
pub(crate) fn removal(own: &NodeFile, peer: &proto::ProbeReply) -> Option<String> {
    let is_of_cluster = own.cluster_id.as_ref().is_none_or(|id| *id == peer.cluster_id);
    let is_member = peer.members.iter().any(|member| member.node_id == own.node_id.0);
    let has_left = is_of_cluster && !is_member && peer.retired.contains(&own.node_id.0);
    has_left.then(|| {
        format!(
            "node {id} was removed from the cluster (reported by node {peer}), and node ids cannot be reused. To add this machine as \
             another node: give it a new node_id and an empty data_dir, start it, and run: duolog cluster add-node --id NEW_ID",
            id = own.node_id,
            peer = peer.node_id,
        )
    })
}
