//! The start position of a group in a partition when its queue is loaded.
//!
//! `consumption.start` applies once per group and topic. The first node to get a request commits start offsets for all
//! partitions in one command, including those with other leaders. A partition without an offset was therefore added
//! later and is read from its first offset.

use std::collections::BTreeSet;
use std::sync::Arc;

use duolog_coordinator::pop::{PopQueue, PopUpdate};
use duolog_record::group::GroupId;
use duolog_state::command::{Command, GroupCommand, Progress};
use duolog_state::reader;
use duolog_types::{BrokerGroupId, ConsumptionStart, FlushPolicy, Offset, Term, TopicId, TopicPartition};
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::committed::{PublishedOffset, committed, has_members, is_foreign, own_commit};
use super::queues::QueueHandle;
use crate::api::ItemResult;
use crate::error::BrokerError;
use crate::group::resume_offset;
use crate::metadata::consumers;
use crate::metadata::image::Topic;
use crate::partition::reader::PartitionReader;
use crate::pop::PopService;
use crate::replica::{PARK_MAX, disk_read, storage};

/// The queue of a group in a partition that this node serves.
pub(super) async fn queue(
    service: &PopService,
    reader: &PartitionReader,
    term: Term,
    group: &GroupId,
    deadline: Instant,
) -> ItemResult<QueueHandle> {
    if let Some(queue) = service.queues(&reader.replica).find(term, group, reader.partition) {
        return Ok(queue);
    }
    // Boxed, because this large future would otherwise be part of every request.
    Box::pin(open(service, reader, term, group, deadline)).await
}

/// Decides the start position if the group has none, and loads the queue.
async fn open(
    service: &PopService,
    reader: &PartitionReader,
    term: Term,
    group: &GroupId,
    deadline: Instant,
) -> ItemResult<QueueHandle> {
    let (replica, partition) = (&reader.replica, reader.partition);
    if reader::pop_cursor(&*replica.tables(), partition, group).map_err(storage)?.is_none() {
        // The group starts at its committed offset. A lagging replica would pick another offset and publish it.
        let coordinator = service.metadata.coordinating_group(&group.0)?;
        catch_up(service, coordinator, deadline).await?;
        let (_, config) = consumers::configured(&service.metadata.catalog(), group);
        if config.start() != ConsumptionStart::First
            && committed(service, group, partition)?.is_none()
            && !has_offsets(service, group, partition.topic)?
        {
            begin_topic(service, group, &reader.topic, config.start(), deadline).await?;
            // Any node may have committed the start offsets; read them from the local replica.
            catch_up(service, coordinator, deadline).await?;
        }
    }
    let load = || load(service, reader, group);
    disk_read::cold(|| service.queues(replica).queue(replica, term, group, partition, load)).await
}

impl PopService {
    /// The start offset for a group without a committed offset in this partition. Returns the first offset if the group
    /// has committed in another partition of the topic, else `None`. Works on any node.
    ///
    /// # Errors
    /// `LeaderNotAvailable` when this node's replica of the partition does not catch up in time.
    pub async fn missed_from(&self, group: &GroupId, partition: TopicPartition) -> ItemResult<Option<Offset>> {
        if !has_offsets(self, group, partition.topic)? {
            return Ok(None);
        }
        let reader = self.partitions.reader_by_id(partition)?;
        catch_up(self, reader.replica.id(), Instant::now() + PARK_MAX).await?;
        reader.log_start().map(Some)
    }
}

async fn catch_up(service: &PopService, group: BrokerGroupId, deadline: Instant) -> ItemResult<()> {
    let replica = service.replicas.get(group)?;
    service.replicas.catch_up(&replica, deadline).await.map(drop).ok_or(BrokerError::LeaderNotAvailable)
}

/// Whether a group has committed an offset in any partition of a topic.
fn has_offsets(service: &PopService, group: &GroupId, topic: TopicId) -> ItemResult<bool> {
    let coordinator = service.replicas.get(service.metadata.coordinating_group(&group.0)?)?;
    let offsets = reader::committed_offsets(&*coordinator.tables(), group).map_err(storage)?;
    Ok(offsets.keys().any(|partition| partition.topic == topic))
}

/// Commits a group's start offset in each partition of a topic, unless it has consumed the topic before.
async fn begin_topic(
    service: &PopService,
    group: &GroupId,
    topic: &Arc<Topic>,
    start: ConsumptionStart,
    deadline: Instant,
) -> ItemResult<()> {
    // While Kafka consumers are members, the committed offsets are theirs.
    if has_members(service, group)? {
        return Ok(());
    }
    let hosts: BTreeSet<BrokerGroupId> = topic.row.partitions.iter().copied().collect();
    try_join_all(hosts.into_iter().map(|host| catch_up(service, host, deadline))).await?;
    let mut progress = Vec::new();
    for (host, partition) in topic.row.partitions.iter().zip(0..) {
        let (replica, partition) = (service.replicas.get(*host)?, TopicPartition { topic: topic.id, partition });
        // The committed offsets of an idle group expire. Its cursors do not.
        if reader::pop_cursor(&*replica.tables(), partition, group).map_err(storage)?.is_some() {
            return Ok(());
        }
        let reader = PartitionReader { topic: topic.clone(), partition, replica };
        let offset = disk_read::cold(|| start_offset(&reader, start)).await?;
        progress.push(Progress { partition, seen: None, now: own_commit(offset, service.replicas.clock().now()) });
    }
    // A no-op if another node was faster.
    let command = Command::Groups(GroupCommand::PublishProgress { group: group.clone(), progress });
    let committed = service
        .replicas
        .propose(service.metadata.coordinating_group(&group.0)?, &command, FlushPolicy::Now, deadline)
        .await;
    committed.map(drop).map_err(|_| BrokerError::LeaderNotAvailable)
}

/// Uses the applied state of the local replica, which need not be the leader. A start at the end precedes open Kafka
/// transactions, so that the group gets all their records.
fn start_offset(reader: &PartitionReader, start: ConsumptionStart) -> ItemResult<Offset> {
    let (replica, partition, log_start) = (&reader.replica, reader.partition, reader.log_start()?);
    let end = reader::log_end(&*replica.tables(), partition).map_err(storage)?.unwrap_or_default();
    let open = reader::open_transactions(&*replica.tables(), partition).map_err(storage)?;
    let stable_end = open.first().map_or(end, |transaction| transaction.first_offset.clamp(log_start.min(end), end));
    match start {
        ConsumptionStart::First => Ok(log_start),
        ConsumptionStart::Last => Ok(stable_end),
        ConsumptionStart::At(time) => Ok(reader.applied_since(time, end)?.unwrap_or(stable_end)),
    }
}

/// Loads a queue and its offset sync state. Also returns the update to replicate first: the group's start, or a seek to
/// an external commit.
fn load(
    service: &PopService,
    reader: &PartitionReader,
    group: &GroupId,
) -> ItemResult<(PopQueue, PublishedOffset, Option<PopUpdate>)> {
    let (replica, partition) = (&reader.replica, reader.partition);
    let state = reader::pop_state(&*replica.tables(), partition, group).map_err(storage)?;
    let committed = committed(service, group, partition)?;
    let now = replica.clock().now();
    let queue = |start, state| PopQueue::load(group.clone(), partition, start, state);
    let Some(cursor) = state.cursor else {
        let start = match &committed {
            Some(committed) => resume_offset(replica, partition, committed)?,
            None => reader.log_start()?,
        };
        let mut queue = queue(start, state);
        let begin = queue.touch(now);
        return Ok((queue, PublishedOffset::nothing(now, committed.as_ref(), now), Some(begin)));
    };
    let mut queue = queue(cursor.offset, state);
    let seen = cursor.at.min(now);
    let foreign = committed.filter(|committed| is_foreign(committed, seen));
    let sought = match foreign {
        Some(foreign) if !has_members(service, group)? => Some(foreign),
        Some(_) | None => None,
    };
    let to = sought.as_ref().map(|sought| resume_offset(replica, partition, sought)).transpose()?;
    let update = to.map(|to| queue.seek(to, now));
    Ok((queue, PublishedOffset::nothing(seen, sought.as_ref(), now), update))
}
