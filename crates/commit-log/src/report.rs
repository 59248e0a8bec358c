//! What a log reports about its recovery and its files.

use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use duolog_types::LogIndex;

use crate::entry::LogId;

/// The result of recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// The truncated tail, which was invalid and not known to be flushed. Also `None` after a crash that lost data
    /// without a trace.
    pub torn: Option<TornTail>,
    /// The vote saved last.
    pub vote: Option<Bytes>,
    /// The purge mark, inclusive.
    pub purged: Option<LogId>,
    /// The last entry, or the purge mark if no entry is above it. `None` for an empty log.
    pub last: Option<LogId>,
    /// The bytes that were not known to be flushed, and were rewritten and flushed.
    pub rewritten_bytes: u64,
}

/// The tail that recovery truncated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    /// The segment in which the valid part ends.
    pub segment: PathBuf,
    /// Where it ends, in bytes from the start of that segment.
    pub position_bytes: u64,
    /// The truncated bytes up to the last non-zero one, including later segments.
    pub bytes_cut: u64,
    /// Why the tail is not a valid record.
    pub reason: &'static str,
    /// Whether it is more than an interrupted write. A killed process alone leaves no such tail.
    pub has_written_records: bool,
}

/// The role of a log file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentRole {
    /// Being written.
    Active,
    /// Complete; never written again.
    Sealed,
    /// A sealed segment that has left the chain. It holds committed entries that Raft no longer reads.
    Archive,
    /// The live batches of a range of committed entries.
    Pack,
}

/// A file of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Its path.
    pub path: PathBuf,
    /// Its role.
    pub role: SegmentRole,
    /// The log indexes that are read from it; empty for a segment without entries.
    pub range: Range<LogIndex>,
    /// Bytes up to the end of its last record; for the active segment, the bytes written so far.
    pub size_bytes: u64,
}

impl SegmentInfo {
    /// Whether it is an archive or a pack.
    #[must_use]
    pub fn is_cold(&self) -> bool {
        matches!(self.role, SegmentRole::Archive | SegmentRole::Pack)
    }
}

/// A missing segment that recovery needs, and what the segments after it contain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainGap {
    /// The last missing segment. `*` stands for its first log index if that is unknown.
    pub file: PathBuf,
    /// The first log index after the gap.
    pub first_index: LogIndex,
    /// The first and the last entry after the gap; `None` if there are no entries.
    pub entries: Option<(LogId, LogId)>,
    /// The purge mark, inclusive.
    pub purged: Option<LogId>,
    /// The vote saved last.
    pub vote: Option<Bytes>,
}
