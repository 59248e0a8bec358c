//! Request deadlines, the poll interval and the wall clock.

use std::time::{Duration, UNIX_EPOCH};

use duolog_types::{TimestampMs, millis};
use tokio::time::Instant;

/// Minimum wait for a catalog change, regardless of the client's timeout; the change is durable either way.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(100);

pub(crate) fn deadline(timeout: Duration) -> Instant {
    Instant::now() + timeout.max(TIMEOUT_MIN)
}

/// Pause between two checks of a condition that has no notification.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The time of an event from before the cluster clock is available.
pub(crate) fn wall_time() -> TimestampMs {
    TimestampMs(millis(UNIX_EPOCH.elapsed().unwrap_or_default()))
}
