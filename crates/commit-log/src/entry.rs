//! The log entry: an opaque body with its Raft log position.

use bytes::Bytes;
use duolog_types::{FlushPolicy, LogIndex, Term};

/// One Raft log entry. Cloning copies no payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Its position; the first entry of a log has index 0.
    pub index: LogIndex,
    /// The term of the leader that proposed it.
    pub term: Term,
    /// The type of the body. The log stores it without interpreting it.
    pub kind: u8,
    /// Its flush policy.
    pub flush: FlushPolicy,
    /// The payload, at most [`BODY_BYTES_MAX`] bytes.
    pub body: Bytes,
}

/// Whether appended entries should be in the page cache. Their durability does not depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caching {
    /// They may be read from the file soon, or somebody waits until they are written.
    Keep,
    /// A large write of them may bypass the page cache. It then waits for the disk.
    Bypass,
}

/// Largest body of an entry.
pub const BODY_BYTES_MAX: usize = 256 << 20;

/// Largest vote.
pub const VOTE_BYTES_MAX: usize = 256;

/// Term and index of an entry, in the order in which Raft compares them.
pub type LogId = (Term, LogIndex);
