//! The configurable Raft timeouts.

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
