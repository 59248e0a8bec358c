//! Prometheus metrics of the Kafka front end.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use duolog_broker::{Histogram, metric_head};
use kafka_protocol::ResponseError;
use kafka_protocol::error::ParseResponseErrorCode;

use crate::protocol::api::{API_COUNT, api_name};

/// Dispatched requests, by API.
pub const REQUESTS_TOTAL: &str = "duolog_kafka_requests_total";
/// Request latency by API, including time spent waiting for records.
pub const REQUEST_SECONDS: &str = "duolog_kafka_request_seconds";
/// Returned errors, by Kafka error code.
pub const ERRORS_TOTAL: &str = "duolog_kafka_errors_total";
/// Bytes of request frames.
pub const RECEIVED_BYTES_TOTAL: &str = "duolog_kafka_received_bytes_total";
/// Bytes of responses.
pub const SENT_BYTES_TOTAL: &str = "duolog_kafka_sent_bytes_total";
/// Open connections.
pub const CONNECTIONS: &str = "duolog_kafka_connections";
/// Accepted connections.
pub const CONNECTIONS_ACCEPTED_TOTAL: &str = "duolog_kafka_connections_accepted_total";
/// Connections rejected at the connection limit.
pub const CONNECTIONS_REFUSED_TOTAL: &str = "duolog_kafka_connections_refused_total";
/// Connections closed because of a client error or timeout.
pub const CONNECTIONS_BROKEN_TOTAL: &str = "duolog_kafka_connections_broken_total";

/// Open fetch sessions.
pub const FETCH_SESSIONS: &str = "duolog_kafka_fetch_sessions";
/// Partitions of all fetch sessions.
pub const FETCH_SESSION_PARTITIONS: &str = "duolog_kafka_fetch_session_partitions";
/// Evicted fetch sessions.
pub const FETCH_SESSIONS_EVICTED_TOTAL: &str = "duolog_kafka_fetch_sessions_evicted_total";

/// One more than Kafka's largest known error code; larger ones are counted as unknown.
const ERROR_CODES: usize = 160;

/// The counters; shared by all connections.
#[derive(Debug)]
pub struct KafkaMetrics {
    requests: [AtomicU64; API_COUNT],
    took: [Histogram; API_COUNT],
    /// Index is the code plus one.
    errors: [AtomicU64; ERROR_CODES],
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    connections: AtomicU64,
    connections_accepted: AtomicU64,
    connections_refused: AtomicU64,
    connections_broken: AtomicU64,
    fetch_sessions: AtomicU64,
    fetch_session_partitions: AtomicU64,
    fetch_sessions_evicted: AtomicU64,
}

impl Default for KafkaMetrics {
    fn default() -> Self {
        Self {
            requests: [const { AtomicU64::new(0) }; API_COUNT],
            took: [const { Histogram::new() }; API_COUNT],
            errors: [const { AtomicU64::new(0) }; ERROR_CODES],
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            connections: AtomicU64::new(0),
            connections_accepted: AtomicU64::new(0),
            connections_refused: AtomicU64::new(0),
            connections_broken: AtomicU64::new(0),
            fetch_sessions: AtomicU64::new(0),
            fetch_session_partitions: AtomicU64::new(0),
            fetch_sessions_evicted: AtomicU64::new(0),
        }
    }
}

impl KafkaMetrics {
    pub(crate) fn count_request(&self, api_index: usize) {
        add(&self.requests[api_index], 1);
    }

    /// Records the time from the end of the request frame until the response is ready.
    pub(crate) fn count_took(&self, api_index: usize, took: Duration) {
        self.took[api_index].count(took);
    }

    pub(crate) fn count_error(&self, code: i16) {
        let index = usize::try_from(i32::from(code) + 1).unwrap_or(0);
        add(self.errors.get(index).unwrap_or(&self.errors[0]), 1);
    }

    pub(crate) fn count_received(&self, bytes: usize) {
        add(&self.received_bytes, bytes as u64);
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        add(&self.sent_bytes, bytes as u64);
    }

    pub(crate) fn connection_opened(&self) {
        add(&self.connections, 1);
        add(&self.connections_accepted, 1);
    }

    pub(crate) fn connection_closed(&self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn connection_rejected(&self) {
        add(&self.connections_refused, 1);
    }

    pub(crate) fn connection_broken(&self) {
        add(&self.connections_broken, 1);
    }

    pub(crate) fn show_fetch_sessions(&self, sessions: usize, partitions: usize) {
        self.fetch_sessions.store(sessions as u64, Ordering::Relaxed);
        self.fetch_session_partitions.store(partitions as u64, Ordering::Relaxed);
    }

    pub(crate) fn fetch_session_evicted(&self) {
        add(&self.fetch_sessions_evicted, 1);
    }

    /// Number of open connections.
    #[must_use]
    pub fn connections(&self) -> u64 {
        get(&self.connections)
    }

    /// All counters as Prometheus text. APIs and codes that never occurred are left out.
    #[must_use]
    pub fn render(&self) -> String {
        let mut text = String::new();
        metric_head(&mut text, REQUESTS_TOTAL, "counter", "Dispatched requests, by API.");
        for (index, requests) in self.requests.iter().enumerate().filter(|(_, n)| get(n) > 0) {
            writeln!(text, "{REQUESTS_TOTAL}{{api=\"{}\"}} {}", api_name(index), get(requests))
                .expect("String writes cannot fail");
        }
        metric_head(
            &mut text,
            REQUEST_SECONDS,
            "histogram",
            "Request latency by API, including time spent waiting for records.",
        );
        for (index, took) in self.took.iter().enumerate() {
            took.render(&mut text, REQUEST_SECONDS, &format!("api=\"{}\"", api_name(index)));
        }
        metric_head(&mut text, ERRORS_TOTAL, "counter", "Returned errors, by Kafka error code.");
        for (index, errors) in self.errors.iter().enumerate().filter(|(_, n)| get(n) > 0) {
            writeln!(text, "{ERRORS_TOTAL}{{code=\"{}\"}} {}", code_name(index), get(errors))
                .expect("String writes cannot fail");
        }
        for (name, kind, help, value) in [
            (RECEIVED_BYTES_TOTAL, "counter", "Bytes of request frames.", &self.received_bytes),
            (SENT_BYTES_TOTAL, "counter", "Bytes of responses.", &self.sent_bytes),
            (CONNECTIONS, "gauge", "Open connections.", &self.connections),
            (CONNECTIONS_ACCEPTED_TOTAL, "counter", "Accepted connections.", &self.connections_accepted),
            (
                CONNECTIONS_REFUSED_TOTAL,
                "counter",
                "Connections rejected at the connection limit.",
                &self.connections_refused,
            ),
            (
                CONNECTIONS_BROKEN_TOTAL,
                "counter",
                "Connections closed because of a client error or timeout.",
                &self.connections_broken,
            ),
            (FETCH_SESSIONS, "gauge", "Open fetch sessions.", &self.fetch_sessions),
            (FETCH_SESSION_PARTITIONS, "gauge", "Partitions of all fetch sessions.", &self.fetch_session_partitions),
            (FETCH_SESSIONS_EVICTED_TOTAL, "counter", "Evicted fetch sessions.", &self.fetch_sessions_evicted),
        ] {
            metric_head(&mut text, name, kind, help);
            writeln!(text, "{name} {}", get(value)).expect("String writes cannot fail");
        }
        text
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

fn add(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Ordering::Relaxed);
}

fn get(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_counted_is_rendered() {
        let metrics = KafkaMetrics::default();
        metrics.count_request(0);
        metrics.count_took(0, Duration::from_millis(3));
        metrics.count_error(ResponseError::NotLeaderOrFollower.code());
        metrics.count_error(30_000);
        metrics.count_sent(7);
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
