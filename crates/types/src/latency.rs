//! A lock-free latency histogram, with ten buckets per power of ten from 10 µs to 10 s.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The bucket limits of the first power of ten, in microseconds.
const DECADE_US: [u64; 10] = [10, 12, 15, 20, 25, 30, 40, 50, 60, 80];

/// Inclusive upper limits of the buckets, in microseconds.
const LIMITS_US: [u64; 61] = {
    let mut limits = [0; 61];
    let mut index = 0;
    while index < limits.len() {
        limits[index] = if index < DECADE_US.len() { DECADE_US[index] } else { limits[index - DECADE_US.len()] * 10 };
        index += 1;
    }
    limits
};

/// The last bucket counts the durations above the highest limit.
const BUCKETS: usize = LIMITS_US.len() + 1;

/// The bucket of a duration, and its microseconds.
fn bucket_of(took: Duration) -> (usize, u64) {
    let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    (LIMITS_US.partition_point(|limit| *limit < us), us)
}

/// Counts durations. An update is two relaxed atomic additions.
#[derive(Debug)]
pub struct LatencyHistogram {
    buckets: [AtomicU64; BUCKETS],
    sum_us: AtomicU64,
}

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self { buckets: std::array::from_fn(|_| AtomicU64::new(0)), sum_us: AtomicU64::new(0) }
    }
}

impl LatencyHistogram {
    /// Counts a duration.
    pub fn observe(&self, took: Duration) {
        let (bucket, us) = bucket_of(took);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    /// The durations counted so far.
    #[must_use]
    pub fn counts(&self) -> LatencyCounts {
        let buckets = self.buckets.each_ref().map(|bucket| bucket.load(Ordering::Relaxed));
        LatencyCounts { buckets, sum_us: self.sum_us.load(Ordering::Relaxed) }
    }
}

/// The contents of a [`LatencyHistogram`] at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LatencyCounts {
    buckets: [u64; BUCKETS],
    sum_us: u64,
}

impl Default for LatencyCounts {
    fn default() -> Self {
        Self { buckets: [0; BUCKETS], sum_us: 0 }
    }
}

impl LatencyCounts {
    /// Counts a duration.
    pub fn observe(&mut self, took: Duration) {
        let (bucket, us) = bucket_of(took);
        self.buckets[bucket] += 1;
        self.sum_us = self.sum_us.wrapping_add(us);
    }

    /// The number of durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The sum of the durations.
    #[must_use]
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }

    /// The number of durations up to `limit`. It is exact if `limit` is 1 to 6 times a power of ten.
    #[must_use]
    pub fn count_within(&self, limit: Duration) -> u64 {
        let end = LIMITS_US.partition_point(|us| Duration::from_micros(*us) <= limit);
        self.buckets[..end].iter().sum()
    }

    /// Adds the durations of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (own, other) in self.buckets.iter_mut().zip(&other.buckets) {
            *own += other;
        }
        self.sum_us = self.sum_us.wrapping_add(other.sum_us);
    }

    /// The durations that the same histogram counted after `earlier`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let buckets = std::array::from_fn(|index| self.buckets[index].saturating_sub(earlier.buckets[index]));
        Self { buckets, sum_us: self.sum_us.wrapping_sub(earlier.sum_us) }
    }

    /// The duration that `percent` of all durations do not exceed, interpolated within its bucket. It is at most 10 s.
    /// `None` without durations.
    #[must_use]
    pub fn percentile(&self, percent: u64) -> Option<Duration> {
        self.quantile(10 * percent)
    }

    /// As [`Self::percentile`], in thousandths.
    #[must_use]
    pub fn quantile(&self, per_mille: u64) -> Option<Duration> {
        let mut rank = (self.count() * per_mille).div_ceil(1_000).max(1);
        let mut lower = 0;
        for (index, &count) in self.buckets.iter().enumerate() {
            let upper = LIMITS_US.get(index).copied().unwrap_or(lower);
            if rank <= count {
                // Each duration stands for the middle of its share of the bucket.
                return Some(Duration::from_micros(lower + (upper - lower) * (2 * rank - 1) / (2 * count)));
            }
            (rank, lower) = (rank - count, upper);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_cover_only_the_interval() {
        let histogram = LatencyHistogram::default();
        histogram.observe(Duration::from_secs(60));
        let earlier = histogram.counts();
        assert_eq!(earlier.percentile(50), Some(Duration::from_secs(10)));
        assert_eq!(earlier.since(&earlier).percentile(50), None);
        for us in 1..=10_000 {
            histogram.observe(Duration::from_micros(us));
        }
        let interval = histogram.counts().since(&earlier);
        assert_eq!(interval.percentile(50), Some(Duration::from_micros(4_999)));
        assert_eq!(interval.percentile(99), Some(Duration::from_micros(9_899)));
    }
}
