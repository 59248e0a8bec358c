//! Metrics of the RocketMQ front ends. See `docs/reference/metrics.md`.

use std::sync::Arc;
use std::time::Duration;

use duolog_broker::prometheus::{Gauge, Histogram, Indexed, encode};
use duolog_frontend::metrics::ConnectionMetrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use crate::proto::Code;

macro_rules! calls {
    ($($name:ident),* $(,)?) => {
        /// The protocol's RPCs.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub(crate) enum Call { $($name),* }

        impl Call {
            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name)),* }
            }
        }

        const CALLS: &[Call] = &[$(Call::$name),*];
    };
}

calls! {
    QueryRoute, Heartbeat, SendMessage, QueryAssignment, ReceiveMessage, AckMessage, ForwardMessageToDeadLetterQueue,
    PullMessage, UpdateOffset, GetOffset, QueryOffset, EndTransaction, Telemetry, NotifyClientTermination,
    ChangeInvisibleDuration, RecallMessage, SyncLiteSubscription,
}

/// Codes that this front end returns. Others are counted under the first.
const CODES: [Code; 35] = [
    Code::Unspecified,
    Code::Ok,
    Code::MultipleResults,
    Code::BadRequest,
    Code::IllegalTopic,
    Code::IllegalConsumerGroup,
    Code::IllegalMessageTag,
    Code::IllegalMessageKey,
    Code::IllegalMessageGroup,
    Code::IllegalMessagePropertyKey,
    Code::InvalidTransactionId,
    Code::IllegalMessageId,
    Code::IllegalFilterExpression,
    Code::IllegalInvisibleTime,
    Code::IllegalDeliveryTime,
    Code::InvalidReceiptHandle,
    Code::MessagePropertyConflictWithType,
    Code::MessageCorrupted,
    Code::ClientIdRequired,
    Code::IllegalOffset,
    Code::IllegalLiteTopic,
    Code::Unauthorized,
    Code::Forbidden,
    Code::NotFound,
    Code::MessageNotFound,
    Code::TopicNotFound,
    Code::MessageBodyTooLarge,
    Code::MessageBodyEmpty,
    Code::TooManyRequests,
    Code::LiteSubscriptionQuotaExceeded,
    Code::MessagePropertiesTooLarge,
    Code::InternalServerError,
    Code::HaNotAvailable,
    Code::ProxyTimeout,
    Code::MasterPersistenceTimeout,
];

/// The counters; shared by all connections.
#[derive(Debug, Default)]
pub struct RocketmqMetrics {
    requests: Indexed<Counter, { CALLS.len() }>,
    latency: Indexed<Histogram, { CALLS.len() }>,
    responses: Indexed<Counter, { CODES.len() }>,
    pub(crate) sent_messages: Counter,
    pub(crate) delivered_messages: Counter,
    pub(crate) forwarded: Counter,
    pub(crate) checks: Counter,
    pub(crate) clients: Gauge,
    pub(crate) connections: Arc<ConnectionMetrics>,
    pub(crate) requests_stalled: Counter,
    pub(crate) requests_crowded_out: Counter,
}

impl RocketmqMetrics {
    pub(crate) fn count_request(&self, call: Call) {
        self.requests.at(call as usize).inc();
    }

    /// Records the time from the request's arrival until the response is ready.
    pub(crate) fn observe_latency(&self, call: Call, latency: Duration) {
        self.latency.at(call as usize).observe(latency);
    }

    pub(crate) fn count_response(&self, code: Code) {
        self.responses.at(CODES.iter().position(|known| *known == code).unwrap_or(0)).inc();
    }

    /// Number of open connections.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.connections.open.get()
    }

    /// Number of requests forwarded to the leader.
    #[must_use]
    pub fn forwarded(&self) -> u64 {
        self.forwarded.get()
    }

    /// Registers all metrics. RPCs and codes that never occurred have no series.
    pub fn register(&self, registry: &mut Registry) {
        let call: fn(usize) -> String = |index| format!("{:?}", CALLS[index]);
        let code: fn(usize) -> String = |index| CODES[index].as_str_name().to_owned();
        let registry = registry.sub_registry_with_prefix("duolog_rocketmq");
        registry.register("requests", "Received requests, by RPC", self.requests.labelled("call", call));
        registry.register("request_seconds", "Request latency, including waits", self.latency.labelled("call", call));
        registry.register("answers", "Responses, by status code", self.responses.labelled("code", code));
        registry.register("sent_messages", "Messages stored by this node", self.sent_messages.clone());
        registry.register("delivered_messages", "Messages delivered by this node", self.delivered_messages.clone());
        registry.register("forwarded_requests", "Requests forwarded to the leader", self.forwarded.clone());
        registry.register("transaction_checks", "Transaction checks sent to producers", self.checks.clone());
        registry.register("clients", "Registered clients", self.clients.clone());
        self.connections.register(registry);
        registry.register("requests_stalled", "Requests aborted because they stalled", self.requests_stalled.clone());
        registry.register("requests_crowded_out", "Requests rejected for memory", self.requests_crowded_out.clone());
    }

    /// The metrics of [`Self::register`] as text.
    #[must_use]
    pub fn render(&self) -> String {
        let mut registry = Registry::default();
        self.register(&mut registry);
        encode(&registry)
    }
}

/// The most request codes that [`RemotingMetrics`] tells apart.
pub(crate) const REQUEST_SERIES_MAX: usize = 96;
/// Response codes from this one on share a series.
const OTHER_RESPONSE_CODE: usize = 255;

/// The counters of the remoting front end; shared by all connections.
#[derive(Debug)]
pub struct RemotingMetrics {
    /// The label of an index of `requests` and `latency`.
    request_label: fn(usize) -> String,
    requests: Indexed<Counter, REQUEST_SERIES_MAX>,
    latency: Indexed<Histogram, REQUEST_SERIES_MAX>,
    responses: Indexed<Counter, { OTHER_RESPONSE_CODE + 1 }>,
    pub(crate) unreadable_requests: Counter,
    pub(crate) sent_messages: Counter,
    pub(crate) delivered_messages: Counter,
    pub(crate) forwarded: Counter,
    pub(crate) checks: Counter,
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) connections: Arc<ConnectionMetrics>,
}

impl RemotingMetrics {
    pub(crate) fn new(request_label: fn(usize) -> String) -> Self {
        Self {
            request_label,
            requests: Indexed::default(),
            latency: Indexed::default(),
            responses: Indexed::default(),
            unreadable_requests: Counter::default(),
            sent_messages: Counter::default(),
            delivered_messages: Counter::default(),
            forwarded: Counter::default(),
            checks: Counter::default(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
            connections: Arc::default(),
        }
    }

    pub(crate) fn count_request(&self, index: usize) {
        self.requests.at(index).inc();
    }

    /// Records the time from the request's arrival until the response is ready.
    pub(crate) fn observe_latency(&self, index: usize, latency: Duration) {
        self.latency.at(index).observe(latency);
    }

    pub(crate) fn count_response(&self, code: i32) {
        self.responses.at(usize::try_from(code).unwrap_or(OTHER_RESPONSE_CODE).min(OTHER_RESPONSE_CODE)).inc();
    }

    /// Registers all metrics. Requests and codes that never occurred have no series.
    pub fn register(&self, registry: &mut Registry) {
        let request = self.request_label;
        let code: fn(usize) -> String =
            |code| if code == OTHER_RESPONSE_CODE { "other".to_owned() } else { code.to_string() };
        let registry = registry.sub_registry_with_prefix("duolog_remoting");
        registry.register("requests", "Requests of clients, by type", self.requests.labelled("request", request));
        registry.register(
            "request_seconds",
            "Request latency, including waits",
            self.latency.labelled("request", request),
        );
        registry.register("responses", "Results of requests, by code", self.responses.labelled("code", code));
        self.connections.register(registry);
        for (name, help, counter) in [
            ("unreadable_requests", "Malformed or unsupported requests", &self.unreadable_requests),
            ("sent_messages", "Messages stored by this node", &self.sent_messages),
            ("delivered_messages", "Messages delivered by this node", &self.delivered_messages),
            ("forwarded_requests", "Requests forwarded to the leader", &self.forwarded),
            ("transaction_checks", "Transaction checks sent to producers", &self.checks),
            ("received_bytes", "Bytes of frames read from clients", &self.received_bytes),
            ("sent_bytes", "Bytes of frames written to clients", &self.sent_bytes),
        ] {
            registry.register(name, help, counter.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_rendered() {
        let metrics = RocketmqMetrics::default();
        metrics.count_request(Call::SyncLiteSubscription);
        metrics.observe_latency(Call::AckMessage, Duration::from_millis(3));
        metrics.count_response(Code::MasterPersistenceTimeout);
        metrics.count_response(Code::PaymentRequired);
        metrics.sent_messages.inc_by(7);
        let text = metrics.render();
        for line in [
            "duolog_rocketmq_requests_total{call=\"SyncLiteSubscription\"} 1",
            "duolog_rocketmq_request_seconds_bucket{call=\"AckMessage\",le=\"0.005\"} 1",
            "duolog_rocketmq_answers_total{code=\"MASTER_PERSISTENCE_TIMEOUT\"} 1",
            "duolog_rocketmq_answers_total{code=\"CODE_UNSPECIFIED\"} 1",
            "duolog_rocketmq_sent_messages_total 7",
            "# TYPE duolog_rocketmq_connections gauge",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
        }
    }
}
