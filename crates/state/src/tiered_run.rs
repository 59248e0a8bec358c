//! The format of a tiered run. An object of tiered storage is a sequence of runs, and [`TieredRunRow`]s locate them.
//!
//! ```text
//! index     one value of `codec`: per batch, its consume queue row and its number of transaction checks
//! batches   back to back, as consumers get them
//! ```
//!
//! The run's row has the CRC-32C of the index. A batch has its own CRC, and the index confirms the header fields that this CRC
//! does not cover. So every byte of a run is verified without the rest of its object.

use bytes::Bytes;
use duolog_checksum::crc32c;
use duolog_record::TagFilter;
use duolog_types::bucket::ObjectRef;
use duolog_types::{FeatureLevel, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::StateError;
use crate::codec::{self, versioned};
use crate::reader::{Batch, CorruptBatch, StoredBatch};
use crate::rows::{BatchRow, TieredRunRow};

/// Smaller batches are copied together. Each would cost a write, and would keep the larger buffer that it was read in.
const SHARED_BYTES_MIN: usize = 8 << 10;

/// A batch of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TieredBatch {
    /// Its offset and its consume queue row. The log may no longer have the entry that the row names.
    pub batch: Batch,
    /// The transaction checks of a half message; otherwise 0.
    pub checks: u32,
    /// The batch. That of a deferred message has its offset and leader epoch too.
    pub bytes: Bytes,
}

#[derive(Serialize, Deserialize)]
struct RunIndex(Vec<(BatchRow, u32)>);
versioned!(RunIndex);

/// The runs of an object that is not uploaded yet.
#[derive(Debug)]
pub struct ObjectBuilder {
    level: FeatureLevel,
    chunks: Vec<Bytes>,
    size_bytes: u64,
    runs: Vec<AddedRun>,
}

#[derive(Debug)]
struct AddedRun {
    partition: TopicPartition,
    first: Batch,
    last: Batch,
    start: u64,
    index_bytes: u64,
    index_checksum: u32,
    batch_count: u32,
    batch_bytes: u64,
    max_timestamp: TimestampMs,
    tags: TagFilter,
}

impl ObjectBuilder {
    /// An empty object of a broker group at this level.
    #[must_use]
    pub fn new(level: FeatureLevel) -> Self {
        Self { level, chunks: Vec::new(), size_bytes: 0, runs: Vec::new() }
    }

    /// Adds a run, unless it is empty.
    ///
    /// # Panics
    /// If the batches have a gap, or differ in size from their rows.
    pub fn push(&mut self, partition: TopicPartition, batches: Vec<TieredBatch>) {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return };
        let index =
            codec::encode(&RunIndex(batches.iter().map(|each| (each.batch.row, each.checks)).collect()), self.level);
        let mut run = AddedRun {
            partition,
            first: first.batch,
            last: last.batch,
            start: self.size_bytes,
            index_bytes: index.len() as u64,
            index_checksum: crc32c(&index),
            batch_count: batches.len() as u32,
            batch_bytes: 0,
            max_timestamp: TimestampMs(-1),
            tags: TagFilter::NONE,
        };
        self.chunks.push(index.into());
        let mut next = run.first.base_offset;
        for TieredBatch { batch, bytes, .. } in &batches {
            assert_eq!((batch.base_offset, batch.row.size_bytes as usize), (next, bytes.len()), "a run of {partition}");
            next = batch.end_offset();
            run.batch_bytes += bytes.len() as u64;
            run.max_timestamp = run.max_timestamp.max(batch.row.max_timestamp);
            run.tags.0 |= batch.row.filter.tags.0;
        }
        for neighbours in batches.chunk_by(|a, b| a.bytes.len().max(b.bytes.len()) < SHARED_BYTES_MIN) {
            self.chunks.push(match neighbours {
                [large] if large.bytes.len() >= SHARED_BYTES_MIN => large.bytes.clone(),
                small => small.iter().map(|each| &each.bytes[..]).collect::<Vec<_>>().concat().into(),
            });
        }
        self.size_bytes += run.index_bytes + run.batch_bytes;
        self.runs.push(run);
    }

    /// The size of the object.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// The number of runs.
    #[must_use]
    pub fn run_count(&self) -> usize {
        self.runs.len()
    }

    /// Takes the bytes to upload.
    pub fn take_chunks(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.chunks)
    }

    /// The rows of the runs in the uploaded object.
    #[must_use]
    pub fn into_rows(self, object: ObjectRef) -> Vec<(TopicPartition, TieredRunRow)> {
        let row = |run: &AddedRun| TieredRunRow {
            base_offset: run.first.base_offset,
            end_offset: run.last.end_offset(),
            object,
            start: run.start,
            index_bytes: run.index_bytes,
            index_checksum: run.index_checksum,
            batch_count: run.batch_count,
            batch_bytes: run.batch_bytes,
            position_bytes: run.first.row.position_bytes,
            max_timestamp: run.max_timestamp,
            running_max_timestamp: run.last.row.running_max_timestamp,
            first_arrival: run.first.row.arrival,
            last_arrival: run.last.row.arrival,
            last_time: run.last.row.time(),
            tags: run.tags,
        };
        self.runs.iter().map(|run| (run.partition, row(run))).collect()
    }
}

/// Why some bytes are not a run. `start` is a byte position in the object, which the caller names.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum CorruptRun {
    #[error("the run at byte {start} has {found} bytes, expected {expected}")]
    Size { start: u64, found: usize, expected: u64 },
    #[error("the index at byte {start} has the checksum {found:08x}, expected {expected:08x}")]
    Checksum { start: u64, found: u32, expected: u32 },
    #[error(transparent)]
    Index(StateError),
    #[error("the run at byte {start} ends at offset {found}, expected {expected}")]
    End { start: u64, found: Offset, expected: Offset },
    #[error("the batch at byte {start}: {error}")]
    Batch { start: u64, error: CorruptBatch },
}

/// Verifies the [`TieredRunRow::byte_range`] of a run. Returns all its batches, as slices of `bytes`.
///
/// # Errors
/// See [`CorruptRun`].
pub fn decode(partition: TopicPartition, run: &TieredRunRow, bytes: &Bytes) -> Result<Vec<TieredBatch>, CorruptRun> {
    let expected_bytes = run.index_bytes + run.batch_bytes;
    if bytes.len() as u64 != expected_bytes {
        return Err(CorruptRun::Size { start: run.start, found: bytes.len(), expected: expected_bytes });
    }
    let mut batches = Vec::with_capacity(run.batch_count as usize);
    let mut start = run.index_bytes as usize;
    for (batch, checks) in decode_index(run, bytes)? {
        let end = bytes.len().min(start + batch.row.size_bytes as usize);
        let base_offset = batch.base_offset;
        let leader_epoch = Some(batch.row.term.leader_epoch());
        let verified = StoredBatch { base_offset, leader_epoch, ..StoredBatch::of_row(partition, &batch) }
            .verify(bytes.slice(start..end))
            .map_err(|error| CorruptRun::Batch { start: run.start + start as u64, error })?;
        batches.push(TieredBatch { batch, checks, bytes: verified.into_bytes() });
        start = end;
    }
    Ok(batches)
}

/// Verifies the [`TieredRunRow::index_range`] of a run, with which `bytes` begin. Returns its consume queue rows.
///
/// # Errors
/// As [`decode`].
pub fn decode_rows(run: &TieredRunRow, bytes: &[u8]) -> Result<Vec<Batch>, CorruptRun> {
    Ok(decode_index(run, bytes)?.into_iter().map(|(batch, _)| batch).collect())
}

fn decode_index(run: &TieredRunRow, bytes: &[u8]) -> Result<Vec<(Batch, u32)>, CorruptRun> {
    let bytes = bytes.get(..run.index_bytes as usize).unwrap_or(bytes);
    let found = crc32c(bytes);
    let expected = run.index_checksum;
    if found != expected {
        return Err(CorruptRun::Checksum { start: run.start, found, expected });
    }
    let RunIndex(index) = codec::decode(bytes).map_err(CorruptRun::Index)?;
    let mut rows = Vec::with_capacity(index.len());
    let mut next = run.base_offset;
    for (row, checks) in index {
        let batch = Batch { base_offset: next, row };
        next = batch.end_offset();
        rows.push((batch, checks));
    }
    if next < run.end_offset {
        return Err(CorruptRun::End { start: run.start, found: next, expected: run.end_offset });
    }
    Ok(rows)
}
