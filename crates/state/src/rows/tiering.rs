//! Values of the table `tiered_runs`.

use std::ops::Range;

use duolog_record::TagFilter;
use duolog_types::bucket::ObjectRef;
use duolog_types::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::codec::versioned;

/// A tiered run: consecutive batches of a partition in an object of the bucket. It has no gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieredRunRow {
    /// The offset of its first record. The log start may have passed it.
    pub base_offset: Offset,
    /// The offset after its last record. If another run has replaced its last batches, only this field is lowered: the bytes
    /// and the other fields still cover those batches.
    pub end_offset: Offset,
    /// The object that holds it.
    pub object: ObjectRef,
    /// Its first byte in the object.
    pub start: u64,
    /// The size of its index; see [`crate::tiered_run`].
    pub index_bytes: u64,
    /// The CRC-32C of its index.
    pub index_checksum: u32,
    /// The number of its batches.
    pub batch_count: u32,
    /// The size of its batches.
    pub batch_bytes: u64,
    /// Bytes of all batches of the partition before it.
    pub position_bytes: u64,
    /// Its greatest timestamp; −1 when it has none.
    pub max_timestamp: TimestampMs,
    /// The greatest timestamp of the partition up to and including it.
    pub running_max_timestamp: TimestampMs,
    /// When its first batch arrived.
    pub first_arrival: TimestampMs,
    /// When its last batch arrived.
    pub last_arrival: TimestampMs,
    /// The [`super::BatchRow::time`] of its last batch.
    pub last_time: TimestampMs,
    /// The tags of all its batches.
    pub tags: TagFilter,
}

impl TieredRunRow {
    /// Its bytes in the object.
    #[must_use]
    pub fn byte_range(&self) -> Range<u64> {
        self.start..self.start + self.index_bytes + self.batch_bytes
    }

    /// The bytes of its index in the object.
    #[must_use]
    pub fn index_range(&self) -> Range<u64> {
        self.start..self.start + self.index_bytes
    }

    /// Bytes of all batches of the partition up to and including it.
    #[must_use]
    pub fn end_position_bytes(&self) -> u64 {
        self.position_bytes + self.batch_bytes
    }
}

versioned!(TieredRunRow);
