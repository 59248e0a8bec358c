//! Removal of records from a batch, for compaction.
//!
//! The result has the base offset, last offset delta, leader epoch, producer and codec of the original. The remaining
//! records are copied byte for byte, so they keep their offsets and timestamps.

use std::io::Cursor;

use duolog_types::{Offset, TimestampMs};

use crate::batch::framing::Parser;
use crate::batch::header::{ATTRIBUTES_AT, COMPRESSION_MASK, LENGTH_AT, LENGTH_OVERHEAD_BYTES, RECORD_COUNT_AT};
use crate::patch::patch_timestamp;
use crate::{BATCH_HEADER_BYTES, BatchError, RecordBatch};

/// The fields of a record that compaction uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyedRecord<'a> {
    /// Its offset.
    pub offset: Offset,
    /// Its key; `None` is null.
    pub key: Option<&'a [u8]>,
    /// Whether its value is null.
    pub is_tombstone: bool,
}

/// The records that remain of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Retained {
    /// All of them, and at least one.
    All,
    /// Some of them, in a new batch.
    Part(RecordBatch),
    /// None.
    Nothing,
}

impl RecordBatch {
    /// Calls `keep` for each record, in order, and returns those that it accepts. The records are decompressed into at most
    /// `limit` bytes.
    ///
    /// # Errors
    /// As [`RecordBatch::records`].
    pub fn retain(&self, limit: usize, mut keep: impl FnMut(KeyedRecord<'_>) -> bool) -> Result<Retained, BatchError> {
        let view = self.view();
        let codec = self.view().compression()?;
        let records = codec.decompress(&self.record_bytes(), limit)?;
        let mut kept = Vec::new();
        let mut count = 0;
        let mut max_timestamp = TimestampMs(-1);
        let mut run_start = 0;
        let mut start = 0;
        for frame in Parser::new(view, Cursor::new(&records[..])) {
            let frame = frame?;
            let key = frame.key.map(|key| &records[key]);
            if keep(KeyedRecord { offset: frame.offset, key, is_tombstone: frame.value.is_none() }) {
                count += 1;
                max_timestamp = max_timestamp.max(frame.timestamp);
            } else {
                kept.extend_from_slice(&records[run_start..start]);
                run_start = frame.end;
            }
            start = frame.end;
        }
        if count == 0 {
            return Ok(Retained::Nothing);
        }
        if count == view.record_count() {
            return Ok(Retained::All);
        }
        kept.extend_from_slice(&records[run_start..]);
        let mut bytes = self.bytes()[..BATCH_HEADER_BYTES].to_vec();
        codec.compress(None, &kept[..], &mut bytes).map_err(|error| codec.failure(&error))?;
        self.finish(bytes, count, max_timestamp).map(Retained::Part)
    }

    /// The batch without records. It tells consumers that its offsets have no records. As in Kafka, it has no codec.
    #[must_use]
    pub fn emptied(&self) -> Self {
        let mut bytes = self.bytes()[..BATCH_HEADER_BYTES].to_vec();
        let attributes = self.view().attributes() & !COMPRESSION_MASK;
        bytes[ATTRIBUTES_AT..ATTRIBUTES_AT + 2].copy_from_slice(&attributes.to_be_bytes());
        self.finish(bytes, 0, self.view().max_timestamp()).expect("a header is a batch")
    }

    /// Updates a copy of this batch's header for the records that follow it.
    fn finish(&self, mut bytes: Vec<u8>, count: i32, max_timestamp: TimestampMs) -> Result<Self, BatchError> {
        let length = (bytes.len() - LENGTH_OVERHEAD_BYTES) as i32;
        bytes[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
        bytes[RECORD_COUNT_AT..BATCH_HEADER_BYTES].copy_from_slice(&count.to_be_bytes());
        patch_timestamp(&mut bytes, self.view().timestamp_kind(), max_timestamp);
        Self::parse(bytes.into())
    }
}
