//! The byte rate of one kind of background work.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

/// A waiting caller checks the rate this often.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Unused time counts up to this limit, so that the work itself does not lower the rate.
const BURST: Duration = Duration::from_millis(20);

/// Limits the bytes per second of all its callers together. They are served in the order of their charges.
#[derive(Debug, Default)]
pub struct RateLimiter(Mutex<Bucket>);

impl RateLimiter {
    /// Waits until the rate has paid for `bytes`. The rate may change meanwhile, and 0 is unlimited.
    ///
    /// With a limit it always yields, so that a slow loop does not block its thread.
    pub async fn wait(&self, bytes: u64, bytes_per_second: impl Fn() -> u64) {
        let mut unpaid_bytes = bytes;
        let mut needed_bytes = 0.0;
        while let rate @ 1.. = bytes_per_second() {
            let rate = rate as f64;
            let delay = self.0.lock().delay(needed_bytes, rate, Instant::now());
            match delay {
                Some(delay) => sleep(delay.clamp(Duration::from_millis(1), RECHECK_INTERVAL)).await,
                None if unpaid_bytes == 0 => return yield_now().await,
                None => {
                    // A caller pays in parts, so a cancelled one leaves no debt to the others.
                    let part = unpaid_bytes.min((rate * RECHECK_INTERVAL.as_secs_f64()).ceil() as u64);
                    unpaid_bytes -= part;
                    needed_bytes = self.0.lock().charge(part, rate, Instant::now());
                }
            }
        }
    }

    /// Charges `bytes`, and waits only until the earlier charges are paid. So a long operation overlaps with its own
    /// payment. It always yields. A rate of 0 is unlimited.
    pub(crate) async fn admit(&self, bytes: u64, bytes_per_second: u64) {
        let rate = bytes_per_second as f64;
        let now = Instant::now();
        let earlier_bytes = self.0.lock().charge(bytes, rate, now) - bytes as f64;
        let delay = self.0.lock().delay(earlier_bytes, rate, now);
        match delay {
            Some(delay) => sleep(delay).await,
            None => yield_now().await,
        }
    }
}

/// A token bucket as two running totals. Rates are in bytes per second, and 0 is unlimited.
#[derive(Debug, Default)]
struct Bucket {
    charged_bytes: f64,
    allowed_bytes: f64,
    refilled_at: Option<Instant>,
}

impl Bucket {
    /// Returns the total that must be allowed before these bytes are sent.
    fn charge(&mut self, bytes: u64, rate: f64, now: Instant) -> f64 {
        self.refill(rate, now);
        self.charged_bytes += bytes as f64;
        self.charged_bytes
    }

    /// The time until this total is allowed; `None` if it is.
    fn delay(&mut self, needed_bytes: f64, rate: f64, now: Instant) -> Option<Duration> {
        self.refill(rate, now);
        let missing_bytes = needed_bytes - self.allowed_bytes;
        (missing_bytes > 0.0).then(|| Duration::from_secs_f64(missing_bytes / rate))
    }

    fn refill(&mut self, rate: f64, now: Instant) {
        let elapsed = now - self.refilled_at.replace(now).unwrap_or(now);
        let added = if rate > 0.0 { rate * elapsed.as_secs_f64() } else { f64::INFINITY };
        self.allowed_bytes = (self.allowed_bytes + added).min(self.charged_bytes + rate * BURST.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_share_the_rate_in_order() {
        let mut bucket = Bucket::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        bucket.charge(0, 1_000.0, start);
        let copies = [10_020, 10_000].map(|bytes| bucket.charge(bytes, 1_000.0, at(60)));
        let mut seconds = |rate, now| copies.map(|copy| bucket.delay(copy, rate, now).map(|delay| delay.as_secs()));
        assert_eq!(seconds(1_000.0, at(60)), [Some(10), Some(20)], "an idle minute counts as one burst");
        assert_eq!(seconds(1_000.0, at(70)), [None, Some(10)]);
        assert_eq!(seconds(2_000.0, at(70)), [None, Some(5)]);
        assert_eq!(seconds(0.0, at(70)), [None, None]);
    }

    #[tokio::test(start_paused = true)]
    async fn admitted_work_starts_at_once_and_its_duration_does_not_lower_the_rate() {
        for (bytes_per_second, starts_s) in [(1_000, [0, 10, 20]), (0, [0, 6, 12])] {
            let limiter = RateLimiter::default();
            let start = Instant::now();
            for start_s in starts_s {
                limiter.admit(10_000, bytes_per_second).await;
                assert_eq!(start.elapsed().as_secs(), start_s);
                sleep(Duration::from_secs(6)).await;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_caller_leaves_no_debt() {
        let limiter = RateLimiter::default();
        let start = Instant::now();
        tokio::time::timeout(Duration::from_secs(1), limiter.wait(1 << 20, || 1_000)).await.unwrap_err();
        limiter.wait(2_500, || 1_000).await;
        assert_eq!(start.elapsed().as_secs(), 3);
    }
}
