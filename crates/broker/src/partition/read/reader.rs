//! The partition reader: the leader check, the range check, the batch read and the long poll of all consumers.
//!
//! It reads the leader's tail first, then the consume queue and the segments, and then the bucket ([`super::tiered_read`]).
//! [`super::records`] decodes its batches.
//!
//! It stores no position. A fetch brings its offset and a pop queue's cursor is replicated, so a copy could disagree.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_record::BatchView;
use duolog_record::group::GroupId;
use duolog_state::rows::{AbortedTransaction, PartitionRow};
use duolog_state::{TableReader, reader};
use duolog_types::{IsolationLevel, LeaderEpoch, Offset, Term, TimestampMs, TopicPartition};
use futures_util::future::{BoxFuture, select_all};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, timeout_at};

use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::{PartitionLocation, Topic, TopicRef};
use crate::monitoring::activity::Volume;
use crate::partition::PartitionService;
use crate::partition::read::joiner::Joiner;
use crate::replica::leader_log::LeaderLog;
use crate::replica::purgatory::{Changes, Membership, Registration};
use crate::replica::read::{self, BatchRef};
use crate::replica::term::LeaderTerm;
use crate::replica::{PARK_MAX, Replica, Waiter, disk_read};
use crate::tiering::cache::{Access, LOAD_WAIT, Miss, ReadError, ReadResult, TieredCache};

/// Rows of the consume queue that are read before the size of the batches is known.
pub(super) const FIRST_ROWS: usize = 64;
/// A range of a pack starts only at a smaller batch. It reads one batch too many, which would cost more than the rows.
const RANGE_BATCH_BYTES: usize = 16 << 10;
/// Rows per page of a scan that reads only the consume queue.
const PAGE_ROWS: usize = 1_024;
/// How long an empty fetch or receive waits for the bucket, if its own wait is shorter. It is Kafka's `remote.fetch.max.wait.ms`.
pub(crate) const MISS_WAIT: Duration = Duration::from_millis(500);

/// The client's leader epoch, for fencing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EpochCheck {
    /// The leader epoch that the client believes to be current; `None` means no check.
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// Whether a follower may answer from its applied state. With an epoch, it must be in sync with the leader of that epoch.
    pub allows_follower: bool,
}

/// A partition and this node's replica of it. Call [`Self::check_leader`] before each read for a client.
pub(crate) struct PartitionReader {
    pub(crate) topic: Arc<Topic>,
    pub(crate) partition: TopicPartition,
    pub(crate) replica: Arc<Replica>,
    pub(crate) tiered_cache: Arc<TieredCache>,
}

/// The end offsets of a partition at this replica: `last_stable_offset <= high_watermark <= log_end`.
#[derive(Clone, Copy)]
pub(crate) struct EndOffsets {
    pub(crate) term: Term,
    /// See [`Replica::last_stable_offset`].
    pub(crate) last_stable_offset: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end: Offset,
    /// Whether they are those of the applied state, which may lag the leader.
    pub(crate) is_follower: bool,
}

impl EndOffsets {
    /// The first offset that a consumer with this isolation level may not read.
    pub(crate) fn readable_end(&self, isolation: IsolationLevel) -> Offset {
        match isolation {
            IsolationLevel::ReadUncommitted => self.high_watermark,
            IsolationLevel::ReadCommitted => self.last_stable_offset,
        }
    }
}

/// The limits of a read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadLimits {
    pub(crate) bytes_max: usize,
    pub(crate) batches_max: usize,
    /// The read may end with the batch that reaches this offset, which is above the first one.
    pub(crate) needed_end: Offset,
    /// Whether the first batch is read however large it is.
    pub(crate) at_least_one: bool,
    /// Whether to read without the leader's tail.
    pub(crate) applied_only: bool,
    /// Whether a buffer may hold several batches. See [`Joiner`].
    pub(crate) joins_batches: bool,
    pub(crate) access: Access,
}

/// What the records of a batch do not store themselves.
pub(super) struct BatchFacts {
    pub(super) arrival: TimestampMs,
    /// The transaction checks of a tiered half message. The tables have those of a local one.
    pub(super) checks: u32,
}

/// The result of a read.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    pub(crate) records: Vec<Bytes>,
    /// The batches that do not start a buffer of `records`.
    pub(super) joined_count: usize,
    /// Counted during the read, because the headers leave the CPU cache before a large response is complete.
    pub(super) volume: Volume,
    /// Whether the limits ended the read.
    pub(super) is_truncated: bool,
}

impl Batches {
    pub(super) fn count(&self) -> usize {
        self.records.len() + self.joined_count
    }
}

/// Consecutive batches of a read.
enum Page {
    /// Still to be read. They may exceed the byte limit.
    Located(Vec<BatchRef>),
    /// A verified range of a pack, within the limits.
    Packed { buffers: Vec<Bytes>, joined_count: usize, volume: Volume, ended_by: RangeEnd },
    /// These offsets are only in the bucket.
    Tiered(Range<Offset>),
}

/// What ended a range of a pack.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RangeEnd {
    /// The partition's next batch does not fit.
    ByteLimit,
    /// The pack has no further batch of the partition.
    PackEnd,
    /// Another limit, or a batch that needs its row.
    Other,
}

impl PartitionService {
    pub(crate) fn reader(&self, topic: &TopicRef, partition: i32) -> ItemResult<PartitionReader> {
        let PartitionLocation { topic, partition, group, .. } = self.metadata.locate(topic, partition)?;
        topic.check_complete()?;
        Ok(PartitionReader {
            topic,
            partition,
            replica: self.replicas.get(group)?,
            tiered_cache: self.tiered_cache.clone(),
        })
    }

    pub(crate) fn reader_by_id(&self, partition: TopicPartition) -> ItemResult<PartitionReader> {
        self.reader(&TopicRef::Id(partition.topic), partition.partition.cast_signed())
    }
}

impl PartitionReader {
    /// Checks that this node leads the partition under a valid lease. It waits briefly for a new leader's barrier, or a renewal.
    pub(crate) async fn check_leader(&self) -> ItemResult<EndOffsets> {
        self.check_leader_epoch(EpochCheck::default(), Instant::now() + PARK_MAX).await
    }

    /// As [`Self::check_leader`], for a caller that needs the state of the term.
    pub(crate) async fn leader_term(&self) -> ItemResult<Arc<LeaderTerm>> {
        let term = self.replica.leased_term(Instant::now() + PARK_MAX).await?;
        self.leader_offsets(term.number)?;
        Ok(term)
    }

    /// Checks that this node may answer a Kafka client: as the leader, or as a follower if `check` allows that.
    pub(crate) async fn check_replica(&self, check: EpochCheck, deadline: Instant) -> ItemResult<EndOffsets> {
        match self.check_leader_epoch(check, deadline).await {
            Err(BrokerError::NotLeader { epoch, .. })
                if check.allows_follower
                    && !self.replica.is_closed()
                    && check
                        .current_leader_epoch
                        .is_none_or(|found| Some(found) == epoch && self.replica.follows_leader()) =>
            {
                self.replica.group().note_read();
                self.applied_offsets()
            }
            result => result,
        }
    }

    /// As [`Self::check_leader`], and checks the client's leader epoch.
    async fn check_leader_epoch(&self, epoch: EpochCheck, deadline: Instant) -> ItemResult<EndOffsets> {
        let term = self.replica.leased_term(deadline).await?.number;
        let current = term.leader_epoch();
        match epoch.current_leader_epoch {
            Some(found) if found < current => Err(BrokerError::FencedLeaderEpoch { found, current }),
            Some(found) if found > current => Err(BrokerError::UnknownLeaderEpoch { found, current }),
            _ => self.leader_offsets(term),
        }
    }

    /// The current offsets, for a caller that has checked the leader of `term`.
    pub(crate) fn leader_offsets(&self, term: Term) -> ItemResult<EndOffsets> {
        // The catalog has the partition, but the hosting group may not have applied it yet.
        let (high_watermark, log_end) = self.replica.ends(self.partition)?.ok_or(BrokerError::LeaderNotAvailable)?;
        let last_stable_offset = self.replica.last_stable_offset(self.partition, high_watermark)?;
        Ok(EndOffsets { term, last_stable_offset, high_watermark, log_end, is_follower: false })
    }

    /// The current offsets, for a caller that got `checked` earlier.
    pub(super) fn refreshed(&self, checked: EndOffsets) -> ItemResult<EndOffsets> {
        if checked.is_follower { self.applied_offsets() } else { self.leader_offsets(checked.term) }
    }

    fn applied_offsets(&self) -> ItemResult<EndOffsets> {
        let tables = self.replica.tables();
        // The end is read first, so that every transaction below it is either open or has its outcome in the tables.
        let end = reader::log_end(&*tables, self.partition)?.ok_or_else(|| self.replica.not_leader())?;
        let open = reader::open_transactions(&*tables, self.partition)?;
        let last_stable_offset = open.iter().map(|transaction| transaction.first_offset).fold(end, Offset::min);
        let term = self.replica.leadership().term;
        Ok(EndOffsets { term, last_stable_offset, high_watermark: end, log_end: end, is_follower: true })
    }

    /// The log start offset in the tables. Unlike [`Replica::log_start`], it never lags the deletion of rows.
    pub(crate) fn log_start(&self) -> ItemResult<Offset> {
        Ok(self.row()?.log_start)
    }

    /// The partition's row, or the default after a deletion.
    fn row(&self) -> ItemResult<PartitionRow> {
        Ok(reader::partition_row(&*self.replica.tables(), self.partition)?.unwrap_or_default())
    }

    /// Checks that a consumer may be positioned at `offset`. Returns the log start offset. The error names the
    /// high watermark, because clients reset to it.
    pub(super) fn check_range(
        &self,
        offset: Offset,
        end_inclusive: Offset,
        high_watermark: Offset,
    ) -> ItemResult<Offset> {
        let log_start = self.log_start()?;
        if (log_start..=end_inclusive).contains(&offset) {
            return Ok(log_start);
        }
        Err(BrokerError::OffsetOutOfRange { found: offset.0, start: log_start.0, end_inclusive: high_watermark.0 })
    }

    /// Runs `read`, which reads from `offset` on: inline if those batches are in memory, otherwise as
    /// [`disk_read::warm`], whose cancel safety it has.
    pub(crate) async fn run<T>(&self, offset: Offset, read: impl FnOnce() -> T) -> T {
        if self.is_in_memory(offset) { read() } else { disk_read::warm(read).await.0 }
    }

    pub(super) fn is_in_memory(&self, offset: Offset) -> bool {
        let oldest = {
            let leader = self.replica.leader().lock();
            let Some(log) = leader.as_ref() else { return false };
            if log.ends(self.partition).is_some_and(|(high_watermark, _)| offset >= high_watermark) {
                return true;
            }
            log.oldest_entry_from(self.partition, offset)
        };
        // The tail cache evicts in log order, so it also holds all later entries.
        oldest.is_some_and(|index| self.replica.group().log().is_cached(index))
    }

    /// Reads from the batch that holds the first offset. The range ends at the high watermark at most.
    pub(crate) fn read_batches(&self, offsets: Range<Offset>, limits: ReadLimits) -> ReadResult<Batches> {
        self.read_batches_with(offsets, limits, None)
    }

    /// As [`Self::read_batches`]. `facts` gets those of each returned batch, which takes a row per batch.
    pub(super) fn read_batches_with(
        &self,
        offsets: Range<Offset>,
        limits: ReadLimits,
        facts: Option<&mut Vec<BatchFacts>>,
    ) -> ReadResult<Batches> {
        let offset = offsets.start;
        self.read_pages(offsets, limits, facts).inspect_err(|error| match error {
            ReadError::Failed(error) => self.record_failure(offset, error),
            ReadError::Miss(miss) => miss.failure().iter().for_each(|error| self.record_failure(offset, error)),
        })
    }

    /// The size of the batches with these offsets, without reading them. `None` if some are only in the bucket, or if a read would fail.
    pub(crate) fn size_bytes(&self, mut offsets: Range<Offset>) -> Option<usize> {
        let limits = ReadLimits {
            bytes_max: usize::MAX,
            batches_max: PAGE_ROWS,
            needed_end: offsets.end,
            at_least_one: true,
            applied_only: false,
            joins_batches: false,
            access: Access::Lookup,
        };
        let mut bytes = 0;
        while !offsets.is_empty() {
            let (Page::Located(batches), end) = self.next_batches(offsets.clone(), limits, PAGE_ROWS, false).ok()?
            else {
                return None;
            };
            bytes += batches.iter().map(BatchRef::size_bytes).sum::<usize>();
            offsets.start = if end > offsets.start { end } else { offsets.end };
        }
        Some(bytes)
    }

    pub(super) fn record_failure(&self, offset: Offset, error: &BrokerError) {
        if let BrokerError::Storage(cause) = error
            // Retention may have deleted the records during the read.
            && !self.log_start().is_ok_and(|log_start| offset < log_start)
            && self.replica.read_failures.record(self.partition, &cause.to_string(), Instant::now())
        {
            let topic = &self.topic.row.name;
            let partition = self.partition.partition;
            tracing::error!(%topic, partition, %offset, "consumers are stuck at unreadable records: {cause}");
        }
    }

    fn read_pages(
        &self,
        offsets: Range<Offset>,
        limits: ReadLimits,
        mut facts: Option<&mut Vec<BatchFacts>>,
    ) -> ReadResult<Batches> {
        let mut read = Batches::default();
        let mut next = offsets.start;
        let mut total = 0_usize;
        let mut tries_pack = facts.is_none();
        while next < offsets.end.min(limits.needed_end) && read.count() < limits.batches_max {
            let bytes_max = limits.bytes_max.saturating_sub(total);
            let batches_max = limits.batches_max - read.count();
            let left = ReadLimits { bytes_max, batches_max, ..limits };
            // The more rows a page has, the fewer seeks and reads it takes.
            let rows = match total.checked_div(read.count()) {
                Some(batch_bytes) => bytes_max / batch_bytes.max(1) + 1,
                None => FIRST_ROWS,
            };
            let (batches, end) = match self.next_batches(next..offsets.end, left, rows, tries_pack) {
                Ok((Page::Located(batches), end)) => (batches, end),
                Ok((Page::Packed { buffers, joined_count, volume, ended_by }, end)) => {
                    self.replica.group().scheduler().note_catch_up();
                    total += volume.bytes as usize;
                    read.volume = read.volume.plus(volume);
                    read.records.extend(buffers);
                    read.joined_count += joined_count;
                    if ended_by == RangeEnd::ByteLimit {
                        return Ok(Batches { is_truncated: end < offsets.end, ..read });
                    }
                    // A range that ends early has read bytes in vain, so the rest is read by rows.
                    (next, tries_pack) = (end, ended_by == RangeEnd::PackEnd);
                    continue;
                }
                Ok((Page::Tiered(_), _)) | Err(_) if !read.records.is_empty() => return Ok(read),
                Ok((Page::Tiered(tiered), _)) => return self.read_tiered(tiered, offsets.end, limits, facts),
                Err(error) => return Err(error.into()),
            };
            let mut count = 0;
            for batch in &batches {
                let is_required = limits.at_least_one && read.records.is_empty() && count == 0;
                read.is_truncated = !is_required && total + batch.size_bytes() > limits.bytes_max;
                if read.is_truncated {
                    break;
                }
                (count, total) = (count + 1, total + batch.size_bytes());
            }
            for (bytes, batch) in read::read_all(&self.replica, &batches[..count]).zip(&batches) {
                match bytes {
                    Ok(bytes) => {
                        self.replica.group().scheduler().note_client_activity();
                        read.volume = read.volume.plus(Volume::of_batch(&bytes));
                        read.records.push(bytes);
                    }
                    // Serve the batches before a corrupt one. The next fetch starts at it and fails.
                    Err(_) if !read.records.is_empty() => return Ok(Batches { is_truncated: false, ..read }),
                    // The local copy may have been deleted since its row was read.
                    Err(error) => {
                        return self.read_tiered(self.tiered_from(next)?.ok_or(error)?, offsets.end, limits, facts);
                    }
                }
                if let Some(facts) = &mut facts {
                    facts.push(BatchFacts { arrival: batch.arrival, checks: 0 });
                }
            }
            if read.is_truncated || end <= next {
                return Ok(read);
            }
            (next, tries_pack) = (end, false);
        }
        read.is_truncated = next < offsets.end;
        Ok(read)
    }

    /// Returns some of the next batches and their end offset. Checks the tail first: it evicts only applied batches, so
    /// anything it lacks is in the consume queue.
    fn next_batches(
        &self,
        offsets: Range<Offset>,
        limits: ReadLimits,
        rows_max: usize,
        tries_pack: bool,
    ) -> ItemResult<(Page, Offset)> {
        let offset = offsets.start;
        let partition = self.partition;
        if !limits.applied_only {
            let (term, mut tail) =
                self.read_leader_log(|log| log.visible_from(partition, offset, limits.batches_max))?;
            tail.retain(|batch| batch.end_offset <= offsets.end && batch.base_offset < limits.needed_end);
            if let Some(end) = tail.last().map(|batch| batch.end_offset) {
                let batches = tail.iter().map(|batch| BatchRef::of_tail(partition, term, batch)).collect();
                return Ok((Page::Located(batches), end));
            }
        }
        let tables = self.replica.tables();
        let first = reader::find_batch(&*tables, partition, offset)?;
        if first.is_none()
            && let Some(tiered) = self.tiered_from(offset)?
        {
            return Ok((Page::Tiered(tiered), offset));
        }
        if tries_pack
            && let Some(first) = &first
            && let Some(page) = self.read_packed(&*tables, first, offsets.end, limits)?
        {
            return Ok(page);
        }
        let rows_max = rows_max.min(limits.batches_max);
        let (rest, limit) = match &first {
            Some(first) => {
                let fitting = limits.bytes_max / first.row.size_bytes.max(1) as usize;
                (first.end_offset()..limits.needed_end, fitting.min(rows_max - 1))
            }
            // The gap may extend beyond the needed offsets.
            None => (offset..offsets.end, rows_max),
        };
        let rest = reader::batches_in(&*tables, partition, rest, limit)?;
        // The local start may have passed some rows since the first one was read.
        let has_gap = first.is_none_or(|first| rest.first().is_some_and(|next| next.base_offset > first.end_offset()));
        if has_gap && let Some(tiered) = self.tiered_from(offset)? {
            return Ok((Page::Tiered(tiered), offset));
        }
        let mut rows: Vec<reader::Batch> = first.into_iter().chain(rest).collect();
        rows.retain(|batch| batch.end_offset() <= offsets.end);
        let end = rows.last().map_or(offset, reader::Batch::end_offset);
        Ok((Page::Located(rows.iter().map(|batch| BatchRef::of_row(partition, batch)).collect()), end))
    }

    /// Reads a range of a pack from `first` on. It ends before a corrupt batch, which the read by rows then reports.
    fn read_packed(
        &self,
        tables: &dyn TableReader,
        first: &reader::Batch,
        end: Offset,
        ReadLimits { bytes_max, batches_max, joins_batches, .. }: ReadLimits,
    ) -> ItemResult<Option<(Page, Offset)>> {
        let first_bytes = first.row.size_bytes as usize;
        if first_bytes >= RANGE_BATCH_BYTES || first_bytes > bytes_max {
            return Ok(None);
        }
        let location = reader::StoredBatch::of_row(self.partition, first).location;
        let expected_bytes = bytes_max.min(batches_max.saturating_mul(first_bytes)) as u64;
        let Some(mut range) = self.replica.group().log().read_pack_range(location, expected_bytes) else {
            return Ok(None);
        };
        let mut total = 0;
        let mut excess_offset = None;
        let fitting = range.by_ref().take(batches_max).take_while(|(_, batch)| {
            total += batch.len();
            if total > bytes_max {
                excess_offset = BatchView::parse(batch).ok().map(|view| view.base_offset());
            }
            total <= bytes_max
        });
        let mut joiner = Joiner::new(joins_batches);
        let mut volume = Volume::default();
        let verified = reader::verified_range(tables, self.partition, first, end, fitting, |batch| {
            volume = volume.plus(Volume::of_batch(&batch));
            joiner.push(batch);
        })?;
        let Some(end) = verified else { return Ok(None) };
        let ended_by = if excess_offset == Some(end) {
            RangeEnd::ByteLimit
        } else if range.is_exhausted() {
            RangeEnd::PackEnd
        } else {
            RangeEnd::Other
        };
        let (buffers, joined_count) = joiner.finish();
        Ok(Some((Page::Packed { buffers, joined_count, volume, ended_by }, end)))
    }

    /// The first offset of a batch that may match, or the offset reached after `pages_max` pages of the consume queue.
    /// It reads no batch, and stops at the first unapplied or tiered one.
    pub(super) fn skip_batches(
        &self,
        offsets: Range<Offset>,
        pages_max: usize,
        may_match: &dyn Fn(&reader::Batch) -> bool,
    ) -> ItemResult<Offset> {
        let tables = self.replica.tables();
        let mut reached = offsets.start;
        // Many filters match most batches, and then one row decides.
        let stops = match reader::find_batch(&*tables, self.partition, reached)? {
            Some(first) => may_match(&first),
            None => self.tiered_from(reached)?.is_some(),
        };
        if stops {
            return Ok(reached);
        }
        for _ in 0..pages_max {
            let page = reader::scan_batches(&*tables, self.partition, reached, PAGE_ROWS)?;
            if page.first().is_some_and(|first| first.base_offset > reached) && self.tiered_from(reached)?.is_some() {
                break;
            }
            for batch in &page {
                if batch.end_offset() > offsets.end || may_match(batch) {
                    return Ok(reached);
                }
                reached = reached.max(batch.end_offset());
            }
            if page.len() < PAGE_ROWS {
                break;
            }
        }
        Ok(reached)
    }

    /// Runs `read` under the lock of the leader log. Also returns the term of that log.
    pub(super) fn read_leader_log<T>(&self, read: impl FnOnce(&LeaderLog<Waiter>) -> T) -> ItemResult<(Term, T)> {
        let leader = self.replica.leader().lock();
        let log = leader.as_ref().ok_or_else(|| self.replica.not_leader())?;
        Ok((log.term(), read(log)))
    }

    /// The aborted transactions among batches that were read from `offset` on, below the last stable offset. The state is
    /// read only if a batch is transactional.
    pub(crate) fn aborted_in(&self, offset: Offset, batches: &[Bytes]) -> ItemResult<Vec<AbortedTransaction>> {
        let views = batches.iter().filter_map(|batch| BatchView::parse(batch).ok()).filter(BatchView::is_transactional);
        let Some(last) = views.clone().next_back() else { return Ok(Vec::new()) };
        let tables = self.replica.tables();
        let partition = self.partition;
        let end = last.base_offset().plus(i64::from(last.last_offset_delta()) + 1);
        let aborted = reader::aborted_transactions(&*tables, partition, offset..end)?;
        // Compaction deletes an aborted transaction after its batches. So the list is complete if the batches still exist.
        let gaps_end = self.row()?.gaps_end;
        for base_offset in views.filter(|view| !view.is_control()).map(|view| view.base_offset()) {
            if base_offset < gaps_end && reader::find_batch(&*tables, partition, base_offset)?.is_none() {
                return Err(BrokerError::storage_failed(format!(
                    "offset {base_offset} of {partition} was deleted during the read: retry"
                )));
            }
        }
        Ok(aborted)
    }
}

/// The wait between two reads of a fetch, a pull or a receive.
pub(crate) struct LongPoll<'a> {
    started_at: Instant,
    deadline: Instant,
    /// The runs that the last read lacked, and how long after the start they are still awaited.
    misses: (Vec<Miss>, Duration),
    group: Option<&'a GroupId>,
    /// See [`Membership::may_decline`].
    pub(crate) may_decline: bool,
    /// `None` until the first wait, which most requests never reach.
    registered: Option<(Arc<Notify>, Vec<Registration>)>,
}

impl<'a> LongPoll<'a> {
    /// Starts a poll. The polls of one `group` compete for messages.
    pub(crate) fn new(wait_max: Duration, group: Option<&'a GroupId>) -> Self {
        let started_at = Instant::now();
        Self {
            started_at,
            deadline: started_at + wait_max,
            misses: Default::default(),
            group,
            may_decline: false,
            registered: None,
        }
    }

    /// Ends the poll after `wait_max` from now at the latest.
    pub(crate) fn shorten(&mut self, wait_max: Duration) {
        self.deadline = self.deadline.min(Instant::now() + wait_max);
    }

    /// Ends the next wait when one of these loads ends. Until then, the poll lasts at least `wait_min`.
    pub(crate) fn set_misses(&mut self, misses: Vec<Miss>, wait_min: Duration) {
        self.misses = (misses, wait_min);
    }

    /// Fails a pull, unless the error is a miss for which it can still wait. An empty pull would mean that no message follows.
    pub(crate) fn set_error(&mut self, error: ReadError) -> ItemResult<()> {
        match error {
            ReadError::Failed(error) => Err(error),
            ReadError::Miss(miss) => {
                self.set_misses(vec![miss.clone()], LOAD_WAIT);
                if self.has_expired() { Err(miss.timed_out()) } else { Ok(()) }
            }
        }
    }

    fn deadline(&self) -> Instant {
        let (misses, wait_min) = &self.misses;
        if misses.is_empty() { self.deadline } else { self.deadline.max(self.started_at + *wait_min) }
    }

    pub(crate) fn has_expired(&self) -> bool {
        Instant::now() >= self.deadline()
    }

    /// Returns when the caller should read again: after a change of a partition, after `pause_max`, or at the deadline.
    ///
    /// The first call only registers the partitions, because records may have arrived since the caller's read.
    pub(crate) async fn wait<'r>(
        &mut self,
        readers: impl IntoIterator<Item = &'r PartitionReader>,
        pause_max: Option<Duration>,
    ) {
        match &self.registered {
            None => self.register(readers),
            Some((wakeup, _)) => self.sleep(wakeup.notified(), pause_max).await,
        }
        self.misses.0.clear();
    }

    /// As [`Self::wait`], for a poll that watches its partitions. Returns whether it has reached the deadline.
    pub(super) async fn wait_for_changes(&mut self, changes: &Changes, pause_max: Option<Duration>) -> bool {
        self.sleep(changes.wakeup.notified(), pause_max).await;
        let has_expired = self.has_expired();
        self.misses.0.clear();
        has_expired
    }

    /// As [`Self::wait`], for a poll that has its own wakeup. The caller creates `wakeup` before it reads.
    pub(crate) async fn wait_for(&mut self, wakeup: Notified<'_>, pause_max: Duration) {
        self.sleep(wakeup, Some(pause_max)).await;
        self.misses.0.clear();
    }

    async fn sleep(&self, wakeup: Notified<'_>, pause_max: Option<Duration>) {
        if pause_max == Some(Duration::ZERO) {
            return tokio::task::yield_now().await;
        }
        let until = pause_max.map_or(self.deadline(), |pause| self.deadline().min(Instant::now() + pause));
        // The caller reads again after a timeout too.
        if self.misses.0.is_empty() {
            let _ = timeout_at(until, wakeup).await;
        } else {
            let mut events: Vec<BoxFuture<'_, ()>> = vec![Box::pin(wakeup)];
            for miss in &self.misses.0 {
                events.push(Box::pin(miss.wait()));
            }
            let _ = timeout_at(until, select_all(events)).await;
        }
    }

    fn register<'r>(&mut self, readers: impl IntoIterator<Item = &'r PartitionReader>) {
        let mut by_broker_group = BTreeMap::new();
        for PartitionReader { replica, partition, .. } in readers {
            by_broker_group.entry(replica.id()).or_insert_with(|| (replica, Vec::new())).1.push(*partition);
        }
        let wakeup = Arc::new(Notify::new());
        let membership = self.group.map(|group| Membership { group, may_decline: self.may_decline });
        let registrations = by_broker_group
            .into_values()
            .map(|(replica, partitions)| replica.purgatory().register(partitions, membership, &wakeup))
            .collect();
        self.registered = Some((wakeup, registrations));
    }
}
