//! The metrics of the pools and of the request log. See `docs/reference/metrics.md`.

use std::fmt;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::limits::PoolKind;
use crate::pool::PoolUsage;
use crate::registry::Resources;
use crate::request_log::Stage;

/// A figure of each pool, read at the scrape.
struct ByPool(Resources, MetricType, fn(PoolUsage) -> u64);

impl fmt::Debug for ByPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ByPool")
    }
}

impl EncodeMetric for ByPool {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let Self(resources, metric_type, figure) = self;
        PoolKind::ALL.into_iter().try_for_each(|pool| {
            let labels = [("pool", pool.name())];
            let value = figure(resources.usage(pool));
            let mut series = encoder.encode_family(&labels)?;
            match metric_type {
                MetricType::Counter => series.encode_counter::<NoLabelSet, _, u64>(&value, None),
                _ => series.encode_gauge(&value),
            }
        })
    }

    fn metric_type(&self) -> MetricType {
        self.1
    }
}

struct SlowRequests(Resources);

impl fmt::Debug for SlowRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SlowRequests")
    }
}

impl EncodeMetric for SlowRequests {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        Stage::ALL.into_iter().try_for_each(|stage| {
            let labels = [("stage", stage.name())];
            let mut series = encoder.encode_family(&labels)?;
            series.encode_counter::<NoLabelSet, _, u64>(&self.0.slow_requests(stage), None)
        })
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Counter
    }
}

impl Resources {
    /// Adds the metrics to a registry with the prefix `duolog`.
    pub fn register_metrics(&self, registry: &mut Registry) {
        let gauge = |figure| ByPool(self.clone(), MetricType::Gauge, figure);
        registry.register("memory_pool_limit_bytes", "Size of a pool", gauge(|pool| pool.limit_bytes as u64));
        registry.register("memory_pool_reserved_bytes", "Reserved memory", gauge(|pool| pool.reserved_bytes as u64));
        registry.register("memory_pool_waiting", "Requests that wait for memory", gauge(|pool| pool.waiting as u64));
        let shortages = ByPool(self.clone(), MetricType::Counter, |pool| pool.shortages);
        registry.register("memory_pool_shortages", "Requests that waited for memory or were rejected", shortages);
        registry.register("slow_requests", "Slow requests, by their longest wait", SlowRequests(self.clone()));
        let help = "Connections rejected at a limit of their address or user";
        registry.register("connections_over_limit", help, self.rejected_connections.clone());
    }
}
