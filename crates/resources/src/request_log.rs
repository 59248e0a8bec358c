//! The rate-limited log of slow and rejected requests. See `docs/operations/logs.md`.

use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_types::{BrokerGroupId, Protocol, Session};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

/// The `tracing` target of rejected requests. Their reasons may quote a request.
pub const REJECTION_TARGET: &str = "duolog::rejected";

const WINDOW: Duration = Duration::from_secs(10);
const LINES_PER_WINDOW: usize = 10;
/// A longer reason is truncated.
const REASON_BYTES_MAX: usize = 500;

/// Where a request waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// For a memory pool.
    Memory,
    /// For its client's quota.
    Quota,
    /// For a place in the leader's log.
    Queue,
    /// For the leader's disk.
    Flush,
    /// For other replicas.
    Follower,
    /// For the leader on another node.
    Leader,
    /// Anywhere else.
    Other,
}

impl Stage {
    /// All stages, in the order of their discriminants.
    pub const ALL: [Self; 7] =
        [Self::Memory, Self::Quota, Self::Queue, Self::Flush, Self::Follower, Self::Leader, Self::Other];

    /// The name in the log and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Quota => "quota",
            Self::Queue => "queue",
            Self::Flush => "flush",
            Self::Follower => "follower",
            Self::Leader => "leader",
            Self::Other => "other",
        }
    }
}

/// A value for each [`Stage`], by its discriminant.
pub(crate) type PerStage<T> = [T; Stage::ALL.len()];

/// The request log of a node.
#[derive(Default)]
pub(crate) struct RequestLog {
    threshold: Duration,
    /// By the longest stage. The rate limit does not apply.
    pub(crate) slow_requests: PerStage<Counter>,
    slow_lines: Mutex<RateLimit>,
    rejection_lines: Mutex<RateLimit>,
}

impl RequestLog {
    pub(crate) fn new(threshold: Duration) -> Self {
        Self { threshold, ..Self::default() }
    }
}

/// The request log, with the identity of one connection.
pub(crate) struct ClientLog {
    pub(crate) node: Arc<RequestLog>,
    pub(crate) session: Session,
    pub(crate) protocol: Protocol,
}

pub(crate) struct SlowRequest {
    pub(crate) name: &'static str,
    pub(crate) total: Duration,
    pub(crate) waits_ms: PerStage<u32>,
    pub(crate) broker_group: Option<BrokerGroupId>,
    pub(crate) is_abandoned: bool,
}

impl ClientLog {
    pub(crate) fn is_slow(&self, time: Duration) -> bool {
        time >= self.node.threshold && !self.node.threshold.is_zero()
    }

    #[cold]
    pub(crate) fn slow(&self, client_id: &str, request: &SlowRequest) {
        let wait_ms = |stage: Stage| Some(request.waits_ms[stage as usize]).filter(|ms| *ms > 0);
        let longest = Stage::ALL.into_iter().max_by_key(|stage| wait_ms(*stage)).unwrap_or(Stage::Other);
        self.node.slow_requests[longest as usize].inc();
        let key = self.key(client_id, request.name, longest.name());
        let Some(suppressed) = self.node.slow_lines.lock().admit(key, Instant::now()) else { return };
        tracing::warn!(
            target: "duolog::slow",
            protocol = self.protocol_name(),
            request = request.name,
            client_id,
            user = self.session.principal.name(),
            host = &*self.session.host,
            broker_group = request.broker_group.map(|group| group.0),
            total_ms = millis(request.total),
            stage = longest.name(),
            memory_ms = wait_ms(Stage::Memory),
            quota_ms = wait_ms(Stage::Quota),
            queue_ms = wait_ms(Stage::Queue),
            flush_ms = wait_ms(Stage::Flush),
            follower_ms = wait_ms(Stage::Follower),
            abandoned = request.is_abandoned.then_some(true),
            suppressed,
            "slow request"
        );
    }

    #[cold]
    pub(crate) fn rejected(&self, client_id: &str, request: &str, code: &str, reason: &str) {
        let key = self.key(client_id, request, code);
        let Some(suppressed) = self.node.rejection_lines.lock().admit(key, Instant::now()) else { return };
        tracing::warn!(
            target: REJECTION_TARGET,
            protocol = self.protocol_name(),
            request,
            client_id,
            user = self.session.principal.name(),
            host = &*self.session.host,
            code,
            reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)],
            suppressed,
            "request rejected"
        );
    }

    fn key(&self, client_id: &str, request: &str, cause: &str) -> String {
        format!("{} {} {client_id} {request} {cause}", self.session.host, self.session.principal.name())
    }

    fn protocol_name(&self) -> &'static str {
        match self.protocol {
            Protocol::Kafka => "Kafka",
            Protocol::Rocketmq => "RocketMQ",
            Protocol::Remoting => "RocketMQ remoting",
            Protocol::Http => "HTTP",
        }
    }
}

pub(crate) fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

/// Admits a key once per window, so that one busy client does not hide the others.
#[derive(Default)]
struct RateLimit {
    logged: Vec<(String, Instant)>,
    suppressed: u64,
}

impl RateLimit {
    /// Returns the number of lines suppressed since the last one, or `None` if this one is suppressed too.
    fn admit(&mut self, key: String, now: Instant) -> Option<u64> {
        self.logged.retain(|(_, at)| now < *at + WINDOW);
        if self.logged.len() >= LINES_PER_WINDOW || self.logged.iter().any(|(logged, _)| *logged == key) {
            self.suppressed += 1;
            return None;
        }
        self.logged.push((key, now));
        Some(mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_limited_per_key_and_in_total() {
        let mut limit = RateLimit::default();
        let now = Instant::now();
        assert_eq!(["a", "a", "b"].map(|key| limit.admit(key.to_owned(), now)), [Some(0), None, Some(1)]);
        assert_eq!((0..100_u32).filter_map(|key| limit.admit(key.to_string(), now)).count(), 8);
        assert_eq!(limit.admit("a".to_owned(), now + WINDOW), Some(92));
    }
}
