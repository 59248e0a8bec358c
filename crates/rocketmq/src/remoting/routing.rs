//! Routing to a leader or a coordinator, with retries while there is none.
//!
//! Clients refresh their routes only every 30 s, so every node serves every request. A forwarded request is served
//! locally or rejected, and the forwarding node retries it.

use std::future::Future;
use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::api;
use super::nodes::{self, NodeCall};
use super::protocol::command::Command;
use super::protocol::error::{RemotingError, Result};
use super::request::{Origin, Request};
use super::server_state::Server;
use crate::common::backoff::Backoff;

/// How long a request waits for a leader. Clients wait 3 s, and a synchronous send then still tries another broker.
pub(super) const LEADER_WAIT: Duration = Duration::from_secs(2);
/// How long a forwarded request still waits for a replaced leader, which responds if it has handed over.
const HANDOVER_WAIT: Duration = Duration::from_millis(200);

/// Runs `here` if this node leads the broker group, and otherwise forwards the request to the leader.
pub(super) async fn at_leader<F: Future<Output = Result<Command>>>(
    server: &Server,
    request: &Request,
    group: BrokerGroupId,
    here: impl Fn() -> F,
) -> Result<Command> {
    poll_at_leader(server, request, group, Duration::ZERO, here).await
}

/// As [`at_leader`], for a request that the leader may hold for `hold`.
pub(super) async fn poll_at_leader<F: Future<Output = Result<Command>>>(
    server: &Server,
    request: &Request,
    group: BrokerGroupId,
    hold: Duration,
    here: impl Fn() -> F,
) -> Result<Command> {
    if request.is_forwarded() {
        return here().await;
    }
    let until = Instant::now() + hold;
    let attempt = || async {
        let node = leader(server, group)?;
        if node == server.broker.node_id() {
            return here().await;
        }
        let hold = (!hold.is_zero()).then(|| until.saturating_duration_since(Instant::now()));
        Box::pin(forward(server, request, (group, node), hold)).await
    };
    let is_transient = |error: &RemotingError| error.is_transient() && !server.stop.is_cancelled();
    Backoff::until(until + LEADER_WAIT).retry(attempt, is_transient).await
}

/// Forwards a request to a leader, until it responds or is replaced. `hold` is the remaining time of a long poll.
async fn forward(
    server: &Server,
    request: &Request,
    (group, node): (BrokerGroupId, NodeId),
    hold: Option<Duration>,
) -> Result<Command> {
    server.metrics.forwarded.inc();
    let forwarded = Forwarded { command: request.command.clone(), origin: request.origin.clone(), hold };
    let replaced = async {
        server.broker.metadata().leader_replaced(group, node).await;
        sleep(HANDOVER_WAIT).await;
    };
    tokio::select! {
        biased;
        response = nodes::call(server, node, forwarded) => response,
        () = replaced => Err(nodes::no_response(node, hold.is_some())),
    }
}

/// Calls the leader of a broker group.
pub(super) async fn call_leader<C: NodeCall>(server: &Server, group: BrokerGroupId, call: C) -> Result<C::Reply> {
    call_located(server, || leader(server, group), call).await
}

/// Calls the coordinator of a consumer group.
pub(super) async fn call_coordinator<C: NodeCall>(server: &Server, group: &GroupId, call: C) -> Result<C::Reply> {
    call_located(server, || Ok(server.broker.metadata().find_group_coordinator(&group.0)?.id), call).await
}

async fn call_located<C: NodeCall>(server: &Server, locate: impl Fn() -> Result<NodeId>, call: C) -> Result<C::Reply> {
    let attempt = || async {
        let node = locate()?;
        nodes::call(server, node, call.clone()).await
    };
    Backoff::until(Instant::now() + LEADER_WAIT).retry(attempt, RemotingError::is_transient).await
}

fn leader(server: &Server, group: BrokerGroupId) -> Result<NodeId> {
    Ok(server.broker.metadata().group_leader(group).ok_or(BrokerError::LeaderNotAvailable)?)
}

/// A client's request, for the leader of its broker group.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Forwarded {
    command: Command,
    origin: Origin,
    /// The remaining time of a long poll.
    hold: Option<Duration>,
}

impl NodeCall for Forwarded {
    const NAME: &'static str = "forward";
    type Reply = Command;

    fn is_idempotent(&self) -> bool {
        self.hold.is_some()
    }

    fn timeout(&self) -> Duration {
        self.hold.unwrap_or_default() + 2 * LEADER_WAIT
    }

    async fn serve(self, server: &Server) -> Result<Command> {
        let Self { command, origin, hold } = self;
        api::handle(server, &Request { command, origin, connection: None, hold_left: hold }).await
    }
}
