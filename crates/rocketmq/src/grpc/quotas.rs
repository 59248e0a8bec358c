//! Client quotas. They count on the node that the client talks to, and not again after forwarding.
//!
//! The protocol has no throttle time, so requests wait on the server. Producers retry TOO_MANY_REQUESTS only a few
//! times, so a send gets it only if waiting would risk its deadline. Consumers get an ordinary empty poll.

use std::time::Duration;

use duolog_broker::Quota;
use duolog_broker::resources::Stage;
use duolog_types::QuotaKind;
use tokio::time::sleep;

use crate::common::quotas::{reserve_send, wait_until_within};
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::Code;

/// Longest wait of a send, which holds request memory meanwhile.
const SEND_WAIT_MAX: Duration = Duration::from_secs(2);
/// Longest wait of a receive or pull, before its own long poll begins.
const POLL_WAIT_MAX: Duration = Duration::from_secs(10);

fn quota(server: &ServerState, context: &RequestContext, kind: QuotaKind) -> Option<Quota> {
    if context.is_forwarded {
        return None;
    }
    server
        .broker
        .metadata()
        .quota_limiter()
        .quota(kind, context.session().principal.name(), || context.sent_client_id())
}

/// Half of the time until the client's deadline, at most `limit`. The other half is left for the request itself.
fn wait_max(context: &RequestContext, limit: Duration) -> Duration {
    context.left().map_or(limit, |left| limit.min(left / 2))
}

/// Counts a send, and waits until the client's earlier sends are within its quota.
///
/// # Errors
/// TOO_MANY_REQUESTS if the wait would be too long. The send is not counted then.
pub(crate) async fn admit_send(
    server: &ServerState,
    context: &RequestContext,
    request: &impl prost::Message,
) -> Result<(), RequestError> {
    let Some(quota) = quota(server, context, QuotaKind::Produce) else { return Ok(()) };
    let limiter = server.broker.metadata().quota_limiter();
    let bytes = request.encoded_len();
    let wait = reserve_send(limiter, quota, bytes, wait_max(context, SEND_WAIT_MAX))
        .map_err(|reason| RequestError::new(Code::TooManyRequests, reason))?;
    if !wait.is_zero() {
        let _wait = Stage::Quota.begin();
        sleep(wait).await;
    }
    Ok(())
}

/// Waits until the consumer is within its quota. Returns `false` if the poll must end without messages instead.
pub(crate) async fn admit_poll(server: &ServerState, context: &RequestContext) -> bool {
    let Some(quota) = quota(server, context, QuotaKind::Consume) else { return true };
    wait_until_within(server.broker.metadata().quota_limiter(), quota, wait_max(context, POLL_WAIT_MAX), &server.stop)
        .await
}

/// Counts the messages of a receive or pull. `bytes` is called only if the consumer has a quota.
pub(crate) fn charge_poll(server: &ServerState, context: &RequestContext, bytes: impl FnOnce() -> usize) {
    if let Some(quota) = quota(server, context, QuotaKind::Consume) {
        server.broker.metadata().quota_limiter().charge(quota, bytes());
    }
}
