//! Memory limits for fetch responses that are built but not yet written, per connection and per node.
//!
//! - A connection builds its next fetch response only after the previous one is written. Kafka clients never need more.
//!   A client that pipelines fetches without reading costs one response, not one per request.
//! - A new response may use at most half of the remaining budget. Slow readers therefore shrink other clients'
//!   responses, at worst to one batch, but never block them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Budget for unwritten fetch responses across all connections.
const UNWRITTEN_BYTES: usize = 128 << 20;
/// Lower bound of the response size limit.
const RESPONSE_BYTES_MIN: usize = 64 << 10;

/// Unwritten response bytes across all connections.
#[derive(Debug, Clone, Default)]
pub(crate) struct UnwrittenResponses(Arc<AtomicUsize>);

impl UnwrittenResponses {
    /// Current size limit for a new fetch response.
    pub(crate) fn response_bytes_max(&self) -> usize {
        let left = UNWRITTEN_BYTES.saturating_sub(self.0.load(Ordering::Relaxed));
        (left / 2).max(RESPONSE_BYTES_MIN)
    }

    /// Counts a response until the guard is dropped.
    fn count(&self, bytes: usize) -> BudgetGuard {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        BudgetGuard { all: self.clone(), bytes }
    }
}

struct BudgetGuard {
    all: UnwrittenResponses,
    bytes: usize,
}

impl Drop for BudgetGuard {
    fn drop(&mut self) {
        self.all.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A connection's single slot for a fetch response.
#[derive(Debug, Clone)]
pub(crate) struct ResponseSlot(Arc<Semaphore>);

/// Holds the slot until the response is written.
pub(crate) struct ResponseSlotGuard {
    #[allow(dead_code, reason = "held for its drop")]
    place: OwnedSemaphorePermit,
    counted: Option<BudgetGuard>,
}

impl ResponseSlot {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }

    /// Waits until earlier responses are written. Waiters are served in the order of their first poll.
    pub(crate) async fn take(&self) -> ResponseSlotGuard {
        let place = self.0.clone().acquire_owned().await.expect("the semaphore is never closed");
        ResponseSlotGuard { place, counted: None }
    }
}

impl ResponseSlotGuard {
    /// Records the size of the built response.
    pub(crate) fn holds(&mut self, all: &UnwrittenResponses, bytes: usize) {
        self.counted = Some(all.count(bytes));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn responses_shrink_under_contention_and_recover() {
        let all = UnwrittenResponses::default();
        assert_eq!(all.response_bytes_max(), UNWRITTEN_BYTES / 2);
        let place = ResponseSlot::new();
        let mut taken = place.take().await;
        taken.holds(&all, UNWRITTEN_BYTES / 2);
        assert_eq!(all.response_bytes_max(), UNWRITTEN_BYTES / 4);
        let more = all.count(UNWRITTEN_BYTES);
        assert_eq!(all.response_bytes_max(), RESPONSE_BYTES_MIN);
        assert!(place.take().now_or_never().is_none(), "a second response on the connection");
        drop((taken, more));
        assert_eq!(all.response_bytes_max(), UNWRITTEN_BYTES / 2);
        place.take().await;
    }
}
