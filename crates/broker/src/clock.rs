//! The wall clock and request deadlines.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use duolog_types::TimestampMs;
use tokio::time::Instant;

/// Minimum wait for a catalog change, regardless of the client's timeout; the change is durable either way.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// The leader's wall clock.
pub(crate) fn now() -> TimestampMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

pub(crate) fn deadline(timeout: Duration) -> Instant {
    Instant::now() + timeout.max(TIMEOUT_MIN)
}

/// Pause between two checks of a condition that has no notification.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
