//! Request forwarding to the default listeners of other nodes.

use std::collections::BTreeMap;
use std::error::Error;
use std::future::Future;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use duolog_security::net::connect_tcp;
use duolog_security::tls::Connector;
use duolog_types::{Endpoint, NodeId};
use futures_util::TryFutureExt;
use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use tokio::time::{Instant, timeout};
use tokio_util::either::Either;
use tonic::transport::Channel;
use tonic::{Code as GrpcCode, ConnectError};

use crate::common::error_codes::RequestError;
use crate::config::RocketmqConfig;
use crate::grpc::request_context::RequestContext;
use crate::grpc::status::UnaryResponse;
use crate::metrics::RocketmqMetrics;
use crate::proto::messaging_service_client::MessagingServiceClient;
use crate::proto::receive_message_response::Content;
use crate::proto::{
    self, Code, Message, PullMessageRequest, PullMessageResponse, ReceiveMessageRequest, ReceiveMessageResponse,
    Status, pull_message_response,
};

/// Time limit for resolving and connecting, and again for the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Keep-alive settings that detect an unreachable peer.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum timeout of a forwarded request.
const TIMEOUT_MIN: Duration = Duration::from_millis(50);
/// A failure discards a node's address and connections once they are this old.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

type Client = MessagingServiceClient<Channel>;

/// Looks up a node's RocketMQ address, if it has one.
pub(crate) type NodeResolver = Box<dyn Fn(NodeId) -> Option<Endpoint> + Send + Sync>;

/// Connections to the other nodes.
pub(crate) struct Peers {
    nodes: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    lookup: NodeResolver,
    tls: Option<Connector>,
    message_bytes_max: usize,
    metrics: Arc<RocketmqMetrics>,
}

struct Peer {
    endpoint: Endpoint,
    found: Instant,
    calls: OnceLock<Channel>,
    /// Long polls use a separate connection, so that they cannot exhaust the streams of other requests.
    polls: OnceLock<Channel>,
}

impl Peer {
    fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, found: Instant::now(), calls: OnceLock::new(), polls: OnceLock::new() }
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
        let (tls, message_bytes_max) = (config.tls.clone(), config.message_bytes_max);
        Self { nodes: RwLock::default(), lookup, tls, message_bytes_max, metrics }
    }

    fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        if let Some(peer) = self.nodes.read().get(&node) {
            return Some(peer.clone());
        }
        let found = Arc::new(Peer::new((self.lookup)(node)?));
        Some(self.nodes.write().entry(node).or_insert(found).clone())
    }

    /// Makes the next request look up and resolve the node's address again, because the node may have moved. Requests in
    /// flight keep their connections.
    fn failed(&self, node: NodeId, error: RequestError) -> RequestError {
        if matches!(error.code(), Code::HaNotAvailable | Code::ProxyTimeout | Code::InternalServerError) {
            self.nodes.write().retain(|id, peer| *id != node || peer.found.elapsed() < LOOKUP_INTERVAL);
        }
        error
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
        let response = R::call(&mut client, self.forwarded(context, request, deadline)).await;
        let response = response.map_err(|status| self.failed(node, forward_error(node, &status)))?.into_inner();
        match response.status() {
            Some(status) if response.code() == Code::HaNotAvailable => {
                Err(self.failed(node, RequestError::new(Code::HaNotAvailable, status.message.clone())))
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
        let lost = |status: tonic::Status| self.failed(node, forward_error(node, &status));
        let items = client.receive_message(self.forwarded(context, request, deadline)).await;
        let mut items = items.map_err(lost)?.into_inner();
        let mut messages = Vec::new();
        while let Some(ReceiveMessageResponse { content }) = items.message().await.map_err(lost)? {
            match content {
                Some(Content::Message(message)) => messages.push(message),
                Some(Content::Status(status)) if !is_success(&status) => {
                    return Err(self.failed(node, RequestError::new(status.code(), status.message)));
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
        let lost = |status: tonic::Status| self.failed(node, forward_error(node, &status));
        let mut items =
            client.pull_message(self.forwarded(context, request, deadline)).await.map_err(lost)?.into_inner();
        let mut contents = Vec::new();
        while let Some(PullMessageResponse { content }) = items.message().await.map_err(lost)? {
            match content {
                Some(pull_message_response::Content::Status(status)) if !is_success(&status) => {
                    return Err(self.failed(node, RequestError::new(status.code(), status.message)));
                }
                content => contents.extend(content),
            }
        }
        Ok(contents)
    }

    fn forwarded<R>(&self, context: &RequestContext, request: R, deadline: Instant) -> tonic::Request<R> {
        let mut request = tonic::Request::new(request);
        *request.metadata_mut() =
            if self.tls.is_some() { context.forwarded_with_session() } else { context.forwarded() };
        request.set_timeout(deadline.saturating_duration_since(Instant::now()).max(TIMEOUT_MIN));
        request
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
        let channel = place(&peer).get_or_init(|| channel(&peer.endpoint, self.tls.clone())).clone();
        let client = MessagingServiceClient::new(channel);
        Ok(client.max_decoding_message_size(self.message_bytes_max).max_encoding_message_size(self.message_bytes_max))
    }
}

/// Whether the request succeeded, with or without messages.
fn is_success(status: &Status) -> bool {
    matches!(Code::try_from(status.code), Ok(Code::Ok | Code::MessageNotFound))
}

/// A lazily connected channel. Every connection attempt resolves the host name.
fn channel(endpoint: &Endpoint, tls: Option<Connector>) -> Channel {
    let (host, port) = (endpoint.host.clone(), endpoint.port);
    let connect = move |_| {
        let (host, tls) = (host.clone(), tls.clone());
        let connect = async move {
            let tcp = timeout(CONNECT_TIMEOUT, connect_tcp(&host, port)).await??;
            io::Result::Ok(match tls {
                Some(tls) => Either::Right(timeout(CONNECT_TIMEOUT, tls.connect(&host, tcp)).await??),
                None => Either::Left(tcp),
            })
        };
        connect.map_ok(TokioIo::new)
    };
    Channel::from_static("http://node")
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .connect_with_connector_lazy(tower::service_fn(connect))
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
    use duolog_types::Protocol;

    use super::*;

    #[tokio::test]
    async fn only_unsent_request_is_a_definite_failure() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let endpoint = Endpoint::of_default(Protocol::Rocketmq, "127.0.0.1", closed.port());
        let mut client = MessagingServiceClient::new(channel(&endpoint, None));
        let rejected = client.send_message(proto::SendMessageRequest::default()).await.unwrap_err();
        assert_eq!(forward_error(NodeId(1), &rejected).code(), Code::HaNotAvailable);
        // As after a keep-alive timeout.
        let silent = tonic::Status::unavailable("keep-alive timed out");
        assert_eq!(forward_error(NodeId(1), &silent).code(), Code::ProxyTimeout);
    }

    #[test]
    fn failure_finds_the_new_address() {
        let host = Arc::new(RwLock::new("old"));
        let current = host.clone();
        let lookup = Box::new(move |_| Some(Endpoint::of_default(Protocol::Rocketmq, &current.read(), 8_081)));
        let peers = Peers::new(&RocketmqConfig::default(), lookup, Arc::default());
        assert_eq!(peers.peer(NodeId(1)).unwrap().endpoint.host, "old");
        *host.write() = "new";
        Arc::get_mut(peers.nodes.write().get_mut(&NodeId(1)).unwrap()).unwrap().found -= LOOKUP_INTERVAL;
        peers.failed(NodeId(1), RequestError::new(Code::HaNotAvailable, "connection refused"));
        assert_eq!(peers.peer(NodeId(1)).unwrap().endpoint.host, "new");
    }

    #[test]
    fn node_without_port_is_reported() {
        let peers = Peers::new(&RocketmqConfig::default(), Box::new(|_| None), Arc::default());
        let rejection = peers.client(NodeId(5), |peer| &peer.calls).unwrap_err();
        assert!(rejection.status().message.contains("node 5"));
    }
}
