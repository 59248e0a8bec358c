//! Typed calls to other nodes over the node-to-node port. Only nodes can send them, so the sender authorizes the client first.
//!
//! A request is the call's name, a line feed and JSON. A response is a `Result` as JSON.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_admin_api::ErrorCode;
use duolog_replication::{CallError, CallService};
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::NodeHandles;
use super::error::{ApiError, ApiResult};

/// How long a call waits for a broker group to have a leader.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A request that one node serves for another. Register it with [`super::routes::Routes::call`].
pub(super) trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Unique among the calls.
    const NAME: &'static str;
    /// Whether it changes something. The outcome of a change without a response is unknown.
    const CHANGES: bool = false;
    type Reply: Serialize + DeserializeOwned + Send;

    /// How long the sender waits.
    fn timeout(&self) -> Duration {
        Duration::from_secs(if Self::CHANGES { 15 } else { 1 })
    }

    /// Runs on the called node. It is cancelled when the sender stops waiting.
    fn serve(self, node: NodeHandles) -> impl Future<Output = ApiResult<Self::Reply>> + Send;
}

/// The replies of all nodes.
pub(super) struct Gathered<T> {
    pub(super) replies: BTreeMap<NodeId, T>,
    /// Why the other nodes have none.
    pub(super) warnings: Vec<String>,
}

impl NodeHandles {
    /// Calls a member, which may be this node.
    pub(super) async fn call<C: Call>(&self, node: NodeId, call: C) -> ApiResult<C::Reply> {
        let timeout = call.timeout();
        if node == self.node_id {
            let reply = tokio::time::timeout(timeout, call.serve(self.clone()).boxed()).await;
            return reply.unwrap_or_else(|_| Err(no_response(node, C::CHANGES)));
        }
        let mut request = format!("{}\n", C::NAME).into_bytes();
        serde_json::to_writer(&mut request, &call).expect("a call is plain data");
        let reply = self.send(node, request.into(), timeout).await;
        let reply = reply.map_err(|error| no_response(node, C::CHANGES && matches!(error, CallError::NoResponse)))?;
        serde_json::from_slice(&reply).unwrap_or_else(|_| Err(other_version(node)))
    }

    /// The part of [`Self::call`] that is compiled once for all calls.
    fn send(&self, node: NodeId, request: Bytes, timeout: Duration) -> BoxFuture<'_, Result<Bytes, CallError>> {
        let reply = self.broker.replication().call_node(node, CallService::Admin, request);
        tokio::time::timeout(timeout, reply).map(|reply| reply.unwrap_or(Err(CallError::NoResponse))).boxed()
    }

    /// Calls all members at the same time, including this node.
    pub(super) async fn call_all<C: Call + Clone>(&self, call: C) -> Gathered<C::Reply> {
        let mut nodes: Vec<NodeId> = self.broker.replication().members().into_keys().collect();
        if !nodes.contains(&self.node_id) {
            nodes.push(self.node_id);
        }
        let replies = join_all(nodes.iter().map(|node| self.call(*node, call.clone()))).await;
        let mut gathered = Gathered { replies: BTreeMap::new(), warnings: Vec::new() };
        for (node, reply) in nodes.into_iter().zip(replies) {
            match reply {
                Ok(reply) => drop(gathered.replies.insert(node, reply)),
                Err(error) if error.message.starts_with("node ") => gathered.warnings.push(error.message),
                Err(error) => gathered.warnings.push(format!("node {node}: {error}")),
            }
        }
        gathered
    }

    /// The leader of a broker group, as far as this node knows.
    pub(super) fn leader_of(&self, group: BrokerGroupId) -> Option<NodeId> {
        self.broker.replication().group(group)?.leadership().borrow().leader
    }

    /// Calls the node that `locate` names, such as a leader or a coordinator. It repeats the call for a few seconds while that is
    /// `Unavailable`, so the call must be idempotent.
    pub(super) async fn call_at<C: Call + Clone>(
        &self,
        locate: impl Fn() -> ApiResult<NodeId> + Send,
        call: C,
    ) -> ApiResult<C::Reply> {
        let end = Instant::now() + ELECTION_WAIT;
        loop {
            let reply = match locate() {
                Ok(node) => self.call(node, call.clone()).await,
                Err(error) => Err(error),
            };
            match reply {
                Err(error) if error.code == ErrorCode::Unavailable && Instant::now() < end => {}
                reply => return reply,
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

fn no_response(node: NodeId, is_outcome_unknown: bool) -> ApiError {
    if is_outcome_unknown {
        ApiError::new(ErrorCode::TimedOut, format!("node {node} did not respond, so the outcome is unknown"))
    } else {
        ApiError::unavailable(format!("node {node} did not respond"))
    }
}

fn other_version(node: NodeId) -> ApiError {
    ApiError::internal(format!("node {node} runs a different Duolog version: finish the upgrade"))
}

type Server = fn(NodeHandles, Bytes) -> BoxFuture<'static, Bytes>;

/// The calls that this node serves, by name.
#[derive(Default)]
pub(super) struct Servers(BTreeMap<&'static [u8], Server>);

impl Servers {
    pub(super) fn add<C: Call>(&mut self) {
        let server: Server = |node, json| {
            async move {
                encode(&match serde_json::from_slice::<C>(&json) {
                    Ok(call) => call.serve(node).boxed().await,
                    Err(_) => Err(other_version(node.node_id)),
                })
            }
            .boxed()
        };
        assert!(self.0.insert(C::NAME.as_bytes(), server).is_none(), "two calls are named {}", C::NAME);
    }

    /// Serves each call in a task of its own, as long as the runtime lives.
    pub(super) fn start(self, node: &NodeHandles) {
        let (servers, node) = (Arc::new(self), node.clone());
        let mut calls = node.broker.replication().node_calls(CallService::Admin);
        tokio::spawn(async move {
            while let Some(duolog_replication::Call { payload, mut reply, .. }) = calls.recv().await {
                let (servers, node) = (servers.clone(), node.clone());
                tokio::spawn(async move {
                    tokio::select! {
                        response = servers.serve(node, payload) => drop(reply.send(response)),
                        () = reply.closed() => {}
                    }
                });
            }
        });
    }

    async fn serve(&self, node: NodeHandles, payload: Bytes) -> Bytes {
        let end = payload.iter().position(|byte| *byte == b'\n');
        match end.and_then(|end| Some((*self.0.get(&payload[..end])?, payload.slice(end..)))) {
            Some((server, json)) => server(node, json).await,
            None => encode::<()>(&Err(other_version(node.node_id))),
        }
    }
}

fn encode<T: Serialize>(reply: &ApiResult<T>) -> Bytes {
    serde_json::to_vec(reply).expect("a reply is plain data").into()
}
