//! Client quotas. They count on the node that the client talks to, and not again after forwarding.
//!
//! The protocol has no throttle time, so requests wait on the server. A send fails only if waiting would risk the
//! client's timeout. Consumers get an ordinary empty poll.

use std::time::Duration;

use duolog_broker::resources::Stage;
use duolog_broker::{Controller, MutationQuota, Quota};
use duolog_types::QuotaKind;
use tokio::time::{Instant, sleep_until};

use super::protocol::codes;
use super::protocol::error::{RemotingError, Result};
use super::request::Request;
use super::server_state::Server;
use crate::common::quotas::{reserve_send, wait_until_within};

/// Half of the clients' default timeout for a send.
const SEND_WAIT_MAX: Duration = Duration::from_millis(1_500);
/// Half of the clients' default timeout for a pull that is not held.
const POLL_WAIT_MAX: Duration = Duration::from_secs(5);

/// The client id is empty until the connection's first heartbeat. A VIP channel carries no heartbeats.
fn quota(server: &Server, request: &Request, kind: QuotaKind) -> Option<Quota> {
    let connection = request.connection.as_ref()?;
    let client_id = || server.clients.get(connection.id).map_or_else(String::new, |c| c.identity.client_id.clone());
    server.broker.metadata().quota_limiter().quota(kind, request.origin.session.principal.name(), client_id)
}

/// The controller for the client's changes of topics.
pub(super) fn controller(server: &Server, request: &Request) -> Controller {
    server.broker.controller().with_quota(quota(server, request, QuotaKind::Mutation).map(MutationQuota::Strict))
}

/// Counts a send, and waits until the client's earlier sends are within its quota. The sends of a connection return in
/// the order of their first poll.
///
/// # Errors
/// `SYSTEM_BUSY` if the wait would be too long. The send is not counted then.
pub(super) async fn admit_send(server: &Server, request: &Request) -> Result<()> {
    let (Some(connection), Some(quota)) = (&request.connection, quota(server, request, QuotaKind::Produce)) else {
        return Ok(());
    };
    let bytes = request.command.body.len() + request.command.fields.iter().map(|(_, value)| value.len()).sum::<usize>();
    let wait = reserve_send(server.broker.metadata().quota_limiter(), quota, bytes, SEND_WAIT_MAX)
        .map_err(|remark| RemotingError::new(codes::SYSTEM_BUSY, remark))?;
    let until = Instant::now() + wait;
    let _wait = (!wait.is_zero()).then(|| Stage::Quota.begin());
    let _turn = connection.throttled_sends.lock().await;
    if until > Instant::now() {
        sleep_until(until).await;
    }
    Ok(())
}

/// Waits until the consumer is within its quota. Returns `false` if the poll must end without messages, because of the
/// quota or because the client does not read its responses.
pub(super) async fn admit_poll(server: &Server, request: &Request) -> bool {
    if let Some(quota) = quota(server, request, QuotaKind::Consume)
        && !wait_until_within(server.broker.metadata().quota_limiter(), quota, POLL_WAIT_MAX, &server.stop).await
    {
        return false;
    }
    !request.connection.as_ref().is_some_and(|connection| connection.is_full())
}

/// Counts the messages of a pull or a pop.
pub(super) fn charge_poll(server: &Server, request: &Request, bytes: usize) {
    if let Some(quota) = quota(server, request, QuotaKind::Consume) {
        server.broker.metadata().quota_limiter().charge(quota, bytes);
    }
}
