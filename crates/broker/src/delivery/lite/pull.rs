//! Pulls, committed offsets, resets and listings of light queues, at the leader of their broker group.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use duolog_leader::pop::order_of;
use duolog_node::Backoff;
use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_record::light::LightQueue;
use duolog_resources::Client;
use duolog_state::command::{Command, LightAction, LightChange, PartitionCommand};
use duolog_state::rows::{LightCommit, LightMessageRow, LightQueueRow};
use duolog_state::{Response, StateError, TableReader, reader};
use duolog_types::{BrokerGroupId, FlushPolicy, Offset, Term, TimestampMs, TopicPartition};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::delivery::PopService;
use crate::error::{BrokerError, ItemResult};
use crate::group::resets::{Redirect, RunningConsumers};
use crate::group::{holder_of, holders_of, redirect_of};
use crate::message::filter::{CompiledFilter, Filter};
use crate::monitoring::activity::Volume;
use crate::partition::leader_query::{Leader, LeaderQuery, ask};
use crate::partition::read::memory::ReadMemory;
use crate::partition::read::reader::LongPoll;
use crate::partition::read::records::{self, DECOMPRESSED_BYTES_MAX};
use crate::replica::{PARK_MAX, Replica, disk_read};
use crate::tiering::cache::{LOAD_WAIT, ReadResult, until_loaded};

/// Maximum index rows per read, and maximum deletions per command.
const ROWS_MAX: usize = 1_024;
/// Poll interval behind an open Kafka transaction, whose end wakes no pull.
const UNSTABLE_PAUSE: Duration = Duration::from_millis(20);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(4);
/// An unchanged offset is committed again after this time, so that it does not expire.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3_600);

/// A read of a light queue by a consumer that keeps its own offsets.
#[derive(Debug, Clone)]
pub struct LightPull {
    /// The consumer group.
    pub group: GroupId,
    /// The client id of a classic broadcasting consumer, which has its own resets.
    pub broadcasting_client: Option<String>,
    /// The broker group that holds the queue.
    pub broker_group: BrokerGroupId,
    /// The queue.
    pub queue: LightQueue,
    /// The first offset to read, within the queue.
    pub offset: Offset,
    /// Maximum number of messages.
    pub count_max: u32,
    /// The read ends with the message that reaches this many bytes.
    pub bytes_max: usize,
    /// The consumer's filter.
    pub filter: Filter,
    /// Longest wait for a first message.
    pub wait_max: Duration,
    /// The connection whose share of the memory bounds the response.
    pub client: Client,
}

/// The response to [`LightPull`].
#[derive(Debug, Clone)]
pub struct LightPulled {
    /// The messages, in order.
    pub messages: Vec<LightMessage>,
    /// The offset for the next pull.
    pub next_offset: Offset,
    /// The retained offsets of the queue.
    pub offsets: Range<Offset>,
}

/// A message of a light queue.
#[derive(Debug, Clone)]
pub struct LightMessage {
    /// Its offset within the queue.
    pub queue_offset: Offset,
    /// The partition that stores it.
    pub partition: TopicPartition,
    /// The record, with its offset in that partition.
    pub record: Record,
}

/// A light queue as an operator sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LightQueueView {
    /// Its name.
    pub name: String,
    /// Its retained offsets.
    pub offsets: Range<Offset>,
    /// When its last message was added.
    pub last_arrival: TimestampMs,
    /// The first offset that the requested group has not acknowledged, or the one that it has committed; `None` if it has no position.
    pub consumed: Option<Offset>,
}

impl PopService {
    /// Reads a light queue. Empty on timeout. A queue that does not exist is empty.
    ///
    /// # Errors
    /// `OffsetOutOfRange`, also with the offset of a pending reset as the range; `InvalidRequest` for a filter that cannot be parsed.
    pub async fn pull_light(&self, pull: LightPull) -> ItemResult<LightPulled> {
        let filter = CompiledFilter::new(&pull.filter)?;
        let mut poll = LongPoll::new(pull.wait_max, None);
        let mut offset = pull.offset;
        loop {
            let wakeup = self.lite.wakeup(&pull.queue.name).notified();
            let (replica, term) = led(self, pull.broker_group).await?;
            let Range { start, end } = offsets(&replica, &pull.queue)?;
            match advance_reset(self, &replica, &pull).await? {
                // A broadcasting consumer of Java 4 forgets the offset that an error names.
                Some(Redirect { to, is_first: false }) if pull.broadcasting_client.is_some() => {
                    return Ok(LightPulled { messages: Vec::new(), next_offset: to, offsets: start..end });
                }
                Some(Redirect { to, .. }) => {
                    return Err(BrokerError::OffsetOutOfRange { found: offset.0, start: to.0, end_inclusive: to.0 });
                }
                None => {}
            }
            if !(start..=end).contains(&offset) {
                return Err(BrokerError::OffsetOutOfRange { found: offset.0, start: start.0, end_inclusive: end.0 });
            }
            let mut pulled = LightPulled { messages: Vec::new(), next_offset: offset, offsets: start..end };
            let mut has_miss = false;
            let mut memory = ReadMemory::new(&pull.client);
            if offset < end && memory.wait().await {
                let filled = disk_read::cold(|| fill(self, &replica, term, &pull, &filter, &mut pulled)).await;
                // Return the messages before an unreadable one.
                if pulled.messages.is_empty()
                    && let Err(error) = filled
                {
                    poll.set_error(error)?;
                    has_miss = true;
                }
            }
            if !pulled.messages.is_empty() || poll.has_expired() {
                return Ok(pulled);
            }
            drop(memory);
            let pause_max = match pulled.next_offset {
                _ if has_miss => LOAD_WAIT,
                next if next >= end => pull.wait_max,
                next if next > offset => Duration::ZERO,
                _ => UNSTABLE_PAUSE,
            };
            offset = pulled.next_offset;
            poll.wait_for(wakeup, pause_max).await;
        }
    }

    /// The retained offsets of a light queue.
    ///
    /// # Errors
    /// `NotLeader`.
    pub async fn light_offsets(&self, broker_group: BrokerGroupId, queue: &LightQueue) -> ItemResult<Range<Offset>> {
        offsets(&led(self, broker_group).await?.0, queue)
    }

    /// When the message at an offset of a light queue arrived; `None` if consumers cannot read it.
    ///
    /// # Errors
    /// `NotLeader`.
    pub async fn light_arrival(
        &self,
        broker_group: BrokerGroupId,
        queue: &LightQueue,
        offset: Offset,
    ) -> ItemResult<Option<TimestampMs>> {
        let (replica, term) = led(self, broker_group).await?;
        if !offsets(&replica, queue)?.contains(&offset) {
            return Ok(None);
        }
        let find = || -> ReadResult<Option<TimestampMs>> {
            let tables = replica.tables();
            match reader::light_message(&*tables, queue, offset)? {
                Some(row) if is_readable(&*tables, queue, row)? => {
                    let source = self.partitions.reader_by_id(row.partition)?;
                    let stable_end = source.leader_offsets(term)?.last_stable_offset;
                    let record = if row.offset < stable_end { source.record_at(row.offset, stable_end)? } else { None };
                    Ok(record.map(|record| record.arrival))
                }
                Some(_) | None => Ok(None),
            }
        };
        until_loaded(|| disk_read::cold(find)).await
    }

    /// The offset that a group of pull consumers has committed in a light queue.
    ///
    /// # Errors
    /// `NotLeader`.
    pub async fn light_committed(
        &self,
        broker_group: BrokerGroupId,
        queue: &LightQueue,
        group: &GroupId,
    ) -> ItemResult<Option<Offset>> {
        let (replica, _) = led(self, broker_group).await?;
        let commit = committed(&*replica.tables(), queue, group)?;
        Ok(commit.map(|commit| commit.offset))
    }

    /// Commits the offset of a group of pull consumers. It stores nothing for a queue that does not exist, and ignores an
    /// offset beyond the end, which belongs to an expired queue with this name.
    ///
    /// # Errors
    /// `NotLeader`; `InvalidRequest` if the queue has too many groups.
    pub async fn commit_light(
        &self,
        broker_group: BrokerGroupId,
        queue: &LightQueue,
        group: &GroupId,
        offset: Offset,
    ) -> ItemResult<()> {
        let (replica, _) = led(self, broker_group).await?;
        let row = reader::light_queue(&*replica.tables(), queue)?;
        let Some(seen) = row.filter(|row| (Offset(0)..=row.end).contains(&offset)) else { return Ok(()) };
        let now = replica.clock().now();
        let retention = self.settings.offsets_retention;
        let fresh_from = now - REFRESH_INTERVAL.min(retention / 4);
        let known = committed(&*replica.tables(), queue, group)?;
        if known.is_some_and(|known| known.offset == offset && known.at >= fresh_from) {
            return Ok(());
        }
        let keep_from = self.replicas.expiry_time().map_or(TimestampMs(0), |now| now - retention);
        let action = LightAction::Commit { group: group.clone(), offset, now, keep_from };
        let change = LightChange { queue: queue.clone(), seen, action };
        propose(self, broker_group, vec![change]).await.map(drop)
    }

    /// Resets a group of pull consumers. The reset is pending until they have followed it.
    ///
    /// # Errors
    /// As [`Self::commit_light`].
    pub async fn reset_light(
        &self,
        broker_group: BrokerGroupId,
        queue: &LightQueue,
        group: &GroupId,
        offset: Offset,
        running: &RunningConsumers,
    ) -> ItemResult<()> {
        let (replica, _) = led(self, broker_group).await?;
        let Some(seen) = reader::light_queue(&*replica.tables(), queue)? else { return Ok(()) };
        let (holders, redirects) = holders_of(group, running);
        let new = Some(LightCommit { offset, at: replica.clock().now(), redirects: Some(redirects) });
        let mut changes = Vec::new();
        for group in holders {
            let action = LightAction::Replace { group, expected: None, new };
            changes.push(LightChange { queue: queue.clone(), seen, action });
        }
        propose(self, broker_group, changes).await?;
        self.lite.wakeup(&queue.name).notify_waiters();
        Ok(())
    }

    /// Deletes a group's committed offsets in the light queues of a broker, on any node. Returns whether it had any.
    ///
    /// # Errors
    /// `LeaderNotAvailable`, `RequestTimedOut`.
    pub fn delete_light_commits<'a>(
        &'a self,
        group: &'a GroupId,
        broker: BrokerGroupId,
    ) -> BoxFuture<'a, ItemResult<bool>> {
        Box::pin(async move {
            let mut backoff = Backoff::until(Instant::now() + COMMIT_TIMEOUT);
            let mut had_commits = false;
            loop {
                match delete_commits_once(self, group, broker, &mut had_commits).await {
                    Err(BrokerError::LeaderNotAvailable) if backoff.wait().await => {}
                    result => return result.map(|()| had_commits),
                }
            }
        })
    }

    /// At most `limit` lite topics of a partition, or light message queues, by name and starting at `from`.
    ///
    /// # Errors
    /// `NotLeader`.
    pub fn light_queues<'a>(
        &'a self,
        broker_group: BrokerGroupId,
        parent: Option<TopicPartition>,
        from: &'a str,
        limit: usize,
        group: Option<&'a GroupId>,
    ) -> BoxFuture<'a, ItemResult<Vec<LightQueueView>>> {
        Box::pin(async move {
            let (replica, _) = led(self, broker_group).await?;
            let tables = replica.tables();
            let list = || -> Result<Vec<LightQueueView>, StateError> {
                let queues =
                    reader::sibling_light_queues(&*tables, &LightQueue { parent, name: from.to_owned() }, limit)?;
                let progress = group.map(|group| Progress::read(&*tables, parent, group)).transpose()?;
                queues.into_iter().map(|(queue, row)| view(&*tables, queue, row, progress.as_ref())).collect()
            };
            Ok(disk_read::cold(list).await?)
        })
    }
}

/// Fails with `LeaderNotAvailable` if a split has moved lite topics out of its reach.
async fn delete_commits_once(
    service: &PopService,
    group: &GroupId,
    broker: BrokerGroupId,
    had_commits: &mut bool,
) -> ItemResult<()> {
    let hosts = service.metadata.hosts_of(broker);
    for &host in &hosts {
        let query = FindLightCommits(group.clone());
        let (queues, last_child) = ask(&service.replicas, host, query, Instant::now() + COMMIT_TIMEOUT).await?;
        if last_child > hosts.last().copied() {
            return Err(BrokerError::LeaderNotAvailable);
        }
        *had_commits |= !queues.is_empty();
        let action = LightAction::Replace { group: group.clone(), expected: None, new: None };
        for chunk in queues.chunks(ROWS_MAX) {
            let changes = chunk
                .iter()
                .cloned()
                .map(|(queue, seen)| LightChange { queue, seen, action: action.clone() })
                .collect();
            propose(service, host, changes).await?;
        }
    }
    Ok(())
}

/// Returns the light queues in which a group has committed an offset, and the last child that may have taken others.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FindLightCommits(GroupId);

impl LeaderQuery for FindLightCommits {
    const NAME: &'static str = "pop.find_light_commits";
    type Response = (Vec<(LightQueue, LightQueueRow)>, Option<BrokerGroupId>);

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let tables = leader.replica.tables();
        let queues = disk_read::cold(|| reader::light_queues_of_group(&*tables, &self.0)).await?;
        Ok((queues, reader::last_split(&*tables)?.map(|split| split.intent.child)))
    }
}

/// The replica of a broker group that this node leads under a valid lease, and its term.
async fn led(service: &PopService, broker_group: BrokerGroupId) -> ItemResult<(Arc<Replica>, Term)> {
    let replica = service.replicas.get(broker_group)?;
    let term = replica.leased_term(Instant::now() + PARK_MAX).await?.number;
    Ok((replica, term))
}

async fn propose(service: &PopService, host: BrokerGroupId, changes: Vec<LightChange>) -> ItemResult<Response> {
    let command = Command::Partitions(PartitionCommand::LightQueues(changes));
    match Box::pin(service.replicas.propose(host, &command, FlushPolicy::Now, Instant::now() + COMMIT_TIMEOUT)).await? {
        Response::Invalid(reason) => Err(BrokerError::InvalidRequest(reason)),
        response => Ok(response),
    }
}

/// Counts a redirect of the consumer's pending reset, or ends the reset.
async fn advance_reset(service: &PopService, replica: &Replica, pull: &LightPull) -> ItemResult<Option<Redirect>> {
    let own = pull.broadcasting_client.as_deref().map(|client| holder_of(&pull.group, client));
    let group = own.as_ref().unwrap_or(&pull.group);
    let expected = committed(&*replica.tables(), &pull.queue, group)?;
    let Some(LightCommit { offset, at, redirects: Some(count) }) = expected else { return Ok(None) };
    let Some(seen) = reader::light_queue(&*replica.tables(), &pull.queue)? else { return Ok(None) };
    let redirect = redirect_of(offset, count, pull.offset);
    let redirects = redirect.map(|_| count + 1);
    // A broadcasting consumer never commits, so its offset goes with the reset.
    let new = (redirect.is_some() || own.is_none()).then_some(LightCommit { offset, at, redirects });
    let action = LightAction::Replace { group: group.clone(), expected, new };
    match propose(service, pull.broker_group, vec![LightChange { queue: pull.queue.clone(), seen, action }]).await? {
        // Another request came first. The error is transient, so the pull is repeated.
        Response::Unchanged => Err(BrokerError::LeaderNotAvailable),
        _ => Ok(redirect),
    }
}

fn is_readable(tables: &dyn TableReader, queue: &LightQueue, message: LightMessageRow) -> Result<bool, StateError> {
    match super::retention::is_retained(tables, message) {
        // A light message queue stays in this group, so no retry would get past the message.
        Err(StateError::Moved(_)) if queue.parent.is_none() => Ok(false),
        result => result,
    }
}

fn offsets(replica: &Replica, queue: &LightQueue) -> ItemResult<Range<Offset>> {
    let row = reader::light_queue(&*replica.tables(), queue)?.unwrap_or_default();
    Ok(row.start..row.end)
}

fn committed(tables: &dyn TableReader, queue: &LightQueue, group: &GroupId) -> Result<Option<LightCommit>, StateError> {
    Ok(reader::light_commits(tables, queue)?.0.remove(group))
}

/// A group's stored pop state in a partition, with the partition's offsets.
struct Progress<'a> {
    group: &'a GroupId,
    /// It applies to the lite topics without their own cursor.
    cursor: Option<Offset>,
    /// The first unacknowledged delivery of each lite topic, by the hash of its name.
    first_pending: BTreeMap<u64, Offset>,
}

impl<'a> Progress<'a> {
    fn read(tables: &dyn TableReader, parent: Option<TopicPartition>, group: &'a GroupId) -> Result<Self, StateError> {
        let state = parent.map(|parent| reader::pop_state(tables, parent, group)).transpose()?.unwrap_or_default();
        let mut first_pending: BTreeMap<u64, Offset> = BTreeMap::new();
        for message in state.deliveries.iter().flat_map(|(_, row)| &row.messages) {
            if let Some(order) = message.order {
                let first = first_pending.entry(order).or_insert(message.offset);
                *first = message.offset.min(*first);
            }
        }
        Ok(Self { group, cursor: state.cursor.map(|row| row.offset), first_pending })
    }

    fn consumed(
        &self,
        tables: &dyn TableReader,
        queue: &LightQueue,
        row: LightQueueRow,
    ) -> Result<Option<Offset>, StateError> {
        let own =
            queue.parent.map_or(Ok(None), |parent| reader::lite_cursor(tables, parent, self.group, &queue.name))?;
        match self.first_pending.get(&order_of(queue.name.as_bytes())).copied().or(own).or(self.cursor) {
            Some(position) => reader::lite_offset(tables, queue, row, position).map(Some),
            None => Ok(committed(tables, queue, self.group)?.map(|commit| commit.offset)),
        }
    }
}

fn view(
    tables: &dyn TableReader,
    queue: LightQueue,
    row: LightQueueRow,
    progress: Option<&Progress<'_>>,
) -> Result<LightQueueView, StateError> {
    let consumed = progress.map_or(Ok(None), |progress| progress.consumed(tables, &queue, row))?;
    Ok(LightQueueView { name: queue.name, offsets: row.start..row.end, last_arrival: row.appended, consumed })
}

/// Adds the matching messages of one page of the index.
fn fill(
    service: &PopService,
    replica: &Replica,
    term: Term,
    pull: &LightPull,
    filter: &CompiledFilter,
    pulled: &mut LightPulled,
) -> ReadResult<()> {
    if pull.queue.parent.is_none() {
        // The read may have waited. Meanwhile, compaction may have removed messages that only later offsets replace.
        // The parent of a lite topic is never compacted.
        pulled.offsets.end = pulled.offsets.end.max(offsets(replica, &pull.queue)?.end);
    }
    let tables = replica.tables();
    let limit = (pull.count_max as usize).clamp(1, ROWS_MAX);
    let mut pulled_bytes = 0;
    for (queue_offset, row) in reader::light_messages(&*tables, &pull.queue, pulled.next_offset, limit)? {
        // The index outlives deleted records until the next retention check.
        if is_readable(&*tables, &pull.queue, row)? {
            let source = service.partitions.reader_by_id(row.partition)?;
            source.topic.check_readable(row.partition.partition)?;
            let stable_end = source.leader_offsets(term)?.last_stable_offset;
            if row.offset >= stable_end || queue_offset >= pulled.offsets.end {
                break;
            }
            let record = source.record_at(row.offset, stable_end)?;
            if let Some(record) = record.filter(|record| filter.matches(&source.topic.row.config, record)) {
                pulled_bytes += records::size_bytes(&record);
                service.partitions.count_consumed(
                    &source,
                    Some(&pull.group),
                    std::iter::once(Volume::of_record(&record)),
                );
                pulled.messages.push(LightMessage { queue_offset, partition: row.partition, record });
            }
        }
        pulled.next_offset = queue_offset.plus(1);
        if pulled_bytes >= pull.bytes_max.min(DECOMPRESSED_BYTES_MAX) {
            break;
        }
    }
    Ok(())
}
