//! The partition reader below the local start offset.
//!
//! The local start moves in the write that deletes rows, and never decreases. So a reader asks the consume queue first, and reads
//! the local start afterwards. Any row that it has missed is then below that offset, and in a run.

use std::ops::Range;

use duolog_record::NameSearch;
use duolog_state::reader;
use duolog_state::rows::TieredRunRow;
use duolog_types::{Offset, TimestampMs};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;

use crate::error::ItemResult;
use crate::message::filter::CompiledFilter;
use crate::monitoring::activity::Volume;
use crate::partition::read::reader::{BatchFacts, Batches, PartitionReader, ReadLimits};
use crate::replica::disk_read;
use crate::tiering::cache::{Access, CachedRun, Part, ReadResult, Wanted};

/// The most runs that one read skips by their tags, and that one search by name loads the index of.
const SKIPPED_RUNS_MAX: usize = 32;

impl PartitionReader {
    /// The offsets from `from` on that only the bucket holds; `None` if there are none.
    pub(super) fn tiered_from(&self, from: Offset) -> ItemResult<Option<Range<Offset>>> {
        if self.replica.group().injected_bugs().skipped_miss() {
            return Ok(None);
        }
        let row = reader::partition_row(&*self.replica.tables(), self.partition)?;
        Ok(row.map(|row| from.max(row.log_start)..row.local_start).filter(|offsets| !offsets.is_empty()))
    }

    /// The first runs that overlap `offsets`.
    pub(super) fn runs_in(&self, offsets: Range<Offset>, limit: usize) -> ItemResult<Vec<TieredRunRow>> {
        let mut runs = reader::runs_from(&*self.replica.tables(), self.partition, offsets.start, limit)?;
        runs.retain(|run| run.base_offset < offsets.end);
        Ok(runs)
    }

    /// See [`crate::tiering::cache::TieredCache::load`].
    pub(super) async fn load_run(&self, run: TieredRunRow, part: Part) -> ItemResult<CachedRun> {
        let loaded = self.tiered_cache.load(&Wanted { partition: self.partition, run, part }).await;
        loaded.inspect_err(|error| self.record_failure(run.base_offset, error))
    }

    /// As [`Self::read_batches_with`], for the result of [`Self::tiered_from`]. It ends before a run that is not loaded.
    pub(super) fn read_tiered(
        &self,
        tiered: Range<Offset>,
        end: Offset,
        limits: ReadLimits,
        mut facts: Option<&mut Vec<BatchFacts>>,
    ) -> ReadResult<Batches> {
        let cache = &self.tiered_cache;
        let partition = self.partition;
        let mut read = Batches::default();
        let mut next = tiered.start;
        // Retention may have passed the offsets that were asked for.
        let needed_end = limits.needed_end.max(next.plus(1)).min(tiered.end);
        while next < end.min(needed_end)
            && let Some(run) = self.runs_in(next..tiered.end, 1)?.pop()
        {
            let cached = match cache.get(&Wanted { partition, run, part: Part::Whole }, limits.access) {
                Ok(cached) => cached,
                Err(_) if !read.records.is_empty() => break,
                Err(error) => return Err(error),
            };
            let batches = cached.batches_from(next);
            let count =
                batches.partition_point(|each| each.batch.base_offset < needed_end && each.batch.end_offset() <= end);
            let batches = &batches[..count.min(limits.batches_max - read.records.len())];
            let bytes_max = limits.bytes_max.saturating_sub(read.volume.bytes as usize);
            let copies = cache.copy(batches, bytes_max, limits.at_least_one && read.records.is_empty());
            let batches = &batches[..copies.len()];
            let Some(last) = batches.last() else { break };
            let has_first = next <= run.base_offset;
            next = last.batch.end_offset();
            if let Some(facts) = &mut facts {
                facts.extend(
                    batches.iter().map(|each| BatchFacts { arrival: each.batch.row.arrival, checks: each.checks }),
                );
            }
            read.volume = copies.iter().fold(read.volume, |sum, bytes| sum.plus(Volume::of_batch(bytes)));
            read.records.extend(copies);
            if limits.access == Access::Lookup {
                break;
            }
            let has_last = next.min(needed_end) >= run.end_offset.min(tiered.end);
            let ahead_count = cache.advance(cached, has_first, has_last);
            if ahead_count > 0 {
                cache.read_ahead(partition, &self.runs_in(run.end_offset..tiered.end, ahead_count)?);
            }
            if !has_last {
                break;
            }
        }
        Ok(Batches { is_truncated: next < end, ..read })
    }

    /// Skips some of the runs whose tags the filter excludes, without loading them.
    pub(super) fn skip_runs(&self, offsets: Range<Offset>, filter: &CompiledFilter) -> ItemResult<Offset> {
        let mut reached = offsets.start;
        if self.topic.row.config.is_tiered()
            && let Some(tiered) = self.tiered_from(reached)?
        {
            for _ in 0..SKIPPED_RUNS_MAX {
                match self.runs_in(reached..tiered.end, 1)?.pop() {
                    Some(run) if run.end_offset <= offsets.end && !filter.may_match(run.tags) => {
                        reached = run.end_offset
                    }
                    Some(_) | None => break,
                }
            }
        }
        Ok(reached)
    }

    /// Skips some of the tiered batches whose filter excludes the name. It loads only indexes.
    pub(super) async fn tiered_may_hold(&self, NameSearch { from, name }: NameSearch) -> ItemResult<Offset> {
        let Some(tiered) = self.tiered_from(from)? else { return Ok(from) };
        let runs = disk_read::cold(|| self.runs_in(tiered, SKIPPED_RUNS_MAX)).await?;
        let end = runs.last().map_or(from, |run| run.end_offset);
        let mut searches = FuturesOrdered::new();
        for run in runs {
            searches.push_back(async move {
                let index = self.load_run(run, Part::Index).await?;
                let found = index.batches_from(from).iter().find(|each| each.batch.row.filter.names.may_hold(name));
                ItemResult::Ok(found.map(|each| each.batch.base_offset.max(from)))
            });
        }
        while let Some(found) = searches.next().await {
            if let Some(offset) = found? {
                return Ok(offset);
            }
        }
        Ok(end)
    }

    /// The first tiered record that arrived at or after a time, and its arrival time.
    pub(super) async fn tiered_arrived_since(&self, time: TimestampMs) -> ItemResult<Option<(Offset, TimestampMs)>> {
        let Some(Range { start, end }) = self.tiered_from(Offset(0))? else { return Ok(None) };
        let find = || {
            let from = reader::run_partition_point(&*self.replica.tables(), self.partition, start, |run| {
                run.last_arrival < time
            });
            self.runs_in(from?..end, 1)
        };
        let Some(run) = disk_read::cold(find).await?.pop() else { return Ok(None) };
        if run.first_arrival >= time && run.base_offset >= start {
            return Ok(Some((run.base_offset, run.first_arrival)));
        }
        let index = self.load_run(run, Part::Index).await?;
        let found = index.batches_from(start).iter().find(|each| each.batch.row.arrival >= time);
        Ok(found.map(|each| (each.batch.base_offset.max(start), each.batch.row.arrival)))
    }
}
