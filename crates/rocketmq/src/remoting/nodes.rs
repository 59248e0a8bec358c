//! Typed calls between the remoting front ends of the nodes, over the inter-node port. Only nodes can send them, so the
//! sender authorizes the client first.
//!
//! A request is the call's name, a line feed and the call in bincode. A response is a `Result` in bincode.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::messages::{Call, CallError, CallService};
use duolog_types::NodeId;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::protocol::codes;
use super::protocol::error::{RemotingError, Result};
use super::server_state::Server;

/// A request that one node serves for another. List it in [`super::api::serve_call`].
pub(super) trait NodeCall: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    /// Unique among the calls.
    const NAME: &'static str;
    type Reply: Serialize + DeserializeOwned + Send;

    /// Whether it may be repeated after an unknown outcome.
    fn is_idempotent(&self) -> bool {
        true
    }

    /// How long the sender waits for another node.
    fn timeout(&self) -> Duration {
        Duration::from_secs(1)
    }

    /// Runs on the called node. It is cancelled when the sender stops waiting.
    fn serve(self, server: &Server) -> impl Future<Output = Result<Self::Reply>> + Send;
}

/// Calls a node, which may be this one. The error is transient if the call may be repeated.
pub(super) async fn call<C: NodeCall>(server: &Server, node: NodeId, call: C) -> Result<C::Reply> {
    if node == server.broker.node_id() {
        return call.serve(server).await;
    }
    let payload = encode(format!("{}\n", C::NAME).into_bytes(), &call);
    let response = tokio::time::timeout(
        call.timeout(),
        server.broker.replication().call_node(node, CallService::Remoting, payload),
    );
    match response.await {
        Ok(Ok(response)) => decode::<Result<C::Reply>>(&response)?,
        Ok(Err(CallError::NotSent)) => Err(no_response(node, true)),
        Ok(Err(CallError::NoResponse)) | Err(_) => Err(no_response(node, call.is_idempotent())),
    }
}

/// The error of a call without a response. It is transient if the call may be repeated.
pub(super) fn no_response(node: NodeId, is_repeatable: bool) -> RemotingError {
    if is_repeatable {
        return RemotingError::new(codes::SERVICE_NOT_AVAILABLE, format!("node {node} did not respond"));
    }
    RemotingError::new(codes::SYSTEM_ERROR, format!("node {node} did not respond; the request may have taken effect"))
}

/// Calls all reachable nodes at the same time, including this one. Returns the successful replies, by node id.
pub(super) async fn call_all<C: NodeCall>(server: &Server, request: C) -> Vec<(NodeId, C::Reply)> {
    let own = server.broker.node_id();
    let others = server.broker.metadata().cluster().nodes.into_iter().map(|node| node.id);
    let mut nodes: Vec<NodeId> =
        others.filter(|id| *id != own && server.broker.metadata().is_reachable(*id)).chain([own]).collect();
    nodes.sort_unstable();
    let calls: Vec<_> = nodes.iter().map(|node| call(server, *node, request.clone())).collect();
    let replies = join_all(calls).await;
    nodes.into_iter().zip(replies).filter_map(|(node, reply)| Some((node, reply.ok()?))).collect()
}

/// Calls this node and then the other reachable ones in turn, until one replies `true`. Returns whether one did.
pub(super) async fn call_until_accepted<C: NodeCall<Reply = bool>>(server: &Server, request: C) -> bool {
    if request.clone().serve(server).await == Ok(true) {
        return true;
    }
    for node in server.broker.metadata().cluster().nodes {
        let is_other = node.id != server.broker.node_id() && server.broker.metadata().is_reachable(node.id);
        if is_other && call(server, node.id, request.clone()).await == Ok(true) {
            return true;
        }
    }
    false
}

/// Serves an encoded call, if it has this type.
pub(super) fn serve_as<'a, C: NodeCall>(server: &'a Server, payload: &[u8]) -> Option<BoxFuture<'a, Bytes>> {
    let call = decode::<C>(payload.strip_prefix(C::NAME.as_bytes())?.strip_prefix(b"\n")?);
    let response = async move {
        let result = match call {
            Ok(call) => call.serve(server).await,
            Err(error) => Err(error),
        };
        encode(Vec::new(), &result)
    };
    Some(response.boxed())
}

/// Serves the calls of other nodes until the front end stops.
pub(super) async fn run(server: Server) {
    let mut calls = server.broker.replication().node_calls(CallService::Remoting);
    while let Some(Some(Call { payload, mut reply, .. })) = server.stop.run_until_cancelled(calls.recv()).await {
        let server = server.clone();
        tokio::spawn(async move {
            // Without a response, the sender reports the call as failed.
            let Some(response) = super::api::serve_call(&server, &payload) else { return };
            tokio::select! {
                response = response => drop(reply.send(response)),
                () = reply.closed() => {}
            }
        });
    }
}

fn encode(mut bytes: Vec<u8>, value: &impl Serialize) -> Bytes {
    bincode::serde::encode_into_std_write(value, &mut bytes, bincode::config::standard())
        .expect("a call is plain data");
    bytes.into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let decoded = bincode::serde::borrow_decode_from_slice(bytes, bincode::config::standard());
    decoded.map(|(value, _)| value).map_err(|error| {
        let remark = format!("cannot decode a call between nodes ({error}): run the same version on all nodes");
        RemotingError::new(codes::SYSTEM_ERROR, remark)
    })
}
