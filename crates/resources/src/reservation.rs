//! Reserved memory.

use std::mem;

use crate::client::Client;
use crate::limits::PoolKind;
use crate::pool::Source;
use crate::request_log::Stage;

/// Bytes that a client holds in a pool, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    client: Client,
    pool: PoolKind,
    bytes: usize,
    source: Source,
}

impl Client {
    /// Waits for `bytes` of a pool. A reservation for a response must not exceed a quarter of its pool.
    ///
    /// # Cancel safety
    /// Nothing is held when the future is dropped; its place in the queue is lost.
    pub async fn reserve(&self, pool: PoolKind, bytes: usize) -> Reservation {
        if let Some(reservation) = self.try_reserve(pool, bytes) {
            return reservation;
        }
        let wait = Stage::Memory.begin();
        // Boxed, so that the queue's state is not part of every request.
        let source = Box::pin(self.pool(pool).wait(self.holder(), bytes)).await;
        if pool != PoolKind::Responses {
            wait.end_for(self);
        }
        Reservation { client: self.clone(), pool, bytes, source }
    }

    /// As [`Self::reserve`], but returns `None` instead of waiting.
    #[must_use]
    pub fn try_reserve(&self, pool: PoolKind, bytes: usize) -> Option<Reservation> {
        let taken = self.pool(pool).take(self.holder(), bytes, bytes);
        if taken.is_none() {
            self.count_shortage(pool);
        }
        taken.map(|bytes| Reservation { client: self.clone(), pool, bytes, source: Source::Pool })
    }

    /// Counts memory that is already allocated, whether or not it fits.
    #[must_use]
    pub fn count(&self, pool: PoolKind, bytes: usize) -> Reservation {
        let mut reservation = Reservation { client: self.clone(), pool, bytes: 0, source: Source::Pool };
        reservation.resize(bytes);
        reservation
    }
}

impl Reservation {
    /// Its size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Its holder.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Grows to `bytes`, as far as that is possible without waiting.
    pub fn grow_to(&mut self, bytes: usize) {
        if self.source == Source::Pool && bytes > self.bytes {
            self.bytes += self.client.pool(self.pool).take(self.client.holder(), 0, bytes - self.bytes).unwrap_or(0);
        }
    }

    /// Sets the size to what is really allocated, whether or not that fits. An overdraft changes only if it then fits its pool.
    pub fn resize(&mut self, bytes: usize) {
        if self.source == Source::Overdraft {
            if let Some(within_pool) = self.client.try_reserve(self.pool, bytes) {
                *self = within_pool;
            }
            return;
        }
        if bytes == self.bytes {
            return;
        }
        let pool = self.client.pool(self.pool);
        let before = mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            pool.add(self.client.holder(), bytes - before);
        } else {
            pool.release(self.client.holder(), before - bytes, Source::Pool);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.client.pool(self.pool).release(self.client.holder(), self.bytes, self.source);
        }
    }
}
