//! Lock-free metric types for the request path. The library's `Family` and `Histogram` lock on every update.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use duolog_types::{LatencyCounts, LatencyHistogram};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::{MetricType, TypedMetric, gauge};
use prometheus_client::registry::Registry;

/// Upper bounds of the buckets, in microseconds; longer durations count only in `+Inf`.
const LIMITS_US: [u64; 16] = [
    100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000, 2_000_000,
    5_000_000, 10_000_000,
];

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
            is_used: |histogram: &Histogram| histogram.0.counts().count() > 0,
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
pub struct Histogram(LatencyHistogram);

impl Histogram {
    /// Counts a duration.
    pub fn observe(&self, took: Duration) {
        self.0.observe(took);
    }
}

/// Encodes one series of a histogram.
pub(crate) fn encode_latency(encoder: &mut MetricEncoder, counts: &LatencyCounts) -> fmt::Result {
    let limits = LIMITS_US.into_iter().map(Duration::from_micros);
    let cumulative = limits.map(|limit| (limit.as_secs_f64(), counts.count_within(limit)));
    // The encoder takes the count of each bucket alone.
    let mut below = 0;
    let buckets: Vec<(f64, u64)> = cumulative
        .chain([(f64::INFINITY, counts.count())])
        .map(|(limit, within)| (limit, within - std::mem::replace(&mut below, within)))
        .collect();
    encoder.encode_histogram::<NoLabelSet>(counts.sum().as_secs_f64(), counts.count(), &buckets, None)
}

impl TypedMetric for Histogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Histogram {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        encode_latency(&mut encoder, &self.0.counts())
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
