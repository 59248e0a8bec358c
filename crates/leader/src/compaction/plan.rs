//! When a partition is compacted, and how far.
//!
//! ```text
//!  log start ──── clean ────▶│◀──── dirty ────▶│◀─ active, within min.compaction.lag.ms, or not stable ─▶│ log end
//!                        clean_end            end
//! ```
//!
//! Partitions have no segments of their own, so Kafka's active segment is derived from arrival times and positions.

use duolog_state::rows::{BatchRow, CompactionRow, Horizon};
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{CompactionConfig, Offset, TimestampMs, TopicPartition};

/// Maximum horizons per partition. Each causes one pass when it expires.
const HORIZONS_MAX: usize = 16;

/// The compaction that a partition needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub(super) partition: TopicPartition,
    /// The stored progress, with the horizons expired that are due.
    pub(super) progress: CompactionRow,
    /// No record from this offset on is compacted.
    pub(super) end: Offset,
}

impl Plan {
    /// The plan for a partition; `None` if nothing is due. The markers of all transactions that begin below `stable_end`
    /// must be applied.
    ///
    /// # Errors
    /// The tables cannot be read.
    pub fn of(
        tables: &dyn TableReader,
        partition: TopicPartition,
        stable_end: Offset,
        now: TimestampMs,
    ) -> Result<Option<Self>, StateError> {
        let Some(state) = reader::partition_state(tables, partition)? else { return Ok(None) };
        let Some(config) = state.config.compaction() else { return Ok(None) };
        let mut progress = reader::compaction(tables, partition)?;
        progress.clean_end = progress.clean_end.max(state.log_start);
        let is_expired = |horizon: &&Horizon| now.0.saturating_sub(horizon.time.0) >= config.delete_retention_ms;
        let expired = progress.horizons.iter().take_while(is_expired).count();
        progress.expired_end =
            progress.horizons.drain(..expired).next_back().map_or(progress.expired_end, |last| last.end);
        let limit = stable_end.min(state.log_end);
        let end = dirty_end(tables, partition, &config, progress.clean_end, limit, now)?
            .or((expired > 0).then_some(progress.clean_end));
        Ok(end.map(|end| Self { partition, progress, end }))
    }

    /// A time before which [`Self::of`] returns `None`, unless the partition or its configs change.
    ///
    /// # Errors
    /// The tables cannot be read.
    pub fn earliest(tables: &dyn TableReader, partition: TopicPartition) -> Result<TimestampMs, StateError> {
        let never = TimestampMs(i64::MAX);
        let Some(state) = reader::partition_state(tables, partition)? else { return Ok(never) };
        let Some(config) = state.config.compaction() else { return Ok(never) };
        let after = |time: TimestampMs, ms: i64| TimestampMs(time.0.saturating_add(ms));
        let progress = reader::compaction(tables, partition)?;
        let expiry = progress.horizons.first().map_or(never, |first| after(first.time, config.delete_retention_ms));
        let first = reader::scan_batches(tables, partition, progress.clean_end.max(state.log_start), 1)?.pop();
        let (Some(first), Some(tail)) = (first, reader::tail(tables, partition)?) else { return Ok(expiry) };
        let unclean_bytes = tail.position_bytes.saturating_sub(first.row.position_bytes);
        let size_bytes = reader::partition_size_bytes(tables, partition)?.unwrap_or(0).max(unclean_bytes);
        let dirty_from = if unclean_bytes as f64 <= config.dirty_ratio_min * size_bytes as f64 {
            after(first.row.arrival, config.lag_ms_max)
        } else if unclean_bytes < config.segment_bytes {
            after(first.row.arrival, config.segment_ms.min(config.lag_ms_max))
        } else {
            TimestampMs(i64::MIN)
        };
        Ok(expiry.min(dirty_from))
    }
}

/// The end of the records from `clean_end` to `limit` that are due for compaction; `None` if none are.
fn dirty_end(
    tables: &dyn TableReader,
    partition: TopicPartition,
    config: &CompactionConfig,
    clean_end: Offset,
    limit: Offset,
    now: TimestampMs,
) -> Result<Option<Offset>, StateError> {
    let batch_at = |offset| Ok::<_, StateError>(reader::scan_batches(tables, partition, offset, 1)?.pop());
    let (Some(first), Some(tail)) = (batch_at(clean_end)?, reader::tail(tables, partition)?) else { return Ok(None) };
    let roll_ms = config.segment_ms.min(config.lag_ms_max);
    // Whether a segment that begins with this batch has rolled at that time and position.
    let has_rolled = |start: &BatchRow, time: TimestampMs, position_bytes: u64| {
        time.0.saturating_sub(start.arrival.0) >= roll_ms
            || position_bytes.saturating_sub(start.position_bytes) >= config.segment_bytes
    };
    if !has_rolled(&first.row, now, tail.position_bytes) {
        return Ok(None);
    }
    // A batch is not active if it is in that first segment, or if its segment has rolled wherever it began.
    let mut end = reader::partition_point(tables, partition, clean_end..limit, |row| {
        !has_rolled(&first.row, row.arrival, row.position_bytes) || has_rolled(row, now, tail.position_bytes)
    })?;
    if config.lag_ms_min > 0 {
        let young_from = TimestampMs(now.0.saturating_sub(config.lag_ms_min - 1));
        end = end.min(reader::older_end(tables, partition, young_from)?.unwrap_or(clean_end));
    }
    if end <= clean_end {
        return Ok(None);
    }
    let end_bytes = batch_at(end)?.map_or(tail.position_bytes, |batch| batch.row.position_bytes);
    let dirty_bytes = end_bytes.saturating_sub(first.row.position_bytes);
    let unclean_bytes = tail.position_bytes - first.row.position_bytes;
    let clean_bytes = reader::partition_size_bytes(tables, partition)?.unwrap_or(0).saturating_sub(unclean_bytes);
    let is_dirty = dirty_bytes as f64 > config.dirty_ratio_min * (clean_bytes + dirty_bytes) as f64;
    let is_overdue = now.0.saturating_sub(first.row.arrival.0) >= config.lag_ms_max;
    Ok((is_overdue || is_dirty).then_some(end))
}

/// Adds a horizon. If there are too many, the one with the closest neighbours is merged into the next, which only
/// delays its expiry.
pub(super) fn add_horizon(horizons: &mut Vec<Horizon>, horizon: Horizon) {
    horizons.push(horizon);
    if horizons.len() > HORIZONS_MAX {
        let span_ms = |at: &usize| horizons[at + 1].time.0.saturating_sub(horizons[at - 1].time.0);
        let merged = (1..horizons.len() - 1).min_by_key(span_ms).expect("there are more than two");
        horizons.remove(merged);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_horizons_stay_spread_over_their_time() {
        let mut horizons = Vec::new();
        for number in 0..1_000 {
            add_horizon(&mut horizons, Horizon { end: Offset(number), time: TimestampMs(number) });
        }
        assert_eq!((horizons.len(), horizons[0].end, horizons[15].end), (HORIZONS_MAX, Offset(0), Offset(999)));
        assert!(horizons.windows(2).all(|pair| pair[1].time.0 - pair[0].time.0 < 150), "{horizons:?}");
    }
}
