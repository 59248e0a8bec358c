//! The live batches of a range of log entries: those that a row points to. A dead batch never becomes live again.
//!
//! A consume queue row without an origin points into the entry that assigned its offsets. These rows rise in log index within a
//! partition, so a binary search finds them. Every other batch has a row that is keyed by its address.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use duolog_record::RecordBatch;
use duolog_record::entry::{Address, NO_OFFSET};
use duolog_types::{BatchLocation, LeaderEpoch, LogIndex, Offset, TopicPartition};

use super::PAGE_ROWS;
use super::partitions::{Batch, decode_batch, last_batch};
use crate::rows::{DeferredRow, PartitionRow, RewrittenRow};
use crate::tables::{Row, TableId, TableReader};
use crate::{StateError, codec, keys};

/// The partitions of a call's first page. Many calls may resume in them, so they are searched without [`has_rows`], which steps
/// over the deleted rows of all entries.
const FIRST_PARTITIONS: usize = 2;

/// A batch in the log, and what its header must hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredBatch {
    /// Its location.
    pub location: BatchLocation,
    /// Its base offset; `NO_OFFSET` for a deferred message, also after it became visible.
    pub base_offset: Offset,
    /// Its leader epoch; `None` if the row does not store it.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl StoredBatch {
    /// The batch that a consume queue row points to.
    #[must_use]
    pub fn of_row(partition: TopicPartition, Batch { base_offset, row }: &Batch) -> Self {
        let location = BatchLocation { partition, index: row.index, start: row.start, size_bytes: row.size_bytes };
        match row.is_reference() {
            true => Self { location, base_offset: NO_OFFSET, leader_epoch: None },
            false => Self { location, base_offset: *base_offset, leader_epoch: Some(row.term.leader_epoch()) },
        }
    }

    /// The batch of a deferred message in the entry at `index`.
    #[must_use]
    pub fn of_deferred(partition: TopicPartition, index: LogIndex, row: &DeferredRow) -> Self {
        let location = BatchLocation { partition, index, start: row.start, size_bytes: row.size_bytes };
        Self { location, base_offset: NO_OFFSET, leader_epoch: Some(row.term.leader_epoch()) }
    }

    /// Verifies bytes that were read from the location. The batch's own CRC covers neither its base offset nor its leader epoch.
    ///
    /// # Errors
    /// A description of the corruption.
    pub fn verify(&self, bytes: Bytes) -> Result<RecordBatch, String> {
        let batch = RecordBatch::parse(bytes).map_err(|error| error.to_string())?;
        batch.check_crc().map_err(|error| error.to_string())?;
        let (base_offset, leader_epoch) = (batch.view().base_offset(), batch.view().leader_epoch());
        if base_offset != self.base_offset {
            return Err(format!("expected the batch at offset {}, found {base_offset}", self.base_offset));
        }
        match self.leader_epoch.filter(|expected| *expected != leader_epoch) {
            Some(expected) => {
                Err(format!("expected the batch with leader epoch {}, found {}", expected.0, leader_epoch.0))
            }
            None => Ok(batch),
        }
    }
}

/// The live batches of the entries in `range` whose location is above `after`, in the order of their locations. Returns `limit`
/// batches unless there are no more.
///
/// The tables may change during the call. The result then includes every batch that is still live afterwards, provided that
/// `range` was applied before the call.
///
/// # Errors
/// See [`super::applied`].
pub fn live_batches(
    tables: &dyn TableReader,
    range: Range<LogIndex>,
    after: Option<BatchLocation>,
    limit: usize,
) -> Result<Vec<StoredBatch>, StateError> {
    let (mut found, mut page_rows) = (Vec::new(), FIRST_PARTITIONS);
    let mut from = after.map_or_else(|| b"p".to_vec(), |after| keys::topic_partition(after.partition));
    loop {
        let page = tables.scan(TableId::Topics, &from, Some(b"q"), page_rows)?;
        let partitions = created_before(&page, range.end)?;
        // Most partitions have no row in these tables, and one seek shows that for the whole page.
        let is_first = page_rows == FIRST_PARTITIONS;
        let has_deferred = is_first || has_rows(tables, TableId::DeferredMessages, &partitions)?;
        let has_rewritten = is_first || has_rows(tables, TableId::Compaction, &partitions)?;
        for partition in partitions {
            let after = after.filter(|after| after.partition == partition);
            let range = after.map_or(range.start, |after| after.index)..range.end;
            let search = Search { tables, partition, range, after, limit: limit - found.len() };
            let mut own = search.sequenced()?;
            if has_deferred {
                own.extend(search.deferred()?);
            }
            if has_rewritten {
                own.extend(search.rewritten()?);
            }
            own.sort_by_key(|batch| batch.location);
            found.extend(own.into_iter().take(search.limit));
            if found.len() == limit {
                return Ok(found);
            }
        }
        let Some((last, _)) = page.into_iter().nth(page_rows - 1) else { return Ok(found) };
        from = last;
        from.push(0);
        page_rows = (page_rows * 4).min(PAGE_ROWS);
    }
}

/// The partitions of a page that may have batches below `end`.
fn created_before(page: &[Row], end: LogIndex) -> Result<Vec<TopicPartition>, StateError> {
    let mut partitions = Vec::with_capacity(page.len());
    for (key, value) in page {
        let bad_key = StateError::BadKey { table: TableId::Topics.name(), found: key.len(), expected: "21 bytes" };
        if codec::decode::<PartitionRow>(value)?.created_at < end {
            partitions.push(keys::parse_partition(&key[1..]).ok_or(bad_key)?);
        }
    }
    Ok(partitions)
}

/// Whether a table has a row from the first to the last of these partitions.
fn has_rows(tables: &dyn TableReader, table: TableId, partitions: &[TopicPartition]) -> Result<bool, StateError> {
    let (Some(first), Some(last)) = (partitions.first(), partitions.last()) else { return Ok(false) };
    Ok(!tables.scan(table, &keys::partition(*first), Some(&keys::partition_end(*last)), 1)?.is_empty())
}

/// The search for live batches in one partition.
struct Search<'a> {
    tables: &'a dyn TableReader,
    partition: TopicPartition,
    range: Range<LogIndex>,
    after: Option<BatchLocation>,
    limit: usize,
}

impl Search<'_> {
    /// The batches that are stored in the entry that assigned their offsets.
    fn sequenced(&self) -> Result<Vec<StoredBatch>, StateError> {
        let mut found = Vec::new();
        let Some(first) = self.first_offset()? else { return Ok(found) };
        let (from, end) = (keys::batch(self.partition, first), keys::partition_end(self.partition));
        scan_while(self.tables, TableId::ConsumeQueue, from, &end, |row| {
            let batch = decode_batch(row)?;
            Ok(match batch.row.origin {
                _ if batch.row.sequenced_at() >= self.range.end => ControlFlow::Break(()),
                Some(_) => ControlFlow::Continue(()),
                None => self.add(&mut found, StoredBatch::of_row(self.partition, &batch)),
            })
        })?;
        Ok(found)
    }

    fn deferred(&self) -> Result<Vec<StoredBatch>, StateError> {
        let mut found = Vec::new();
        let [from, end] =
            [self.range.start, self.range.end].map(|index| keys::deferred(self.partition, Address { index, slot: 0 }));
        scan_while(self.tables, TableId::DeferredMessages, from, &end, |(key, value)| {
            let index = keys::split_deferred(&key)?.1.index;
            Ok(self.add(&mut found, StoredBatch::of_deferred(self.partition, index, &codec::decode(&value)?)))
        })?;
        Ok(found)
    }

    fn rewritten(&self) -> Result<Vec<StoredBatch>, StateError> {
        let (mut found, partition) = (Vec::new(), self.partition);
        let [from, end] =
            [self.range.start, self.range.end].map(|index| keys::rewritten(partition, Address { index, slot: 0 }));
        scan_while(self.tables, TableId::Compaction, from, &end, |(key, value)| {
            let RewrittenRow { base_offset, term, start, size_bytes } = codec::decode(&value)?;
            let location = BatchLocation { partition, index: keys::split_deferred(&key)?.1.index, start, size_bytes };
            Ok(self.add(&mut found, StoredBatch { location, base_offset, leader_epoch: Some(term.leader_epoch()) }))
        })?;
        Ok(found)
    }

    fn add(&self, found: &mut Vec<StoredBatch>, batch: StoredBatch) -> ControlFlow<()> {
        if Some(batch.location) > self.after {
            found.push(batch);
        }
        if found.len() < self.limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    /// An offset that separates the rows before the range from the others. `None` if no row is in the range.
    fn first_offset(&self) -> Result<Option<Offset>, StateError> {
        let first = self.next_row(Offset(0))?.filter(|first| first.row.sequenced_at() < self.range.end);
        let Some(first) = first else { return Ok(None) };
        if first.row.sequenced_at() >= self.range.start {
            return Ok(Some(first.base_offset));
        }
        let last = last_batch(self.tables, self.partition)?.filter(|last| last.row.sequenced_at() >= self.range.start);
        let Some(last) = last else { return Ok(None) };
        // Rows below `low` precede the range, and rows from `high` on do not.
        let (mut low, mut high) = (first.end_offset(), last.base_offset);
        while low < high {
            let middle = Offset(low.0 + (high.0 - low.0) / 2);
            match self.next_row(middle)? {
                Some(batch) if batch.row.sequenced_at() < self.range.start => low = batch.end_offset(),
                Some(_) | None => high = middle,
            }
        }
        Ok(Some(low))
    }

    /// The first row whose base offset is at least `from`.
    fn next_row(&self, from: Offset) -> Result<Option<Batch>, StateError> {
        let (from, end) = (keys::batch(self.partition, from), keys::partition_end(self.partition));
        self.tables.scan(TableId::ConsumeQueue, &from, Some(&end), 1)?.pop().map(decode_batch).transpose()
    }
}

/// Calls `each` with the rows of `from .. end` until it breaks. Pages start small, because most scans stop early.
fn scan_while(
    tables: &dyn TableReader,
    table: TableId,
    mut from: Vec<u8>,
    end: &[u8],
    mut each: impl FnMut(Row) -> Result<ControlFlow<()>, StateError>,
) -> Result<(), StateError> {
    let mut page_rows = 16;
    loop {
        let page = tables.scan(table, &from, Some(end), page_rows)?;
        let last = page.get(page_rows - 1).map(|(key, _)| key.clone());
        for row in page {
            if each(row)?.is_break() {
                return Ok(());
            }
        }
        let Some(last) = last else { return Ok(()) };
        from = last;
        from.push(0);
        page_rows = (page_rows * 4).min(PAGE_ROWS);
    }
}
