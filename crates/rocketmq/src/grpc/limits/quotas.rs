//! Client quotas. They count on the node that the client talks to, and not again after forwarding.
//!
//! The protocol has no throttle time, so requests wait on the server. Producers retry TOO_MANY_REQUESTS only a few
//! times, so a send gets it only if waiting would risk its deadline. Consumers get an ordinary empty poll.

use std::time::Duration;

use duolog_broker::Quota;
use duolog_broker::api::messages::MessageApi;
use duolog_types::QuotaKind;
use tokio::time::{Instant, sleep, sleep_until};

use crate::common::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::Code;

/// Longest wait of a send, which holds request memory meanwhile.
const SEND_WAIT_MAX: Duration = Duration::from_secs(2);
/// Longest wait of a receive or pull, before its own long poll begins.
const POLL_WAIT_MAX: Duration = Duration::from_secs(10);

fn quota<B: MessageApi>(server: &ServerState<B>, context: &RequestContext, kind: QuotaKind) -> Option<Quota> {
    if context.is_forwarded {
        return None;
    }
    server.broker.quota_limiter().quota(kind, context.session().principal.name(), || context.sent_client_id())
}

/// Half of the time until the client's deadline, at most `limit`. The other half is left for the request itself.
fn wait_max(context: &RequestContext, limit: Duration) -> Duration {
    context.left().map_or(limit, |left| limit.min(left / 2))
}

/// Counts a send, and waits until the client's earlier sends are within its quota.
///
/// # Errors
/// TOO_MANY_REQUESTS if the wait would be too long. The send is not counted then.
pub(crate) async fn admit_send<B: MessageApi>(
    server: &ServerState<B>,
    context: &RequestContext,
    request: &impl prost::Message,
) -> Result<(), RequestError> {
    let Some(quota) = quota(server, context, QuotaKind::Produce) else { return Ok(()) };
    let limiter = server.broker.quota_limiter();
    let reserved = limiter.reserve(quota, request.encoded_len(), wait_max(context, SEND_WAIT_MAX));
    let (Ok(wait) | Err(wait)) = reserved;
    limiter.count_throttle(quota, wait);
    if reserved.is_err() {
        let reason = format!("the quota producer_byte_rate is exceeded: send again in {} ms", wait.as_millis());
        return Err(RequestError::new(Code::TooManyRequests, reason));
    }
    if !wait.is_zero() {
        sleep(wait).await;
    }
    Ok(())
}

/// Waits until the consumer is within its quota. Returns `false` if the poll must end without messages instead.
pub(crate) async fn admit_poll<B: MessageApi>(server: &ServerState<B>, context: &RequestContext) -> bool {
    let Some(quota) = quota(server, context, QuotaKind::Consume) else { return true };
    let (limiter, began) = (server.broker.quota_limiter(), Instant::now());
    let until = began + wait_max(context, POLL_WAIT_MAX);
    let mut throttle = limiter.throttle(quota);
    if throttle.is_zero() {
        return true;
    }
    // Other polls that share the quota may extend the wait.
    while !throttle.is_zero() && Instant::now() < until && !server.stop.is_cancelled() {
        server.stop.run_until_cancelled(sleep_until(until.min(Instant::now() + throttle))).await;
        throttle = limiter.throttle(quota);
    }
    limiter.count_throttle(quota, began.elapsed());
    throttle.is_zero()
}

/// Counts the messages of a receive or pull. `bytes` is called only if the consumer has a quota.
pub(crate) fn charge_poll<B: MessageApi>(
    server: &ServerState<B>,
    context: &RequestContext,
    bytes: impl FnOnce() -> usize,
) {
    if let Some(quota) = quota(server, context, QuotaKind::Consume) {
        server.broker.quota_limiter().charge(quota, bytes());
    }
}
