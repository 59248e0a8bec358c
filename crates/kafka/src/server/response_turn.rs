//! Memory limits for fetch responses that are built but not yet written, per connection and per node.
//!
//! - A connection builds its next fetch response only after the previous one is written. Kafka clients never need more.
//!   A client that pipelines fetches without reading costs one response, not one per request.
//! - A new response may use at most half of the remaining budget. Slow readers therefore shrink other clients'
//!   responses, at worst to one batch, but never block them.

use std::sync::Arc;

use duolog_frontend::memory_pool::Reservation;
use duolog_frontend::metrics::Gauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Budget for unwritten fetch responses across all connections.
const UNWRITTEN_BYTES: usize = 128 << 20;
/// Lower bound of the response size limit.
const RESPONSE_BYTES_MIN: usize = 64 << 10;

/// Unwritten response bytes across all connections.
#[derive(Debug, Clone, Default)]
pub(crate) struct UnwrittenResponses(Gauge);

impl UnwrittenResponses {
    pub(crate) fn bytes(&self) -> usize {
        self.0.get() as usize
    }

    /// Current size limit for a new fetch response.
    pub(crate) fn response_bytes_max(&self) -> usize {
        let left = UNWRITTEN_BYTES.saturating_sub(self.bytes());
        (left / 2).max(RESPONSE_BYTES_MIN)
    }

    /// Counts a response and holds its connection's turn, until the reservation is dropped.
    pub(crate) fn reserve(&self, turn: OwnedSemaphorePermit, bytes: usize) -> Reservation {
        Reservation::new(self.0.clone(), bytes, Some(turn))
    }
}

/// A connection's single turn for a fetch response.
#[derive(Debug, Clone)]
pub(crate) struct ResponseTurn(Arc<Semaphore>);

impl ResponseTurn {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }

    /// Waits until earlier responses are written. Waiters are served in the order of their first poll.
    pub(crate) async fn take(&self) -> OwnedSemaphorePermit {
        self.0.clone().acquire_owned().await.expect("the semaphore is never closed")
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
        let turn = ResponseTurn::new();
        let taken = all.reserve(turn.take().await, UNWRITTEN_BYTES / 2);
        assert_eq!(all.response_bytes_max(), UNWRITTEN_BYTES / 4);
        let more = all.reserve(ResponseTurn::new().take().await, UNWRITTEN_BYTES);
        assert_eq!(all.response_bytes_max(), RESPONSE_BYTES_MIN);
        assert!(turn.take().now_or_never().is_none(), "a second response on the connection");
        drop((taken, more));
        assert_eq!(all.response_bytes_max(), UNWRITTEN_BYTES / 2);
        drop(turn.take().await);
    }
}
