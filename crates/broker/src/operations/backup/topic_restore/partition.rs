//! The copy of one partition: selects the committed records, and builds new batches of them.
//!
//! The records keep their offsets. Empty batches span the offsets between two batches, as in a mirror.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use duolog_record::{BatchBuilder, Compression, Record, RecordBatch, gap_batches};
use duolog_state::rows::OpenTransaction;
use duolog_state::{TableReader, reader};
use duolog_types::{Offset, TopicPartition, limits};
use serde::{Deserialize, Serialize};

use crate::partition::read::records::size_bytes;

/// A new batch ends at this size before compression. RocketMQ consumers decode a whole batch for a few records.
const BATCH_BYTES: usize = 192 << 10;
/// It is below the limit for lite topics.
const BATCH_RECORDS_MAX: i32 = 4_096;

/// A batch of the backup.
pub(super) struct SourceBatch {
    pub(super) offsets: Range<Offset>,
    /// `None` if these offsets are lost.
    pub(super) records: Option<RecordBatch>,
}

/// The progress of a partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PartitionCopy {
    pub(super) source: TopicPartition,
    /// The old offsets below this one are done or deleted.
    pub(super) next: Offset,
    /// The old offsets below this one are only in tiered runs.
    pub(super) local_start: Offset,
    /// Transactions without a marker that were not committed.
    pub(super) undecided: Vec<OpenTransaction>,
    /// From the log start to the log end of the backup.
    pub(super) offsets: Range<Offset>,
    /// The offset after the last copied record.
    pub(super) written_end: Offset,
    /// The number of copied records.
    pub(super) records: i64,
    /// The records of aborted and undecided transactions.
    pub(super) uncommitted_records: i64,
    /// The old offsets that the backup has lost: ascending, with a copied record between any two.
    pub(super) missing: Vec<Range<Offset>>,
    /// The number of stored delayed and half messages.
    #[serde(default)]
    pub(super) pending: i32,
}

impl PartitionCopy {
    pub(super) fn new(tables: &dyn TableReader, source: TopicPartition) -> io::Result<Self> {
        let start = reader::log_start(tables, source)?;
        Ok(Self {
            source,
            next: start,
            offsets: start..reader::log_end(tables, source)?.unwrap_or(start),
            local_start: reader::local_start(tables, source)?,
            undecided: reader::open_transactions(tables, source)?,
            written_end: Offset(0),
            records: 0,
            uncommitted_records: 0,
            missing: Vec::new(),
            pending: 0,
        })
    }

    /// Converts the following batches of the backup. Returns the new batches, which continue the log. Blocks.
    pub(super) fn convert(
        &mut self,
        tables: &dyn TableReader,
        mut batches: Vec<SourceBatch>,
    ) -> io::Result<Vec<RecordBatch>> {
        // A run may begin below the log start, and end above the local start.
        batches.retain(|batch| batch.offsets.end > self.next);
        let Some(end) = batches.last().map(|batch| batch.offsets.end) else { return Ok(Vec::new()) };
        let aborted = reader::aborted_transactions(tables, self.source, self.next..end)?;
        let aborted = aborted.iter().map(|each| ((each.producer_id, each.first_offset), each.marker_offset));
        let undecided = self.undecided.iter().map(|each| ((each.producer_id, each.first_offset), end));
        let uncommitted: BTreeMap<_, _> = aborted.chain(undecided).collect();

        let mut output =
            Output { start: self.written_end, end: self.written_end, builder: BatchBuilder::new(), built: Vec::new() };
        for SourceBatch { offsets, records } in batches {
            let Some(batch) = records else {
                match self.missing.last_mut() {
                    // Compaction leaves gaps between batches.
                    Some(last) if self.written_end <= last.start => last.end = offsets.end,
                    Some(_) | None => self.missing.push(offsets.start.max(self.next)..offsets.end),
                }
                continue;
            };
            let view = batch.view();
            let id = batch.view().producer_id();
            let last_begun = uncommitted.range((id, Offset(0))..=(id, offsets.start)).next_back();
            if view.is_transactional() && last_begun.is_some_and(|(_, end)| offsets.start < *end) {
                self.uncommitted_records += i64::from(view.record_count());
            } else if !view.is_control() {
                self.copy_records(offsets.start, &batch, &mut output).map_err(|error| {
                    let offset = offsets.start;
                    let number = self.source.partition;
                    io::Error::other(format!(
                        "the batch at offset {offset} of partition {number} cannot be copied: {error}"
                    ))
                })?;
            }
        }
        self.next = end;
        output.end_batch()?;
        Ok(output.built)
    }

    fn copy_records(&mut self, base_offset: Offset, batch: &RecordBatch, output: &mut Output) -> io::Result<()> {
        // The header of a deferred message has no offset.
        let stored_offset = batch.view().base_offset();
        let codec = batch.view().compression().map_err(io::Error::other)?;
        for record in batch.stream_records(stored_offset, limits::KAFKA_FRAME_BYTES_MAX).map_err(io::Error::other)? {
            let record = record.map_err(io::Error::other)?;
            let offset = base_offset.plus(record.offset.0 - stored_offset.0);
            if offset >= self.next {
                output.push(offset, &record, codec)?;
                self.written_end = offset.plus(1);
                self.records += 1;
            }
        }
        Ok(())
    }
}

/// New batches. One is compressed if any of its records was, so they take about as much memory as the old ones.
struct Output {
    /// The end of the built batches.
    start: Offset,
    /// The offset after the builder's last record.
    end: Offset,
    builder: BatchBuilder,
    built: Vec<RecordBatch>,
}

impl Output {
    fn push(&mut self, offset: Offset, record: &Record, codec: Compression) -> io::Result<()> {
        let is_full = self.builder.size_bytes() + size_bytes(record) > BATCH_BYTES
            || self.builder.record_count() == BATCH_RECORDS_MAX;
        match u16::try_from(offset.0 - self.end.0) {
            Ok(gap) if !is_full && self.builder.record_count() > 0 => self.builder.skip_offsets(gap),
            Ok(_) | Err(_) => self.begin_batch(offset)?,
        }
        let push = |builder: &mut BatchBuilder| {
            builder
                .push_with_headers(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers)
                .map(|_| ())
        };
        // A timestamp may be too far from the batch's first.
        if push(&mut self.builder).is_err() {
            self.begin_batch(offset)?;
            push(&mut self.builder).map_err(io::Error::other)?;
        }
        if codec != Compression::None {
            self.builder = std::mem::take(&mut self.builder).compression(codec);
        }
        self.end = offset.plus(1);
        Ok(())
    }

    fn begin_batch(&mut self, offset: Offset) -> io::Result<()> {
        self.end_batch()?;
        self.builder = BatchBuilder::new().base_offset(offset);
        Ok(())
    }

    fn end_batch(&mut self) -> io::Result<()> {
        if self.builder.record_count() > 0 {
            let batch = std::mem::take(&mut self.builder).build().map_err(io::Error::other)?;
            self.built.extend(gap_batches(self.start..batch.view().base_offset(), batch.view().max_timestamp()));
            self.start = batch.end_offset();
            self.built.push(batch);
        }
        Ok(())
    }
}
