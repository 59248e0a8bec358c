//! Addresses of the other nodes' front ends, and request forwarding to them.

use std::collections::BTreeMap;
use std::error::Error;
use std::future::Future;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use duolog_types::NodeId;
use parking_lot::RwLock;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code as GrpcCode, ConnectError};

use crate::common::error_codes::RequestError;
use crate::config::{RocketmqConfig, RocketmqNode};
use crate::grpc::request_context::RequestContext;
use crate::grpc::status::UnaryResponse;
use crate::metrics::RocketmqMetrics;
use crate::proto::messaging_service_client::MessagingServiceClient;
use crate::proto::receive_message_response::Content;
use crate::proto::{
    self, Address, AddressScheme, Code, Endpoints, Message, PullMessageRequest, PullMessageResponse,
    ReceiveMessageRequest, ReceiveMessageResponse, Status, pull_message_response,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Keep-alive settings that detect an unreachable peer.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum timeout of a forwarded request.
const TIMEOUT_MIN: Duration = Duration::from_millis(50);

type Client = MessagingServiceClient<Channel>;

/// Looks up a node's RocketMQ address, if it has one.
pub(crate) type NodeResolver = Box<dyn Fn(NodeId) -> Option<RocketmqNode> + Send + Sync>;

/// The nodes that serve RocketMQ clients, including this one: configured nodes and those that joined later.
pub(crate) struct Peers {
    nodes: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    lookup: NodeResolver,
    message_bytes_max: usize,
    metrics: Arc<RocketmqMetrics>,
}

struct Peer {
    node: RocketmqNode,
    calls: OnceLock<Channel>,
    /// Long polls use a separate connection, so that they cannot exhaust the streams of other requests.
    polls: OnceLock<Channel>,
}

impl Peer {
    fn new(node: RocketmqNode) -> Self {
        Self { node, calls: OnceLock::new(), polls: OnceLock::new() }
    }
}

/// A unary request that can be forwarded.
pub(crate) trait Forward: Clone + Send + Sync + Sized + 'static {
    type Response: UnaryResponse;

    fn call(
        client: &mut Client,
        request: tonic::Request<Self>,
    ) -> impl Future<Output = Result<tonic::Response<Self::Response>, tonic::Status>> + Send;
}

macro_rules! forward {
    ($($request:ident => $response:ident by $method:ident;)*) => {$(
        impl Forward for proto::$request {
            type Response = proto::$response;

            async fn call(
                client: &mut Client,
                request: tonic::Request<Self>,
            ) -> Result<tonic::Response<Self::Response>, tonic::Status> {
                client.$method(request).await
            }
        }
    )*};
}

forward! {
    SendMessageRequest => SendMessageResponse by send_message;
    AckMessageRequest => AckMessageResponse by ack_message;
    ChangeInvisibleDurationRequest => ChangeInvisibleDurationResponse by change_invisible_duration;
    ForwardMessageToDeadLetterQueueRequest => ForwardMessageToDeadLetterQueueResponse
        by forward_message_to_dead_letter_queue;
    EndTransactionRequest => EndTransactionResponse by end_transaction;
    RecallMessageRequest => RecallMessageResponse by recall_message;
    GetOffsetRequest => GetOffsetResponse by get_offset;
    UpdateOffsetRequest => UpdateOffsetResponse by update_offset;
    QueryOffsetRequest => QueryOffsetResponse by query_offset;
}

impl Peers {
    pub(crate) fn new(config: &RocketmqConfig, lookup: NodeResolver, metrics: Arc<RocketmqMetrics>) -> Self {
        let nodes = config.nodes.iter().map(|node| (node.id, Arc::new(Peer::new(node.clone())))).collect();
        Self { nodes: RwLock::new(nodes), lookup, message_bytes_max: config.message_bytes_max, metrics }
    }

    fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        if let Some(peer) = self.nodes.read().get(&node) {
            return Some(peer.clone());
        }
        let found = Arc::new(Peer::new((self.lookup)(node)?));
        Some(self.nodes.write().entry(node).or_insert(found).clone())
    }

    /// A node's address for clients. `None` if it serves no RocketMQ clients.
    ///
    /// Only one address is returned, although every node accepts every request. Given several, the Java client picks
    /// one at random. The Python client sends all of them as the authority, which the HTTP/2 server rejects.
    pub(crate) fn endpoints(&self, leader: NodeId) -> Option<Endpoints> {
        let peer = self.peer(leader)?;
        let node = &peer.node;
        let address = Address { host: node.host.clone(), port: i32::from(node.port) };
        Some(Endpoints { scheme: scheme(&node.host).into(), addresses: vec![address] })
    }

    /// Forwards a request to another node.
    ///
    /// # Errors
    /// The node rejects the request because it is not the leader, or it does not respond.
    pub(crate) async fn forward<R: Forward>(
        &self,
        node: NodeId,
        context: &RequestContext,
        request: R,
        deadline: Instant,
    ) -> Result<R::Response, RequestError> {
        let mut client = self.client(node, |peer| &peer.calls)?;
        self.metrics.forwarded.inc();
        let response = R::call(&mut client, forwarded(context, request, deadline)).await;
        let response = response.map_err(|status| forward_error(node, &status))?.into_inner();
        match response.status() {
            Some(status) if response.code() == Code::HaNotAvailable => {
                Err(RequestError::new(Code::HaNotAvailable, status.message.clone()))
            }
            _ => Ok(response),
        }
    }

    /// Receives messages on another node.
    ///
    /// # Errors
    /// As [`Peers::forward`], and any other error that the node returns.
    pub(crate) async fn receive(
        &self,
        node: NodeId,
        context: &RequestContext,
        request: ReceiveMessageRequest,
        deadline: Instant,
    ) -> Result<Vec<Message>, RequestError> {
        let mut client = self.polls(node)?;
        self.metrics.forwarded.inc();
        let lost = |status: tonic::Status| forward_error(node, &status);
        let items = client.receive_message(forwarded(context, request, deadline)).await;
        let mut items = items.map_err(lost)?.into_inner();
        let mut messages = Vec::new();
        while let Some(ReceiveMessageResponse { content }) = items.message().await.map_err(lost)? {
            match content {
                Some(Content::Message(message)) => messages.push(message),
                Some(Content::Status(status)) if !is_success(&status) => {
                    return Err(RequestError::new(Code::try_from(status.code).unwrap_or_default(), status.message));
                }
                Some(Content::Status(_) | Content::DeliveryTimestamp(_)) | None => {}
            }
        }
        Ok(messages)
    }

    /// Pulls messages on another node and returns the response's items.
    ///
    /// # Errors
    /// As [`Peers::receive`].
    pub(crate) async fn pull(
        &self,
        node: NodeId,
        context: &RequestContext,
        request: PullMessageRequest,
        deadline: Instant,
    ) -> Result<Vec<pull_message_response::Content>, RequestError> {
        let mut client = self.polls(node)?;
        self.metrics.forwarded.inc();
        let lost = |status: tonic::Status| forward_error(node, &status);
        let mut items = client.pull_message(forwarded(context, request, deadline)).await.map_err(lost)?.into_inner();
        let mut contents = Vec::new();
        while let Some(PullMessageResponse { content }) = items.message().await.map_err(lost)? {
            match content {
                Some(pull_message_response::Content::Status(status)) if !is_success(&status) => {
                    return Err(RequestError::new(Code::try_from(status.code).unwrap_or_default(), status.message));
                }
                content => contents.extend(content),
            }
        }
        Ok(contents)
    }

    /// Client for responses with messages. It has no size limit, because a decompressed record can exceed the request
    /// limit.
    fn polls(&self, node: NodeId) -> Result<Client, RequestError> {
        Ok(self.client(node, |peer| &peer.polls)?.max_decoding_message_size(usize::MAX))
    }

    fn client(&self, node: NodeId, place: impl Fn(&Peer) -> &OnceLock<Channel>) -> Result<Client, RequestError> {
        let Some(peer) = self.peer(node) else {
            let reason = format!("node {node} is the leader but has no known RocketMQ address");
            return Err(RequestError::new(Code::InternalServerError, reason));
        };
        let channel = match place(&peer).get() {
            Some(channel) => channel.clone(),
            None => {
                let endpoint = endpoint(&peer.node)?;
                place(&peer).get_or_init(|| endpoint.connect_lazy()).clone()
            }
        };
        let client = MessagingServiceClient::new(channel);
        Ok(client.max_decoding_message_size(self.message_bytes_max).max_encoding_message_size(self.message_bytes_max))
    }
}

/// Whether the request succeeded, with or without messages.
fn is_success(status: &Status) -> bool {
    matches!(Code::try_from(status.code), Ok(Code::Ok | Code::MessageNotFound))
}

fn scheme(host: &str) -> AddressScheme {
    match host.parse::<IpAddr>() {
        Ok(IpAddr::V4(_)) => AddressScheme::IPv4,
        Ok(IpAddr::V6(_)) => AddressScheme::IPv6,
        Err(_) => AddressScheme::DomainName,
    }
}

fn endpoint(node: &RocketmqNode) -> Result<Endpoint, RequestError> {
    let host = match node.host.parse::<Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => node.host.clone(),
    };
    let uri = format!("http://{host}:{}", node.port);
    let endpoint = Endpoint::from_shared(uri.clone()).map_err(|error| {
        RequestError::new(Code::InternalServerError, format!("node {} has no usable address {uri}: {error}", node.id))
    })?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT))
}

fn forwarded<R>(context: &RequestContext, request: R, deadline: Instant) -> tonic::Request<R> {
    let mut request = tonic::Request::new(request);
    *request.metadata_mut() = context.forwarded();
    request.set_timeout(deadline.saturating_duration_since(Instant::now()).max(TIMEOUT_MIN));
    request
}

/// An unreachable node may be about to lose leadership, so the error is transient. After a timeout or a broken
/// connection the request may have taken effect, so it is not retried here.
fn forward_error(node: NodeId, status: &tonic::Status) -> RequestError {
    let (code, then) = match status.code() {
        GrpcCode::Unavailable if is_unreachable(status) => (Code::HaNotAvailable, ""),
        GrpcCode::Unavailable | GrpcCode::DeadlineExceeded | GrpcCode::Cancelled | GrpcCode::Unknown => {
            (Code::ProxyTimeout, "; the request may have taken effect")
        }
        GrpcCode::ResourceExhausted => (Code::TooManyRequests, ""),
        _ => (Code::InternalServerError, ""),
    };
    RequestError::new(code, format!("node {node} (leader) did not respond: {}{then}", status.message()))
}

/// Whether connecting failed, so that the request was never sent.
fn is_unreachable(status: &tonic::Status) -> bool {
    std::iter::successors(status.source(), |error| (*error).source()).any(|error| error.is::<ConnectError>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_unsent_request_is_a_definite_failure() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let node = RocketmqNode { id: NodeId(1), host: closed.ip().to_string(), port: closed.port() };
        let mut client = MessagingServiceClient::new(endpoint(&node).unwrap().connect_lazy());
        let rejected = client.send_message(proto::SendMessageRequest::default()).await.unwrap_err();
        assert_eq!(forward_error(node.id, &rejected).code(), Code::HaNotAvailable);
        // As after a keep-alive timeout.
        let silent = tonic::Status::unavailable("keep-alive timed out");
        assert_eq!(forward_error(node.id, &silent).code(), Code::ProxyTimeout);
    }

    fn peers(hosts: &[&str]) -> Peers {
        let node = |(id, host): (u64, &&str)| RocketmqNode { id: NodeId(id), host: (*host).to_owned(), port: 8_081 };
        let nodes = (0..).zip(hosts).map(node).collect();
        let joined = RocketmqNode { id: NodeId(7), host: "joined".to_owned(), port: 8_081 };
        let lookup = Box::new(move |id| Some(joined.clone()).filter(|node| node.id == id));
        Peers::new(&RocketmqConfig { nodes, ..RocketmqConfig::default() }, lookup, Arc::default())
    }

    #[test]
    fn a_node_that_joined_later_is_found() {
        let peers = peers(&["a"]);
        for _ in 0..2 {
            assert_eq!(peers.endpoints(NodeId(7)).unwrap().addresses[0].host, "joined");
        }
    }

    #[test]
    fn address_scheme_is_detected() {
        let peers = peers(&["10.0.0.1", "broker-1", "::1"]);
        let of = |id| {
            let endpoints = peers.endpoints(NodeId(id)).unwrap();
            (endpoints.scheme(), endpoints.addresses[0].host.clone(), endpoints.addresses.len())
        };
        assert_eq!(of(0), (AddressScheme::IPv4, "10.0.0.1".to_owned(), 1));
        assert_eq!(of(1), (AddressScheme::DomainName, "broker-1".to_owned(), 1));
        assert_eq!(of(2), (AddressScheme::IPv6, "::1".to_owned(), 1));
        assert_eq!(peers.endpoints(NodeId(9)), None);
    }

    #[test]
    fn node_without_port_is_reported() {
        let rejection = peers(&["a"]).client(NodeId(5), |peer| &peer.calls).unwrap_err();
        assert!(rejection.status().message.contains("node 5"));
    }
}
