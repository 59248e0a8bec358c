//! A request of a share session: acknowledgements, and a long poll for records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use duolog_leader::pop::AcquireMode;
use duolog_types::{Offset, ShareConfig, TimestampMs, TopicId};
use futures_util::future::{BoxFuture, FutureExt};
use tokio::time::Instant;

use super::acknowledgements::{ranges, rejection};
use super::connection::{ShareConnection, Unsent, release};
use super::queue::{ShareQueue, barrier, publish};
use super::sessions::SessionRef;
use crate::delivery::PopService;
use crate::delivery::queue::lost_start::latest_start;
use crate::delivery::share::acknowledgements::AcknowledgementBatch;
use crate::delivery::share::progress::poll_name;
use crate::delivery::share::read::ShareRead;
use crate::delivery::share::sessions::{CLOSE_SESSION_EPOCH, ShareCounts};
use crate::delivery::share::{
    ShareError, SharePartition, SharePartitionResponse, ShareRecords, ShareRequest, ShareResponse,
};
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::TopicRef;
use crate::monitoring::activity::Volume;
use crate::partition::read::memory::ReadMemory;
use crate::partition::read::reader::{LongPoll, MISS_WAIT, PartitionReader};
use crate::replica::PARK_MAX;
use crate::replica::term::queues::{Commit, Queue};
use crate::tiering::cache::{Miss, ReadError};

/// Poll interval after an error. No event signals a regained quorum or a repaired batch.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A session has one request at a time, so a member that prefetches cannot acknowledge during its long poll. If its locks fill
/// the window of a partition, the poll lasts their age divided by this. A slow member therefore polls ever more rarely.
const LOCK_AGE_PER_WAIT: u32 = 4;

impl PopService {
    /// Serves ShareFetch and ShareAcknowledge (KIP-932). It responds once the acknowledgements and the deliveries are committed.
    /// `authorize` is asked before each use of a partition, because the request does not name all of its session.
    ///
    /// # Errors
    /// The errors of a session; `InvalidRequest` for acknowledgements that open one.
    ///
    /// # Cancel safety
    /// The acknowledgements may take effect. Acquired records become available, and their delivery does not count.
    pub fn share<'a>(
        &'a self,
        connection: &'a ShareConnection,
        request: ShareRequest,
        authorize: &'a (dyn Fn(TopicId) -> ItemResult<()> + Sync),
    ) -> BoxFuture<'a, Result<ShareResponse, ShareError>> {
        Box::pin(async move {
            let (session, fetched) = self.share_sessions.enter(connection.id(self), &request)?;
            let fetch = request.fetch.as_ref().filter(|_| !fetched.is_empty());
            let mut items = items(request.partitions, fetched);
            let mut call = Call {
                service: self,
                authorize,
                session,
                config: self.metadata.share_config(&request.group),
                is_renewal: request.is_renewal,
                mode: fetch.map_or(AcquireMode::RecordLimit, |fetch| fetch.mode),
                records_left: fetch.map_or(0, |fetch| fetch.records_max),
                bytes_min: fetch.map(|fetch| fetch.bytes_min.min(fetch.bytes_max)).filter(|bytes| *bytes > 1),
                missing_bytes: None,
                bytes_left: fetch.map_or(0, |fetch| fetch.bytes_max),
                memory: fetch.filter(|fetch| fetch.records_max > 0).map(|fetch| ReadMemory::new(&fetch.client)),
                has_memory: false,
                has_newest_config: false,
                has_skipped: false,
                blocking_for: None,
                misses: Vec::new(),
                unsent: Unsent { service: self, deliveries: Vec::new() },
            };
            call.poll(&mut items, fetch.map_or(Duration::ZERO, |fetch| fetch.wait_max)).await;
            if request.session_epoch == CLOSE_SESSION_EPOCH {
                release(self, &call.session.key, self.share_sessions.close(&call.session)).await;
            }
            let mut partitions = Vec::new();
            for item in items {
                partitions.extend(item.finish().await);
            }
            partitions.sort_unstable_by_key(|response| response.partition);
            call.unsent.deliveries.clear();
            Ok(ShareResponse { lock_duration: Duration::from_millis(call.config.lock_ms.into()), partitions })
        })
    }

    /// The share sessions and the counters of this node.
    #[must_use]
    pub fn share_counts(&self) -> ShareCounts {
        self.share_sessions.counts()
    }
}

/// A partition of a request.
struct Item {
    response: SharePartitionResponse,
    /// Whether the request names it.
    is_named: bool,
    is_fetched: bool,
    /// Whether the request has seen a start offset. A long poll must not recreate the state of a group that was deleted meanwhile.
    had_start: bool,
    /// The offsets that were last counted for `bytes_min`, and their bytes.
    counted: Option<(Range<Offset>, usize)>,
    /// Empty once they have a result.
    acknowledgements: Vec<AcknowledgementBatch>,
    /// The update with the acknowledgements.
    acknowledged: Option<Commit>,
    /// The latest update, if that is another one.
    latest: Option<Commit>,
}

/// The partitions that are only acknowledged come first, so that no read delays them.
fn items(named: Vec<(SharePartition, Vec<AcknowledgementBatch>)>, fetched: Vec<SharePartition>) -> Vec<Item> {
    let mut by_partition = BTreeMap::<_, Vec<_>>::new();
    for (partition, batches) in named {
        by_partition.entry(partition).or_default().extend(batches);
    }
    let item = |partition, is_fetched, batches: Option<Vec<_>>| Item {
        response: SharePartitionResponse { partition, acknowledged: Ok(()), fetched: Ok(ShareRecords::default()) },
        is_named: batches.is_some(),
        is_fetched,
        had_start: false,
        counted: None,
        acknowledgements: batches.unwrap_or_default(),
        acknowledged: None,
        latest: None,
    };
    let fetched: Vec<_> =
        fetched.into_iter().map(|partition| item(partition, true, by_partition.remove(&partition))).collect();
    by_partition.into_iter().map(|(partition, batches)| item(partition, false, Some(batches))).chain(fetched).collect()
}

impl Item {
    fn fail(&mut self, error: BrokerError) {
        if !std::mem::take(&mut self.acknowledgements).is_empty() {
            self.response.acknowledged = Err(error.clone().into());
        }
        if self.is_fetched {
            self.response.fetched = Err(error);
        }
    }

    /// Waits for the updates. Returns `None` if the response leaves the partition out.
    async fn finish(mut self) -> Option<SharePartitionResponse> {
        let mut committed = Ok(());
        if let Some(commit) = self.acknowledged.take() {
            committed = commit.wait().await;
            self.response.acknowledged = committed.clone().map_err(ShareError::from);
        }
        if let Some(commit) = self.latest.take() {
            committed = commit.wait().await;
        }
        if let Err(error) = committed {
            self.fail(error);
        }
        let is_empty = self.response.fetched.as_ref().is_ok_and(|records| records.acquired.is_empty());
        (self.is_named || !is_empty).then_some(self.response)
    }
}

/// What the partitions of a request share.
struct Call<'a> {
    service: &'a PopService,
    authorize: &'a (dyn Fn(TopicId) -> ItemResult<()> + Sync),
    session: SessionRef,
    config: ShareConfig,
    has_newest_config: bool,
    is_renewal: bool,
    mode: AcquireMode,
    records_left: usize,
    /// `None` if any record is enough.
    bytes_min: Option<usize>,
    /// What the visited partitions lack of `bytes_min`. While it is set, a visit counts instead of acquiring, so no lock runs
    /// during the wait.
    missing_bytes: Option<usize>,
    bytes_left: usize,
    /// `None` if the request acquires nothing.
    memory: Option<ReadMemory>,
    /// Without it, a visit only acknowledges.
    has_memory: bool,
    /// Whether a read lacked memory, or found only offsets to skip. Records may follow.
    has_skipped: bool,
    /// For how long the member has held locks in a partition whose window is full.
    blocking_for: Option<Duration>,
    /// The runs that partitions wait for.
    misses: Vec<Miss>,
    unsent: Unsent<'a>,
}

impl Call<'_> {
    /// Visits the partitions until one has records. It waits for no commit, so the commits of all partitions overlap.
    async fn poll(&mut self, items: &mut [Item], wait_max: Duration) {
        let name = poll_name(&self.session.key.0);
        let started_at = Instant::now();
        let mut poll = LongPoll::new(wait_max, Some(&name));
        poll.may_decline = self.bytes_min.is_some();
        self.missing_bytes = self.bytes_min;
        loop {
            if let Some(memory) = &mut self.memory {
                // Acknowledgements never wait, because their locks could expire.
                self.has_memory = match items.iter().all(|item| item.acknowledgements.is_empty()) {
                    true => memory.wait().await,
                    false => memory.wait().now_or_never() == Some(true),
                };
                self.has_skipped |= !self.has_memory;
            }
            let mut readers = Vec::new();
            for item in items.iter_mut() {
                if (item.is_fetched || !item.acknowledgements.is_empty())
                    && let Err(error) = self.locate_and_visit(item, &mut readers).await
                {
                    item.fail(error);
                }
            }
            self.memory.iter_mut().for_each(|memory| memory.hold(memory.held_bytes()));
            poll.set_misses(std::mem::take(&mut self.misses), MISS_WAIT);
            if let Some(age) = self.blocking_for.take() {
                poll.shorten(age / LOCK_AGE_PER_WAIT);
            }
            // Other errors wait like an empty partition, because the Java consumer retries without backoff.
            let has_error = items.iter().any(|item| item.response.fetched.is_err());
            let has_moved = items
                .iter()
                .any(|item| matches!(item.response.fetched, Err(BrokerError::NotLeader { leader: Some(_), .. })));
            let ends = !self.unsent.deliveries.is_empty()
                || poll.has_expired()
                || has_moved
                || readers.is_empty()
                || (has_error && started_at.elapsed() >= PARK_MAX);
            if self.missing_bytes.take().is_some_and(|bytes| bytes == 0 || ends) {
                continue;
            }
            if ends {
                return;
            }
            let pause_max = if std::mem::take(&mut self.has_skipped) {
                Some(Duration::ZERO)
            } else {
                has_error.then_some(POLL_INTERVAL)
            };
            poll.wait(&readers, pause_max).await;
            self.missing_bytes = self.bytes_min;
            if !self.service.share_sessions.is_open(&self.session) {
                return;
            }
            self.config = self.service.metadata.share_config(&self.session.key.0);
        }
    }

    async fn locate_and_visit(&mut self, item: &mut Item, readers: &mut Vec<PartitionReader>) -> ItemResult<()> {
        let SharePartition { topic, partition } = item.response.partition;
        (self.authorize)(topic)?;
        let reader = self.service.partitions.reader(&TopicRef::Id(topic), partition)?;
        let result = self.visit(item, &reader).await;
        let result = result.map_err(|error| self.service.replicas.with_leader(reader.replica.id(), error));
        readers.extend(item.is_fetched.then_some(reader));
        result
    }

    /// Acknowledges and acquires in one partition, with one update.
    async fn visit(&mut self, item: &mut Item, reader: &PartitionReader) -> ItemResult<()> {
        let replica = &reader.replica;
        let led = ShareQueue::of(self.service, reader, &self.session.key.0).await?;
        let mut queue = led.handle.lock().await;
        if item.is_fetched && !item.had_start && !queue.pop.has_start() {
            let state_epoch = queue.pop.state_epoch();
            // The lookup of a time may wait for the bucket.
            drop(queue);
            let start = Box::pin(self.start_offset(reader)).await?;
            queue = led.handle.lock().await;
            if queue.pop.state_epoch() == state_epoch {
                queue.pop.start_at(start);
            }
        }
        item.had_start = true;
        let end = reader.leader_offsets(led.term.number)?.readable_end(self.config.isolation);
        let may_acquire = item.is_fetched
            && self.has_memory
            && self.records_left > 0
            && reader.topic.access(reader.partition.partition).kafka.may_read;
        let first = match (may_acquire, item.acknowledgements.is_empty()) {
            (false, _) => None,
            (true, true) => queue.pop.first_available(end, &self.config, replica.clock().now()),
            (true, false) => Some(queue.pop.progress()),
        };
        // Nothing awaits between a change and its update, so a dropped request leaves no change behind.
        let mut change = || {
            let now = replica.clock().now();
            let early_ms = if replica.group().injected_bugs().share_locks() { self.config.lock_ms / 4 * 3 } else { 0 };
            queue.pop.expire_locks(&self.config, TimestampMs(now.0 + i64::from(early_ms)));
            let has_acknowledged = self.acknowledge(item, &mut queue, now);
            let acquired = if may_acquire && self.missing_bytes.is_none() {
                self.acquire(reader, &mut queue, end, now)
            } else {
                Ok(ShareRecords::default())
            };
            if may_acquire
                && let Some(missing @ 1..) = self.missing_bytes
                && let Some(first) = queue.pop.first_available(end, &self.config, now)
            {
                let bytes = self.available_bytes(item, reader, first..end);
                self.missing_bytes = Some(bytes.map_or(0, |bytes| missing.saturating_sub(bytes)));
            }
            let has_records = acquired.as_ref().is_ok_and(|records| !records.acquired.is_empty());
            item.response.fetched = acquired;
            let commit = publish(self.service, &led.term, &mut queue, now);
            if commit.is_some() {
                led.wake_member(reader, &queue, &self.config, now);
            }
            if has_acknowledged {
                // A repeated acknowledgement changes nothing, and waits for the first one.
                item.acknowledged = Some(commit.unwrap_or_else(|| barrier(&led.term, &mut queue, now)));
            } else if commit.is_some() {
                item.latest = commit;
            }
            has_records.then_some(queue.pop.last_delivery())
        };
        let delivery = match first {
            Some(first) => reader.run(first, change).await,
            None => change(),
        };
        if delivery.is_none()
            && let Some(due) = queue.pop.blocking_lock(&self.session.key.1.0, end, &self.config)
        {
            let age_ms = i64::from(self.config.lock_ms) - (due.0 - replica.clock().now().0);
            self.blocking_for = Some(Duration::from_millis(age_ms.max(1).cast_unsigned()));
        }
        drop(queue);
        self.unsent.deliveries.extend(delivery.map(|id| (reader.partition, led, id)));
        Ok(())
    }

    /// Counts the bytes from the first available record on, including those of acquired records, as Kafka does. `None` if
    /// the request should not wait: the records fill the response, or their size is unknown.
    fn available_bytes(&self, item: &mut Item, reader: &PartitionReader, offsets: Range<Offset>) -> Option<usize> {
        if offsets.end.0.abs_diff(offsets.start.0)
            >= (self.records_left as u64).min(self.config.record_locks_max.into())
        {
            return None;
        }
        let bytes = match item.counted.take().filter(|(counted, _)| counted.start == offsets.start) {
            Some((counted, bytes)) => bytes + reader.size_bytes(counted.end..offsets.end)?,
            None => reader.size_bytes(offsets.clone())?,
        };
        item.counted = Some((offsets, bytes));
        Some(bytes)
    }

    /// A start offset is final, so it follows a config that was just set through another node.
    async fn start_offset(&mut self, reader: &PartitionReader) -> ItemResult<Offset> {
        if !std::mem::replace(&mut self.has_newest_config, true) {
            // While the catalog has no leader, the local one decides.
            let _ = self.service.metadata.catch_up_catalog(Instant::now() + PARK_MAX).await;
            self.config = self.service.metadata.share_config(&self.session.key.0);
        }
        let start = reader.share_start(self.config.start).await?;
        let latest = latest_start(&self.service.replicas, &reader.replica, reader.partition)?;
        Ok(latest.map_or(start, |latest| latest.min(start)))
    }

    /// Returns whether the item had valid acknowledgements.
    fn acknowledge(&self, item: &mut Item, queue: &mut Queue, now: TimestampMs) -> bool {
        let batches = std::mem::take(&mut item.acknowledgements);
        let (_, member) = &self.session.key;
        if batches.is_empty() {
            return false;
        }
        item.response.acknowledged = ranges(&batches, self.is_renewal, &self.config)
            .and_then(|ranges| queue.pop.acknowledge_ranges(&member.0, &ranges, &self.config, now).map_err(rejection));
        if self.is_renewal {
            self.service.share_sessions.hold(&self.session, queue.pop.partition(), queue.pop.last_delivery());
        }
        item.response.acknowledged.is_ok()
    }

    /// Acquires the readable records below `end`. It reports an error only if there are none.
    fn acquire(
        &mut self,
        reader: &PartitionReader,
        queue: &mut Queue,
        end: Offset,
        now: TimestampMs,
    ) -> ItemResult<ShareRecords> {
        let mut acquisition = queue.pop.plan_acquisition(end, (self.records_left, self.mode), &self.config, now);
        let memory = self.memory.as_mut().expect("a request that acquires has memory");
        let allowed_bytes = if acquisition.wanted().is_some() { memory.allow(self.bytes_left) } else { 0 };
        let mut read = ShareRead {
            cursor: queue.pop.cursor(),
            end,
            isolation: self.config.isolation,
            bytes_left: allowed_bytes,
            at_least_one: self.unsent.deliveries.is_empty(),
            batches: Vec::new(),
        };
        let result = reader.read_share(&mut acquisition, &mut read);
        let bytes = read.batches.iter().map(Bytes::len).sum::<usize>();
        if allowed_bytes + bytes > 0 {
            memory.hold(memory.held_bytes() + bytes);
        }
        self.has_skipped |= acquisition.has_advanced() && read.batches.is_empty();
        let acquired = queue.pop.acquire(acquisition, &self.session.key.1.0, &self.config, now);
        if acquired.is_empty() {
            let error = result.err().and_then(|error| match error {
                ReadError::Failed(error) => Some(error),
                ReadError::Miss(miss) => {
                    self.misses.push(miss.clone());
                    miss.failure()
                }
            });
            return error.map_or(Ok(ShareRecords::default()), Err);
        }
        let delivery = queue.pop.last_delivery();
        if !self.service.share_sessions.hold(&self.session, reader.partition, delivery) {
            queue.pop.undo_delivery(delivery);
            return Ok(ShareRecords::default());
        }
        let records: u64 = acquired.iter().map(|range| range.offsets.end.0.abs_diff(range.offsets.start.0)).sum();
        self.service.partitions.count_consumed(reader, None, [Volume { records, bytes: bytes as u64 }]);
        self.records_left = self.records_left.saturating_sub(records as usize);
        self.bytes_left = self.bytes_left.saturating_sub(bytes.max(allowed_bytes - read.bytes_left));
        Ok(ShareRecords { batches: read.batches, acquired })
    }
}
