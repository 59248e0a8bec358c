//! The metrics that every protocol has. See `docs/reference/metrics.md`.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge;
use prometheus_client::registry::Registry;

/// An unsigned gauge. Clones share the value.
pub type Gauge = gauge::Gauge<u64, AtomicU64>;

/// The connections of one protocol.
#[derive(Debug, Default)]
pub struct ConnectionMetrics {
    /// Open connections.
    pub open: Gauge,
    pub(crate) accepted: Counter,
    pub(crate) rejected: Counter,
    /// Connections that the protocol has closed because of a client's error.
    pub broken: Counter,
}

impl ConnectionMetrics {
    /// Registers the metrics in the registry of a protocol.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("connections", "Open connections", self.open.clone());
        registry.register("connections_accepted", "Accepted connections", self.accepted.clone());
        registry.register("connections_refused", "Connections rejected or evicted at the limit", self.rejected.clone());
        registry.register("connections_broken", "Connections closed by a client error", self.broken.clone());
    }
}
