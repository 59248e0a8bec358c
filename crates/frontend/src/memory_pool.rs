//! Memory pool for in-flight requests, shared by all connections of a front end.
//!
//! A request acquires a permit for its length before its body is read. It releases the permit once its response is
//! computed, or once it is parked (Kafka's fetch, join and sync) and has dropped its frame. A permit is capped at three
//! quarters of the pool. An oversized request thus runs alongside small ones only, and long polls that hold small
//! permits (RocketMQ's receive) cannot starve it.

use std::borrow::Borrow;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::metrics::Gauge;

/// A front end's memory pool. Permits are granted in FIFO order.
#[derive(Debug, Clone)]
pub struct MemoryPool {
    free: Arc<Semaphore>,
    bytes: usize,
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
        Self { free: Arc::new(Semaphore::new(bytes)), bytes, permit_bytes_max }
    }

    /// Waits for a permit to read a request of `request_bytes`.
    ///
    /// # Panics
    /// Never: the semaphore is not closed.
    ///
    /// # Cancel safety
    /// Nothing is held when the future is dropped; its place in the queue is lost.
    pub async fn admit(&self, request_bytes: usize) -> MemoryPermit {
        let permit = self.free.clone().acquire_many_owned(self.permit_bytes(request_bytes));
        permit.await.expect("the semaphore is never closed")
    }

    /// As [`Self::admit`], but returns `None` instead of waiting.
    #[must_use]
    pub fn try_admit(&self, request_bytes: usize) -> Option<MemoryPermit> {
        self.free.clone().try_acquire_many_owned(self.permit_bytes(request_bytes)).ok()
    }

    /// The bytes of all permits that are held.
    #[must_use]
    pub fn reserved_bytes(&self) -> usize {
        self.bytes - self.free.available_permits()
    }

    fn permit_bytes(&self, request_bytes: usize) -> u32 {
        u32::try_from(request_bytes).unwrap_or(u32::MAX).min(self.permit_bytes_max)
    }
}

/// The memory of a request or a response. Until it is dropped, it holds its permit and counts in a gauge.
pub struct Reservation<G: Borrow<Gauge> = Gauge> {
    gauge: G,
    bytes: usize,
    _permit: Option<OwnedSemaphorePermit>,
}

impl<G: Borrow<Gauge>> Reservation<G> {
    /// Adds `bytes` to an owned or a borrowed gauge.
    pub fn new(gauge: G, bytes: usize, permit: Option<OwnedSemaphorePermit>) -> Self {
        gauge.borrow().inc_by(bytes as u64);
        Self { gauge, bytes, _permit: permit }
    }

    /// Ends the reservation, and returns its size in bytes.
    pub fn release(self) -> usize {
        self.bytes
    }
}

impl<G: Borrow<Gauge>> Drop for Reservation<G> {
    fn drop(&mut self) {
        self.gauge.borrow().dec_by(self.bytes as u64);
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
