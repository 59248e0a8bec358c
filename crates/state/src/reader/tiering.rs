//! Tiered runs. Every function fails as [`super::applied`] does.
//!
//! ```text
//!           log start     local start     remote end     log end
//!  runs     [──│────)[─────────│────)[─────────)
//!  rows                        [──)[)[──)[──)[─)[──)[──)[───)
//! ```
//!
//! The readers of the consume queue and of the time index see only the rows.

use std::collections::BTreeMap;

use duolog_types::bucket::ObjectRef;
use duolog_types::{Offset, TieringConfig, TimestampMs, TopicPartition};

use super::{PAGE_ROWS, for_each, get, partition_row};
use crate::rows::{Counter, TieredRunRow};
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys};

const TABLE: TableId = TableId::TieredRuns;

/// Where the batches of a partition are. A batch can be both local and remote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TierSizes {
    /// See [`local_start`].
    pub local_start: Offset,
    /// The bytes on each replica.
    pub local_bytes: u64,
    /// The bytes in the bucket.
    pub remote_bytes: u64,
    /// The bytes that are only local. With `remote_bytes` they are the size of the partition.
    pub pending_bytes: u64,
}

/// The highest bucket epoch that this group has applied.
pub fn bucket_epoch(tables: &dyn TableReader) -> Result<u64, StateError> {
    Ok(get::<Counter>(tables, TableId::Meta, keys::BUCKET_EPOCH)?.map_or(0, |epoch| epoch.0))
}

/// The first offset that the replicas hold: at least the log start. 0 when the partition is not hosted here.
pub fn local_start(tables: &dyn TableReader, tp: TopicPartition) -> Result<Offset, StateError> {
    Ok(partition_row(tables, tp)?.map_or(Offset(0), |row| row.local_start))
}

/// The offset after the last uploaded record; `None` if none was uploaded. The log start may have passed it.
pub fn remote_end(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<Offset>, StateError> {
    Ok(partition_row(tables, tp)?.and_then(|row| row.remote_end))
}

/// The run that holds `offset`.
pub fn find_run(
    tables: &dyn TableReader,
    tp: TopicPartition,
    offset: Offset,
) -> Result<Option<TieredRunRow>, StateError> {
    Ok(runs_from(tables, tp, offset, 1)?.pop().filter(|run| run.base_offset <= offset))
}

/// Runs from the one that holds `from` (or the first one after it), in order, at most `limit`.
pub fn runs_from(
    tables: &dyn TableReader,
    tp: TopicPartition,
    from: Offset,
    limit: usize,
) -> Result<Vec<TieredRunRow>, StateError> {
    let rows = tables.scan(TABLE, &keys::tiered_run(tp, from.max(Offset(0))), Some(&keys::partition_end(tp)), limit)?;
    rows.iter().map(|(_, value)| codec::decode(value)).collect()
}

/// The last run that is kept.
pub fn last_run(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<TieredRunRow>, StateError> {
    tables
        .last(TABLE, &keys::partition(tp), &keys::partition_end(tp))?
        .map(|(_, value)| codec::decode(&value))
        .transpose()
}

/// The end of the runs from `from` on that match `predicate`, by binary search; `from` if there are none. If later runs match
/// too, the result may be the end of one of those.
pub fn run_partition_point(
    tables: &dyn TableReader,
    tp: TopicPartition,
    from: Offset,
    predicate: impl Fn(&TieredRunRow) -> bool,
) -> Result<Offset, StateError> {
    let mut low = from;
    let mut high = remote_end(tables, tp)?.unwrap_or(from);
    while low < high {
        let middle = Offset(low.0 + (high.0 - low.0) / 2);
        match runs_from(tables, tp, middle, 1)?.pop() {
            Some(run) if predicate(&run) => low = run.end_offset,
            Some(run) => high = run.base_offset.min(middle),
            None => high = middle,
        }
    }
    Ok(low)
}

/// The first run whose greatest timestamp is at or after `time`, searching from the run that holds `from`.
pub fn find_run_by_time(
    tables: &dyn TableReader,
    tp: TopicPartition,
    from: Offset,
    time: TimestampMs,
) -> Result<Option<TieredRunRow>, StateError> {
    let from = run_partition_point(tables, tp, from, |run| run.running_max_timestamp < time)?;
    first_run(tables, tp, from, |run| run.max_timestamp >= time)
}

/// The first run that matches `predicate`, by a scan from the run that holds `from`.
pub fn first_run(
    tables: &dyn TableReader,
    tp: TopicPartition,
    mut from: Offset,
    mut predicate: impl FnMut(&TieredRunRow) -> bool,
) -> Result<Option<TieredRunRow>, StateError> {
    // Most scans stop at the first run.
    let mut page_rows = 1;
    loop {
        let page = runs_from(tables, tp, from, page_rows)?;
        if let Some(found) = page.iter().find(|run| predicate(run)) {
            return Ok(Some(*found));
        }
        let Some(last) = page.get(page_rows - 1) else { return Ok(None) };
        (from, page_rows) = (last.end_offset, PAGE_ROWS);
    }
}

/// The objects that the runs of this group name, by id.
///
/// The tables may change during the call. The result then includes every object that was named before and after it.
pub fn tiered_objects(tables: &dyn TableReader) -> Result<Vec<ObjectRef>, StateError> {
    let mut objects = BTreeMap::new();
    for_each(tables, TABLE, Vec::new(), None, |_, value| {
        let object = codec::decode::<TieredRunRow>(value)?.object;
        objects.insert(object.id, object);
        Ok(())
    })?;
    Ok(objects.into_values().collect())
}

/// The end of the leading local batches that are beyond the local retention, whether they are uploaded or not.
///
/// Only the arrival counts. A producer's timestamps neither keep a batch on the disks nor send its first readers to the bucket.
pub fn local_retention_end(
    tables: &dyn TableReader,
    tp: TopicPartition,
    config: TieringConfig,
    now: TimestampMs,
) -> Result<Offset, StateError> {
    let start = local_start(tables, tp)?;
    let tail = super::tail(tables, tp)?.unwrap_or_default();
    let keep_from = config.local_retention_ms.map_or(i64::MIN, |ms| now.0.saturating_sub_unsigned(ms));
    let excess_end_bytes = config.local_retention_bytes.map_or(0, |bytes| tail.position_bytes.saturating_sub(bytes));
    super::partition_point(tables, tp, start..tail.end, |row| {
        row.arrival.0 < keep_from || row.position_bytes + u64::from(row.size_bytes) <= excess_end_bytes
    })
}

/// The local and remote sizes of a partition; `None` when it is not hosted here.
pub fn tier_sizes(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<TierSizes>, StateError> {
    let Some(row) = partition_row(tables, tp)? else { return Ok(None) };
    let end_bytes = super::partitions::tail_of(tables, tp, row)?.position_bytes;
    let local_bytes = end_bytes.saturating_add_signed(-row.deleted_bytes);
    let mut sizes =
        TierSizes { local_start: row.local_start, local_bytes, remote_bytes: 0, pending_bytes: local_bytes };
    if row.has_runs()
        && let Some(first) = runs_from(tables, tp, row.log_start, 1)?.pop()
        && let Some(last) = last_run(tables, tp)?
    {
        sizes.remote_bytes = last.end_position_bytes().saturating_sub(first.position_bytes);
        sizes.pending_bytes = end_bytes.saturating_sub(last.end_position_bytes());
    }
    Ok(Some(sizes))
}
