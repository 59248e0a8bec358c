//! The pools and their sizes.

use std::time::Duration;

/// A memory pool of a node. All protocols share it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolKind {
    /// Requests, from their first bytes until their records are in the log.
    Requests,
    /// Requests that arrive slowly, so that they do not hold the memory of the others.
    SlowRequests,
    /// RocketMQ's pulls, pops and receives, while they wait.
    LongPolls,
    /// Responses, from the read of their records until they are written. Also those that links fetch.
    Responses,
    /// The state of the codecs that validate or recompress produced batches.
    Codecs,
}

impl PoolKind {
    /// All pools, in the order of their discriminants.
    pub const ALL: [Self; 5] = [Self::Requests, Self::SlowRequests, Self::LongPolls, Self::Responses, Self::Codecs];

    /// The name in metrics and in the admin API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::SlowRequests => "slow_requests",
            Self::LongPolls => "long_polls",
            Self::Responses => "responses",
            Self::Codecs => "codecs",
        }
    }
}

/// A value for each [`PoolKind`], by its discriminant.
pub(crate) type PerPool<T> = [T; PoolKind::ALL.len()];

/// The limits of a node. The default suits tests; a server derives the sizes from its memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The size of [`PoolKind::Requests`].
    pub request_bytes: usize,
    /// The size of [`PoolKind::SlowRequests`].
    pub slow_request_bytes: usize,
    /// The size of [`PoolKind::LongPolls`].
    pub long_poll_bytes: usize,
    /// The size of [`PoolKind::Responses`].
    pub response_bytes: usize,
    /// The size of [`PoolKind::Codecs`].
    pub codec_bytes: usize,
    /// The connections of one address in one protocol (Kafka's `max.connections.per.ip`).
    pub connections_per_address_max: usize,
    /// The connections of one user in one protocol.
    pub connections_per_user_max: usize,
    /// A request that takes this long is logged. Zero logs none.
    pub request_log_threshold: Duration,
}

impl Limits {
    pub(crate) fn bytes(&self, pool: PoolKind) -> usize {
        match pool {
            PoolKind::Requests => self.request_bytes,
            PoolKind::SlowRequests => self.slow_request_bytes,
            PoolKind::LongPolls => self.long_poll_bytes,
            PoolKind::Responses => self.response_bytes,
            PoolKind::Codecs => self.codec_bytes,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            request_bytes: 64 << 20,
            slow_request_bytes: 64 << 20,
            long_poll_bytes: 128 << 20,
            response_bytes: 512 << 20,
            codec_bytes: 128 << 20,
            connections_per_address_max: usize::MAX,
            connections_per_user_max: usize::MAX,
            request_log_threshold: Duration::from_millis(500),
        }
    }
}
