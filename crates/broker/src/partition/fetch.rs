//! Fetch: reads the leader's tail first, then the consume queue and the segments. Batches are sent as stored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_record::BatchView;
use duolog_record::entry::NO_OFFSET;
use duolog_state::reader::{self, StoredBatch};
use duolog_types::{
    BatchLocation, BrokerGroupId, IsolationLevel, LeaderEpoch, Offset, Term, TimestampMs, TopicPartition,
};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::activity::Volume;
use crate::api::{AbortedTransaction, EpochCheck, EpochEnd, Fetch, FetchPartition, Fetched, ItemResult};
use crate::error::BrokerError;
use crate::metadata::image::PartitionLocation;
use crate::partition::PartitionService;
use crate::replica::leader_log::TailBatch;
use crate::replica::purgatory::Registration;
use crate::replica::read::{self, WantedBatch};
use crate::replica::{PARK_MAX, Replica, disk_read, storage};

/// Poll interval after a transient error. No event signals a regained quorum or a repaired batch.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Rows of the consume queue that are read before the size of the batches is known.
const FIRST_ROWS: usize = 64;

/// Maximum batches per partition in a response. Small batches are costly and delay other requests.
const BATCHES_MAX: usize = 1_024;

impl PartitionService {
    /// Fetches, waiting up to `wait_ms_max` for `bytes_min`. Results in order.
    pub async fn fetch(&self, fetch: Fetch) -> Vec<ItemResult<Fetched>> {
        let wait = Duration::from_millis(u64::try_from(fetch.wait_ms_max).unwrap_or(0));
        let begun = Instant::now();
        let located: Vec<ItemResult<(PartitionLocation, Arc<Replica>)>> = fetch
            .partitions
            .iter()
            .map(|wanted| {
                let located = self.metadata.locate(&wanted.topic, wanted.partition)?;
                let replica = self.replicas.get(located.group)?;
                Ok((located, replica))
            })
            .collect();
        let poll = Arc::new(Notify::new());
        let mut registrations = Vec::new();
        loop {
            let (responses, ready_bytes) = collect(&fetch, &located).await;
            let has_error = responses.iter().any(Result::is_err);
            let deadline = begun + if has_error { wait.min(PARK_MAX) } else { wait };
            if responses.iter().any(is_final)
                || ready_bytes >= usize::try_from(fetch.bytes_min).unwrap_or(0)
                || Instant::now() >= deadline
            {
                for (located, response) in located.iter().zip(&responses) {
                    if let (Ok((location, _)), Ok(fetched)) = (located, response) {
                        let volumes = fetched.records.iter().map(|batch| Volume::of_batch(batch));
                        self.counters.count_consumed(&location.topic.counters, volumes);
                    }
                }
                return responses;
            }
            if registrations.is_empty() {
                // Most requests return before this point. Poll again: records may have arrived before the registration.
                registrations = register(&located, &poll);
                if !registrations.is_empty() {
                    continue;
                }
            }
            let until = if has_error { deadline.min(Instant::now() + POLL_INTERVAL) } else { deadline };
            // The loop handles both a wakeup and a timeout.
            let _ = tokio::time::timeout_at(until, poll.notified()).await;
        }
    }
}

/// Whether the result must be returned at once. Transient errors wait like an empty partition, because the Java
/// consumer retries without backoff.
fn is_final(response: &ItemResult<Fetched>) -> bool {
    match response {
        Ok(fetched) => fetched.diverging.is_some(),
        Err(
            BrokerError::NotLeader { leader: None, .. } | BrokerError::LeaderNotAvailable | BrokerError::Storage(_),
        ) => false,
        Err(_) => true,
    }
}

/// Registers for wakeups with each broker group of the request.
fn register(located: &[ItemResult<(PartitionLocation, Arc<Replica>)>], poll: &Arc<Notify>) -> Vec<Registration> {
    let mut by_group: BTreeMap<BrokerGroupId, (&Replica, Vec<TopicPartition>)> = BTreeMap::new();
    for (location, replica) in located.iter().flatten() {
        by_group.entry(replica.id()).or_insert_with(|| (replica, Vec::new())).1.push(location.partition);
    }
    by_group.into_values().map(|(replica, partitions)| replica.purgatory().register(partitions, poll)).collect()
}

/// Fills the response in request order. Also returns the available bytes within the limits, which exceed the returned
/// bytes if the next batch does not fit.
async fn collect(
    fetch: &Fetch,
    located: &[ItemResult<(PartitionLocation, Arc<Replica>)>],
) -> (Vec<ItemResult<Fetched>>, usize) {
    // One deadline for all partitions, so that their waits do not add up.
    let parked_until = Instant::now() + PARK_MAX;
    let mut left = usize::try_from(fetch.bytes_max).unwrap_or(0);
    let (mut total, mut ready) = (0, 0);
    let mut responses = Vec::with_capacity(located.len());
    for (wanted, location) in fetch.partitions.iter().zip(located) {
        let response = match location {
            Err(error) => Err(error.clone()),
            Ok((location, replica)) => {
                let limit = left.min(usize::try_from(wanted.bytes_max).unwrap_or(0));
                // The first batch of the response is always returned, so that a consumer never gets stuck.
                let read = match serve_by(location, replica, wanted.epoch, parked_until).await {
                    Ok(served) => {
                        let read = || {
                            read_partition(location, replica, (wanted, fetch.isolation), &served, (limit, total == 0))
                        };
                        disk_read::from_offset(replica, location.partition, wanted.fetch_offset, read).await
                    }
                    Err(error) => Err(error),
                };
                read.map(|(fetched, is_cut)| {
                    let bytes: usize = fetched.records.iter().map(Bytes::len).sum();
                    total += bytes;
                    ready += if is_cut { bytes.max(limit) } else { bytes };
                    left = left.saturating_sub(bytes);
                    fetched
                })
            }
        };
        if response.as_ref().is_ok_and(|fetched| fetched.records.len() > FIRST_ROWS) {
            // Many small batches are slow to read: yield to other tasks.
            tokio::task::yield_now().await;
        }
        responses.push(response);
    }
    (responses, ready)
}

/// A partition that this node serves now.
pub(crate) struct Served {
    pub(crate) term: Term,
    /// See [`Replica::last_stable_offset`].
    pub(crate) last_stable_offset: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end: Offset,
}

/// Checks that this node serves the partition now, and the client's leader epoch.
pub(crate) async fn serve(location: &PartitionLocation, replica: &Replica, epoch: EpochCheck) -> ItemResult<Served> {
    serve_by(location, replica, epoch, Instant::now() + PARK_MAX).await
}

async fn serve_by(
    location: &PartitionLocation,
    replica: &Replica,
    epoch: EpochCheck,
    parked_until: Instant,
) -> ItemResult<Served> {
    let term = replica.served_term(parked_until).await?;
    if !replica.group().lease_is_valid(term) {
        return Err(BrokerError::NotLeader { leader: None, epoch: None });
    }
    let current = term.leader_epoch();
    match epoch.current_leader_epoch {
        Some(found) if found < current => Err(BrokerError::FencedLeaderEpoch { found, current }),
        Some(found) if found > current => Err(BrokerError::UnknownLeaderEpoch { found, current }),
        _ => {
            // The catalog has the partition, but the hosting group has not applied it yet.
            let (high_watermark, log_end) = replica.ends(location.partition)?.ok_or(BrokerError::LeaderNotAvailable)?;
            let last_stable_offset = replica.last_stable_offset(location.partition, high_watermark)?;
            Ok(Served { term, last_stable_offset, high_watermark, log_end })
        }
    }
}

/// Also returns whether the limit cut the read short.
fn read_partition(
    location: &PartitionLocation,
    replica: &Replica,
    (wanted, isolation): (&FetchPartition, IsolationLevel),
    &Served { term, last_stable_offset, high_watermark, log_end }: &Served,
    (bytes_max, first): (usize, bool),
) -> ItemResult<(Fetched, bool)> {
    let partition = location.partition;
    let tables = replica.tables();
    let log_start = reader::log_start(&*tables, partition).map_err(storage)?;
    let mut fetched = Fetched {
        high_watermark,
        last_stable_offset: last_stable_offset.max(log_start),
        log_start_offset: log_start,
        ..Fetched::default()
    };
    if let Some(epoch) = wanted.last_fetched_epoch {
        fetched.diverging = diverging(replica, partition, term, log_end, epoch, wanted.fetch_offset)?;
        if fetched.diverging.is_some() {
            return Ok((fetched, false));
        }
    }
    let check_range = |log_start: Offset| {
        if (log_start..=log_end).contains(&wanted.fetch_offset) {
            return Ok(());
        }
        let (found, start, end_inclusive) = (wanted.fetch_offset.0, log_start.0, high_watermark.0);
        Err(BrokerError::OffsetOutOfRange { found, start, end_inclusive })
    };
    check_range(log_start)?;
    let end = match isolation {
        IsolationLevel::ReadUncommitted => high_watermark,
        IsolationLevel::ReadCommitted => last_stable_offset,
    };
    if wanted.fetch_offset >= end {
        return Ok((fetched, false));
    }
    let amount = Amount { bytes_max, batches_max: BATCHES_MAX, at_least_one: first };
    let read = read_batches(replica, partition, (wanted.fetch_offset, end), amount);
    if let (IsolationLevel::ReadCommitted, Ok(read)) = (isolation, &read) {
        fetched.aborted = aborted_in(replica, partition, wanted.fetch_offset, &read.records)?;
    }
    // The log start never decreases, and it moves in the same write that deletes rows. If it has not passed the fetch offset by now,
    // no row was deleted under the read. Otherwise the read may have skipped records, or failed on a deleted file.
    fetched.log_start_offset = reader::log_start(&*tables, partition).map_err(storage)?;
    check_range(fetched.log_start_offset)?;
    let Batches { records, is_cut } = read?;
    fetched.records = records;
    Ok((fetched, is_cut))
}

/// The aborted transactions among batches that were read from `offset` on, below the last stable offset. The state is
/// read only if a batch is transactional.
pub(crate) fn aborted_in(
    replica: &Replica,
    partition: TopicPartition,
    offset: Offset,
    batches: &[Bytes],
) -> ItemResult<Vec<AbortedTransaction>> {
    let views = batches.iter().filter_map(|batch| BatchView::parse(batch).ok()).filter(BatchView::is_transactional);
    let Some(last) = views.clone().next_back() else { return Ok(Vec::new()) };
    let (tables, end) = (replica.tables(), last.base_offset().plus(i64::from(last.last_offset_delta()) + 1));
    let aborted = reader::aborted_transactions(&*tables, partition, offset..end).map_err(storage)?;
    // Compaction deletes an aborted transaction after its batches. So the list is complete if the batches still exist.
    let gaps_end = reader::partition_row(&*tables, partition).map_err(storage)?.map_or(Offset(0), |row| row.gaps_end);
    for base_offset in views.filter(|view| !view.is_control()).map(|view| view.base_offset()) {
        if base_offset < gaps_end && reader::find_batch(&*tables, partition, base_offset).map_err(storage)?.is_none() {
            return Err(storage(format!("offset {base_offset} of {partition} was deleted during the read: retry")));
        }
    }
    Ok(aborted)
}

/// Whether the epoch of the client's last record ended before that record in this log (KIP-595).
fn diverging(
    replica: &Replica,
    partition: TopicPartition,
    term: Term,
    log_end: Offset,
    last_fetched: LeaderEpoch,
    fetch_offset: Offset,
) -> ItemResult<Option<EpochEnd>> {
    let current = reader::CurrentEpoch { epoch: term.leader_epoch(), log_end };
    let end = reader::epoch_end_offset(&*replica.tables(), partition, last_fetched, current).map_err(storage)?;
    Ok(end
        .filter(|end| end.epoch < last_fetched || end.end_offset < fetch_offset)
        .map(|end| EpochEnd { epoch: end.epoch, end_offset: end.end_offset }))
}

/// The limits of a read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Amount {
    pub(crate) bytes_max: usize,
    pub(crate) batches_max: usize,
    /// Whether the first batch is read however large it is.
    pub(crate) at_least_one: bool,
}

/// The result of a read.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    pub(crate) records: Vec<Bytes>,
    /// Whether the limits cut the read short.
    pub(crate) is_cut: bool,
}

/// Batches from the one that holds `offset`, below `limit`, which is at most the high watermark.
pub(crate) fn read_batches(
    replica: &Replica,
    partition: TopicPartition,
    (offset, limit): (Offset, Offset),
    amount: Amount,
) -> ItemResult<Batches> {
    let mut read = Batches::default();
    let (mut next, mut total) = (offset, 0_usize);
    while next < limit && read.records.len() < amount.batches_max {
        let batches_max = amount.batches_max - read.records.len();
        // The more rows a page has, the fewer seeks and reads it takes.
        let rows = match total.checked_div(read.records.len()) {
            Some(batch_bytes) => amount.bytes_max.saturating_sub(total) / batch_bytes.max(1) + 1,
            None => FIRST_ROWS,
        };
        let (batches, end) = match locate(replica, partition, (next, limit), batches_max, rows) {
            Ok(located) => located,
            Err(_) if !read.records.is_empty() => return Ok(read),
            Err(error) => return Err(error),
        };
        let mut count = 0;
        for batch in &batches {
            let must = amount.at_least_one && read.records.is_empty() && count == 0;
            read.is_cut = !must && total + batch.size_bytes() > amount.bytes_max;
            if read.is_cut {
                break;
            }
            (count, total) = (count + 1, total + batch.size_bytes());
        }
        for bytes in read::read_all(replica, &batches[..count]) {
            match bytes {
                Ok(bytes) => read.records.push(bytes),
                // Serve the batches before a corrupt one. The next fetch starts at it and fails.
                Err(_) if !read.records.is_empty() => return Ok(Batches { is_cut: false, ..read }),
                Err(error) => return Err(error),
            }
        }
        if read.is_cut || end <= next {
            return Ok(read);
        }
        next = end;
    }
    read.is_cut = next < limit;
    Ok(read)
}

/// Returns some of the next batches and their end offset. Checks the tail first: it evicts only applied batches, so
/// anything it lacks is in the consume queue.
fn locate(
    replica: &Replica,
    partition: TopicPartition,
    (offset, limit): (Offset, Offset),
    batches_max: usize,
    rows_max: usize,
) -> ItemResult<(Vec<WantedBatch>, Offset)> {
    let (term, mut tail) = visible_tail(replica, partition, offset, batches_max)?;
    tail.retain(|batch| batch.end_offset <= limit);
    if tail.first().is_some_and(|batch| batch.base_offset <= offset) {
        let end = tail.last().map_or(offset, |batch| batch.end_offset);
        return Ok((tail.iter().map(|batch| of_tail(partition, term, batch)).collect(), end));
    }
    let mut rows =
        reader::scan_batches(&*replica.tables(), partition, offset, batches_max.min(rows_max)).map_err(storage)?;
    rows.retain(|batch| batch.end_offset() <= limit);
    let end = rows.last().map_or(offset, reader::Batch::end_offset);
    Ok((rows.iter().map(|batch| of_queue(partition, batch)).collect(), end))
}

/// The visible batches of the tail, and its term.
pub(crate) fn visible_tail(
    replica: &Replica,
    partition: TopicPartition,
    offset: Offset,
    batches_max: usize,
) -> ItemResult<(Term, Vec<TailBatch>)> {
    let leader = replica.leader().lock();
    let log = leader.as_ref().ok_or_else(|| replica.not_leader())?;
    Ok((log.term(), log.visible_from(partition, offset, batches_max)))
}

fn of_tail(partition: TopicPartition, term: Term, batch: &TailBatch) -> WantedBatch {
    let location =
        BatchLocation { partition, index: batch.stored_in(), start: batch.start, size_bytes: batch.end - batch.start };
    let (base_offset, leader_epoch) = (batch.base_offset, term.leader_epoch());
    match batch.reference {
        Some(_) => WantedBatch {
            stored: StoredBatch { location, base_offset: NO_OFFSET, leader_epoch: None },
            placed_at: Some((base_offset, leader_epoch)),
        },
        None => WantedBatch {
            stored: StoredBatch { location, base_offset, leader_epoch: Some(leader_epoch) },
            placed_at: None,
        },
    }
}

/// A batch of the consume queue, for [`read::read`].
pub(crate) fn of_queue(partition: TopicPartition, batch: &reader::Batch) -> WantedBatch {
    let placed_at = batch.row.is_reference().then(|| (batch.base_offset, batch.row.term.leader_epoch()));
    WantedBatch { stored: StoredBatch::of_row(partition, batch), placed_at }
}

/// A batch, for lookups by timestamp.
pub(crate) enum Timed {
    /// A batch whose records carry their timestamps.
    Batch(Bytes),
    /// A deferred message, timed by when it became visible. Otherwise retention would delete a message that was delayed
    /// for longer than the retention time.
    Reference(Offset, TimestampMs),
}

/// One batch of the tail.
pub(crate) fn tail_batch(
    replica: &Replica,
    partition: TopicPartition,
    term: Term,
    batch: &TailBatch,
) -> ItemResult<Timed> {
    match batch.reference {
        Some(reference) => Ok(Timed::Reference(batch.base_offset, reference.at)),
        None => read::read(replica, of_tail(partition, term, batch)).map(Timed::Batch),
    }
}

/// One batch of the consume queue.
pub(crate) fn queue_batch(replica: &Replica, partition: TopicPartition, batch: &reader::Batch) -> ItemResult<Timed> {
    if batch.row.is_reference() {
        return Ok(Timed::Reference(batch.base_offset, batch.row.max_timestamp));
    }
    read::read(replica, of_queue(partition, batch)).map(Timed::Batch)
}
