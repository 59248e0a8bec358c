//! Typed calls between nodes.
//!
//! ```text
//!  Calls::call ─▶ encode ─┬─ another node ─▶ inter-node port ─▶ call server ─┬─▶ registry ─▶ decode ─▶ Call::serve
//!                         └─ this node ──────────────────────────────────────┘
//! ```
//!
//! Only the inter-node port accepts calls, and the receiver trusts them. The caller therefore authorizes its client first.
//! A request or a response may have up to [`MESSAGE_BYTES_MAX`] bytes. Only encoding and decoding are compiled per call.

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_node::{Backoff, ThreadSafe};
use duolog_raft::transport::client;
use duolog_raft::transport::codec::{MESSAGE_BYTES_MAX, proto};
use duolog_raft::transport::dialer::Traffic;
use duolog_types::topology::Member;
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::RwLock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Status};

use crate::control::Shared;

/// The calls of one type that a node serves at the same time. It holds the burst of forwarded requests after a leader change.
const IN_SERVICE_MAX: usize = 16_384;
/// The same limit for long polls, which count separately.
const LONG_POLLS_MAX: usize = 1 << 19;
/// How long a call still waits for a replaced leader, which responds if it has transferred its leadership.
const REPLACED_LEADER_WAIT: Duration = Duration::from_millis(200);

/// A request that one node serves for another. [`Calls::register`] makes a node serve it.
pub trait Call: Serialize + DeserializeOwned + Send + 'static {
    /// `service.operation`, unique among all calls. A released call never changes: a new encoding needs a new name.
    const NAME: &'static str;
    /// What serves it.
    type Service: CallService;
    /// The result of a successful call.
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// How this request is sent.
    fn options(&self) -> CallOptions {
        Self::Service::OPTIONS
    }

    /// Runs on the called node. It is cancelled when the caller stops waiting.
    fn serve(self, service: &Self::Service) -> impl Future<Output = CallResult<Self>> + Send;
}

/// A part of a node that serves calls, and what its calls have in common.
pub trait CallService: Send + Sync + 'static {
    /// The default of [`Call::options`].
    const OPTIONS: CallOptions = CallOptions::idempotent(Duration::from_secs(1));
    /// How long a call is retried after transient errors. It spans an election, and ends before RocketMQ's clients time out.
    const RETRY_TIME: Duration = Duration::from_secs(2);
    /// The error of its calls.
    type Error: From<CallError> + Display + Serialize + DeserializeOwned + Send + 'static;

    /// Whether a call may be retried after this error. It must be false for [`CallError::OutcomeUnknown`].
    fn is_transient(error: &Self::Error) -> bool;

    /// Encodes a request or a result. The default is bincode, which supports neither `flatten` nor `untagged`.
    fn encode<T: Serialize>(value: &T) -> Vec<u8> {
        bincode::serde::encode_to_vec(value, bincode::config::standard()).expect("a call is plain data")
    }

    /// The inverse of [`Self::encode`]; `None` unless the bytes are exactly one value.
    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
        let config = bincode::config::standard().with_limit::<MESSAGE_BYTES_MAX>();
        let (value, length) = bincode::serde::borrow_decode_from_slice(bytes, config).ok()?;
        (length == bytes.len()).then_some(value)
    }
}

/// The result of a call.
pub type CallResult<C> = Result<<C as Call>::Response, ErrorOf<C>>;
type ErrorOf<C> = <<C as Call>::Service as CallService>::Error;

/// How a request is sent.
#[derive(Debug, Clone, Copy)]
pub struct CallOptions {
    /// How long the caller waits for one attempt.
    pub timeout: Duration,
    /// Whether the request may be retried although it may have taken effect.
    pub is_idempotent: bool,
    /// The connection that carries it.
    pub traffic: Traffic,
}

impl CallOptions {
    /// For a request that may take effect more than once.
    #[must_use]
    pub const fn idempotent(timeout: Duration) -> Self {
        Self { timeout, is_idempotent: true, traffic: Traffic::Metadata }
    }

    /// For a request that is retried only if it had no effect.
    #[must_use]
    pub const fn at_most_once(timeout: Duration) -> Self {
        Self { is_idempotent: false, ..Self::idempotent(timeout) }
    }

    /// Selects another connection.
    #[must_use]
    pub const fn with_traffic(self, traffic: Traffic) -> Self {
        Self { traffic, ..self }
    }

    fn no_response(self, node: NodeId) -> CallError {
        if self.is_idempotent { CallError::NoResponse(node) } else { CallError::OutcomeUnknown(node) }
    }

    /// Classifies a failed RPC. `FailedPrecondition`, `NotFound` and `Unimplemented` come only from a receiver that rejects the request.
    fn error(self, node: NodeId, status: &Status) -> CallError {
        match status.code() {
            Code::Unimplemented => CallError::VersionMismatch(node),
            Code::NotFound => CallError::NotServed(node),
            Code::FailedPrecondition => CallError::NotSent(node),
            _ if client::failed_to_connect(status) => CallError::NotSent(node),
            _ => self.no_response(node),
        }
    }
}

/// Why a call has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CallError {
    /// The request was not sent, because this node knows no leader.
    #[error("broker group {0} has no leader at the moment")]
    NoLeader(BrokerGroupId),
    /// The request had no effect. The node is unknown or unreachable, rejected the caller's identity, or is overloaded.
    #[error("node {0} did not respond")]
    NotSent(NodeId),
    /// An idempotent request may have taken effect.
    #[error("node {0} did not respond")]
    NoResponse(NodeId),
    /// A request that is not idempotent may have taken effect.
    #[error("node {0} did not respond; the request may have taken effect")]
    OutcomeUnknown(NodeId),
    /// The request or its result cannot be decoded.
    #[error("node {0} runs a different Duolog version: finish the upgrade")]
    VersionMismatch(NodeId),
    /// The request had no effect, because the node has not registered the call.
    #[error(
        "node {0} does not serve this request: it runs an older Duolog version, lacks the listener, or is starting or stopping"
    )]
    NotServed(NodeId),
    /// The request was not sent, because this node has lost the quorum of the broker group.
    #[error("this node reaches no quorum of broker group {0}: use another node, or see `duolog cluster health`")]
    NoQuorum(BrokerGroupId),
}

impl CallError {
    /// Whether the call may be retried.
    #[must_use]
    pub fn is_transient(self) -> bool {
        matches!(
            self,
            Self::NoLeader(_) | Self::NoQuorum(_) | Self::NotSent(_) | Self::NotServed(_) | Self::NoResponse(_)
        )
    }
}

/// The responses of several nodes.
#[derive(Debug)]
pub struct Gathered<T> {
    /// The successful responses.
    pub responses: BTreeMap<NodeId, T>,
    /// Why the other nodes have none. Each warning names its node.
    pub warnings: Vec<String>,
}

/// A node's handle for calls. Cheap to clone.
///
/// # Cancel safety
/// Dropping the future of a call cancels it at the receiver. The request may still take effect.
#[derive(Clone)]
pub struct Calls(pub(crate) ThreadSafe<Arc<Shared>>);

impl Calls {
    /// Makes this node serve a call, until its call server ends. A second registration replaces the first.
    ///
    /// # Panics
    /// If another type of call has the same name.
    pub fn register<C: Call>(&self, service: &Arc<C::Service>) {
        let service = service.clone();
        let serve = move |payload: &[u8]| {
            let call = C::Service::decode::<C>(payload)?;
            let service = service.clone();
            Some(async move { C::Service::encode(&call.serve(&service).await) }.boxed())
        };
        self.0.call_registry.insert(C::NAME, TypeId::of::<C>(), Box::new(serve));
    }

    /// Calls a member once. It may be this node.
    pub fn call<C: Call>(&self, node: NodeId, call: C) -> BoxFuture<'_, CallResult<C>> {
        let response = self.send(node, Envelope::new(&call));
        Box::pin(async move { decode::<C>(node, response.await)? })
    }

    /// Calls a node of the cluster once, even if this node knows it with another data directory or not at all.
    pub fn call_member<C: Call>(&self, node: NodeId, member: Member, call: C) -> BoxFuture<'_, CallResult<C>> {
        let response = self.send_as(node, Some(member), Envelope::new(&call));
        Box::pin(async move { decode::<C>(node, response.await)? })
    }

    /// Calls the node that `locate` names, and retries after transient errors.
    pub fn call_at<'a, C: Call>(
        &'a self,
        locate: impl Fn() -> Result<NodeId, ErrorOf<C>> + Send + Sync + 'a,
        call: C,
    ) -> BoxFuture<'a, CallResult<C>> {
        let envelope = Envelope::new(&call);
        retry::<C>(Box::new(move || locate().map(|node| (node, self.send(node, envelope.clone())))))
    }

    /// Calls the leader of a broker group, and retries after transient errors. An attempt ends when its leader is replaced, or
    /// when this node loses the quorum.
    pub fn call_leader<C: Call>(&self, group: BrokerGroupId, call: C) -> BoxFuture<'_, CallResult<C>> {
        let envelope = Envelope::new(&call);
        retry::<C>(Box::new(move || Ok(self.send_to_leader(group, envelope.clone())?)))
    }

    /// One attempt of [`Self::call_leader`], for a caller whose request changes between attempts.
    pub fn call_leader_once<C: Call>(&self, group: BrokerGroupId, call: C) -> BoxFuture<'_, CallResult<C>> {
        let attempt = self.send_to_leader(group, Envelope::new(&call));
        Box::pin(async move {
            let (node, response) = attempt?;
            decode::<C>(node, response.await)?
        })
    }

    /// Calls this node and all other members once, at the same time.
    pub fn call_all<C: Call>(&self, call: C) -> BoxFuture<'_, Gathered<C::Response>> {
        self.call_each(self.members(), call)
    }

    /// Calls each of these nodes once, at the same time.
    pub fn call_each<C: Call>(&self, nodes: Vec<NodeId>, call: C) -> BoxFuture<'_, Gathered<C::Response>> {
        let responses = self.send_to_each(&nodes, &Envelope::new(&call));
        Box::pin(async move {
            let mut gathered = Gathered { responses: BTreeMap::new(), warnings: Vec::new() };
            for (node, response) in nodes.into_iter().zip(responses.await) {
                match decode::<C>(node, response) {
                    Ok(Ok(response)) => drop(gathered.responses.insert(node, response)),
                    Ok(Err(error)) => gathered.warnings.push(format!("node {node}: {error}")),
                    Err(error) => gathered.warnings.push(error.to_string()),
                }
            }
            gathered
        })
    }

    /// This node and the members of any broker group, in ascending order.
    #[must_use]
    pub fn members(&self) -> Vec<NodeId> {
        self.0.members().into_keys().chain([self.0.node_id()]).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The leader of a broker group, as far as this node knows.
    #[must_use]
    pub fn leader(&self, group: BrokerGroupId) -> Option<NodeId> {
        self.0.leader_of(group).1
    }

    fn send_to_each(&self, nodes: &[NodeId], envelope: &Envelope) -> BoxFuture<'_, Vec<EncodedResult>> {
        join_all(nodes.iter().map(|node| self.send(*node, envelope.clone()))).boxed()
    }

    fn send_to_leader(&self, group: BrokerGroupId, envelope: Envelope) -> Result<Attempt<'_>, CallError> {
        let node = self.leader(group).ok_or(CallError::NoLeader(group))?;
        let options = envelope.options;
        let replaced = async move {
            let mut routes = self.0.watch_routes();
            let may_respond =
                || self.leader(group).is_none_or(|leader| leader == node) && !self.0.has_lost_quorum(group);
            while may_respond() && routes.changed().await.is_ok() {}
            sleep(REPLACED_LEADER_WAIT).await;
        };
        let response = async move {
            tokio::select! {
                biased;
                response = self.send(node, envelope) => response,
                () = replaced => Err(options.no_response(node)),
            }
        };
        Ok((node, response.boxed()))
    }

    fn send(&self, node: NodeId, envelope: Envelope) -> BoxFuture<'_, EncodedResult> {
        self.send_as(node, None, envelope)
    }

    /// `member` overrides what this node knows of the other one.
    fn send_as(&self, node: NodeId, member: Option<Member>, envelope: Envelope) -> BoxFuture<'_, EncodedResult> {
        let Envelope { request, options } = envelope;
        let shared = &self.0;
        let response = async move {
            if node == shared.node_id() {
                return shared.call_registry.serve(request).await;
            }
            let member = member.or_else(|| shared.known_member(node));
            let member = member.ok_or_else(|| Status::failed_precondition("not a member"))?;
            let mut request = Request::new(request);
            // The receiver also ends the call if the cancellation cannot reach it.
            request.set_timeout(options.timeout);
            shared.identity.sign(&mut request, node, &member.incarnation);
            let mut client = shared.dialer.connect_for(options.traffic, node, &member);
            Ok(client.call_node(request).await?.into_inner().payload)
        };
        Box::pin(async move {
            let response = timeout(options.timeout, response).await.map_err(|_| options.no_response(node))?;
            response.map_err(|status| options.error(node, &status))
        })
    }
}

/// An encoded request.
#[derive(Clone)]
struct Envelope {
    request: proto::CallRequest,
    options: CallOptions,
}

impl Envelope {
    fn new<C: Call>(call: &C) -> Self {
        let options = call.options();
        let request = proto::CallRequest {
            name: Bytes::from_static(C::NAME.as_bytes()),
            payload: C::Service::encode(call).into(),
            is_long_poll: options.traffic == Traffic::LongPolls,
        };
        Self { request, options }
    }
}

type EncodedResult = Result<Bytes, CallError>;
/// The called node and its response.
type Attempt<'a> = (NodeId, BoxFuture<'a, EncodedResult>);
type StartAttempt<'a, E> = Box<dyn Fn() -> Result<Attempt<'a>, E> + Send + Sync + 'a>;

fn decode<C: Call>(node: NodeId, response: EncodedResult) -> Result<CallResult<C>, CallError> {
    C::Service::decode(&response?).ok_or(CallError::VersionMismatch(node))
}

fn retry<C: Call>(start: StartAttempt<'_, ErrorOf<C>>) -> BoxFuture<'_, CallResult<C>> {
    Box::pin(async move {
        let attempt = || async {
            let (node, response) = start()?;
            decode::<C>(node, response.await)?
        };
        Backoff::until(Instant::now() + C::Service::RETRY_TIME).retry(attempt, C::Service::is_transient).await
    })
}

/// Decodes a request and serves it; `None` if it cannot be decoded.
type Serve = Box<dyn Fn(&[u8]) -> Option<BoxFuture<'static, Vec<u8>>> + Send + Sync>;

struct Handler {
    call_type: TypeId,
    serve: Serve,
    in_service: Semaphore,
    long_polls: Semaphore,
}

/// The calls that this node serves, by name.
#[derive(Default)]
pub(crate) struct CallRegistry(RwLock<BTreeMap<&'static [u8], Arc<Handler>>>);

impl CallRegistry {
    fn insert(&self, name: &'static str, call_type: TypeId, serve: Serve) {
        let in_service = Semaphore::new(IN_SERVICE_MAX);
        let long_polls = Semaphore::new(LONG_POLLS_MAX);
        let handler = Arc::new(Handler { call_type, serve, in_service, long_polls });
        let replaced = self.0.write().insert(name.as_bytes(), handler);
        assert!(replaced.is_none_or(|replaced| replaced.call_type == call_type), "two calls are named {name}");
    }

    /// Drops the handlers. Their services own the node, so it is not dropped before.
    pub(crate) fn clear(&self) {
        let handlers = std::mem::take(&mut *self.0.write());
        drop(handlers);
    }

    /// Serves a request and returns its encoded result. After an error, the request had no effect.
    pub(crate) async fn serve(&self, request: proto::CallRequest) -> Result<Bytes, Status> {
        let handler = self.0.read().get(&*request.name).cloned();
        let handler = handler.ok_or_else(|| Status::not_found("this node does not serve the call"))?;
        let limit = if request.is_long_poll { &handler.long_polls } else { &handler.in_service };
        let _permit = limit.try_acquire().map_err(|_| Status::failed_precondition("too many calls are in service"))?;
        let response = (handler.serve)(&request.payload);
        drop(request);
        Ok(response.ok_or_else(|| Status::unimplemented("this node cannot decode the call"))?.await.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);
    const OPTIONS: CallOptions = CallOptions::at_most_once(Duration::ZERO);

    #[test]
    fn full_handler_rejects_only_its_own_calls() {
        let registry = CallRegistry::default();
        for name in ["a", "b"] {
            registry.insert(name, TypeId::of::<()>(), Box::new(|_| Some(std::future::pending().boxed())));
        }
        let mut held = Vec::new();
        let mut rejection = |name: &'static str, is_long_poll| {
            held.push(
                registry.serve(proto::CallRequest { name: name.into(), is_long_poll, ..Default::default() }).boxed(),
            );
            held.last_mut().unwrap().now_or_never().map(|result| OPTIONS.error(NODE, &result.unwrap_err()))
        };
        assert!((0..IN_SERVICE_MAX).all(|_| rejection("a", false).is_none()));
        assert_eq!(rejection("a", false), Some(CallError::NotSent(NODE)));
        assert_eq!((rejection("a", true), rejection("b", false)), (None, None));
    }

    #[tokio::test]
    async fn only_a_failure_to_connect_is_not_sent() {
        let mut client =
            client::over(client::channel(|| client::dial(Default::default(), "127.0.0.1".to_owned(), 1, None)));
        let status = client.call_node(proto::CallRequest::default()).await.unwrap_err();
        assert_eq!(OPTIONS.error(NODE, &status), CallError::NotSent(NODE), "{status:?}");
        assert_eq!(OPTIONS.error(NODE, &Status::unavailable("keep-alive timed out")), CallError::OutcomeUnknown(NODE));
    }
}
