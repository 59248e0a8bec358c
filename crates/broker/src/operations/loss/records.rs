//! The records of saved batches. A page has a bounded size, however well its batches were compressed.

use std::fmt;

use duolog_record::check_back::Step;
use duolog_record::entry::{Deferred, DeferredReason};
use duolog_record::{BatchError, CodecCost, Record, RecordBatch};
use duolog_types::{LogIndex, Offset, TimestampMs, TopicPartition};
use futures_util::future::BoxFuture;

use super::LossService;
use super::report::LossReport;
use super::witness::DiscardedBatch;
use crate::error::{BrokerError, ItemResult};
use crate::replica::disk_read;

/// A page ends with the record that reaches this size.
const PAGE_BYTES: usize = 2 << 20;
/// A record that decompresses to more than this, and to more than its batch, is omitted.
const RECORD_BYTES_MAX: usize = 16 << 20;
/// The memory of an empty record or header.
const OVERHEAD_BYTES: usize = 128;

/// A record that the log has lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostRecord {
    /// Its partition.
    pub partition: TopicPartition,
    /// The offset that it had; `None` for a delayed or half message.
    pub offset: Option<Offset>,
    /// What its visibility depended on.
    pub kind: LostKind,
    /// Its contents. The offset in them has no meaning.
    pub record: Record,
}

/// What the visibility of a [`LostRecord`] depended on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostKind {
    /// Nothing.
    Record,
    /// This delivery time.
    Delayed(TimestampMs),
    /// The verdict on a half message or a prepared record.
    Half,
    /// The outcome of a Kafka transaction.
    Transactional,
}

/// A position among saved records. It is valid for one selection of topics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LossCursor {
    index: u64,
    /// The position among the selected batches of that entry.
    batch: usize,
    offset_delta: u32,
}

impl LossCursor {
    /// The inverse of `to_string`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (index, rest) = text.split_once('.')?;
        let (batch, offset_delta) = rest.split_once('.')?;
        Some(Self { index: index.parse().ok()?, batch: batch.parse().ok()?, offset_delta: offset_delta.parse().ok()? })
    }
}

impl fmt::Display for LossCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.index, self.batch, self.offset_delta)
    }
}

/// Some lost records. A page may be empty although another follows.
#[derive(Debug, Default)]
pub struct LostPage {
    /// In log order.
    pub records: Vec<LostRecord>,
    /// Their memory.
    pub size_bytes: usize,
    /// The records that are omitted, because they decompress to more than 16 MiB.
    pub oversized: u64,
    /// Where the next page begins; `None` after the last.
    pub next: Option<LossCursor>,
}

impl LossService {
    /// Reads the saved records of the topics in `report`. Remove the other topics from it first.
    ///
    /// # Errors
    /// As [`Self::read`] and [`LostPage::decode`].
    pub fn read_records<'a>(&'a self, report: &'a LossReport, from: LossCursor) -> BoxFuture<'a, ItemResult<LostPage>> {
        Box::pin(async move {
            let saved = self.read(report, LogIndex(from.index)).await?;
            let cost = saved
                .batches
                .iter()
                .fold(CodecCost::default(), |sum, batch| sum.then(CodecCost::of(&batch.bytes, None)));
            let codecs = &self.partitions.codecs;
            let _memory = codecs.reserve(codecs.reservation_bytes(cost)).await;
            let mut page = disk_read::cold(|| LostPage::decode(&saved.batches, from)).await?;
            page.next = page.next.or(saved.next.map(|index| LossCursor { index: index.0, ..LossCursor::default() }));
            Ok(page)
        })
    }
}

impl LostPage {
    /// Decompresses the batches of whole entries until the page is full.
    ///
    /// # Errors
    /// `CorruptMessage`.
    pub fn decode(batches: &[DiscardedBatch], from: LossCursor) -> ItemResult<Self> {
        let mut page = Self::default();
        for (batch, saved) in batches.chunk_by(|a, b| a.index == b.index).flat_map(|entry| entry.iter().enumerate()) {
            let index = saved.index.0;
            if (index, batch) < (from.index, from.batch) {
                continue;
            }
            let first_delta = if (index, batch) == (from.index, from.batch) { from.offset_delta } else { 0 };
            let added = page.add(saved, first_delta);
            let rest = added.map_err(|error| BrokerError::CorruptMessage(format!("log entry {index}: {error}")))?;
            if let Some(offset_delta) = rest {
                page.next = Some(LossCursor { index, batch, offset_delta });
                break;
            }
        }
        Ok(page)
    }

    /// Returns the offset delta at which to continue, if the page is full.
    fn add(&mut self, saved: &DiscardedBatch, first_delta: u32) -> Result<Option<u32>, BatchError> {
        let batch = RecordBatch::parse(saved.bytes.clone())?;
        let Some(kind) = kind_of(saved.deferred, &batch) else { return Ok(None) };
        let base = batch.view().base_offset().0;
        let from = Offset(base.saturating_add(i64::from(first_delta)));
        for record in batch.stream_records(from, RECORD_BYTES_MAX.max(batch.size_bytes()))? {
            let record = match record {
                // Skipping it has taken the time of a page.
                Err(BatchError::RecordTooLarge { index, .. }) => {
                    self.oversized += 1;
                    return Ok(Some(index + 1));
                }
                other => other?,
            };
            let delta = record.offset.0.wrapping_sub(base);
            let offset = saved.deferred.is_none().then(|| saved.base_offset.plus(delta));
            self.size_bytes += memory_bytes(&record);
            self.records.push(LostRecord { partition: saved.partition, offset, kind, record });
            if self.size_bytes >= PAGE_BYTES {
                return Ok(Some(delta as u32 + 1));
            }
        }
        Ok(None)
    }
}

/// `None` for a batch that no consumer would get.
fn kind_of(deferred: Option<Deferred>, batch: &RecordBatch) -> Option<LostKind> {
    match deferred.map(|deferred| (deferred.reason, deferred.time)) {
        Some((DeferredReason::Delayed, time)) => Some(LostKind::Delayed(time)),
        Some((DeferredReason::Half | DeferredReason::CheckBack(_, Step::Prepare { .. }), _)) => Some(LostKind::Half),
        Some((DeferredReason::CheckBack(..), _)) => None,
        None if batch.view().is_control() => None,
        None if batch.view().is_transactional() => Some(LostKind::Transactional),
        None => Some(LostKind::Record),
    }
}

fn memory_bytes(record: &Record) -> usize {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter().map(|header| OVERHEAD_BYTES + header.key.len() + length(&header.value));
    OVERHEAD_BYTES + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use duolog_record::{BatchBuilder, Compression};
    use duolog_types::{Durability, TopicId};

    use super::*;

    fn saved(index: u64, base_offset: i64, sizes: &[usize]) -> DiscardedBatch {
        let mut builder = BatchBuilder::new().compression(Compression::Lz4);
        for size in sizes {
            builder.push(TimestampMs(1), None, Some(vec![0_u8; *size].as_slice())).unwrap();
        }
        DiscardedBatch {
            index: LogIndex(index),
            partition: TopicPartition { topic: TopicId([1; 16]), partition: 0 },
            base_offset: Offset(base_offset),
            record_count: sizes.len() as u32,
            durability: Durability::SYNC_SYNC,
            arrival: TimestampMs(1),
            deferred: None,
            bytes: builder.build().unwrap().into_bytes(),
        }
    }

    #[test]
    fn pages_end_within_a_batch_and_omit_only_an_oversized_record() {
        let batches = [saved(7, 10, &[1]), saved(7, 11, &[PAGE_BYTES, 1, RECORD_BYTES_MAX, 1]), saved(9, 15, &[1])];
        let mut pages = Vec::new();
        let mut next = Some(LossCursor::default());
        while let Some(from) = next {
            let page = LostPage::decode(&batches, LossCursor::parse(&from.to_string()).unwrap()).unwrap();
            pages.push((Vec::from_iter(page.records.iter().map(|lost| lost.offset.unwrap().0)), page.oversized));
            next = page.next;
        }
        assert_eq!(pages, [(vec![10, 11], 0), (vec![12], 1), (vec![14, 15], 0)]);
    }
}
