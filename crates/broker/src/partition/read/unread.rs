//! Large batches that a fetch only locates. The connection reads, verifies and writes them piece by piece, so that they stay in
//! the CPU's cache.
//!
//! This covers only the plain case: consecutive applied batches in the page cache. Any other read, and every error, is left to
//! [`PartitionReader::read_batches`].
//!
//! A corrupt or deleted piece closes the connection, because the error code is already sent. The partition's fetches
//! then read before they respond, so the retry gets that code. The latency metric of Fetch omits the reads of pieces.

use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use duolog_commit_log::PinnedPages;
use duolog_record::BATCH_HEADER_BYTES;
use duolog_state::rows::AbortedTransaction;
use duolog_state::{TableReader, reader};
use duolog_types::{IsolationLevel, Offset, TopicPartition};
use tokio::time::Instant;

use crate::error::{BrokerError, ItemResult};
use crate::monitoring::activity::Volume;
use crate::partition::read::reader::{PartitionReader, ReadLimits};
use crate::replica::read::{BatchRef, read_all, read_pinned};
use crate::replica::{Replica, disk_read};

/// Only a piece of one batch is larger.
const PIECE_BYTES_MAX: usize = 256 << 10;
/// Fewer bytes of a partition are not worth a write of their own.
const TOTAL_BYTES_MIN: usize = 128 << 10;
/// A read that starts with a smaller batch is not divided into pieces.
const FIRST_BATCH_BYTES_MIN: usize = 12 << 10;
/// Batches of a smaller average size are cheaper to copy than to pin.
const PINNED_BATCH_BYTES_MIN: usize = 60 << 10;

/// A piece of a fetch response: consecutive batches that are still in the log.
#[derive(Debug, Clone)]
pub struct UnreadBatches {
    /// A slow client must not delay the deletion of the replica.
    replica: Weak<Replica>,
    partition: TopicPartition,
    base_offset: Offset,
    batches: Vec<BatchRef>,
    size_bytes: usize,
}

/// A piece that is ready to be written.
#[derive(Debug)]
pub struct VerifiedPiece {
    /// Its bytes.
    pub buffers: Vec<Bytes>,
    /// The leading bytes of `buffers`, which a socket can take without a copy.
    pub pages: Option<PinnedPages>,
}

/// The located batches of a partition.
pub(super) struct UnreadRange {
    pub(super) pieces: Vec<UnreadBatches>,
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) volume: Volume,
    /// Whether the limits ended it.
    pub(super) is_truncated: bool,
}

impl UnreadBatches {
    /// The total size of what [`Self::read`] returns.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Reads and verifies the batches. `accepts_pages` is whether the caller can send [`VerifiedPiece::pages`].
    ///
    /// # Errors
    /// `Storage` if one is corrupt. The next fetches of the partition then leave nothing unread, so that they can return an
    /// error code. `LeaderNotAvailable` if one has left the local log since the fetch, which is routine for a slow client.
    pub async fn read(self, accepts_pages: bool) -> ItemResult<VerifiedPiece> {
        let replica = self.replica.upgrade().ok_or(BrokerError::LeaderNotAvailable)?;
        replica.group().scheduler().note_client_activity();
        let read = || {
            self.read_from(&replica, accepts_pages).map_err(|error| {
                if self.is_deleted(&replica) {
                    return BrokerError::LeaderNotAvailable;
                }
                replica.read_failures.record(self.partition, &error.to_string(), Instant::now());
                error
            })
        };
        disk_read::warm(read).await.0
    }

    /// Whether retention, a deletion or a split has removed the row of the first batch.
    fn is_deleted(&self, replica: &Replica) -> bool {
        let offset = self.base_offset;
        replica.has_moved(self.partition)
            || reader::find_batch(&*replica.tables(), self.partition, offset)
                .is_ok_and(|row| row.is_none_or(|row| row.base_offset > offset))
    }

    fn read_from(&self, replica: &Replica, accepts_pages: bool) -> ItemResult<VerifiedPiece> {
        if accepts_pages
            && self.size_bytes >= self.batches.len() * PINNED_BATCH_BYTES_MIN
            && let Some((buffers, pages)) = read_pinned(replica, &self.batches)
        {
            return Ok(VerifiedPiece { buffers, pages: Some(pages) });
        }
        let buffers = read_all(replica, &self.batches).collect::<ItemResult<Vec<_>>>()?;
        Ok(VerifiedPiece { buffers, pages: None })
    }
}

impl PartitionReader {
    /// Locates the batches that [`Self::read_batches`] would return. `None` if they must be read now. The caller MUST check the
    /// log start afterwards.
    pub(super) fn locate_unread(
        &self,
        offsets: Range<Offset>,
        limits: ReadLimits,
        isolation: IsolationLevel,
    ) -> Option<UnreadRange> {
        if limits.bytes_max < TOTAL_BYTES_MIN
            || self.topic.row.config.compacts()
            || self.topic.mirror.is_some()
            || self.replica.read_failures.has_recent(self.partition, Instant::now())
        {
            return None;
        }
        let tables = self.replica.tables();
        let (rows, volume) = self.consecutive_rows(&*tables, offsets.clone(), limits)?;
        let first = rows.first()?;
        let last = rows.last()?;
        let is_cached = |batch: &reader::Batch| {
            self.replica.group().log().is_in_page_cache(reader::StoredBatch::of_row(self.partition, batch).location)
        };
        if volume.bytes < TOTAL_BYTES_MIN as u64 || !is_cached(first) || !is_cached(last) {
            return None;
        }
        let aborted = match isolation {
            IsolationLevel::ReadUncommitted => Vec::new(),
            IsolationLevel::ReadCommitted => {
                reader::aborted_transactions(&*tables, self.partition, offsets.start..last.end_offset()).ok()?
            }
        };
        // Compaction may have been turned on meanwhile, and deletes aborted transactions.
        let gaps_end = reader::partition_row(&*tables, self.partition).ok()??.gaps_end;
        let is_truncated = last.end_offset() < offsets.end;
        (gaps_end <= first.base_offset).then(|| UnreadRange {
            pieces: self.pieces(&rows),
            aborted,
            volume,
            is_truncated,
        })
    }

    /// The rows of all batches within the limits. `None` if the first is small, or if one is missing or empty.
    fn consecutive_rows(
        &self,
        tables: &dyn TableReader,
        offsets: Range<Offset>,
        limits: ReadLimits,
    ) -> Option<(Vec<reader::Batch>, Volume)> {
        let first = reader::find_batch(tables, self.partition, offsets.start).ok()??;
        let first_bytes = first.row.size_bytes as usize;
        if first_bytes < FIRST_BATCH_BYTES_MIN || self.replica.group().log().is_cached(first.row.index) {
            return None;
        }
        let mut page_rows = limits.bytes_max / first_bytes + 1;
        let mut rows = Vec::new();
        let mut volume = Volume::default();
        let mut next = first.base_offset;
        let mut page = vec![first];
        while !page.is_empty() {
            for batch in page {
                let size_bytes = batch.row.size_bytes as usize;
                if batch.base_offset != next || batch.end_offset() > offsets.end || size_bytes <= BATCH_HEADER_BYTES {
                    return None;
                }
                if rows.len() == limits.batches_max || volume.bytes as usize + size_bytes > limits.bytes_max {
                    return Some((rows, volume));
                }
                next = batch.end_offset();
                volume = volume.plus(Volume { records: batch.row.record_count.into(), bytes: size_bytes as u64 });
                rows.push(batch);
            }
            page_rows = page_rows.max(rows.len()).min(limits.batches_max);
            page = reader::batches_in(tables, self.partition, next..offsets.end, page_rows).ok()?;
        }
        (next == offsets.end).then_some((rows, volume))
    }

    fn pieces(&self, rows: &[reader::Batch]) -> Vec<UnreadBatches> {
        let mut pieces: Vec<UnreadBatches> = Vec::new();
        for row in rows {
            let batch = BatchRef::of_row(self.partition, row);
            match pieces.last_mut() {
                Some(piece) if piece.size_bytes + batch.size_bytes() <= PIECE_BYTES_MAX => {
                    piece.size_bytes += batch.size_bytes();
                    piece.batches.push(batch);
                }
                _ => pieces.push(UnreadBatches {
                    replica: Arc::downgrade(&self.replica),
                    partition: self.partition,
                    base_offset: row.base_offset,
                    batches: vec![batch],
                    size_bytes: batch.size_bytes(),
                }),
            }
        }
        pieces
    }
}
