//! The live batches of a range of log entries: those that a row points to. A dead batch never becomes live again.
//!
//! A consume queue row without an origin points into the entry that assigned its offsets. These rows rise in log index within a
//! partition, so a binary search finds them. Every other batch has a row that is keyed by its address.
//! A caller that goes from range to range needs that search only once per partition ([`Cursors`]).

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use duolog_record::RecordBatch;
use duolog_record::entry::{Address, NO_OFFSET};
use duolog_types::{BatchLocation, LeaderEpoch, LogIndex, Offset, TopicPartition};
use serde::{Deserialize, Serialize};

use super::PAGE_ROWS;
use super::partitions::{Batch, decode_batch, find_batch, last_batch, partition_row};
use crate::rows::{DeferredRow, DeferredState, PartitionRow, RewrittenRow};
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
    /// See [`CorruptBatch`].
    pub fn verify(&self, bytes: Bytes) -> Result<RecordBatch, CorruptBatch> {
        let batch = RecordBatch::parse(bytes)?;
        batch.check_crc()?;
        let base_offset = batch.view().base_offset();
        let leader_epoch = batch.view().leader_epoch();
        if base_offset != self.base_offset {
            return Err(CorruptBatch::BaseOffset(self.base_offset, base_offset));
        }
        match self.leader_epoch.filter(|expected| *expected != leader_epoch) {
            Some(expected) => Err(CorruptBatch::LeaderEpoch(expected.0, leader_epoch.0)),
            None => Ok(batch),
        }
    }
}

/// Why some bytes are not a [`StoredBatch`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CorruptBatch {
    /// The format or the CRC is wrong.
    #[error(transparent)]
    Unreadable(#[from] duolog_record::BatchError),
    /// The expected and the found base offset.
    #[error("expected the batch at offset {0}, found {1}")]
    BaseOffset(Offset, Offset),
    /// The expected and the found leader epoch.
    #[error("expected the batch with leader epoch {0}, found {1}")]
    LeaderEpoch(i32, i32),
}

/// A live batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LiveBatch {
    /// Where it is stored.
    pub stored: StoredBatch,
    /// The base offset of the consume queue row with which it dies; `None` for a deferred message that is not visible.
    pub offset: Option<Offset>,
}

/// The arguments of [`live_batches`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveQuery {
    /// The entries.
    pub range: Range<LogIndex>,
    /// The only partition to search; `None` for all.
    pub partition: Option<TopicPartition>,
    /// Only greater locations are returned.
    pub after: Option<BatchLocation>,
    /// The most batches.
    pub limit: usize,
}

/// Where the last search of each partition began and ended.
///
/// A cursor is a fact about the committed log. It holds for every state of the broker group, whatever was deleted since.
#[derive(Debug, Default)]
pub struct Cursors(BTreeMap<TopicPartition, LastSearch>);

#[derive(Debug, Default)]
struct LastSearch {
    start: Cursor,
    end: Cursor,
}

/// All offsets below `offset` were assigned by entries below `index`.
#[derive(Debug, Clone, Copy, Default)]
struct Cursor {
    index: LogIndex,
    offset: Offset,
}

/// How far the batches of a partition have died. It says nothing about deferred messages that are not visible.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Deletions {
    /// All batches with a lower base offset are dead.
    pub dead_end: Offset,
    /// No batch has died from this base offset on.
    pub intact_start: Offset,
    /// Changes whenever a batch dies.
    pub version: DeletionVersion,
}

/// See [`Deletions::version`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionVersion {
    deleted_bytes: i64,
    /// A rewritten batch may have the size of its original.
    last_rewrite: LogIndex,
}

/// The deletions of a partition; `None` when it is not hosted here. It reads at most three rows.
///
/// # Errors
/// See [`super::applied`].
pub fn deletions(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<Deletions>, StateError> {
    let Some(row) = partition_row(tables, tp)? else { return Ok(None) };
    let mut dead_end = row.local_start;
    let mut last_rewrite = LogIndex(0);
    if dead_end > Offset(0) {
        dead_end = find_batch(tables, tp, dead_end)?.map_or(dead_end, |batch| batch.base_offset);
    }
    if row.gaps_end > Offset(0) {
        let from = keys::rewritten(tp, Address { index: LogIndex(0), slot: 0 });
        if let Some((key, _)) = tables.last(TableId::Compaction, &from, &keys::partition_end(tp))? {
            last_rewrite = keys::split_deferred(&key)?.1.index;
        }
    }
    let version = DeletionVersion { deleted_bytes: row.deleted_bytes, last_rewrite };
    Ok(Some(Deletions { dead_end, intact_start: dead_end.max(row.gaps_end), version }))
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
    let found = search_live(tables, &LiveQuery { range, partition: None, after, limit }, &mut Cursors::default())?;
    Ok(found.into_iter().map(|batch| batch.stored).collect())
}

/// As [`live_batches`]. If the last search with `cursors` began or ended at the start of the range, it takes one seek per partition.
///
/// # Errors
/// See [`super::applied`].
pub fn search_live(
    tables: &dyn TableReader,
    query: &LiveQuery,
    cursors: &mut Cursors,
) -> Result<Vec<LiveBatch>, StateError> {
    let LiveQuery { ref range, partition: only, after, limit } = *query;
    let mut found = Vec::new();
    let mut page_rows = FIRST_PARTITIONS;
    let mut from = only.or(after.map(|after| after.partition)).map_or_else(|| b"p".to_vec(), keys::topic_partition);
    let end = if only.is_some() { [&from[..], &[0]].concat() } else { b"q".to_vec() };
    loop {
        let page = tables.scan(TableId::Topics, &from, Some(&end), page_rows)?;
        let partitions = created_before(&page, range.end)?;
        // Most partitions have no row in these tables, and one seek shows that for the whole page.
        let is_first = page_rows == FIRST_PARTITIONS;
        let has_deferred = is_first || has_rows(tables, TableId::DeferredMessages, &partitions)?;
        let has_rewritten = is_first || has_rows(tables, TableId::Compaction, &partitions)?;
        for partition in partitions {
            let after = after.filter(|after| after.partition == partition);
            let range = after.map_or(range.start, |after| after.index)..range.end;
            let search = Search { tables, partition, range, after, limit: limit - found.len() };
            let mut own = search.sequenced(cursors.0.entry(partition).or_default())?;
            if has_deferred {
                own.extend(search.deferred()?);
            }
            if has_rewritten {
                own.extend(search.rewritten()?);
            }
            own.sort_by_key(|batch| batch.stored.location);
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
    fn sequenced(&self, LastSearch { start, end }: &mut LastSearch) -> Result<Vec<LiveBatch>, StateError> {
        let usable = [*start, *end].into_iter().filter(|cursor| cursor.index <= self.range.start);
        let mut first = usable.map(|cursor| cursor.offset).fold(Offset(0), Offset::max);
        loop {
            let mut found = Vec::new();
            let mut earlier_end = None;
            *end = Cursor { index: self.range.start, offset: first };
            if self.after.is_none() {
                *start = *end;
            }
            let from = keys::batch(self.partition, first);
            let to = keys::partition_end(self.partition);
            let mut entry_start = *end;
            self.tables.visit(TableId::ConsumeQueue, &from, &to, &mut |key, value| {
                let batch = decode_batch((key, value))?;
                let index = batch.row.sequenced_at();
                if !self.range.contains(&index) {
                    earlier_end = (index < self.range.start).then(|| batch.end_offset());
                    return Ok(ControlFlow::Break(()));
                }
                if end.index <= index {
                    entry_start = *end;
                }
                *end = Cursor { index: LogIndex(index.0 + 1), offset: batch.end_offset() };
                Ok(match batch.row.origin {
                    Some(_) => ControlFlow::Continue(()),
                    None => self.add(&mut found, StoredBatch::of_row(self.partition, &batch), Some(batch.base_offset)),
                })
            })?;
            let Some(low) = earlier_end else {
                if found.len() == self.limit {
                    // The next page begins with the entry of the last batch.
                    *end = entry_start;
                }
                return Ok(found);
            };
            first = self.first_offset(low)?;
        }
    }

    fn deferred(&self) -> Result<Vec<LiveBatch>, StateError> {
        let mut found = Vec::new();
        let [from, end] =
            [self.range.start, self.range.end].map(|index| keys::deferred(self.partition, Address { index, slot: 0 }));
        self.tables.visit(TableId::DeferredMessages, &from, &end, &mut |key, value| {
            let index = keys::split_deferred(key)?.1.index;
            let row: DeferredRow = codec::decode(value)?;
            let offset = if let DeferredState::Visible { offset, .. } = row.state { Some(offset) } else { None };
            Ok(self.add(&mut found, StoredBatch::of_deferred(self.partition, index, &row), offset))
        })?;
        Ok(found)
    }

    fn rewritten(&self) -> Result<Vec<LiveBatch>, StateError> {
        let mut found = Vec::new();
        let partition = self.partition;
        let [from, end] =
            [self.range.start, self.range.end].map(|index| keys::rewritten(partition, Address { index, slot: 0 }));
        self.tables.visit(TableId::Compaction, &from, &end, &mut |key, value| {
            let RewrittenRow { base_offset, term, start, size_bytes } = codec::decode(value)?;
            let location = BatchLocation { partition, index: keys::split_deferred(key)?.1.index, start, size_bytes };
            let stored = StoredBatch { location, base_offset, leader_epoch: Some(term.leader_epoch()) };
            Ok(self.add(&mut found, stored, Some(base_offset)))
        })?;
        Ok(found)
    }

    fn add(&self, found: &mut Vec<LiveBatch>, stored: StoredBatch, offset: Option<Offset>) -> ControlFlow<()> {
        if Some(stored.location) > self.after {
            found.push(LiveBatch { stored, offset });
        }
        if found.len() < self.limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    /// An offset that separates the rows before the range from the others. Those below `low` precede the range.
    fn first_offset(&self, mut low: Offset) -> Result<Offset, StateError> {
        let Some(last) = last_batch(self.tables, self.partition)? else { return Ok(low) };
        if last.row.sequenced_at() < self.range.start {
            return Ok(last.end_offset());
        }
        // Rows from `high` on do not precede the range.
        let mut high = last.base_offset;
        while low < high {
            let middle = Offset(low.0 + (high.0 - low.0) / 2);
            match self.next_row(middle)? {
                Some(batch) if batch.row.sequenced_at() < self.range.start => low = batch.end_offset(),
                Some(_) | None => high = middle,
            }
        }
        Ok(low)
    }

    /// The first row whose base offset is at least `from`.
    fn next_row(&self, from: Offset) -> Result<Option<Batch>, StateError> {
        let from = keys::batch(self.partition, from);
        let end = keys::partition_end(self.partition);
        self.tables.scan(TableId::ConsumeQueue, &from, Some(&end), 1)?.pop().map(decode_batch).transpose()
    }
}
