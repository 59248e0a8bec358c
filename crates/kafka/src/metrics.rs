//! Metrics of the Kafka front end. See `docs/reference/metrics.md`.

use std::sync::Arc;
use std::time::Duration;

use duolog_broker::prometheus::{Gauge, Histogram, Indexed, encode};
use duolog_frontend::metrics::ConnectionMetrics;
use kafka_protocol::ResponseError;
use kafka_protocol::error::ParseResponseErrorCode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use crate::protocol::api::{API_COUNT, api_name};

/// One more than Kafka's largest known error code; larger ones are counted as unknown.
const ERROR_CODES: usize = 160;

/// The counters; shared by all connections.
#[derive(Debug, Default)]
pub struct KafkaMetrics {
    requests: Indexed<Counter, API_COUNT>,
    latency: Indexed<Histogram, API_COUNT>,
    /// Index is the code plus one.
    errors: Indexed<Counter, ERROR_CODES>,
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) connections: Arc<ConnectionMetrics>,
    pub(crate) logins: Counter,
    pub(crate) logins_failed: Counter,
    pub(crate) sessions_ended: Counter,
    pub(crate) fetch_sessions: Gauge,
    pub(crate) fetch_session_partitions: Gauge,
    pub(crate) fetch_sessions_evicted: Counter,
}

impl KafkaMetrics {
    pub(crate) fn count_request(&self, api_index: usize) {
        self.requests.at(api_index).inc();
    }

    /// Records the time from the end of the request frame until the response is ready.
    pub(crate) fn observe_latency(&self, api_index: usize, latency: Duration) {
        self.latency.at(api_index).observe(latency);
    }

    pub(crate) fn count_error(&self, code: i16) {
        let index = usize::try_from(i32::from(code) + 1).ok().filter(|index| *index < ERROR_CODES);
        self.errors.at(index.unwrap_or(0)).inc();
    }

    /// Number of open connections.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.connections.open.get()
    }

    /// Registers all metrics. APIs and codes that never occurred have no series.
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("duolog_kafka");
        registry.register("requests", "Dispatched requests, by API", self.requests.labelled("api", api_name));
        registry.register(
            "request_seconds",
            "Request latency, including waits",
            self.latency.labelled("api", api_name),
        );
        registry.register("errors", "Returned errors, by Kafka error code", self.errors.labelled("code", code_name));
        registry.register("received_bytes", "Bytes of request frames", self.received_bytes.clone());
        registry.register("sent_bytes", "Bytes of responses", self.sent_bytes.clone());
        self.connections.register(registry);
        registry.register("logins", "Successful SASL logins, including re-authentications", self.logins.clone());
        registry.register("logins_failed", "Failed SASL logins", self.logins_failed.clone());
        registry.register("sessions_ended", "Connections closed by expiry or revocation", self.sessions_ended.clone());
        registry.register("fetch_sessions", "Open fetch sessions", self.fetch_sessions.clone());
        registry.register(
            "fetch_session_partitions",
            "Partitions of all sessions",
            self.fetch_session_partitions.clone(),
        );
        registry.register("fetch_sessions_evicted", "Evicted fetch sessions", self.fetch_sessions_evicted.clone());
    }

    /// The metrics of [`Self::register`] as text.
    #[must_use]
    pub fn render(&self) -> String {
        let mut registry = Registry::default();
        self.register(&mut registry);
        encode(&registry)
    }
}

fn code_name(index: usize) -> String {
    let code = i16::try_from(index).unwrap_or(0) - 1;
    match code.err() {
        None => "None".to_owned(),
        Some(ResponseError::Unknown(code)) => code.to_string(),
        Some(error) => format!("{error:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_rendered() {
        let metrics = KafkaMetrics::default();
        metrics.count_request(0);
        metrics.observe_latency(0, Duration::from_millis(3));
        metrics.count_error(ResponseError::NotLeaderOrFollower.code());
        metrics.count_error(30_000);
        metrics.sent_bytes.inc_by(7);
        let text = metrics.render();
        for line in [
            "duolog_kafka_requests_total{api=\"Produce\"} 1",
            "duolog_kafka_request_seconds_bucket{api=\"Produce\",le=\"0.005\"} 1",
            "duolog_kafka_errors_total{code=\"NotLeaderOrFollower\"} 1",
            "duolog_kafka_errors_total{code=\"UnknownServerError\"} 1",
            "duolog_kafka_sent_bytes_total 7",
            "# TYPE duolog_kafka_connections gauge",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
        }
    }
}
