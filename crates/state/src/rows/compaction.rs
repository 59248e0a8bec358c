//! Values of the table `compaction`.

use duolog_types::{Offset, Term, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::codec::versioned;

/// The result of a partition's completed compaction passes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CompactionRow {
    /// No record below this offset is superseded by another one below it.
    pub clean_end: Offset,
    /// The offset after the last committed record below `clean_end`. Markers are no records here.
    pub records_end: Offset,
    /// Tombstones and markers below this offset have outlived `delete.retention.ms`.
    pub expired_end: Offset,
    /// The passes whose tombstones and markers have not expired yet, by offset.
    pub horizons: Vec<Horizon>,
}

/// A completed pass that was the first to cover a tombstone or marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Horizon {
    /// The offset at which the pass ended.
    pub end: Offset,
    /// When it ended, by the leader's clock.
    pub time: TimestampMs,
}

/// A batch that compaction rewrote, by its address. The row lives as long as the consume queue points to that address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrittenRow {
    /// Its base offset.
    pub base_offset: Offset,
    /// The term of the entry that assigned its offsets: its leader epoch.
    pub term: Term,
    /// Its first byte within the entry's body.
    pub start: u32,
    /// Its size in bytes.
    pub size_bytes: u32,
}

versioned!(CompactionRow, RewrittenRow);
