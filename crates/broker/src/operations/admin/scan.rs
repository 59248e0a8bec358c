//! The leader's side of reads and searches. It fetches like a Kafka consumer and decodes one record at a time, so memory does
//! not depend on how well a batch is compressed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_raft::transport::dialer::Traffic;
use duolog_record::{BatchError, NameSearch, Record, RecordBatch, RecordHeader};
use duolog_types::{IsolationLevel, Offset, TimestampMs, TopicId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::transaction_mark::TransactionMark;
use super::{Admin, wait_for_partition};
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::TopicRef;
use crate::operations::Operations;
use crate::partition::read::fetch::{Fetch, FetchPartition, Fetched};
use crate::partition::read::list_offsets::OffsetQuery;
use crate::partition::read::reader::EpochCheck;
use crate::partition::read::search::Criterion;
use crate::replica::disk_read;
use crate::tiering::cache::LOAD_WAIT;

/// The partitions of a tiered topic that are read together. Rounds over all of them would evict each run between its reads.
const TIERED_PARTITIONS_MAX: usize = 4;
/// The stored bytes of one fetch, and the weight of the records in a reply. The first batch or record may exceed it.
const BYTES_MAX: usize = 2 << 20;
/// The least that is fetched from a partition. A search fetches this much at a candidate batch after others were skipped.
const PARTITION_BYTES_MIN: usize = 16 << 10;
/// A larger record is skipped with a warning.
const RECORD_BYTES_MAX: usize = 8 << 20;
/// A read stops after this many records of all its partitions.
const RECORDS_MAX: usize = 5_000;
/// The records that are examined to find the newest ones. Partitions with records share it evenly.
const NEWEST_CANDIDATES: i64 = 20_000;
const WARNINGS_MAX: usize = 8;

/// Bounds the threads that decompress records.
static DECODERS: Semaphore = Semaphore::const_new(4);

/// Where a reader continues in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Position {
    /// The partition is not selected.
    Skipped,
    /// The log start.
    Earliest,
    /// The end of the readable records.
    Latest,
    /// The first record at or after a time that is not negative.
    Time(i64),
    /// An offset that is not negative.
    Offset(i64),
}

/// A record that a scan returns.
#[derive(Debug, Serialize, Deserialize)]
pub struct ScannedRecord {
    /// Its partition.
    pub partition: u32,
    /// The record, whose value may be cut.
    pub record: Record,
    /// The size of the whole value.
    pub value_bytes: usize,
    /// Only a [`MarkedScan`] transfers it.
    #[serde(skip)]
    pub mark: Option<TransactionMark>,
}

impl ScannedRecord {
    /// Copies a record, so that it does not hold its decompressed batch. Cuts its value to at most `value_bytes_max`.
    #[must_use]
    pub fn new(partition: u32, record: &Record, value_bytes_max: usize) -> Self {
        let copy = Bytes::copy_from_slice;
        let header =
            |header: &RecordHeader| RecordHeader { key: copy(&header.key), value: header.value.as_deref().map(copy) };
        let value_bytes = record.value.as_ref().map_or(0, Bytes::len);
        let record = Record {
            key: record.key.as_deref().map(copy),
            value: record.value.as_deref().map(|value| copy(cut(value, value_bytes_max))),
            headers: record.headers.iter().map(header).collect(),
            ..*record
        };
        Self { partition, record, value_bytes, mark: None }
    }
}

/// A read of partitions that one node leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ScanRequest {
    /// The topic.
    pub topic: TopicId,
    /// The partitions, and where each is read.
    pub from: Vec<(u32, Position)>,
    /// Whether open and aborted transactions are left out.
    pub read_committed: bool,
    /// Whether records may be in the bucket.
    pub is_tiered: bool,
    /// How long the leader may work, without the wait for a first record.
    pub time_max: Duration,
    /// What is returned.
    pub goal: Goal,
}

impl Call for ScanRequest {
    const NAME: &'static str = "admin.scan_records";
    type Service = Admin;
    type Response = Scanned;

    fn options(&self) -> CallOptions {
        let wait_ms = if let Goal::Read { wait_ms, .. } = self.goal { wait_ms } else { 0 };
        CallOptions::idempotent(
            Duration::from_millis(wait_ms.into()) + self.time_max + LOAD_WAIT + Duration::from_secs(1),
        )
        .with_traffic(Traffic::LongPolls)
    }

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        if let Some(&(last, _)) = self.from.last() {
            // The scan reports an error for each partition.
            let _ = wait_for_partition(operations, TopicRef::Id(self.topic), last).await;
        }
        Ok(serve(operations, self).await)
    }
}

/// A scan whose response also has the mark of each record. Nodes serve it from level 6 on.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MarkedScan(pub ScanRequest);

/// The response to a [`MarkedScan`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Marked(Scanned, Vec<Option<TransactionMark>>);

impl Call for MarkedScan {
    const NAME: &'static str = "admin.scan_marked_records";
    type Service = Admin;
    type Response = Marked;

    fn options(&self) -> CallOptions {
        self.0.options()
    }

    async fn serve(self, admin: &Admin) -> CallResult<Self> {
        let scanned = self.0.serve(admin).await?;
        let marks = scanned.records.iter().map(|(_, record)| record.mark).collect();
        Ok(Marked(scanned, marks))
    }
}

impl From<Marked> for Scanned {
    fn from(Marked(mut scanned, marks): Marked) -> Self {
        for ((_, record), mark) in scanned.records.iter_mut().zip(marks) {
            record.mark = mark;
        }
        scanned
    }
}

/// What a scan looks for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Goal {
    /// Only the offsets of the positions.
    Resolve,
    /// The oldest `limit` records.
    Read {
        /// The most records.
        limit: usize,
        /// Longer values are cut.
        value_bytes_max: usize,
        /// The longest wait for a first record.
        wait_ms: u32,
    },
    /// The stamps of the newest `count` records before the positions.
    Newest {
        /// The most stamps.
        count: usize,
    },
    /// The first `limit` matches before the present end.
    Search {
        /// What a record must have.
        criterion: Criterion,
        /// The latest timestamp, inclusive.
        until_ms: Option<i64>,
        /// The most records.
        limit: usize,
    },
}

/// The order of records across partitions: the greatest timestamp so far in the partition, the partition, and the offset. It
/// keeps the order of a partition whose timestamps decrease.
pub type Stamp = (i64, u32, i64);

/// The result of a scan.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Scanned {
    /// The records that were found.
    pub records: Vec<(Stamp, ScannedRecord)>,
    /// The result of [`Goal::Newest`].
    pub newest: Vec<Stamp>,
    /// The offsets to continue at. A partition whose position was not resolved is left out.
    pub next: BTreeMap<u32, i64>,
    /// The number of records that were decoded.
    pub examined: u64,
    /// The stored bytes that were read.
    pub bytes: usize,
    /// Whether a partition could not be read.
    pub has_failed: bool,
    /// What was not read, one sentence each.
    pub warnings: Vec<String>,
}

impl Scanned {
    /// Keeps the first `limit` records in the order of their stamps, and moves the positions back to the others.
    pub fn keep_oldest(&mut self, limit: usize) {
        self.records.sort_by_key(|(stamp, _)| *stamp);
        let rest = self.records.split_off(limit.min(self.records.len()));
        for ((_, partition, offset), _) in rest.into_iter().rev() {
            self.next.insert(partition, offset);
        }
    }

    fn warn(&mut self, warning: String) {
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn fail(&mut self, partition: u32, error: &BrokerError) {
        self.has_failed = true;
        self.warn(match error {
            BrokerError::NotLeader { .. } | BrokerError::LeaderNotAvailable => {
                format!("partition {partition} was not read: it has no leader at the moment")
            }
            error => format!("partition {partition} was not read: {error}"),
        });
    }
}

/// What a scan does with a record.
enum Step {
    Next,
    /// The record remains unread, and its partition is finished.
    LeavePartition,
    /// The record remains unread, and the scan is finished.
    Stop,
}

struct Scan<'a> {
    operations: &'a Operations,
    topic: TopicId,
    isolation: IsolationLevel,
    /// The most partitions in a fetch. The first fetch has all, so that a scan that ends early leaves none out.
    partitions_max: usize,
    time_max: Duration,
    deadline: Instant,
    /// The partitions that may have more records.
    active: BTreeSet<u32>,
    /// The offset at which each partition is finished.
    ends: BTreeMap<u32, i64>,
    /// The greatest timestamp so far, by partition.
    times: BTreeMap<u32, i64>,
    is_late: bool,
    result: Scanned,
}

/// Serves a request. What cannot be read becomes a warning.
async fn serve(operations: &Operations, request: ScanRequest) -> Scanned {
    // A search for an id or key skips most batches, and rarely reads a run twice.
    let skips_batches = matches!(&request.goal, Goal::Search { criterion, .. } if criterion.filter().is_some());
    let rereads_runs = request.is_tiered && !skips_batches;
    let mut scan = Scan {
        operations,
        topic: request.topic,
        isolation: if request.read_committed { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted },
        partitions_max: if rereads_runs { TIERED_PARTITIONS_MAX } else { usize::MAX },
        time_max: request.time_max,
        deadline: Instant::now() + request.time_max,
        active: BTreeSet::new(),
        ends: BTreeMap::new(),
        times: BTreeMap::new(),
        is_late: false,
        result: Scanned::default(),
    };
    // The lookups run concurrently, because each may wait for the bucket.
    let lookups: Vec<_> = request.from.iter().map(|&(partition, position)| scan.resolve(partition, position)).collect();
    let resolved = join_all(lookups).await;
    for ((partition, _), resolved) in request.from.into_iter().zip(resolved) {
        match resolved {
            Ok(offset) => {
                scan.result.next.insert(partition, offset);
                scan.active.insert(partition);
            }
            Err(error) => scan.result.fail(partition, &error),
        }
    }
    match request.goal {
        Goal::Resolve => {}
        Goal::Read { limit, value_bytes_max, wait_ms } => scan.read(limit, value_bytes_max, wait_ms).await,
        Goal::Newest { count } => scan.newest(count).await,
        Goal::Search { criterion, until_ms, limit } => scan.search(&criterion, until_ms, limit).await,
    }
    scan.result
}

impl Scan<'_> {
    async fn offset(&self, partition: u32, query: OffsetQuery) -> ItemResult<i64> {
        let topic = TopicRef::Id(self.topic);
        Ok(self
            .operations
            .partitions()
            .list_offset(topic, partition.cast_signed(), query, EpochCheck::default())
            .await?
            .offset
            .0)
    }

    async fn resolve(&self, partition: u32, position: Position) -> ItemResult<i64> {
        let latest = match self.isolation {
            IsolationLevel::ReadCommitted => OffsetQuery::LastStable,
            IsolationLevel::ReadUncommitted => OffsetQuery::Latest,
        };
        match position {
            Position::Offset(offset) => Ok(offset),
            Position::Earliest => self.offset(partition, OffsetQuery::Earliest).await,
            Position::Latest | Position::Skipped => self.offset(partition, latest).await,
            Position::Time(time_ms) => {
                // The end is read first, so that a record that arrives in between is not skipped.
                let end = self.offset(partition, latest).await?;
                let found = self.offset(partition, OffsetQuery::AtOrAfter(TimestampMs(time_ms))).await?;
                Ok(if found < 0 { end } else { found })
            }
        }
    }

    async fn read(&mut self, limit: usize, value_bytes_max: usize, mut wait_ms: u32) {
        let mut records = Vec::new();
        let mut counts = BTreeMap::<u32, usize>::new();
        let mut total = 0;
        while !self.active.is_empty() {
            let visit = |stamp: Stamp, record: &Record, mark: Option<TransactionMark>| {
                let count = counts.entry(stamp.1).or_default();
                if *count >= limit {
                    return Step::LeavePartition;
                }
                if total >= BYTES_MAX || records.len() >= RECORDS_MAX {
                    return Step::Stop;
                }
                *count += 1;
                total += weight(record, value_bytes_max);
                records.push((stamp, ScannedRecord { mark, ..ScannedRecord::new(stamp.1, record, value_bytes_max) }));
                Step::Next
            };
            self.step(std::mem::take(&mut wait_ms), BYTES_MAX / 8, visit).await;
        }
        self.result.records = records;
        self.result.keep_oldest(limit);
    }

    async fn newest(&mut self, count: usize) {
        self.ends = self.result.next.clone();
        self.active.retain(|partition| self.ends[partition] > 0);
        let share = NEWEST_CANDIDATES / i64::try_from(self.active.len().max(1)).unwrap_or(i64::MAX);
        let back = i64::try_from(count).unwrap_or(i64::MAX).min(share.max(1));
        let mut window = back;
        let wanted = back as usize;
        let mut by_partition = BTreeMap::new();
        while !self.active.is_empty() {
            let found = self.last_stamps(window, wanted).await;
            if self.is_late && !by_partition.is_empty() {
                break;
            }
            for (partition, stamps) in found {
                // Offsets may have no record, so a window with too few records is doubled.
                let may_widen = stamps.len() < wanted && !self.is_late && !self.result.has_failed;
                let start = self.ends[&partition] - window;
                if may_widen && self.offset(partition, OffsetQuery::Earliest).await.is_ok_and(|first| first < start) {
                    self.active.insert(partition);
                }
                by_partition.insert(partition, stamps);
            }
            window = window.saturating_mul(2);
        }
        if self.is_late {
            self.result.warn("the time ran out before the newest records were found: select one partition".to_owned());
        }
        let mut newest: Vec<Stamp> = by_partition.into_values().flatten().collect();
        newest.sort_unstable();
        self.result.newest = newest.split_off(newest.len().saturating_sub(count));
        self.result.next = std::mem::take(&mut self.ends);
    }

    /// The last `count` stamps among the last `window` offsets of each active partition.
    async fn last_stamps(&mut self, window: i64, count: usize) -> BTreeMap<u32, VecDeque<Stamp>> {
        let mut found = BTreeMap::<u32, VecDeque<Stamp>>::new();
        self.times.clear();
        for &partition in &self.active {
            self.result.next.insert(partition, (self.ends[&partition] - window).max(0));
            found.insert(partition, VecDeque::new());
        }
        while !self.active.is_empty() {
            let visit = |stamp: Stamp, _: &Record, _: Option<TransactionMark>| {
                let stamps = found.entry(stamp.1).or_default();
                stamps.push_back(stamp);
                if stamps.len() > count {
                    stamps.pop_front();
                }
                Step::Next
            };
            self.step(0, BYTES_MAX, visit).await;
        }
        found
    }

    async fn search(&mut self, criterion: &Criterion, until_ms: Option<i64>, limit: usize) {
        let mut records = Vec::new();
        let mut total = 0;
        while !self.active.is_empty() && records.len() < limit {
            // If nothing was skipped, the filters do not help here, so more is fetched.
            let bytes_max = if self.skip_others(criterion).await { PARTITION_BYTES_MIN } else { BYTES_MAX };
            let visit = |stamp: Stamp, record: &Record, mark: Option<TransactionMark>| {
                if records.len() >= limit || total >= BYTES_MAX {
                    return Step::Stop;
                }
                if until_ms.is_none_or(|until| record.timestamp.0 <= until) && criterion.matches(record) {
                    total += weight(record, usize::MAX);
                    records.push((stamp, ScannedRecord { mark, ..ScannedRecord::new(stamp.1, record, usize::MAX) }));
                }
                Step::Next
            };
            self.step(0, bytes_max, visit).await;
        }
        // The caller of a search for candidates continues at the returned positions.
        let is_paged = matches!(criterion, Criterion::ValueOrEncoded(_));
        if records.len() < limit && !is_paged && (self.is_late || total >= BYTES_MAX) {
            let what = if self.is_late { "time" } else { "size" };
            self.result.warn(format!("the search stopped at its {what} limit: start it at a later time"));
        }
        self.result.records = records;
    }

    /// Moves the positions past the batches whose filter excludes the name. Returns whether any position moved.
    async fn skip_others(&mut self, criterion: &Criterion) -> bool {
        let Some(name) = criterion.filter() else { return false };
        let mut has_skipped = false;
        let mut lookups = Vec::new();
        for &partition in &self.active {
            let search = NameSearch { from: Offset(self.result.next[&partition]), name };
            lookups.push(self.offset(partition, OffsetQuery::MayHold(search)));
        }
        let found = join_all(lookups).await;
        for (&partition, found) in self.active.iter().zip(found) {
            let from = self.result.next[&partition];
            // The fetch that follows reports an error.
            if let Ok(reached) = found {
                has_skipped |= reached > from;
                self.result.next.insert(partition, reached.max(from));
            }
        }
        has_skipped
    }

    /// Fetches once from the active partitions, and visits the records.
    async fn step(
        &mut self,
        wait_ms: u32,
        partition_bytes_max: usize,
        mut visit: impl FnMut(Stamp, &Record, Option<TransactionMark>) -> Step,
    ) {
        let count = if self.result.bytes == 0 { usize::MAX } else { self.partitions_max };
        let partitions: Vec<u32> = self.active.iter().copied().take(count).collect();
        let bytes_max = (BYTES_MAX / partitions.len().max(1)).min(partition_bytes_max).max(PARTITION_BYTES_MIN);
        let criterion = partitions.iter().map(|partition| FetchPartition {
            topic: TopicRef::Id(self.topic),
            partition: partition.cast_signed(),
            fetch_offset: Offset(self.result.next[partition]),
            bytes_max: i32::try_from(bytes_max).unwrap_or(i32::MAX),
            epoch: EpochCheck::default(),
            last_fetched_epoch: None,
        });
        let fetch = Fetch {
            partitions: criterion.collect(),
            bytes_min: 1,
            bytes_max: i32::try_from(BYTES_MAX).unwrap_or(i32::MAX),
            wait_max: Duration::from_millis(wait_ms.into()),
            isolation: self.isolation,
            client: Default::default(),
        };
        let results = self.operations.partitions().inspect(fetch).await;
        if wait_ms > 0 {
            self.deadline = Instant::now() + self.time_max;
        }
        let _permit = DECODERS.acquire().await.expect("the semaphore is never closed");
        disk_read::cold(|| {
            for (partition, result) in partitions.into_iter().zip(results) {
                let step = match result {
                    Ok(fetched) => self.decode(partition, fetched, &mut visit),
                    Err(BrokerError::OffsetOutOfRange { found, start, end_inclusive }) => {
                        self.result.next.insert(partition, found.min(end_inclusive).max(start));
                        Step::Next
                    }
                    Err(error) => {
                        self.result.fail(partition, &error);
                        Step::LeavePartition
                    }
                };
                match step {
                    Step::Next => {}
                    Step::LeavePartition => {
                        self.active.remove(&partition);
                    }
                    Step::Stop => {
                        self.active.clear();
                        break;
                    }
                }
            }
        })
        .await;
        if !self.active.is_empty() && Instant::now() >= self.deadline {
            self.is_late = true;
            self.active.clear();
        }
    }

    fn decode(
        &mut self,
        partition: u32,
        mut fetched: Fetched,
        visit: &mut impl FnMut(Stamp, &Record, Option<TransactionMark>) -> Step,
    ) -> Step {
        let end = *self.ends.entry(partition).or_insert(match self.isolation {
            IsolationLevel::ReadCommitted => fetched.last_stable_offset.0,
            IsolationLevel::ReadUncommitted => fetched.high_watermark.0,
        });
        let mut next = self.result.next[&partition];
        let mut outcome = Ok(Step::Next);
        for bytes in std::mem::take(&mut fetched.records) {
            self.result.bytes += bytes.len();
            outcome = self.decode_batch(partition, bytes, &fetched, &mut next, visit);
            if !matches!(outcome, Ok(Step::Next)) {
                break;
            }
        }
        self.result.next.insert(partition, next);
        match outcome {
            Ok(Step::Next) if next >= end => Step::LeavePartition,
            Ok(step) => step,
            Err(error) => {
                self.result.fail(partition, &BrokerError::CorruptMessage(error.to_string()));
                Step::LeavePartition
            }
        }
    }

    /// Visits the records of a batch from `next` on, and advances `next` past those that were read.
    fn decode_batch(
        &mut self,
        partition: u32,
        bytes: Bytes,
        fetched: &Fetched,
        next: &mut i64,
        visit: &mut impl FnMut(Stamp, &Record, Option<TransactionMark>) -> Step,
    ) -> Result<Step, BatchError> {
        let batch = RecordBatch::parse(bytes)?;
        let mark = TransactionMark::of(batch.view(), fetched);
        let is_filtered = self.isolation == IsolationLevel::ReadCommitted && mark == Some(TransactionMark::Aborted);
        if !batch.view().is_control() && !is_filtered {
            for record in batch.stream_records(Offset(*next), RECORD_BYTES_MAX)? {
                let offset = match record {
                    Ok(record) if record.offset.0 >= self.ends[&partition] => return Ok(Step::LeavePartition),
                    Ok(record) if weight(&record, usize::MAX) <= 2 * RECORD_BYTES_MAX => {
                        let time = self.times.entry(partition).or_insert(record.timestamp.0);
                        *time = record.timestamp.0.max(*time);
                        match visit((*time, partition, record.offset.0), &record, mark) {
                            Step::Next => record.offset.0,
                            step => return Ok(step),
                        }
                    }
                    Ok(record) => self.skip_large(partition, record.offset.0),
                    Err(BatchError::RecordTooLarge { index, .. }) => {
                        self.skip_large(partition, batch.view().base_offset().0 + i64::from(index))
                    }
                    Err(error) => return Err(error),
                };
                *next = offset + 1;
                self.result.examined += 1;
                if Instant::now() >= self.deadline {
                    self.is_late = true;
                    return Ok(Step::Stop);
                }
            }
        }
        *next = batch.end_offset().0.max(*next);
        Ok(Step::Next)
    }

    fn skip_large(&mut self, partition: u32, offset: i64) -> i64 {
        self.result.warn(format!(
            "the record at offset {offset} of partition {partition} is too large for this API and was skipped: read it with \
             `duolog consume`"
        ));
        offset
    }
}

/// The start of a value. Text is cut between characters, so that it remains text.
fn cut(value: &[u8], bytes_max: usize) -> &[u8] {
    let Some(start) = value.get(..bytes_max).filter(|start| start.len() < value.len()) else { return value };
    match std::str::from_utf8(start) {
        Err(error) if error.error_len().is_none() => &start[..error.valid_up_to()],
        _ => start,
    }
}

/// An estimate of the memory that a front end needs to show a record, in bytes.
fn weight(record: &Record, value_bytes_max: usize) -> usize {
    const FIXED: usize = 64;
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers.iter().map(|header| FIXED + header.key.len() + length(header.value.as_deref()));
    // A header is shown again as a message field.
    FIXED
        + length(record.key.as_deref())
        + length(record.value.as_deref()).min(value_bytes_max)
        + 2 * headers.sum::<usize>()
}
