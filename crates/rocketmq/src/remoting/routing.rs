//! Routing of requests to a leader, with retries during an election, and of calls to all nodes.
//!
//! Clients refresh their routes only every 30 s, so every node serves every request. A forwarded request is served
//! locally or rejected, and the forwarding node retries it.
//!
//! After a split, a broker has several broker groups. A request for one queue goes to the leader of its host. A request for a
//! whole broker goes to the leader of its first group, which calls the other hosts.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use duolog_broker::resources::note_forwarded;
use duolog_broker::{Backoff, BrokerError, Call};
use duolog_record::light::lock_host;
use duolog_types::{BrokerGroupId, NodeId, TopicPartition};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::protocol::command::Command;
use super::protocol::error::{RemotingError, Result};
use super::request::{Origin, Request};
use super::server_state::{LEADER_WAIT, Server};

/// Whose leader serves a request.
#[derive(Clone, Copy)]
pub(super) enum Target {
    Group(BrokerGroupId),
    /// The host of a partition, which may change between two attempts.
    Partition(TopicPartition),
}

impl Target {
    pub(super) fn host(self, server: &Server) -> Result<BrokerGroupId> {
        match self {
            Self::Group(group) => Ok(group),
            Self::Partition(partition) => Ok(server.broker.metadata().host_of(partition)?),
        }
    }
}

impl From<BrokerGroupId> for Target {
    fn from(group: BrokerGroupId) -> Self {
        Self::Group(group)
    }
}

impl From<TopicPartition> for Target {
    fn from(partition: TopicPartition) -> Self {
        Self::Partition(partition)
    }
}

/// Runs `serve_locally` if this node leads the target, and otherwise forwards the request to the leader.
pub(super) async fn at_leader<F: Future<Output = Result<Command>>>(
    server: &Server,
    request: &Request,
    target: impl Into<Target>,
    serve_locally: impl Fn() -> F,
) -> Result<Command> {
    poll_at_leader(server, request, target, Duration::ZERO, serve_locally).await
}

/// As [`at_leader`], for a request that the leader may hold for `hold`.
pub(super) async fn poll_at_leader<F: Future<Output = Result<Command>>>(
    server: &Server,
    request: &Request,
    target: impl Into<Target>,
    hold: Duration,
    serve_locally: impl Fn() -> F,
) -> Result<Command> {
    poll_at_leader_with(server, request, target, hold, || request.command.clone(), serve_locally).await
}

/// As [`poll_at_leader`]. Another node gets the result of `forwarded_command` instead of the request's own command.
pub(super) async fn poll_at_leader_with<F: Future<Output = Result<Command>>>(
    server: &Server,
    request: &Request,
    target: impl Into<Target>,
    hold: Duration,
    forwarded_command: impl Fn() -> Command,
    serve_locally: impl Fn() -> F,
) -> Result<Command> {
    if request.is_forwarded() {
        return serve_locally().await;
    }
    let until = Instant::now() + hold;
    let forwarded_command = &forwarded_command;
    let forward = |group: BrokerGroupId| async move {
        let hold = (!hold.is_zero()).then(|| until.saturating_duration_since(Instant::now()));
        let forwarded = Forwarded { command: forwarded_command(), origin: request.origin.clone(), hold };
        server.broker.calls().call_leader_once(group, forwarded).await
    };
    route(server, target.into(), until + LEADER_WAIT, forward, serve_locally).await
}

/// Runs `serve_locally` if this node leads the target, and otherwise `forward` with the target's host. An attempt without an
/// effect is repeated until `deadline`.
pub(super) async fn route<F: Future<Output = Result<Command>>, L: Future<Output = Result<Command>>>(
    server: &Server,
    target: Target,
    deadline: Instant,
    forward: impl Fn(BrokerGroupId) -> F,
    serve_locally: impl Fn() -> L,
) -> Result<Command> {
    let attempt = || async {
        let group = target.host(server)?;
        server.broker.metadata().check_quorum(group)?;
        let node = server.broker.calls().leader(group).ok_or(BrokerError::LeaderNotAvailable)?;
        if node == server.broker.node_id() {
            return serve_locally().await;
        }
        server.metrics.forwarded.inc();
        note_forwarded();
        forward(group).await
    };
    let has_lost_quorum = || target.host(server).is_ok_and(|group| server.broker.replication().has_lost_quorum(group));
    let is_transient =
        |error: &RemotingError| error.is_transient() && !server.stop.is_cancelled() && !has_lost_quorum();
    Backoff::until(deadline).retry(attempt, is_transient).await
}

/// Serves the part of a request that belongs to one host, once. The caller runs within [`at_leader`], which retries the request.
///
/// The part of a broker's first group is served on this node. So no call reaches a node that is too old for splits.
pub(super) fn call_host<C: Call<Service = Server>>(
    server: &Server,
    host: BrokerGroupId,
    call: C,
) -> BoxFuture<'_, Result<C::Response>> {
    if server.broker.metadata().broker_of(host) == host {
        return Box::pin(call.serve(server));
    }
    server.broker.calls().call_leader_once(host, call)
}

/// Groups partitions and the lock keys of light queues by their hosts.
pub(super) fn by_host(
    server: &Server,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<BrokerGroupId, Vec<TopicPartition>>> {
    let mut hosted = BTreeMap::<BrokerGroupId, Vec<TopicPartition>>::new();
    for &partition in partitions {
        let target = lock_host(partition).map_or(Target::Partition(partition), Target::Group);
        hosted.entry(target.host(server)?).or_default().push(partition);
    }
    Ok(hosted)
}

/// Calls all reachable nodes at the same time, including this one. Returns the successful responses.
pub(super) async fn call_reachable<C: Call>(server: &Server, call: C) -> BTreeMap<NodeId, C::Response> {
    server.broker.calls().call_each(reachable_nodes(server), call).await.responses
}

/// Calls the reachable nodes in turn, until one responds with `true`. Returns whether one did.
pub(super) async fn call_until_accepted<C: Call<Response = bool> + Clone>(server: &Server, call: C) -> bool {
    for node in reachable_nodes(server) {
        if matches!(server.broker.calls().call(node, call.clone()).await, Ok(true)) {
            return true;
        }
    }
    false
}

/// This node is first.
fn reachable_nodes(server: &Server) -> Vec<NodeId> {
    let own = server.broker.node_id();
    let others = server
        .broker
        .calls()
        .members()
        .into_iter()
        .filter(|node| *node != own && server.broker.metadata().is_reachable(*node));
    std::iter::once(own).chain(others).collect()
}

/// A client's request, for the leader of its broker group.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Forwarded {
    pub(super) command: Command,
    pub(super) origin: Origin,
    /// The remaining time of a long poll.
    pub(super) hold: Option<Duration>,
}
