//! Lock-free metric types for the request path. The library's `Family` and `Histogram` lock on every update.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::{MetricType, TypedMetric, gauge};
use prometheus_client::registry::Registry;

/// Upper bounds of the buckets, in milliseconds; longer durations count only in `+Inf`.
const LIMITS_MS: [u64; 13] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000];

/// The content type of the text that [`encode`] returns.
pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

/// An unsigned gauge.
pub type Gauge = gauge::Gauge<u64, AtomicU64>;

/// Encodes a registry in the Prometheus text format.
#[must_use]
pub fn encode(registry: &Registry) -> String {
    let mut page = String::new();
    prometheus_text::encode(&mut page, registry).expect("String writes cannot fail");
    page
}

/// `N` preallocated series of a metric with one label.
#[derive(Debug)]
pub struct Indexed<M, const N: usize>(Arc<[M]>);

impl<M: Default, const N: usize> Default for Indexed<M, N> {
    fn default() -> Self {
        Self((0..N).map(|_| M::default()).collect())
    }
}

impl<M, const N: usize> Indexed<M, N> {
    /// The series at an index below `N`.
    #[must_use]
    pub fn at(&self, index: usize) -> &M {
        &self.0[index]
    }
}

impl<const N: usize> Indexed<Counter, N> {
    /// The metric to register. `value` maps an index to the value of the label `key`.
    #[must_use]
    pub fn labelled(&self, key: &'static str, value: fn(usize) -> String) -> Labelled<Counter> {
        Labelled { series: self.0.clone(), key, value, is_used: |counter: &Counter| counter.get() > 0 }
    }
}

impl<const N: usize> Indexed<Histogram, N> {
    /// The metric to register. `value` maps an index to the value of the label `key`.
    #[must_use]
    pub fn labelled(&self, key: &'static str, value: fn(usize) -> String) -> Labelled<Histogram> {
        Labelled {
            series: self.0.clone(),
            key,
            value,
            is_used: |histogram: &Histogram| histogram.counts() != [0; LIMITS_MS.len() + 1],
        }
    }
}

/// The series of an [`Indexed`] with their label. Series that were never updated are omitted.
#[derive(Debug)]
pub struct Labelled<M> {
    series: Arc<[M]>,
    key: &'static str,
    value: fn(usize) -> String,
    is_used: fn(&M) -> bool,
}

impl<M: EncodeMetric + TypedMetric> EncodeMetric for Labelled<M> {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        for (index, series) in self.series.iter().enumerate().filter(|&(_, series)| (self.is_used)(series)) {
            let labels = [(self.key, (self.value)(index))];
            series.encode(encoder.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

/// A latency histogram.
#[derive(Debug, Default)]
pub struct Histogram {
    /// Not cumulative; the last is the overflow bucket.
    buckets: [AtomicU64; LIMITS_MS.len() + 1],
    sum_us: AtomicU64,
}

impl Histogram {
    /// Counts a duration.
    pub fn observe(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = LIMITS_MS.partition_point(|limit_ms| limit_ms * 1_000 < us);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    fn counts(&self) -> [u64; LIMITS_MS.len() + 1] {
        self.buckets.each_ref().map(|bucket| bucket.load(Ordering::Relaxed))
    }
}

impl TypedMetric for Histogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Histogram {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let counts = self.counts();
        let limits = LIMITS_MS.into_iter().map(|limit_ms| Duration::from_millis(limit_ms).as_secs_f64());
        let buckets: Vec<(f64, u64)> = limits.chain([f64::INFINITY]).zip(counts).collect();
        let sum = Duration::from_micros(self.sum_us.load(Ordering::Relaxed)).as_secs_f64();
        encoder.encode_histogram::<NoLabelSet>(sum, counts.iter().sum(), &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_with_inclusive_bounds() {
        let histograms = Indexed::<Histogram, 1>::default();
        let mut registry = Registry::default();
        registry.register("took_seconds", "Latency", histograms.labelled("api", |_| "A".to_owned()));
        assert!(encode(&registry).lines().all(|line| line.starts_with('#')));
        for us in [1, 1_000, 1_001, 20_000_000] {
            histograms.at(0).observe(Duration::from_micros(us));
        }
        let text = encode(&registry);
        for line in [
            "took_seconds_bucket{api=\"A\",le=\"0.001\"} 2",
            "took_seconds_bucket{api=\"A\",le=\"0.002\"} 3",
            "took_seconds_bucket{api=\"A\",le=\"10\"} 3",
            "took_seconds_bucket{api=\"A\",le=\"+Inf\"} 4",
            "took_seconds_sum{api=\"A\"} 20.002002",
            "took_seconds_count{api=\"A\"} 4",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in\n{text}");
        }
    }
}
