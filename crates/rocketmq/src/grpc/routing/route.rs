//! Request routing to the leader, with retries during an election.
//!
//! ```text
//! items ─┬─ led here ────▶ broker ───┐
//!        ├─ led by 1 ────▶ node 1 ───┼─▶ results in order; items without a leader are retried with backoff
//!        └─ led by 2 ────▶ node 2 ───┘   until the deadline
//! ```
//!
//! A forwarded request is handled locally or rejected. The forwarding node retries it.

use std::collections::BTreeMap;
use std::future::Future;

use duolog_broker::api::{PartitionView, TopicView};
use duolog_broker::{Backoff, BrokerError};
use duolog_types::{BrokerGroupId, NodeId, TopicPartition};
use futures_util::future::{join, join_all};
use tokio::time::Instant;

use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::forward::{self, Forward};
use crate::grpc::server_state::ServerState;
use crate::grpc::status::UnaryResponse;

/// The node that handles a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Leader {
    Local,
    Remote(NodeId),
}

/// The retries of a request. A forwarded request gets none.
pub(crate) fn retries(context: &RequestContext, deadline: Instant) -> Backoff {
    Backoff::until(if context.is_forwarded { Instant::now() } else { deadline })
}

/// Returns a partition's leader.
pub(crate) fn leader_of(
    server: &ServerState,
    context: &RequestContext,
    partition: TopicPartition,
) -> Result<Leader, RequestError> {
    if context.is_forwarded {
        return Ok(Leader::Local);
    }
    if server.broker.metadata().leader(partition)? == Some(server.broker.node_id()) {
        return Ok(Leader::Local);
    }
    leader_of_group(server, server.broker.metadata().host_of(partition)?)
}

/// Returns a broker group's leader.
pub(crate) fn leader_of_group(server: &ServerState, group: BrokerGroupId) -> Result<Leader, RequestError> {
    server.broker.metadata().check_quorum(group)?;
    let leader = server.broker.metadata().group_leader(group);
    leader.map(|node| node_of(server, node)).ok_or_else(|| BrokerError::LeaderNotAvailable.into())
}

/// Classifies a node as local or remote.
pub(crate) fn node_of(server: &ServerState, node: NodeId) -> Leader {
    if node == server.broker.node_id() { Leader::Local } else { Leader::Remote(node) }
}

/// A partition of a topic.
pub(crate) fn partition_view(topic: &TopicView, partition: u32) -> Result<&PartitionView, RequestError> {
    topic.partitions.get(partition as usize).ok_or_else(|| {
        let partition = i32::try_from(partition).unwrap_or(i32::MAX);
        BrokerError::UnknownPartition { topic: topic.name.clone(), partition }.into()
    })
}

/// Routes items to their partition leaders: `serve_locally` handles them locally and `serve_remotely` forwards them. Both must return
/// results in item order.
pub(crate) async fn scatter<I, O, H, HF, T, TF>(
    server: &ServerState,
    context: &RequestContext,
    deadline: Instant,
    items: &[(TopicPartition, I)],
    serve_locally: H,
    serve_remotely: T,
) -> Vec<Result<O, RequestError>>
where
    I: Clone + Send + Sync,
    O: Send,
    H: Fn(Vec<I>) -> HF + Send + Sync,
    HF: Future<Output = Vec<Result<O, RequestError>>> + Send,
    T: Fn(NodeId, Vec<I>) -> TF + Send + Sync,
    TF: Future<Output = Vec<Result<O, RequestError>>> + Send,
{
    let mut backoff = retries(context, deadline);
    // Most requests have one item and arrive at its leader.
    while let [(partition, item)] = items
        && matches!(leader_of(server, context, *partition), Ok(Leader::Local))
    {
        let results = serve_locally(vec![item.clone()]).await;
        let is_transient = matches!(results.first(), Some(Err(rejection)) if rejection.is_transient());
        if !is_transient || !backoff.wait().await {
            return results;
        }
    }
    let mut results: Vec<Option<Result<O, RequestError>>> = items.iter().map(|_| None).collect();
    let mut pending: Vec<usize> = (0..items.len()).collect();
    loop {
        let mut led: BTreeMap<Leader, Vec<usize>> = BTreeMap::new();
        for at in pending {
            match leader_of(server, context, items[at].0) {
                Ok(leader) => led.entry(leader).or_default().push(at),
                Err(rejection) => results[at] = Some(Err(rejection)),
            }
        }
        let of = |indexes: &[usize]| -> Vec<I> { indexes.iter().map(|at| items[*at].1.clone()).collect() };
        let own = led.remove(&Leader::Local).unwrap_or_default();
        let own_results = async { if own.is_empty() { Vec::new() } else { serve_locally(of(&own)).await } };
        let elsewhere = led.into_iter().filter_map(|(leader, indexes)| match leader {
            Leader::Remote(node) => Some((serve_remotely(node, of(&indexes)), indexes)),
            Leader::Local => None,
        });
        let elsewhere = elsewhere.map(|(call, indexes)| async move { (indexes, call.await) });
        // Boxed, so that the future of a request with one item stays small.
        let (own_results, others) = Box::pin(join(own_results, join_all(elsewhere))).await;
        for (indexes, leader_results) in std::iter::once((own, own_results)).chain(others) {
            for (at, result) in indexes.into_iter().zip(leader_results) {
                results[at] = Some(result);
            }
        }
        let is_pending = |at: &usize| matches!(&results[*at], Some(Err(rejection)) if rejection.is_transient());
        pending = (0..items.len()).filter(is_pending).collect();
        if pending.is_empty() || !backoff.wait().await {
            break;
        }
    }
    let missing = || Err(BrokerError::RequestTimedOut("an entry has no result".to_owned()).into());
    results.into_iter().map(|result| result.unwrap_or_else(missing)).collect()
}

/// Runs `serve_locally` if this node leads the partition, and otherwise forwards the request.
pub(crate) async fn at_leader<R, H, HF>(
    server: &ServerState,
    context: &RequestContext,
    partition: TopicPartition,
    request: R,
    serve_locally: H,
) -> Result<R::Response, RequestError>
where
    R: Forward<Response: UnaryResponse>,
    H: Fn() -> HF + Send + Sync,
    HF: Future<Output = Result<R::Response, RequestError>> + Send,
{
    at_node(server, context, || leader_of(server, context, partition), request, serve_locally).await
}

/// Runs `serve_locally` if this node coordinates the group, and otherwise forwards the request.
pub(crate) async fn at_coordinator<R, H, HF>(
    server: &ServerState,
    context: &RequestContext,
    group: &str,
    request: R,
    serve_locally: H,
) -> Result<R::Response, RequestError>
where
    R: Forward<Response: UnaryResponse>,
    H: Fn() -> HF + Send + Sync,
    HF: Future<Output = Result<R::Response, RequestError>> + Send,
{
    let coordinator = || match context.is_forwarded {
        true => Ok(Leader::Local),
        false => leader_of_group(server, server.broker.metadata().coordinating_group(group)?),
    };
    at_node(server, context, coordinator, request, serve_locally).await
}

async fn at_node<R, H, HF>(
    server: &ServerState,
    context: &RequestContext,
    find: impl Fn() -> Result<Leader, RequestError>,
    request: R,
    serve_locally: H,
) -> Result<R::Response, RequestError>
where
    R: Forward<Response: UnaryResponse>,
    H: Fn() -> HF,
    HF: Future<Output = Result<R::Response, RequestError>>,
{
    let deadline = context.deadline(server.retry());
    let attempt = || async {
        match find()? {
            Leader::Local => serve_locally().await,
            Leader::Remote(node) => forward::unary(server, node, context, request.clone(), deadline).await,
        }
    };
    retries(context, deadline).retry(attempt, RequestError::is_transient).await
}
