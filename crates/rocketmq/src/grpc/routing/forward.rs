//! Forwarding of an authenticated request to another node, as a call between nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::CallError;
use duolog_broker::resources::note_forwarded;
use duolog_types::NodeId;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::grpc::limits::request_budget::EXHAUSTED;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::{Origin, RequestContext};
use crate::grpc::server_state::ServerState;
use crate::grpc::status::UnaryResponse;
use crate::metrics::Call;
use crate::proto::receive_message_response::Content;
use crate::proto::{self, Code, Message, PullMessageRequest, ReceiveMessageRequest, Status, pull_message_response};

/// Minimum timeout of a forwarded request.
const TIMEOUT_MIN: Duration = Duration::from_millis(50);

/// A client's request on its way to the leader. [`crate::grpc::forwarded`] serves it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Forwarded {
    pub(crate) rpc: Call,
    pub(crate) origin: Origin,
    pub(crate) timeout: Duration,
    /// The RPC's request in protobuf.
    pub(crate) request: Bytes,
}

/// A request that can be forwarded.
pub(crate) trait Forward: prost::Message + Clone + 'static {
    const RPC: Call;
    /// The response, or an item of the response stream.
    type Response: prost::Message + Default;
}

macro_rules! forward {
    ($($rpc:ident: $request:ident => $response:ident;)*) => {$(
        impl Forward for proto::$request {
            const RPC: Call = Call::$rpc;
            type Response = proto::$response;
        }
    )*};
}

forward! {
    SendMessage: SendMessageRequest => SendMessageResponse;
    AckMessage: AckMessageRequest => AckMessageResponse;
    ChangeInvisibleDuration: ChangeInvisibleDurationRequest => ChangeInvisibleDurationResponse;
    ForwardMessageToDeadLetterQueue: ForwardMessageToDeadLetterQueueRequest => ForwardMessageToDeadLetterQueueResponse;
    EndTransaction: EndTransactionRequest => EndTransactionResponse;
    RecallMessage: RecallMessageRequest => RecallMessageResponse;
    GetOffset: GetOffsetRequest => GetOffsetResponse;
    UpdateOffset: UpdateOffsetRequest => UpdateOffsetResponse;
    QueryOffset: QueryOffsetRequest => QueryOffsetResponse;
    ReceiveMessage: ReceiveMessageRequest => ReceiveMessageResponse;
    PullMessage: PullMessageRequest => PullMessageResponse;
}

/// Forwards a unary request.
///
/// # Errors
/// The node is not the leader, or it does not respond. The error is transient only if the request had no effect.
pub(crate) async fn unary<R: Forward<Response: UnaryResponse>>(
    server: &ServerState,
    node: NodeId,
    context: &RequestContext,
    request: R,
    deadline: Instant,
) -> Result<R::Response, RequestError> {
    let response =
        call(server, node, context, request, deadline).await?.pop().ok_or(CallError::VersionMismatch(node))?;
    match response.status() {
        Some(status) if response.code() == Code::HaNotAvailable => {
            Err(RequestError::new(Code::HaNotAvailable, &status.message))
        }
        _ => Ok(response),
    }
}

/// Receives messages on another node.
///
/// # Errors
/// As [`unary`], and any other error that the node returns.
pub(crate) async fn receive(
    server: &ServerState,
    node: NodeId,
    context: &RequestContext,
    request: ReceiveMessageRequest,
    deadline: Instant,
) -> Result<Vec<Message>, RequestError> {
    let mut messages = Vec::new();
    for item in call(server, node, context, request, deadline).await? {
        match item.content {
            Some(Content::Message(message)) => messages.push(message),
            Some(Content::Status(status)) => check_poll(&status)?,
            Some(Content::DeliveryTimestamp(_)) | None => {}
        }
    }
    Ok(messages)
}

/// Pulls messages on another node and returns the response's items.
///
/// # Errors
/// As [`receive`].
pub(crate) async fn pull(
    server: &ServerState,
    node: NodeId,
    context: &RequestContext,
    request: PullMessageRequest,
    deadline: Instant,
) -> Result<Vec<pull_message_response::Content>, RequestError> {
    let mut contents = Vec::new();
    for item in call(server, node, context, request, deadline).await? {
        if let Some(pull_message_response::Content::Status(status)) = &item.content {
            check_poll(status)?;
        }
        contents.extend(item.content);
    }
    Ok(contents)
}

async fn call<R: Forward>(
    server: &ServerState,
    node: NodeId,
    context: &RequestContext,
    request: R,
    deadline: Instant,
) -> Result<Vec<R::Response>, RequestError> {
    let _permit = admit(server, node, request.encoded_len(), deadline).await?;
    server.metrics.forwarded.inc();
    note_forwarded();
    let timeout = deadline.saturating_duration_since(Instant::now()).max(TIMEOUT_MIN);
    let forwarded =
        Forwarded { rpc: R::RPC, origin: context.origin(), timeout, request: request.encode_to_vec().into() };
    let items = server.broker.calls().call(node, forwarded).await?;
    items
        .into_iter()
        .map(|item| R::Response::decode(item).map_err(|_| CallError::VersionMismatch(node).into()))
        .collect()
}

/// A poll succeeds with or without messages.
fn check_poll(status: &Status) -> Result<(), RequestError> {
    match status.code() {
        Code::Ok | Code::MessageNotFound => Ok(()),
        code => Err(RequestError::new(code, &status.message)),
    }
}

/// The memory of a node for the requests that others forward to it: half of its pool.
pub(crate) fn budget_bytes(server: &ServerState) -> u32 {
    u32::try_from(server.broker.settings().limits.request_bytes / 2).unwrap_or(u32::MAX)
}

/// Waits for this node's share of the receiver's budget for forwarded requests. A request counts once for each possible sender.
async fn admit(
    server: &ServerState,
    node: NodeId,
    bytes: usize,
    deadline: Instant,
) -> Result<OwnedSemaphorePermit, RequestError> {
    let nodes = server.broker.replication().topology().nodes.len();
    let new_budget = || Arc::new(Semaphore::new(budget_bytes(server) as usize));
    let budget = server.forwarded_budgets.lock().entry(node).or_insert_with(new_budget).clone();
    let deadline = deadline.min(Instant::now() + Duration::from_millis(server.config.request_stall_ms_max) / 2);
    // Long polls hold small permits, and must not starve a large request.
    let weight =
        u32::try_from(bytes * nodes.saturating_sub(1).max(1)).unwrap_or(u32::MAX).min(budget_bytes(server) / 4 * 3);
    timeout_at(deadline, budget.acquire_many_owned(weight)).await.ok().and_then(Result::ok).ok_or_else(|| {
        server.metrics.requests_crowded_out.inc();
        RequestError::new(Code::TooManyRequests, EXHAUSTED)
    })
}
