//! Request deadlines and the poll interval.

use std::time::Duration;

use tokio::time::Instant;

/// Minimum wait for a catalog change, regardless of the client's timeout; the change is durable either way.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(100);

pub(crate) fn deadline(timeout: Duration) -> Instant {
    Instant::now() + timeout.max(TIMEOUT_MIN)
}

/// Pause between two checks of a condition that has no notification.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
