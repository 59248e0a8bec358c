//! Partitions and their consume queues. Only in data groups.

use std::ops::Range;

use duolog_types::{Offset, TopicConfig, TopicId, TopicPartition};

use super::{PAGE_ROWS, for_each, get};
use crate::rows::{BatchRow, CompactionRow, PartitionRow, Tail, TopicRow};
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys};

/// A batch of a partition with its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Its consume queue row.
    pub row: BatchRow,
}

impl Batch {
    /// The offset after its last record.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.base_offset.plus(i64::from(self.row.record_count))
    }
}

/// A partition that is hosted here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionState {
    /// The first offset that is kept.
    pub log_start: Offset,
    /// The log end offset of the applied state.
    pub log_end: Offset,
    /// The topic's version in the catalog, as this group knows it.
    pub catalog_version: u64,
    /// The topic's configs, as this group knows them.
    pub config: TopicConfig,
}

/// A topic as this group knows it.
///
/// # Errors
/// See [`super::applied`].
pub fn hosted_topic(tables: &dyn TableReader, id: TopicId) -> Result<Option<TopicRow>, StateError> {
    get(tables, TableId::Topics, &keys::topic(id))
}

/// All topics that this group knows, by id; deleted ones included.
///
/// # Errors
/// See [`super::applied`].
pub fn hosted_topics(tables: &dyn TableReader) -> Result<Vec<(TopicId, TopicRow)>, StateError> {
    let mut topics = Vec::new();
    for_each(tables, TableId::Topics, b"t".to_vec(), Some(b"u"), |key, value| {
        let id = key[1..].try_into().map_err(|_| StateError::BadKey {
            table: TableId::Topics.name(),
            found: key.len(),
            expected: "17 bytes",
        })?;
        topics.push((TopicId(id), codec::decode(value)?));
        Ok(())
    })?;
    Ok(topics)
}

/// The row of a partition; `None` when it is not hosted here.
///
/// # Errors
/// See [`super::applied`].
pub fn partition_row(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<PartitionRow>, StateError> {
    get(tables, TableId::Topics, &keys::topic_partition(tp))
}

/// The first offset of a partition that is kept; 0 when it is not hosted here.
///
/// # Errors
/// See [`super::applied`].
pub fn log_start(tables: &dyn TableReader, tp: TopicPartition) -> Result<Offset, StateError> {
    Ok(partition_row(tables, tp)?.map_or(Offset(0), |row| row.log_start))
}

/// A partition with its topic's configs; `None` when it is not hosted here.
///
/// # Errors
/// See [`super::applied`].
pub fn partition_state(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<PartitionState>, StateError> {
    let Some(row) = partition_row(tables, tp)? else {
        return Ok(None);
    };
    let Some(TopicRow::Live { catalog_version, config, .. }) = hosted_topic(tables, tp.topic)? else {
        return Ok(None);
    };
    let log_end = tail_of(tables, tp, row)?.end;
    Ok(Some(PartitionState { log_start: row.log_start, log_end, catalog_version, config }))
}

/// The log end offset; `None` when the partition is not hosted here.
///
/// # Errors
/// See [`super::applied`].
pub fn log_end(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<Offset>, StateError> {
    Ok(tail(tables, tp)?.map(|tail| tail.end))
}

/// The tail of a partition; `None` when it is not hosted here.
///
/// # Errors
/// See [`super::applied`].
pub fn tail(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<Tail>, StateError> {
    partition_row(tables, tp)?.map(|row| tail_of(tables, tp, row)).transpose()
}

pub(super) fn tail_of(tables: &dyn TableReader, tp: TopicPartition, row: PartitionRow) -> Result<Tail, StateError> {
    // The floor has the original size of a last batch that compaction rewrote.
    if let Some(batch) = last_batch(tables, tp)?.filter(|batch| !batch.row.is_rewritten()) {
        return Ok(Tail {
            end: batch.end_offset(),
            position_bytes: batch.row.position_bytes + u64::from(batch.row.size_bytes),
            max_timestamp: batch.row.running_max_timestamp,
        });
    }
    // The last batch may have been deleted or rewritten since the row was read. The same write updates the floor, so read it again.
    Ok(partition_row(tables, tp)?.map_or(row.floor, |row| row.floor))
}

/// Bytes of the record batches that are local; `None` when the partition is not hosted here.
///
/// # Errors
/// See [`super::applied`].
pub fn partition_size_bytes(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<u64>, StateError> {
    let Some(row) = partition_row(tables, tp)? else {
        return Ok(None);
    };
    Ok(Some(tail_of(tables, tp, row)?.position_bytes.saturating_add_signed(-row.deleted_bytes)))
}

/// Whether a topic may delete its batches within `lifetime_ms`: by retention, local retention or compaction.
///
/// # Errors
/// See [`super::applied`].
pub fn is_short_lived(tables: &dyn TableReader, topic: TopicId, lifetime_ms: u64) -> Result<bool, StateError> {
    let Some(TopicRow::Live { config, .. }) = hosted_topic(tables, topic)? else { return Ok(false) };
    let expires = config.retention_ms().is_some_and(|ms| ms.cast_unsigned() <= lifetime_ms);
    let leaves_disk = config.tiering().is_some_and(|tiering| {
        tiering.local_retention_ms.is_some_and(|ms| ms <= lifetime_ms) || tiering.local_retention_bytes.is_some()
    });
    Ok(expires || leaves_disk || config.retention_bytes().is_some() || config.compacts())
}

/// The progress of compaction in a partition.
///
/// # Errors
/// See [`super::applied`].
pub fn compaction(tables: &dyn TableReader, tp: TopicPartition) -> Result<CompactionRow, StateError> {
    Ok(get(tables, TableId::Compaction, &keys::partition(tp))?.unwrap_or_default())
}

/// The last batch that is local.
///
/// # Errors
/// See [`super::applied`].
pub fn last_batch(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<Batch>, StateError> {
    batch_before(tables, tp, &keys::partition_end(tp))
}

/// The batch that spans `offset`; `None` when there is none (any more, or yet).
///
/// # Errors
/// See [`super::applied`].
pub fn find_batch(tables: &dyn TableReader, tp: TopicPartition, offset: Offset) -> Result<Option<Batch>, StateError> {
    if offset < Offset(0) || offset == Offset(i64::MAX) {
        return Ok(None);
    }
    let found = batch_before(tables, tp, &keys::batch(tp, offset.plus(1)))?;
    Ok(found.filter(|batch| offset < batch.end_offset()))
}

/// Batches from the one that holds `from` (or the first one after it), in order, at most `limit`.
///
/// # Errors
/// See [`super::applied`].
pub fn scan_batches(
    tables: &dyn TableReader,
    tp: TopicPartition,
    from: Offset,
    limit: usize,
) -> Result<Vec<Batch>, StateError> {
    let from = from.max(Offset(0));
    let first = find_batch(tables, tp, from)?.map_or(from, |batch| batch.base_offset);
    batches_in(tables, tp, first..Offset(i64::MAX), limit)
}

/// The first batch from a partition's local start. A reverse seek from there would step over the deleted rows, so it is the fallback.
pub(super) fn batch_at_start(
    tables: &dyn TableReader,
    tp: TopicPartition,
    start: Offset,
) -> Result<Option<Batch>, StateError> {
    match get(tables, TableId::ConsumeQueue, &keys::batch(tp, start))? {
        Some(row) => Ok(Some(Batch { base_offset: start, row })),
        None => Ok(scan_batches(tables, tp, start, 1)?.pop()),
    }
}

/// Batches whose base offset is in `offsets`, in order, at most `limit`.
///
/// # Errors
/// See [`super::applied`].
pub fn batches_in(
    tables: &dyn TableReader,
    tp: TopicPartition,
    offsets: Range<Offset>,
    limit: usize,
) -> Result<Vec<Batch>, StateError> {
    let first = offsets.start.max(Offset(0));
    if first >= offsets.end || limit == 0 {
        return Ok(Vec::new());
    }
    let rows =
        tables.scan(TableId::ConsumeQueue, &keys::batch(tp, first), Some(&keys::batch(tp, offsets.end)), limit)?;
    rows.into_iter().map(decode_batch).collect()
}

/// The log start for size-based retention: the end of the leading batches without which at least `bytes_min` bytes
/// remain. Batches that are only in the bucket go in whole runs. `None` if there is no batch.
///
/// # Errors
/// See [`super::applied`].
pub fn oversize_end(
    tables: &dyn TableReader,
    tp: TopicPartition,
    bytes_min: u64,
) -> Result<Option<Offset>, StateError> {
    let Some(row) = partition_row(tables, tp)? else { return Ok(None) };
    let tail = tail_of(tables, tp, row)?;
    if row.log_start == tail.end {
        return Ok(None);
    }
    let end = match row.log_start < row.gaps_end {
        true => oversize_end_by_scan(tables, tp, row.log_start, bytes_min)?,
        false => oversize_end_by_position(tables, tp, row, tail, bytes_min)?,
    };
    // The result is too high if batches were deleted during the search.
    Ok(Some(if partition_row(tables, tp)? == Some(row) { end } else { row.log_start }))
}

fn oversize_end_by_scan(
    tables: &dyn TableReader,
    tp: TopicPartition,
    log_start: Offset,
    bytes_min: u64,
) -> Result<Offset, StateError> {
    let mut excess_bytes = partition_size_bytes(tables, tp)?.unwrap_or(0).saturating_sub(bytes_min);
    if batch_at_start(tables, tp, log_start)?.is_none_or(|first| u64::from(first.row.size_bytes) > excess_bytes) {
        return Ok(log_start);
    }
    let mut end = log_start;
    loop {
        let page = scan_batches(tables, tp, end, PAGE_ROWS)?;
        for batch in &page {
            let Some(rest) = excess_bytes.checked_sub(u64::from(batch.row.size_bytes)) else { return Ok(end) };
            (excess_bytes, end) = (rest, batch.end_offset());
        }
        if page.len() < PAGE_ROWS {
            return Ok(end);
        }
    }
}

fn oversize_end_by_position(
    tables: &dyn TableReader,
    tp: TopicPartition,
    row: PartitionRow,
    tail: Tail,
    bytes_min: u64,
) -> Result<Offset, StateError> {
    let end_bytes = |row: &BatchRow| row.position_bytes + u64::from(row.size_bytes);
    let excess_end_bytes = tail.position_bytes.saturating_sub(bytes_min);
    let local_bytes = tail.position_bytes.saturating_add_signed(-row.deleted_bytes);
    if row.log_start < row.local_start && local_bytes < bytes_min {
        return super::run_partition_point(tables, tp, row.log_start, |run| {
            run.end_position_bytes() <= excess_end_bytes
        });
    }
    if batch_at_start(tables, tp, row.local_start)?.is_none_or(|first| end_bytes(&first.row) > excess_end_bytes) {
        return Ok(row.local_start);
    }
    partition_point(tables, tp, row.local_start..tail.end, |row| end_bytes(row) <= excess_end_bytes)
}

/// The end of the leading batches in `offsets` that match `predicate`, by binary search; the start of the range if there
/// are none. If later batches match too, the result may be the end of one of those.
///
/// # Errors
/// See [`super::applied`].
pub fn partition_point(
    tables: &dyn TableReader,
    tp: TopicPartition,
    offsets: Range<Offset>,
    predicate: impl Fn(&BatchRow) -> bool,
) -> Result<Offset, StateError> {
    let Range { start: mut low, end: mut high } = offsets;
    while low < high {
        let middle = Offset(low.0 + (high.0 - low.0) / 2);
        match scan_batches(tables, tp, middle, 1)?.pop() {
            Some(batch) if batch.base_offset < high && predicate(&batch.row) => low = batch.end_offset(),
            Some(batch) => high = batch.base_offset.min(middle),
            None => high = middle,
        }
    }
    Ok(low)
}

/// The last batch whose key is below `key`.
pub(crate) fn batch_before(
    tables: &dyn TableReader,
    tp: TopicPartition,
    key: &[u8],
) -> Result<Option<Batch>, StateError> {
    tables.last(TableId::ConsumeQueue, &keys::partition(tp), key)?.map(decode_batch).transpose()
}

pub(super) fn decode_batch((key, value): (impl AsRef<[u8]>, impl AsRef<[u8]>)) -> Result<Batch, StateError> {
    let (_, base_offset) = keys::split(TableId::ConsumeQueue, key.as_ref())?;
    Ok(Batch { base_offset: Offset(base_offset.cast_signed()), row: codec::decode::<BatchRow>(value.as_ref())? })
}
