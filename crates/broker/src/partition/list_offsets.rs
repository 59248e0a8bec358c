//! ListOffsets and OffsetForLeaderEpoch.

use bytes::Bytes;
use duolog_record::{NameSearch, RecordBatch, first_record_at_or_after, max_timestamp_record};
use duolog_state::reader;
use duolog_types::{LeaderEpoch, Offset, Term, TimestampMs, TopicPartition};
use futures_util::future::BoxFuture;

use crate::api::{EpochCheck, EpochEnd, FoundOffset, ItemResult, OffsetQuery, TopicRef};
use crate::error::BrokerError;
use crate::partition::PartitionService;
use crate::partition::fetch::{Served, Timed, queue_batch, serve, tail_batch, visible_tail};
use crate::replica::leader_log::TailBatch;
use crate::replica::{Replica, disk_read, storage};

/// Consume queue rows per page, and pages per request, of a search by name. The client continues with another request.
const SEARCHED_ROWS: usize = 1_024;
const SEARCHED_PAGES_MAX: usize = 16;

const NOT_FOUND: FoundOffset = FoundOffset { offset: Offset(-1), timestamp: TimestampMs(-1), leader_epoch: None };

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
            let location = self.metadata.locate(&topic, partition)?;
            let replica = self.replicas.get(location.group)?;
            let Served { term, last_stable_offset, high_watermark, .. } = serve(&location, &replica, epoch).await?;
            let tp = location.partition;
            let tables = replica.tables();
            let epoch_at = |offset: Offset| -> ItemResult<Option<LeaderEpoch>> {
                // Unapplied records were appended in this term.
                if reader::log_end(&*tables, tp).map_err(storage)?.is_none_or(|applied| offset >= applied) {
                    return Ok(Some(term.leader_epoch()));
                }
                Ok(Some(reader::epoch_of(&*tables, tp, offset).map_err(storage)?.unwrap_or(term.leader_epoch())))
            };
            let response = |found: Option<Stamp>| {
                found.map_or(Ok(NOT_FOUND), |(offset, timestamp)| {
                    Ok(FoundOffset { offset, timestamp, leader_epoch: epoch_at(offset)? })
                })
            };
            match query {
                OffsetQuery::Earliest => {
                    let start = reader::log_start(&*tables, tp).map_err(storage)?;
                    Ok(FoundOffset { offset: start, timestamp: TimestampMs(-1), leader_epoch: epoch_at(start)? })
                }
                OffsetQuery::Latest => Ok(FoundOffset {
                    offset: high_watermark,
                    timestamp: TimestampMs(-1),
                    leader_epoch: Some(term.leader_epoch()),
                }),
                OffsetQuery::LastStable => Ok(FoundOffset {
                    offset: last_stable_offset.max(reader::log_start(&*tables, tp).map_err(storage)?),
                    timestamp: TimestampMs(-1),
                    leader_epoch: Some(term.leader_epoch()),
                }),
                OffsetQuery::AtOrAfter(time) => disk_read::cold(|| response(at_or_after(&replica, tp, time)?)).await,
                OffsetQuery::MayHold(search) => {
                    let offset = disk_read::cold(|| may_hold(&replica, tp, high_watermark, search)).await?;
                    Ok(FoundOffset { offset, timestamp: TimestampMs(-1), leader_epoch: epoch_at(offset)? })
                }
                OffsetQuery::MaxTimestamp => disk_read::cold(|| response(greatest(&replica, tp)?)).await,
            }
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
        let location = self.metadata.locate(&topic, partition)?;
        let replica = self.replicas.get(location.group)?;
        let Served { term, high_watermark, .. } = serve(&location, &replica, epoch).await?;
        let current = reader::CurrentEpoch { epoch: term.leader_epoch(), log_end: high_watermark };
        let end =
            reader::epoch_end_offset(&*replica.tables(), location.partition, leader_epoch, current).map_err(storage)?;
        Ok(end.map(|end| EpochEnd { epoch: end.epoch, end_offset: end.end_offset }))
    }
}

/// An offset and its timestamp.
pub(crate) type Stamp = (Offset, TimestampMs);

/// A snapshot of the visible tail and the high watermark. Take it before reading the consume queue, which then covers
/// anything applied in between.
struct Tail {
    term: Term,
    batches: Vec<TailBatch>,
    high_watermark: Offset,
}

impl Tail {
    fn take(replica: &Replica, tp: TopicPartition) -> ItemResult<Self> {
        let (term, batches) = visible_tail(replica, tp, Offset(0), usize::MAX)?;
        let (high_watermark, _) = replica.ends(tp)?.ok_or(BrokerError::LeaderNotAvailable)?;
        Ok(Self { term, batches, high_watermark })
    }

    fn from(&self, replica: &Replica, tp: TopicPartition, from: Offset) -> impl Iterator<Item = ItemResult<Timed>> {
        let wanted = self.batches.iter().filter(move |batch| batch.end_offset > from);
        wanted.map(move |batch| tail_batch(replica, tp, self.term, batch))
    }
}

/// The first retained, visible record at or after a timestamp.
fn at_or_after(replica: &Replica, tp: TopicPartition, time: TimestampMs) -> ItemResult<Option<Stamp>> {
    search_time(replica, tp, time, &Tail::take(replica, tp)?)
}

/// Like `at_or_after`, for applied records before `end`. Works on any replica.
pub(crate) fn applied_at_or_after(
    replica: &Replica,
    tp: TopicPartition,
    time: TimestampMs,
    end: Offset,
) -> ItemResult<Option<Offset>> {
    let tail = Tail { term: replica.leadership().term, batches: Vec::new(), high_watermark: end };
    Ok(search_time(replica, tp, time, &tail)?.map(|(offset, _)| offset))
}

fn search_time(replica: &Replica, tp: TopicPartition, time: TimestampMs, tail: &Tail) -> ItemResult<Option<Stamp>> {
    let tables = replica.tables();
    let mut from = reader::log_start(&*tables, tp).map_err(storage)?;
    while let Some(batch) = reader::find_batch_by_time(&*tables, tp, from, time).map_err(storage)?
        && batch.end_offset() <= tail.high_watermark
    {
        let found = first_in(queue_batch(replica, tp, &batch)?, from, time)?;
        if found.is_some() {
            return Ok(found);
        }
        // The matching record is before the log start.
        from = batch.end_offset();
    }
    for batch in tail.from(replica, tp, from) {
        if let Some(found) = first_in(batch?, from, time)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The first retained, visible record with the greatest timestamp.
fn greatest(replica: &Replica, tp: TopicPartition) -> ItemResult<Option<Stamp>> {
    let tail = Tail::take(replica, tp)?;
    let tables = replica.tables();
    let start = reader::log_start(&*tables, tp).map_err(storage)?;
    let (mut found, mut from) = (None, start);
    // If the log start splits a batch, its row still covers deleted records.
    let cut = reader::find_batch(&*tables, tp, start).map_err(storage)?.filter(|batch| batch.base_offset < start);
    if let Some(batch) = cut.filter(|batch| batch.end_offset() <= tail.high_watermark) {
        found = greatest_in(queue_batch(replica, tp, &batch)?, start)?;
        from = batch.end_offset();
    }
    if let Some(batch) = reader::max_timestamp_batch(&*tables, tp, from, tail.high_watermark).map_err(storage)? {
        found = later(found, greatest_in(queue_batch(replica, tp, &batch)?, start)?);
    }
    for batch in tail.from(replica, tp, start) {
        found = later(found, greatest_in(batch?, start)?);
    }
    Ok(found)
}

/// The stamp with the greater timestamp; the first on a tie.
fn later(known: Option<Stamp>, found: Option<Stamp>) -> Option<Stamp> {
    match (known, found) {
        (Some(known), Some(found)) if known.1 >= found.1 => Some(known),
        (known, found) => found.or(known),
    }
}

/// Skips batches whose consume queue filter excludes the name, without reading them. Stops at unapplied batches.
fn may_hold(
    replica: &Replica,
    tp: TopicPartition,
    high_watermark: Offset,
    NameSearch { from, name }: NameSearch,
) -> ItemResult<Offset> {
    let tables = replica.tables();
    let mut reached = from.max(reader::log_start(&*tables, tp).map_err(storage)?);
    for _ in 0..SEARCHED_PAGES_MAX {
        let page = reader::scan_batches(&*tables, tp, reached, SEARCHED_ROWS).map_err(storage)?;
        let is_last = page.len() < SEARCHED_ROWS;
        for batch in page {
            if batch.end_offset() > high_watermark || batch.row.filter.names.may_hold(name) {
                return Ok(reached);
            }
            reached = reached.max(batch.end_offset());
        }
        if is_last {
            break;
        }
    }
    Ok(reached)
}

fn parsed(bytes: Bytes) -> ItemResult<RecordBatch> {
    RecordBatch::parse(bytes).map_err(storage)
}

fn first_in(batch: Timed, from: Offset, time: TimestampMs) -> ItemResult<Option<Stamp>> {
    match batch {
        Timed::Batch(bytes) => first_record_at_or_after(&parsed(bytes)?, from, time).map_err(storage),
        Timed::Reference(offset, at) => Ok((offset >= from && at >= time).then_some((offset, at))),
    }
}

fn greatest_in(batch: Timed, from: Offset) -> ItemResult<Option<Stamp>> {
    match batch {
        Timed::Batch(bytes) => max_timestamp_record(&parsed(bytes)?, from).map_err(storage),
        Timed::Reference(offset, at) => Ok((offset >= from).then_some((offset, at))),
    }
}
