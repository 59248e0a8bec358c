//! Topic durability modes, with their ack points and visibility points.
//!
//! No other file defines them. The contract is the table in `docs/concepts/durability.md`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Whether an acknowledgement waits for a quorum of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub enum ReplicationMode {
    /// The acknowledgement waits for a quorum.
    #[default]
    Sync,
    /// The acknowledgement waits for the leader only.
    Async,
}

/// Whether an acknowledgement waits for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub enum FlushMode {
    /// The acknowledgement waits for fdatasync.
    #[default]
    Sync,
    /// The acknowledgement waits for the page cache only; the flush follows within `flush.ms`.
    Async,
}

/// Durability of a topic: replication × flush. The default is the strictest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Durability {
    /// The replication mode.
    pub replication: ReplicationMode,
    /// The flush mode.
    pub flush: FlushMode,
}

/// The watermark that an acknowledgement waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AckPoint {
    /// Written to the leader's log (page cache).
    Appended,
    /// Flushed by the leader.
    Flushed,
    /// Written to the log (page cache) of a quorum.
    Received,
    /// Flushed by a quorum: Raft's commit index.
    Committed,
}

/// The watermark that makes a batch visible to consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum VisibilityPoint {
    /// Written to the log of a quorum.
    Received,
    /// Flushed by a quorum.
    Committed,
}

/// The flush policy of an entry. It is replicated with the entry, so followers need no topic config.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FlushPolicy {
    /// Flush immediately.
    Now,
    /// Flush within this many milliseconds of the append.
    WithinMs(u32),
}

impl FlushPolicy {
    /// The stricter of two policies, for an entry that carries both batches.
    #[must_use]
    pub fn strictest(self, other: Self) -> Self {
        self.min(other)
    }
}

impl Durability {
    /// The strictest mode: flushed on a quorum.
    pub const SYNC_SYNC: Self = Self::ALL[0];

    /// All four modes, strictest first.
    pub const ALL: [Self; 4] = [
        Self { replication: ReplicationMode::Sync, flush: FlushMode::Sync },
        Self { replication: ReplicationMode::Sync, flush: FlushMode::Async },
        Self { replication: ReplicationMode::Async, flush: FlushMode::Sync },
        Self { replication: ReplicationMode::Async, flush: FlushMode::Async },
    ];

    /// When a producer is acknowledged.
    #[must_use]
    pub fn ack_point(self) -> AckPoint {
        match (self.replication, self.flush) {
            (ReplicationMode::Sync, FlushMode::Sync) => AckPoint::Committed,
            (ReplicationMode::Sync, FlushMode::Async) => AckPoint::Received,
            (ReplicationMode::Async, FlushMode::Sync) => AckPoint::Flushed,
            (ReplicationMode::Async, FlushMode::Async) => AckPoint::Appended,
        }
    }

    /// Whether this mode, or a stricter one, acknowledges at `point`.
    #[must_use]
    pub fn permits(self, point: AckPoint) -> bool {
        let is_as_strict = |mode: &Self| mode.replication <= self.replication && mode.flush <= self.flush;
        Self::ALL.iter().any(|mode| mode.ack_point() == point && is_as_strict(mode))
    }

    /// When a record becomes visible to consumers. The loss of one node never removes a visible record.
    #[must_use]
    pub fn visibility_point(self) -> VisibilityPoint {
        match self.flush {
            FlushMode::Sync => VisibilityPoint::Committed,
            FlushMode::Async => VisibilityPoint::Received,
        }
    }

    /// The mode as one byte of the batch table: bit 0 replication async, bit 1 flush async.
    #[must_use]
    pub fn to_bits(self) -> u8 {
        u8::from(self.replication == ReplicationMode::Async) | (u8::from(self.flush == FlushMode::Async) << 1)
    }

    /// The inverse of [`Durability::to_bits`]; `None` when other bits are set.
    #[must_use]
    pub fn from_bits(bits: u8) -> Option<Self> {
        if bits > 3 {
            return None;
        }
        Some(Self {
            replication: if bits & 1 == 0 { ReplicationMode::Sync } else { ReplicationMode::Async },
            flush: if bits & 2 == 0 { FlushMode::Sync } else { FlushMode::Async },
        })
    }
}

impl fmt::Display for ReplicationMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sync => "sync",
            Self::Async => "async",
        })
    }
}

impl fmt::Display for FlushMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sync => "sync",
            Self::Async => "async",
        })
    }
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.replication, self.flush)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ack_points_match_durability_table() {
        let points: Vec<_> = Durability::ALL.iter().map(|d| (d.to_string(), d.ack_point())).collect();
        assert_eq!(
            points,
            [
                ("sync/sync".to_owned(), AckPoint::Committed),
                ("sync/async".to_owned(), AckPoint::Received),
                ("async/sync".to_owned(), AckPoint::Flushed),
                ("async/async".to_owned(), AckPoint::Appended),
            ]
        );
    }

    #[test]
    fn bits_round_trip_and_unknown_bits_are_rejected() {
        for mode in Durability::ALL {
            assert_eq!(Durability::from_bits(mode.to_bits()), Some(mode));
        }
        assert_eq!(Durability::from_bits(4), None);
    }

    #[test]
    fn strictest_flush_policy_wins() {
        assert_eq!(FlushPolicy::Now.strictest(FlushPolicy::WithinMs(0)), FlushPolicy::Now);
        assert_eq!(FlushPolicy::WithinMs(100).strictest(FlushPolicy::WithinMs(5)), FlushPolicy::WithinMs(5));
    }
}
