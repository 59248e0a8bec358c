//! Memory pool for in-flight requests, shared by all connections of a front end.
//!
//! A request acquires a permit for its length before its body is read. It releases the permit once its response is
//! computed, or once it is parked (Kafka's fetch, join and sync) and has dropped its frame. A permit is capped at three
//! quarters of the pool. An oversized request thus runs alongside small ones only, and long polls that hold small
//! permits (RocketMQ's receive) cannot starve it.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A front end's memory pool. Permits are granted in FIFO order.
#[derive(Debug, Clone)]
pub struct MemoryPool {
    free: Arc<Semaphore>,
    permit_bytes_max: u32,
}

/// A request's memory permit; released on drop.
pub type MemoryPermit = OwnedSemaphorePermit;

impl MemoryPool {
    /// Creates a pool of `bytes`.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let bytes = bytes.clamp(4, u32::MAX as usize);
        let permit_bytes_max = u32::try_from(bytes / 4 * 3).expect("three quarters of a number that fits in 32 bits");
        Self { free: Arc::new(Semaphore::new(bytes)), permit_bytes_max }
    }

    /// Waits for a permit to read a request of `request_bytes`.
    ///
    /// # Panics
    /// Never: the semaphore is not closed.
    ///
    /// # Cancel safety
    /// Nothing is held when the future is dropped; its place in the queue is lost.
    pub async fn admit(&self, request_bytes: usize) -> MemoryPermit {
        let permit_bytes = u32::try_from(request_bytes).unwrap_or(u32::MAX).min(self.permit_bytes_max);
        self.free.clone().acquire_many_owned(permit_bytes).await.expect("the semaphore is never closed")
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn one_oversized_request_is_admitted_and_a_second_waits() {
        let budget = MemoryPool::new(1_000);
        let parked = budget.admit(100).await;
        let oversized = budget.admit(1_000_000).await;
        let mut second = Box::pin(budget.admit(1_000_000));
        assert!((&mut second).now_or_never().is_none(), "two oversized requests at once");
        drop(oversized);
        drop(second.await);
        drop(parked);
        assert_eq!(budget.free.available_permits(), 1_000);
    }
}
