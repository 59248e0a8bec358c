//! The configurable Raft timeouts.

use std::time::Duration;

const QUERY_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// Raft timeouts, in milliseconds. Fixed at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTimes {
    /// Heartbeat interval.
    pub heartbeat_interval_ms: u64,
    /// Minimum election timeout; also the length of the leader lease.
    pub election_timeout_min_ms: u64,
    /// Maximum election timeout.
    pub election_timeout_max_ms: u64,
}

impl RaftTimes {
    /// How long a leader serves requests after it has sent one that a quorum confirmed.
    #[must_use]
    pub fn lease(self) -> Duration {
        Duration::from_millis(self.election_timeout_min_ms)
    }

    /// How long a follower takes part in no election after contact with its leader: a lease, and a tenth for clock drift.
    #[must_use]
    pub fn promise(self) -> Duration {
        Duration::from_millis(self.promise_ms())
    }

    /// [`Self::promise`] in milliseconds.
    #[must_use]
    pub fn promise_ms(self) -> u64 {
        self.election_timeout_min_ms + self.election_timeout_min_ms.div_ceil(10)
    }

    /// The longest lease that may rely on a follower's promise.
    pub(crate) fn lease_within(promise_ms: u64) -> Duration {
        Duration::from_millis(promise_ms - promise_ms.div_ceil(11))
    }

    /// How long a leader waits for the response to a heartbeat, in milliseconds: half a lease.
    pub(crate) fn heartbeat_timeout_ms(self) -> u64 {
        self.election_timeout_min_ms / 2
    }

    /// How long a running node may take to respond to a short request. A node that responds to heartbeats in time meets it.
    #[must_use]
    pub fn query_timeout(self) -> Duration {
        QUERY_TIMEOUT_MIN.max(Duration::from_millis(self.heartbeat_timeout_ms()))
    }

    /// How long a follower rejects votes if its leader is silent, but not suspected.
    #[must_use]
    pub fn silence_max(self) -> Duration {
        Duration::from_millis(self.election_timeout_max_ms).max(self.promise())
    }
}
