//! ListOffsets and OffsetForLeaderEpoch.
//!
//! A lookup searches the local batches first and the runs afterwards; [`super::tiered_read`] says why.

use std::ops::Range;

use duolog_record::{NameSearch, RecordBatch, first_record_at_or_after, max_timestamp_record};
use duolog_state::reader;
use duolog_state::rows::TieredRunRow;
use duolog_state::tiered_run::TieredBatch;
use duolog_types::{LeaderEpoch, Offset, Term, TimestampMs};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::TopicRef;
use crate::partition::PartitionService;
use crate::partition::read::fetch::EpochEnd;
use crate::partition::read::reader::{EndOffsets, EpochCheck, PartitionReader};
use crate::replica::leader_log::TailBatch;
use crate::replica::read::{self, BatchRef};
use crate::replica::{PARK_MAX, disk_read};
use crate::tiering::cache::Part;

/// Consume queue pages per request of a search by name. The client continues with another request.
const SEARCHED_PAGES_MAX: usize = 16;

const NOT_FOUND: FoundOffset = FoundOffset { offset: Offset(-1), timestamp: TimestampMs(-1), leader_epoch: None };

/// The offset to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The log start offset.
    Earliest,
    /// The local start offset (KIP-405).
    EarliestLocal,
    /// The last uploaded offset, if there is one (KIP-1005).
    LatestTiered,
    /// The first offset that is not uploaded (KIP-1023). None without tiering, or if all records are only in the bucket.
    EarliestPendingUpload,
    /// The high watermark.
    Latest,
    /// The last stable offset: the first offset of an open transaction, or the high watermark.
    LastStable,
    /// The record with the greatest timestamp.
    MaxTimestamp,
    /// The first record whose timestamp is at or after this.
    AtOrAfter(TimestampMs),
    /// The first record that arrived at or after this, with its arrival time. Without one, the last stable offset.
    ArrivedSince(TimestampMs),
    /// The first offset, from a start offset, that may hold a record with a name, or the offset where the scan stopped.
    MayHold(NameSearch),
}

/// An offset that was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset, or −1 when no record matches a time.
    pub offset: Offset,
    /// Timestamp of the record, or −1.
    pub timestamp: TimestampMs,
    /// Leader epoch of the record, if known.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl PartitionService {
    /// Finds an offset.
    pub fn list_offset(
        &self,
        topic: TopicRef,
        partition: i32,
        query: OffsetQuery,
        epoch: EpochCheck,
    ) -> BoxFuture<'_, ItemResult<FoundOffset>> {
        Box::pin(async move {
            let reader = self.reader(&topic, partition)?;
            let offsets = reader.check_replica(epoch, Instant::now() + PARK_MAX).await?;
            let Some((offset, timestamp)) = reader.lookup(query, offsets).await? else { return Ok(NOT_FOUND) };
            let tables = reader.replica.tables();
            // Unapplied records were appended in this term.
            let is_current = matches!(query, OffsetQuery::Latest | OffsetQuery::LastStable)
                || reader::log_end(&*tables, reader.partition)?.is_none_or(|applied| offset >= applied);
            let stored = if is_current { None } else { reader::epoch_of(&*tables, reader.partition, offset)? };
            Ok(FoundOffset { offset, timestamp, leader_epoch: stored.or(Some(offsets.term.leader_epoch())) })
        })
    }

    /// The end of a leader epoch (KIP-320). `None` when the epoch is unknown.
    pub async fn leader_epoch_end(
        &self,
        topic: TopicRef,
        partition: i32,
        leader_epoch: LeaderEpoch,
        epoch: EpochCheck,
    ) -> ItemResult<Option<EpochEnd>> {
        let reader = self.reader(&topic, partition)?;
        let offsets = reader.check_replica(epoch, Instant::now() + PARK_MAX).await?;
        reader.epoch_end(leader_epoch, offsets.term, offsets.high_watermark)
    }
}

/// An offset and its timestamp.
type Stamp = (Offset, TimestampMs);

/// A batch, for lookups by timestamp.
enum TimedBatch {
    /// A batch whose records carry their timestamps.
    Records(RecordBatch),
    /// A deferred message, timed by when it became visible. Otherwise retention would delete a message that was delayed
    /// for longer than the retention time.
    Reference(Offset, TimestampMs),
}

impl TimedBatch {
    fn of_run(TieredBatch { batch, bytes, .. }: &TieredBatch) -> ItemResult<Self> {
        if batch.row.is_reference() {
            return Ok(Self::Reference(batch.base_offset, batch.row.max_timestamp));
        }
        RecordBatch::parse(bytes.clone()).map(Self::Records).map_err(BrokerError::corrupt)
    }
}

/// A snapshot of the visible tail and the high watermark. Take it before reading the consume queue, which then covers
/// anything applied in between.
struct Tail {
    term: Term,
    batches: Vec<TailBatch>,
    high_watermark: Offset,
}

impl PartitionReader {
    /// The end of a leader epoch in a log that ends at `log_end` in `term`.
    pub(super) fn epoch_end(&self, epoch: LeaderEpoch, term: Term, log_end: Offset) -> ItemResult<Option<EpochEnd>> {
        let current = reader::CurrentEpoch { epoch: term.leader_epoch(), log_end };
        let end = reader::epoch_end_offset(&*self.replica.tables(), self.partition, epoch, current)?;
        Ok(end.map(|end| EpochEnd { epoch: end.epoch, end_offset: end.end_offset }))
    }

    /// Finds an offset for a consumer that reads committed. Without a match before the last stable offset, it returns that.
    pub(super) async fn stable_offset(&self, query: OffsetQuery) -> ItemResult<Offset> {
        // The end is read first, so that a message that arrives during the lookup is not skipped.
        let offsets = self.check_leader().await?;
        let stamp = self.lookup(query, offsets).await?;
        let end = offsets.last_stable_offset.max(self.log_start()?);
        Ok(stamp.map_or(end, |(offset, _)| offset.min(end)))
    }

    pub(crate) async fn lookup(&self, query: OffsetQuery, offsets: EndOffsets) -> ItemResult<Option<Stamp>> {
        let offset = match query {
            OffsetQuery::Earliest => self.log_start()?,
            OffsetQuery::Latest => offsets.high_watermark,
            OffsetQuery::LastStable => offsets.last_stable_offset.max(self.log_start()?),
            OffsetQuery::EarliestLocal => reader::local_start(&*self.replica.tables(), self.partition)?,
            OffsetQuery::LatestTiered | OffsetQuery::EarliestPendingUpload => {
                let row = reader::partition_row(&*self.replica.tables(), self.partition)?;
                let Some(row) = row.filter(|_| self.topic.row.config.is_tiered()) else { return Ok(None) };
                match (query, row.remote_end) {
                    (OffsetQuery::LatestTiered, Some(end)) => end.plus(-1),
                    (OffsetQuery::LatestTiered, None) => return Ok(None),
                    (_, Some(_)) if row.local_start >= offsets.log_end => return Ok(None),
                    _ => row.upload_start(),
                }
            }
            OffsetQuery::MayHold(search) => {
                let from = disk_read::cold(|| self.may_hold(offsets.high_watermark, search)).await?;
                Box::pin(self.tiered_may_hold(NameSearch { from, ..search })).await?
            }
            OffsetQuery::AtOrAfter(time) => {
                let local = disk_read::cold(|| self.at_or_after(time, &self.tail(offsets)?)).await;
                return Box::pin(self.tiered_at_or_after(time)).await?.map_or(local, |stamp| Ok(Some(stamp)));
            }
            OffsetQuery::ArrivedSince(time) => {
                let local = disk_read::cold(|| self.arrived_since(time, &self.tail(offsets)?)).await?;
                match Box::pin(self.tiered_arrived_since(time)).await?.or(local) {
                    Some(stamp) => return Ok(Some(stamp)),
                    None => offsets.last_stable_offset.max(self.log_start()?),
                }
            }
            OffsetQuery::MaxTimestamp => {
                let local = disk_read::cold(|| self.greatest(&self.tail(offsets)?)).await?;
                return Box::pin(self.greatest_with_tiered(local)).await;
            }
        };
        Ok(Some((offset, TimestampMs(-1))))
    }

    /// The first applied record before `end` that arrived at or after a time.
    pub(crate) async fn applied_since(&self, time: TimestampMs, end: Offset) -> ItemResult<Option<Offset>> {
        let tail = Tail { term: self.replica.leadership().term, batches: Vec::new(), high_watermark: end };
        let local = disk_read::cold(|| self.arrived_since(time, &tail)).await?;
        let stamp = self.tiered_arrived_since(time).await?.or(local);
        Ok(stamp.map(|(offset, _)| offset))
    }

    /// The first tiered record at or after a timestamp.
    async fn tiered_at_or_after(&self, time: TimestampMs) -> ItemResult<Option<Stamp>> {
        let Some(Range { start: mut from, end }) = self.tiered_from(Offset(0))? else { return Ok(None) };
        loop {
            let find = || reader::find_run_by_time(&*self.replica.tables(), self.partition, from, time);
            let found = disk_read::cold(find).await?;
            let Some(run) = found.filter(|run| run.base_offset < end) else { return Ok(None) };
            let loaded = self.load_run(run, Part::Whole).await?;
            for each in loaded.batches_from(from) {
                if each.batch.row.max_timestamp >= time
                    && let Some(stamp) = disk_read::cold(|| first_in(TimedBatch::of_run(each)?, from, time)).await?
                {
                    return Ok(Some(stamp));
                }
            }
            // The matching record is before the log start.
            from = run.end_offset;
        }
    }

    /// The first record with the greatest timestamp, given that of the local records. It loads a run only if that may hold it.
    async fn greatest_with_tiered(&self, local: Option<Stamp>) -> ItemResult<Option<Stamp>> {
        let Some(tiered) = self.tiered_from(Offset(0))? else { return Ok(local) };
        let start = tiered.start;
        let mut greatest = local;
        // From the newest to the oldest, because the older record wins a tie.
        for run in disk_read::cold(|| self.greatest_runs(tiered, local)).await?.into_iter().rev() {
            if greatest.is_some_and(|(_, time)| time > run.max_timestamp) {
                continue;
            }
            let loaded = self.load_run(run, Part::Whole).await?;
            let Some((first, rest)) = loaded.batches_from(start).split_first() else { continue };
            let highest = rest.iter().rev().max_by_key(|each| each.batch.row.max_timestamp);
            // The row of the first batch may cover deleted records.
            for each in [highest.unwrap_or(first), first] {
                greatest = later(disk_read::cold(|| greatest_in(TimedBatch::of_run(each)?, start)).await?, greatest);
            }
        }
        Ok(greatest)
    }

    /// The first run, whose row may cover deleted records, and the first of the others with their greatest timestamp.
    fn greatest_runs(&self, tiered: Range<Offset>, local: Option<Stamp>) -> ItemResult<Vec<TieredRunRow>> {
        let tables = self.replica.tables();
        let partition = self.partition;
        let first = self.runs_in(tiered.clone(), 1)?.pop();
        let last = self.runs_in(tiered.end.plus(-1)..tiered.end, 1)?.pop();
        let last = last.filter(|last| local.is_none_or(|(_, time)| time <= last.running_max_timestamp));
        let (Some(first), Some(last)) = (first, last) else { return Ok(Vec::new()) };
        let found = reader::find_run_by_time(&*tables, partition, first.end_offset, last.running_max_timestamp);
        let mut highest = found?.filter(|run| run.base_offset < tiered.end);
        if highest.is_none() {
            // The maximum is in the first run or deleted. This is rare, so scan every run.
            let visit = |run: &TieredRunRow| {
                let is_local = run.base_offset >= tiered.end;
                if !is_local && highest.is_none_or(|highest| run.max_timestamp > highest.max_timestamp) {
                    highest = Some(*run);
                }
                is_local
            };
            reader::first_run(&*tables, partition, first.end_offset, visit)?;
        }
        Ok([first].into_iter().chain(highest).collect())
    }

    /// The first local, visible record that arrived at or after a time, and its arrival time. It reads no batch.
    fn arrived_since(&self, time: TimestampMs, tail: &Tail) -> ItemResult<Option<Stamp>> {
        let tables = self.replica.tables();
        let start = self.log_start()?;
        let end = tail.high_watermark;
        // A row that is applied during the search must not be taken for its result.
        let applied_end = reader::log_end(&*tables, self.partition)?.unwrap_or(start).min(end);
        let from = reader::partition_point(&*tables, self.partition, start..applied_end, |row| row.arrival < time)?;
        if from < applied_end
            && let Some(batch) = reader::scan_batches(&*tables, self.partition, from, 1)?.pop()
        {
            return Ok(Some((batch.base_offset.max(from), batch.row.arrival)));
        }
        let batch = tail.batches.iter().find(|batch| batch.end_offset > from && batch.arrival >= time);
        Ok(batch.map(|batch| (batch.base_offset.max(from), batch.arrival)))
    }

    /// The first local, visible record at or after a timestamp.
    fn at_or_after(&self, time: TimestampMs, tail: &Tail) -> ItemResult<Option<Stamp>> {
        let tables = self.replica.tables();
        let mut from = self.log_start()?;
        while let Some(batch) = reader::find_batch_by_time(&*tables, self.partition, from, time)?
            && batch.end_offset() <= tail.high_watermark
        {
            if let Some(stamp) = first_in(self.row_batch(&batch)?, from, time)? {
                return Ok(Some(stamp));
            }
            // The matching record is before the log start.
            from = batch.end_offset();
        }
        for batch in self.tail_batches(tail, from) {
            if let Some(stamp) = first_in(batch?, from, time)? {
                return Ok(Some(stamp));
            }
        }
        Ok(None)
    }

    /// The first local, visible record with the greatest timestamp.
    fn greatest(&self, tail: &Tail) -> ItemResult<Option<Stamp>> {
        let tables = self.replica.tables();
        let start = self.log_start()?;
        let end = tail.high_watermark;
        let mut greatest = None;
        let mut from = start;
        // If the log start splits a batch, its row still covers deleted records.
        let first = reader::find_batch(&*tables, self.partition, start)?;
        if let Some(batch) = first.filter(|batch| batch.base_offset < start && batch.end_offset() <= end) {
            greatest = greatest_in(self.row_batch(&batch)?, start)?;
            from = batch.end_offset();
        }
        if let Some(batch) = reader::max_timestamp_batch(&*tables, self.partition, from, end)? {
            greatest = later(greatest, greatest_in(self.row_batch(&batch)?, start)?);
        }
        for batch in self.tail_batches(tail, start) {
            greatest = later(greatest, greatest_in(batch?, start)?);
        }
        Ok(greatest)
    }

    /// Skips batches whose consume queue filter excludes the name, without reading them. Stops at unapplied or tiered batches.
    fn may_hold(&self, high_watermark: Offset, NameSearch { from, name }: NameSearch) -> ItemResult<Offset> {
        let offsets = from.max(self.log_start()?)..high_watermark;
        self.skip_batches(offsets, SEARCHED_PAGES_MAX, &|batch| batch.row.filter.names.may_hold(name))
    }

    fn tail(&self, offsets: EndOffsets) -> ItemResult<Tail> {
        if offsets.is_follower {
            return Ok(Tail { term: offsets.term, batches: Vec::new(), high_watermark: offsets.high_watermark });
        }
        let (term, batches) = self.read_leader_log(|log| log.visible_tail(self.partition))?;
        Ok(Tail { term, batches, high_watermark: self.leader_offsets(term)?.high_watermark })
    }

    fn tail_batches(&self, tail: &Tail, from: Offset) -> impl Iterator<Item = ItemResult<TimedBatch>> {
        tail.batches.iter().filter(move |batch| batch.end_offset > from).map(|batch| match batch.reference {
            Some(reference) => Ok(TimedBatch::Reference(batch.base_offset, reference.at)),
            None => {
                read::read(&self.replica, BatchRef::of_tail(self.partition, tail.term, batch)).map(TimedBatch::Records)
            }
        })
    }

    fn row_batch(&self, batch: &reader::Batch) -> ItemResult<TimedBatch> {
        if batch.row.is_reference() {
            return Ok(TimedBatch::Reference(batch.base_offset, batch.row.max_timestamp));
        }
        read::read(&self.replica, BatchRef::of_row(self.partition, batch)).map(TimedBatch::Records)
    }
}

/// The stamp with the greater timestamp; the first on a tie.
fn later(known: Option<Stamp>, found: Option<Stamp>) -> Option<Stamp> {
    match (known, found) {
        (Some(known), Some(found)) if known.1 >= found.1 => Some(known),
        (known, found) => found.or(known),
    }
}

fn first_in(batch: TimedBatch, from: Offset, time: TimestampMs) -> ItemResult<Option<Stamp>> {
    match batch {
        TimedBatch::Records(batch) => first_record_at_or_after(&batch, from, time).map_err(BrokerError::corrupt),
        TimedBatch::Reference(offset, at) => Ok((offset >= from && at >= time).then_some((offset, at))),
    }
}

fn greatest_in(batch: TimedBatch, from: Offset) -> ItemResult<Option<Stamp>> {
    match batch {
        TimedBatch::Records(batch) => max_timestamp_record(&batch, from).map_err(BrokerError::corrupt),
        TimedBatch::Reference(offset, at) => Ok((offset >= from).then_some((offset, at))),
    }
}
