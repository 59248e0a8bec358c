//! The pause of a connection whose client exceeded a quota (KIP-219).
//!
//! The response carries the throttle time and is not delayed. The connection reads no further request for that long,
//! which also slows clients that ignore the field or get no response.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use duolog_broker::resources::{Client, Stage};
use duolog_broker::{Quota, QuotaLimiter};
use tokio::time::{Instant, sleep_until};

/// The time until which a connection reads no request.
#[derive(Debug)]
pub(crate) struct Throttle {
    created: Instant,
    /// Microseconds after `created`; 0 if there is no pause.
    until_us: AtomicU64,
    is_held: AtomicBool,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { created: Instant::now(), until_us: AtomicU64::new(0), is_held: AtomicBool::new(false) }
    }
}

impl Throttle {
    /// Counts an amount against a quota, and pauses the connection if it is exceeded. Returns `throttle_time_ms`.
    pub(crate) fn charge(&self, limiter: &QuotaLimiter, quota: Quota, amount: usize) -> i32 {
        let pause = limiter.charge(quota, amount);
        limiter.count_throttle(quota, pause);
        self.pause(pause)
    }

    /// Pauses the connection. Returns `throttle_time_ms`.
    pub(crate) fn pause(&self, pause: Duration) -> i32 {
        if !pause.is_zero() {
            let until_us = u64::try_from((self.created.elapsed() + pause).as_micros()).unwrap_or(u64::MAX);
            self.until_us.fetch_max(until_us, Ordering::Relaxed);
        }
        i32::try_from(pause.as_millis()).unwrap_or(i32::MAX)
    }

    /// Pauses the connection while a produce waits before it is enqueued. Later ones would overtake it, and a close would drop it.
    pub(crate) async fn hold_during<T>(&self, wait: impl Future<Output = T>) -> T {
        self.is_held.store(true, Ordering::Relaxed);
        let output = wait.await;
        self.is_held.store(false, Ordering::Relaxed);
        output
    }

    pub(crate) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }

    /// Waits until the pause has ended.
    pub(crate) async fn wait(&self, client: &Client) {
        while self.until_us.load(Ordering::Relaxed) != 0 {
            let wait = Stage::Quota.begin();
            sleep_until(self.created + Duration::from_micros(self.until_us.swap(0, Ordering::Relaxed))).await;
            wait.end_for(client);
        }
    }
}
