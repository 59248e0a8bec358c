//! Fetch: Kafka's read of several partitions. Batches are sent as stored.
//!
//! A fetch keeps its results while it waits. After a wakeup it reads only the partitions that have changed or failed.
//! A session also skips its idle partitions from one fetch to the next ([`FetchSet`]).
//! A partition whose run is not loaded waits like an empty one, so a slow bucket does not delay the others.
//!
//! A leader directs a consumer to a follower in its rack (KIP-392). Only the leader rejects a position: a follower
//! returns records, waits, or sends the consumer back.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use duolog_node::fitness::UnfitReason;
use duolog_record::{BATCH_HEADER_BYTES, BatchView, gap_marker};
use duolog_resources::Client;
use duolog_state::reader::open_transactions;
use duolog_state::rows::{AbortedTransaction, OpenTransaction};
use duolog_types::{IsolationLevel, LeaderEpoch, NodeId, Offset};
use tokio::time::Instant;

use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::TopicRef;
use crate::monitoring::activity::Volume;
use crate::partition::PartitionService;
use crate::partition::read::fetch_set::{Conditions, FetchSet};
use crate::partition::read::memory::ReadMemory;
use crate::partition::read::reader::{
    Batches, EndOffsets, EpochCheck, FIRST_ROWS, LongPoll, MISS_WAIT, PartitionReader, ReadLimits,
};
use crate::partition::read::unread::{UnreadBatches, UnreadRange};
use crate::replica::purgatory::Watch;
use crate::replica::{PARK_MAX, disk_read};
use crate::tiering::cache::{Access, LOAD_WAIT, Miss, ReadError};

/// Poll interval after a transient error. No event signals a regained quorum or a repaired batch.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum batches per partition in a response. Small batches are costly and delay other requests.
const BATCHES_MAX: usize = 1_024;
/// Beyond this size, a fetch gives up its worker even for cached files. This much takes a few milliseconds.
const WARM_BYTES_MAX: usize = 8 << 20;

/// One partition of a fetch request.
#[derive(Debug, Clone)]
pub struct FetchPartition {
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// First offset to fetch.
    pub fetch_offset: Offset,
    /// Byte limit for this partition; the first batch is always returned.
    pub bytes_max: i32,
    /// Fencing.
    pub epoch: EpochCheck,
    /// Leader epoch of the last record that the client has, to detect divergence (KIP-595).
    pub last_fetched_epoch: Option<LeaderEpoch>,
}

/// A fetch request.
#[derive(Debug, Clone)]
pub struct Fetch<P = Vec<FetchPartition>> {
    /// The partitions, in the order in which they are filled.
    pub partitions: P,
    /// Respond as soon as this many bytes are available.
    pub bytes_min: i32,
    /// Byte limit of the response; the first batch is always returned.
    pub bytes_max: i32,
    /// Longest wait.
    pub wait_max: Duration,
    /// Whether the read stops at the last stable offset.
    pub isolation: IsolationLevel,
    /// The connection whose share of the memory bounds the response.
    pub client: Client,
}

/// The point where a client's log diverges from the leader's (KIP-320).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch that is not above the requested one.
    pub epoch: LeaderEpoch,
    /// First offset after that epoch.
    pub end_offset: Offset,
}

/// The fetch response for one partition.
#[derive(Debug, Clone, Default)]
pub struct Fetched {
    /// First offset that consumers may not see yet.
    pub high_watermark: Offset,
    /// First offset of an undecided transaction, or the high watermark.
    pub last_stable_offset: Offset,
    /// First retained offset.
    pub log_start_offset: Offset,
    /// Set when the client's log diverged; then there are no records.
    pub diverging: Option<EpochEnd>,
    /// A follower in the client's rack, from which it should fetch instead (KIP-392); then there are no records.
    pub preferred_replica: Option<NodeId>,
    /// Under `read_committed`, and for [`PartitionService::inspect`]: the aborted transactions that have batches in `records`.
    pub aborted: Vec<AbortedTransaction>,
    /// For [`PartitionService::inspect`] under `read_uncommitted`: the partition's open transactions.
    pub open: Vec<OpenTransaction>,
    /// Complete record batches in order, as chunks to write in sequence (a patched header, a body, …).
    pub records: Vec<Bytes>,
    /// The batches that follow `records`. Only [`PartitionService::fetch_changes`] leaves any unread.
    pub unread: Vec<UnreadBatches>,
}

/// The partitions that a fetch has read, by their position in its [`FetchSet`].
pub type FetchResults = BTreeMap<u64, (FetchPartition, ItemResult<Fetched>)>;

/// Who fetches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin<'a> {
    Consumer {
        /// The other nodes in its rack.
        nearby: &'a [NodeId],
        /// See [`Fetched::unread`]. Such a caller only forwards the bytes, so it also accepts joined batches.
        accepts_unread: bool,
    },
    /// The topic's permission does not apply. It waits for the runs of all partitions, because it merges their records.
    Operator,
}

impl<'a> Origin<'a> {
    fn nearby(self) -> &'a [NodeId] {
        match self {
            Self::Consumer { nearby, .. } => nearby,
            Self::Operator => &[],
        }
    }
}

/// A partition that a fetch has taken from its set.
struct Visit {
    position: u64,
    request: FetchPartition,
    reader: ItemResult<PartitionReader>,
    /// It precedes `read`.
    watch: Option<Watch>,
    /// `None` if the next pass must read the partition.
    read: Option<PartitionRead>,
}

/// The latest read of a partition.
struct PartitionRead {
    response: ItemResult<Fetched>,
    volume: Volume,
    /// The batches that it has read.
    batch_count: usize,
    /// The available bytes within the limits. They exceed the volume if the next batch does not fit.
    ready_bytes: usize,
    /// Whether the response must be returned at once.
    is_final: bool,
    /// The run that it waits for.
    miss: Option<Miss>,
}

impl PartitionRead {
    fn with_records(fetched: Fetched, volume: Volume, is_truncated: bool, limits: ReadLimits) -> Self {
        let size_bytes = volume.bytes as usize;
        let ready_bytes = if is_truncated { size_bytes.max(limits.bytes_max) } else { size_bytes };
        Self { response: Ok(fetched), volume, batch_count: 0, ready_bytes, is_final: false, miss: None }
    }

    fn without_records(response: ItemResult<Fetched>) -> Self {
        Self {
            is_final: is_final(&response),
            response,
            volume: Volume::default(),
            batch_count: 0,
            ready_bytes: 0,
            miss: None,
        }
    }
}

impl PartitionService {
    /// Fetches, waiting up to `wait_max` for `bytes_min`. Results in order. A partition without read permission returns
    /// no records and no error, so that its consumers wait.
    pub fn fetch(&self, fetch: Fetch) -> impl Future<Output = Vec<ItemResult<Fetched>>> {
        self.fetch_once(Origin::Consumer { nearby: &[], accepts_unread: false }, fetch)
    }

    /// As [`Self::fetch`], but it omits the idle partitions whose result has not changed. The set keeps only idle partitions.
    /// A leader names a follower on one of the `nearby` nodes in place of the records, if it has one.
    /// The caller reads [`Fetched::unread`].
    ///
    /// # Cancel safety
    /// A cancelled fetch loses partitions, so its set must be dropped.
    pub fn fetch_changes(&self, nearby: &[NodeId], fetch: &mut Fetch<FetchSet>) -> impl Future<Output = FetchResults> {
        self.fetch_for(Origin::Consumer { nearby, accepts_unread: true }, fetch)
    }

    /// As [`Self::fetch`], whatever the topic's permission is.
    pub fn inspect(&self, fetch: Fetch) -> impl Future<Output = Vec<ItemResult<Fetched>>> {
        self.fetch_once(Origin::Operator, fetch)
    }

    async fn fetch_once(&self, origin: Origin<'_>, fetch: Fetch) -> Vec<ItemResult<Fetched>> {
        let Fetch { partitions, bytes_min, bytes_max, wait_max, isolation, client } = fetch;
        let partitions = FetchSet::of_request(partitions);
        let mut fetch = Fetch { partitions, bytes_min, bytes_max, wait_max, isolation, client };
        self.fetch_for(origin, &mut fetch).await.into_values().map(|(_, result)| result).collect()
    }

    async fn fetch_for(&self, origin: Origin<'_>, fetch: &mut Fetch<FetchSet>) -> FetchResults {
        let mut poll = LongPoll::new(fetch.wait_max, None);
        let started_at = Instant::now();
        let conditions = self.fetch_conditions(fetch.isolation);
        fetch.partitions.check_conditions(conditions, started_at);
        fetch.partitions.check_groups(&self.replicas, origin.nearby());
        let mut visits = Vec::new();
        let mut memory = ReadMemory::new(&fetch.client);
        loop {
            self.visit_changes(&mut fetch.partitions, &mut visits);
            let pass = Pass {
                service: self,
                origin,
                fetch: &mut *fetch,
                memory: &mut memory,
                avoids_consumers: conditions.avoids_consumers,
                parked_until: Instant::now() + PARK_MAX,
                lacks_memory: false,
            };
            pass.read_missing(&mut visits).await;
            let has_error = reads(&visits).any(|read| read.response.is_err() && read.miss.is_none());
            let ready_bytes: usize = reads(&visits).map(|read| read.ready_bytes).sum();
            let misses: Vec<Miss> = reads(&visits).filter_map(|read| read.miss.clone()).collect();
            let (is_complete, wait_min) = match origin {
                Origin::Consumer { .. } => (true, if ready_bytes == 0 { MISS_WAIT } else { Duration::ZERO }),
                Origin::Operator => (misses.is_empty(), LOAD_WAIT),
            };
            poll.set_misses(misses, wait_min);
            if reads(&visits).any(|read| read.is_final && is_complete)
                || (is_complete && ready_bytes >= usize::try_from(fetch.bytes_min).unwrap_or(0))
                || poll.has_expired()
                || (has_error && started_at.elapsed() >= PARK_MAX)
            {
                return visits.into_iter().map(|visit| (visit.position, self.end_visit(fetch, visit))).collect();
            }
            let has_expired =
                poll.wait_for_changes(&fetch.partitions.changes, has_error.then_some(POLL_INTERVAL)).await;
            for Visit { read, .. } in &mut visits {
                read.take_if(|read| has_expired || read.miss.as_ref().map_or(read.response.is_err(), Miss::is_done));
            }
            if has_expired {
                // A lost lease or a new log start offset wakes no poll.
                fetch.partitions.check_groups(&self.replicas, origin.nearby());
            }
        }
    }

    fn fetch_conditions(&self, isolation: IsolationLevel) -> Conditions {
        let cluster = &self.replicas.cluster;
        Conditions {
            catalog_version: self.metadata.catalog().version,
            isolation,
            avoids_consumers: cluster.is_drained()
                || cluster.is_stopping()
                || cluster.fitness().has(UnfitReason::Flush),
        }
    }

    /// Discards the reads of woken partitions, and adds the due ones. `visits` stay in the fill order.
    fn visit_changes(&self, set: &mut FetchSet, visits: &mut Vec<Visit>) {
        for position in set.check_wakeups() {
            if let Ok(index) = visits.binary_search_by_key(&position, |visit| visit.position) {
                visits[index].watch = None;
                visits[index].read = None;
            }
        }
        visits.extend(set.take_due().into_iter().map(|(position, request)| {
            let reader = self.reader(&request.topic, request.partition);
            Visit { position, request, reader, watch: None, read: None }
        }));
        visits.sort_unstable_by_key(|visit| visit.position);
    }

    /// Counts the records of a partition, or returns it to the set if it is idle.
    fn end_visit(&self, fetch: &mut Fetch<FetchSet>, visit: Visit) -> (FetchPartition, ItemResult<Fetched>) {
        let Visit { position, request, reader, watch, read } = visit;
        let read = read.expect("every partition was read");
        if let (Ok(reader), Ok(fetched)) = (&reader, &read.response) {
            if read.volume.bytes > 0 {
                self.count_consumed(reader, None, [read.volume]);
            } else if let Some(watch) = watch
                && is_idle(&request, fetch.isolation, fetched)
            {
                fetch.partitions.keep_idle(position, &request, reader.replica.id(), watch);
            }
        }
        (request, read.response)
    }
}

fn reads(visits: &[Visit]) -> impl Iterator<Item = &PartitionRead> {
    visits.iter().filter_map(|visit| visit.read.as_ref())
}

/// Whether the consumer has nothing to do until the partition changes.
fn is_idle(request: &FetchPartition, isolation: IsolationLevel, fetched: &Fetched) -> bool {
    let end = match isolation {
        IsolationLevel::ReadUncommitted => fetched.high_watermark,
        IsolationLevel::ReadCommitted => fetched.last_stable_offset,
    };
    // A leader without a lease gives such a request its applied offsets, and no wakeup follows the renewal.
    let reads_any_replica = request.epoch.allows_follower && request.epoch.current_leader_epoch.is_none();
    request.fetch_offset >= end
        && fetched.diverging.is_none()
        && fetched.preferred_replica.is_none()
        && !reads_any_replica
}

/// Whether the result must be returned at once. Transient errors wait like an empty partition, because the Java
/// consumer retries without backoff.
fn is_final(response: &ItemResult<Fetched>) -> bool {
    match response {
        Ok(fetched) => fetched.diverging.is_some() || fetched.preferred_replica.is_some(),
        Err(
            BrokerError::NotLeader { leader: None, .. } | BrokerError::LeaderNotAvailable | BrokerError::Storage(_),
        ) => false,
        Err(_) => true,
    }
}

/// One pass of a fetch over its partitions.
struct Pass<'a> {
    service: &'a PartitionService,
    origin: Origin<'a>,
    fetch: &'a mut Fetch<FetchSet>,
    /// It holds the records of all results so far.
    memory: &'a mut ReadMemory,
    /// See [`Conditions::avoids_consumers`].
    avoids_consumers: bool,
    /// One deadline for all partitions, so that their waits do not add up.
    parked_until: Instant,
    /// Whether a wait for memory has timed out. No later partition waits again.
    lacks_memory: bool,
}

/// What the read of one partition may use.
struct Admission {
    limits: ReadLimits,
    /// Whether the records may be on the disk.
    is_cold: bool,
    /// Whether memory has lowered the byte limit of the request.
    is_reduced: bool,
}

impl Pass<'_> {
    /// Reads the partitions that have no result, in request order. They share the bytes that the other results leave.
    async fn read_missing(mut self, visits: &mut [Visit]) {
        self.memory.hold(reads(visits).map(|read| read.volume.bytes as usize).sum());
        for Visit { position, request, reader, watch, read: slot } in visits {
            if slot.is_some() {
                continue;
            }
            let read = match &*reader {
                Ok(reader) => {
                    self.fetch.partitions.note_group(&reader.replica, self.origin.nearby());
                    if watch.is_none() && self.needs_watch() {
                        let changes = &self.fetch.partitions.changes;
                        *watch = Some(reader.replica.purgatory().watch(reader.partition, *position, changes));
                    }
                    self.read(reader, request).await
                }
                Err(error) => Err(error.clone()),
            };
            let read = read.unwrap_or_else(|error| PartitionRead::without_records(Err(error)));
            self.memory.hold(self.memory.held_bytes() + read.volume.bytes as usize);
            *slot = Some(read);
        }
    }

    /// A consumer's fetch that has enough bytes does not wait.
    fn needs_watch(&self) -> bool {
        self.fetch.partitions.is_of_session
            || self.origin == Origin::Operator
            || self.memory.held_bytes() < usize::try_from(self.fetch.bytes_min).unwrap_or(0)
    }

    async fn read(&mut self, reader: &PartitionReader, request: &FetchPartition) -> ItemResult<PartitionRead> {
        let mut at_leader;
        // A tool that reads every replica names no epoch.
        let request = if self.avoids_consumers && request.epoch.current_leader_epoch.is_some() {
            at_leader = request.clone();
            at_leader.epoch.allows_follower = false;
            &at_leader
        } else {
            request
        };
        let with_leader = |error| self.service.metadata.with_leader_of(reader.partition, reader.replica.id(), error);
        let offsets = reader.check_replica(request.epoch, self.parked_until).await.map_err(with_leader)?;
        let Admission { limits, is_cold, is_reduced } = self.admit(reader, request, offsets).await;

        let read = || {
            // A cold read may have waited. Meanwhile, compaction may have removed records that only later offsets replace.
            let may_be_stale = is_cold && reader.topic.row.config.compacts();
            let offsets = if may_be_stale { reader.refreshed(offsets)? } else { offsets };
            let limits = ReadLimits { needed_end: offsets.high_watermark, ..limits };
            read_partition(self.origin, reader, request, self.fetch.isolation, offsets, limits, is_cold)
        };
        let (read, kept_worker) = if !is_cold {
            (read(), true)
        } else if self.memory.held_bytes() + limits.bytes_max <= WARM_BYTES_MAX {
            disk_read::warm(read).await
        } else {
            (disk_read::cold(read).await, false)
        };

        if offsets.is_follower
            && let Some(redirect) = self.back_to_leader(reader, request, offsets, &read)
        {
            return Ok(redirect);
        }
        let mut read = read?;
        if read.response.is_ok() {
            // A response that memory has cut short cannot reach `bytes_min`.
            read.is_final |= is_reduced && read.ready_bytes >= limits.bytes_max;
            if kept_worker && read.batch_count > FIRST_ROWS {
                // Many small batches are slow to read. After a miss, another thread already runs the other tasks.
                // A yield would then cost two thread switches per partition.
                tokio::task::yield_now().await;
            }
        }
        Ok(read)
    }

    /// Reserves the memory of a read.
    async fn admit(&mut self, reader: &PartitionReader, request: &FetchPartition, offsets: EndOffsets) -> Admission {
        let held_bytes = self.memory.held_bytes();
        let remaining_bytes = usize::try_from(self.fetch.bytes_max).unwrap_or(0).saturating_sub(held_bytes);
        let requested_bytes = remaining_bytes.min(usize::try_from(request.bytes_max).unwrap_or(0));
        let mut limits = ReadLimits {
            bytes_max: requested_bytes,
            batches_max: BATCHES_MAX,
            needed_end: offsets.high_watermark,
            // The first batch of the response is always returned, so that a consumer never gets stuck.
            at_least_one: held_bytes == 0,
            applied_only: offsets.is_follower,
            joins_batches: matches!(self.origin, Origin::Consumer { accepts_unread: true, .. }),
            access: if self.origin == Origin::Operator { Access::Lookup } else { Access::Sequential },
        };
        if request.fetch_offset >= offsets.readable_end(self.fetch.isolation) {
            return Admission { limits, is_cold: false, is_reduced: false };
        }
        let is_cold = !reader.is_in_memory(request.fetch_offset);
        if is_cold && limits.at_least_one {
            self.lacks_memory = self.lacks_memory || !self.memory.wait().await;
            limits.at_least_one = !self.lacks_memory;
        }
        limits.bytes_max = self.memory.allow(requested_bytes);
        Admission { limits, is_cold, is_reduced: limits.bytes_max < requested_bytes }
    }

    /// The result that replaces a follower's error or divergence. `None` if the follower may return its read.
    fn back_to_leader(
        &self,
        reader: &PartitionReader,
        request: &FetchPartition,
        offsets: EndOffsets,
        read: &ItemResult<PartitionRead>,
    ) -> Option<PartitionRead> {
        if let Ok(PartitionRead { response: Ok(Fetched { diverging: None, .. }), .. }) = read {
            return None;
        }
        // The leader would name this follower again, so it first waits for the offset or for a repair.
        let may_recover = request.fetch_offset > offsets.log_end
            || matches!(read, Err(BrokerError::Storage(_)) | Ok(PartitionRead { miss: Some(_), .. }));
        let mut redirect = PartitionRead::without_records(Err(self.service.replicas.not_leader(reader.replica.id())));
        redirect.is_final &= !may_recover;
        Some(redirect)
    }
}

fn read_partition(
    origin: Origin<'_>,
    reader: &PartitionReader,
    request: &FetchPartition,
    isolation: IsolationLevel,
    offsets @ EndOffsets { term, last_stable_offset, high_watermark, log_end, is_follower }: EndOffsets,
    limits: ReadLimits,
    is_cold: bool,
) -> ItemResult<PartitionRead> {
    if reader.topic.is_offsets_topic()
        && let Some(term) = reader.replica.term()
    {
        term.offsets_feed.note_fetch(reader.topic.id);
    }
    let offset = request.fetch_offset;
    // The client's log diverges if the epoch of its last record ended before that record in this log (KIP-595).
    let diverging = match request.last_fetched_epoch {
        Some(epoch) => {
            reader.epoch_end(epoch, term, log_end)?.filter(|end| end.epoch < epoch || end.end_offset < offset)
        }
        None => None,
    };
    let check_range = || reader.check_range(offset, log_end, high_watermark);
    // Most partitions of a fetch have no new records, and need no lookup in the tables.
    let mut log_start_offset = reader.replica.log_start(reader.partition)?;
    if diverging.is_none() && !(log_start_offset..=log_end).contains(&offset) {
        log_start_offset = check_range()?;
    }
    let end = offsets.readable_end(isolation);
    let last_stable_offset = last_stable_offset.max(log_start_offset);
    let mut fetched = Fetched { high_watermark, last_stable_offset, log_start_offset, diverging, ..Fetched::default() };
    let may_read = origin == Origin::Operator || reader.topic.access(reader.partition.partition).kafka.may_read;
    if !is_follower && diverging.is_none() && may_read {
        fetched.preferred_replica = nearby_follower(origin, reader, request);
    }
    if diverging.is_some() || fetched.preferred_replica.is_some() || offset >= end || !may_read {
        return Ok(PartitionRead::without_records(Ok(fetched)));
    }
    if is_cold
        && matches!(origin, Origin::Consumer { accepts_unread: true, .. })
        && let Some(range) = reader.locate_unread(offset..end, limits, isolation)
    {
        let UnreadRange { pieces, aborted, volume, is_truncated } = range;
        let fetched = Fetched { unread: pieces, aborted, log_start_offset: check_range()?, ..fetched };
        return Ok(PartitionRead::with_records(fetched, volume, is_truncated, limits));
    }
    let read = reader.read_batches(offset..end, limits);
    if origin == Origin::Operator && end > last_stable_offset {
        // These come first, so that a transaction that aborts meanwhile is in one of the lists.
        fetched.open = open_transactions(&*reader.replica.tables(), reader.partition)?;
    }
    if let Ok(read) = &read
        && (isolation == IsolationLevel::ReadCommitted || origin == Origin::Operator)
    {
        fetched.aborted = reader.aborted_in(offset, &read.records)?;
    }
    // The log start never decreases, and it moves in the same write that deletes rows. If it has not passed the fetch offset by now,
    // no row was deleted under the read. Otherwise the read may have skipped records, or failed on a deleted file.
    // For a few batches, their headers answer this faster than the tables.
    if !read.as_ref().is_ok_and(|read| read.count() <= FIRST_ROWS && is_complete(offset, &read.records)) {
        fetched.log_start_offset = check_range()?;
    }
    let Batches { mut records, joined_count, volume, is_truncated } = match read {
        Ok(batches) => batches,
        Err(ReadError::Failed(error)) => return Err(error),
        // The response is full, so it has nothing to wait for.
        Err(ReadError::Miss(_)) if limits.bytes_max == 0 && !limits.at_least_one => Batches::default(),
        Err(ReadError::Miss(miss)) => {
            let error = if origin == Origin::Operator { Some(miss.timed_out()) } else { miss.failure() };
            return Ok(PartitionRead {
                miss: Some(miss),
                ..PartitionRead::without_records(error.map_or(Ok(fetched), Err))
            });
        }
    };
    omit_empty_batches(&mut records);
    // Not every client keeps its position after a response with only an empty batch. Kafka's log has a marker there.
    if let (Origin::Consumer { .. }, [only]) = (origin, &mut records[..])
        && let Some(marker) = gap_marker(only)
    {
        *only = marker.into_bytes();
    }
    let batch_count = records.len() + joined_count;
    let read = PartitionRead::with_records(Fetched { records, ..fetched }, volume, is_truncated, limits);
    Ok(PartitionRead { batch_count, ..read })
}

/// Removes the empty batches that another batch follows, so that a mirror reads like a compacted topic. The last batch
/// stays, because it moves the consumer past its offsets.
fn omit_empty_batches(batches: &mut Vec<Bytes>) {
    let last = batches.pop();
    batches.retain(|batch| batch.len() > BATCH_HEADER_BYTES);
    batches.extend(last);
}

/// A follower in the consumer's rack that would serve the request. Partitions are spread over several.
fn nearby_follower(origin: Origin<'_>, reader: &PartitionReader, request: &FetchPartition) -> Option<NodeId> {
    if !request.epoch.allows_follower || request.epoch.current_leader_epoch.is_none() {
        return None;
    }
    let followers = reader.replica.close_followers_among(origin.nearby());
    Some(followers[(reader.partition.partition as usize).checked_rem(followers.len())?])
}

/// Whether no deleted row can have changed a read from `offset`: it has batches, and they skip no offset. A transactional batch
/// also depends on the rows of aborted transactions.
fn is_complete(offset: Offset, batches: &[Bytes]) -> bool {
    let end = batches.iter().try_fold(offset, |next, batch| {
        let view =
            BatchView::parse(batch).ok().filter(|view| view.base_offset() <= next && !view.is_transactional())?;
        Some(view.base_offset().plus(i64::from(view.last_offset_delta()) + 1))
    });
    end.is_some_and(|end| end > offset)
}
