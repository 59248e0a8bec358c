//! Waiting for client quotas. RocketMQ's protocols have no throttle time, so requests wait on the server.

use std::time::Duration;

use duolog_broker::resources::Stage;
use duolog_broker::{Quota, QuotaLimiter};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// Counts a send, and returns how long it must wait for the client's earlier sends to be within the quota.
///
/// # Errors
/// A message for the client, if that is longer than `wait_max`. The send is not counted then.
pub(crate) fn reserve_send(
    limiter: &QuotaLimiter,
    quota: Quota,
    bytes: usize,
    wait_max: Duration,
) -> Result<Duration, String> {
    let reserved = limiter.reserve(quota, bytes, wait_max);
    let (Ok(wait) | Err(wait)) = reserved;
    limiter.count_throttle(quota, wait);
    reserved.map_err(|wait| format!("the quota producer_byte_rate is exceeded: send again in {} ms", wait.as_millis()))
}

/// Waits until a consumer is within its quota. Returns `false` if it is not after `wait_max`, or at `stop`.
pub(crate) async fn wait_until_within(
    limiter: &QuotaLimiter,
    quota: Quota,
    wait_max: Duration,
    stop: &CancellationToken,
) -> bool {
    let mut throttle = limiter.throttle(quota);
    if throttle.is_zero() {
        return true;
    }
    let _wait = Stage::Quota.begin();
    let started_at = Instant::now();
    let until = started_at + wait_max;
    // Other polls that share the quota may extend the wait.
    while !throttle.is_zero() && Instant::now() < until && !stop.is_cancelled() {
        stop.run_until_cancelled(sleep_until(until.min(Instant::now() + throttle))).await;
        throttle = limiter.throttle(quota);
    }
    limiter.count_throttle(quota, started_at.elapsed());
    throttle.is_zero()
}
