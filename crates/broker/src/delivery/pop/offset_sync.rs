//! Sync of pop progress with committed offsets. Kafka's group tools can thus show the lag of RocketMQ groups and reset
//! their offsets.
//!
//! ```text
//!              every few seconds
//! queue ── first message that is not settled ──▶ coordinator: committed offset, marked as ours
//!   ▲                                                 │
//!   └──────── seek ◀── committed externally ◀─────────┘
//! ```
//!
//! While a group has Kafka members in a topic, they own its committed offsets there, and the sync is off in both directions.
//!
//! An idle queue is unloaded once it is in sync, so abandoned groups cost no work. Its next load follows an external commit.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use duolog_record::group::{CommittedOffset, GroupId};
use duolog_state::command::{Command, GroupCommand, PopUpdate, Progress};
use duolog_state::{Response, reader};
use duolog_types::{BrokerGroupId, ConsumptionMode, FlushPolicy, Offset, TimestampMs, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::delivery::{PopService, lite};
use crate::error::{BrokerError, ItemResult};
use crate::group::resume_offset;
use crate::group::stored_offsets::{ReadOffsets, StoredOffset};
use crate::group::stored_progress::CommitSource;
use crate::metadata::consumers;
use crate::partition::leader_query::ask;
use crate::replica::term::LeaderTerm;
use crate::replica::term::published::{PublishedOffset, own_commit};
use crate::replica::term::queues::{Queue, QueueHandle};
use crate::replica::{PARK_MAX, Replica, disk_read};

const TIMEOUT: Duration = Duration::from_secs(4);
/// The most queues in one query of a coordinator.
const QUERY_QUEUES_MAX: usize = 1_024;
/// Poll interval during a seek. Until the seek is published, a new leader would repeat it.
const SEEK_INTERVAL: Duration = Duration::from_millis(200);
/// An active group refreshes its offsets at least this often, and at least four times per retention period.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3_600);
/// Interval of the scan for expired consumers of broadcasting groups.
pub(crate) const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// Runs until the term ends.
pub(crate) async fn publish(service: PopService, term: Arc<LeaderTerm>, reset_applied: Arc<Notify>) {
    let mut tick = term.ticks(service.settings.consumer_offset_interval);
    let mut reset = pin!(reset_applied.notified());
    loop {
        tokio::select! {
            biased;
            () = &mut reset => reset.set(reset_applied.notified()),
            _ = tick.tick() => {}
        }
        let mut commits: BTreeMap<GroupId, Vec<Published>> = BTreeMap::new();
        let mut is_seeking = false;
        for (handle, stored) in with_stored_offsets(&service, term.queues.all()).await {
            let mut queue = handle.lock().await;
            let group = queue.pop.group().clone();
            let partition = queue.pop.partition();
            let has_members = stored.has_members;
            match sync_queue(&service, &term, &mut queue, stored) {
                Ok(Some((seen, offset))) => {
                    drop(queue);
                    commits.entry(group).or_default().push(Published { partition, seen, offset, handle });
                }
                Ok(None) if !has_members && is_idle(&service, &queue) => term.queues.unload(&handle, &queue),
                Ok(None) => is_seeking |= queue.seeking.is_some(),
                Err(error) => {
                    tracing::debug!(consumer_group = %group, %partition, %error, "failed to sync consumer group progress");
                }
            }
        }
        for (group, published) in commits {
            commit(&service, group, published).await;
        }
        if is_seeking {
            tick.reset_after(SEEK_INTERVAL.min(tick.period()));
        }
    }
}

fn refresh_interval(service: &PopService) -> Duration {
    REFRESH_INTERVAL.min(service.settings.offsets_retention / 4)
}

/// Whether no consumer has polled for a whole refresh interval, and no message is invisible. Heartbeats renew only the
/// deliveries of loaded queues.
fn is_idle(service: &PopService, queue: &Queue) -> bool {
    let now = service.replicas.clock().now();
    !queue.is_used
        && queue.seeking.is_none()
        && now >= queue.published.alive + refresh_interval(service)
        && queue.pop.next_due(now).is_none()
}

/// Adds the committed offset to each queue. It leaves out the queues whose coordinator does not respond.
///
/// A local replica would not do: it may still have a commit that is older than the one at which a queue was loaded.
async fn with_stored_offsets(service: &PopService, queues: Vec<QueueHandle>) -> Vec<(QueueHandle, StoredOffset)> {
    let mut by_coordinator: BTreeMap<BrokerGroupId, BTreeMap<_, QueueHandle>> = BTreeMap::new();
    for handle in queues {
        let queue = handle.lock().await;
        if let Ok(coordinator) = service.metadata.coordinating_group(&queue.pop.group().0) {
            let key = (queue.pop.group().clone(), queue.pop.partition());
            by_coordinator.entry(coordinator).or_default().insert(key, handle.clone());
        }
    }
    let deadline = Instant::now() + PARK_MAX;
    let mut handles = Vec::new();
    let mut queries = Vec::new();
    for (coordinator, queues) in by_coordinator {
        for chunk in Vec::from_iter(queues).chunks(QUERY_QUEUES_MAX) {
            let (keys, asked): (Vec<_>, Vec<_>) = chunk.iter().cloned().unzip();
            handles.push(asked);
            queries.push(ask(&service.replicas, coordinator, ReadOffsets(keys), deadline));
        }
    }
    let responses = join_all(queries).await;
    handles
        .into_iter()
        .zip(responses)
        .flat_map(|(asked, stored)| asked.into_iter().zip(stored.unwrap_or_default()))
        .collect()
}

struct Published {
    partition: TopicPartition,
    /// The committed offset at the time of the scan.
    seen: Option<CommittedOffset>,
    offset: Offset,
    handle: QueueHandle,
}

/// Seeks to an external commit. Returns the committed offset and the progress if there is progress to publish.
fn sync_queue(
    service: &PopService,
    term: &LeaderTerm,
    queue: &mut Queue,
    StoredOffset { committed: seen, has_members }: StoredOffset,
) -> ItemResult<Option<(Option<CommittedOffset>, Offset)>> {
    // Keep an external commit until the seek completes. If the seek fails, the reloaded queue follows the commit again.
    if let Some(response) = &mut queue.seeking {
        if response.try_recv().is_err() {
            return Ok(None);
        }
        queue.seeking = None;
    }
    let group = queue.pop.group().clone();
    let partition = queue.pop.partition();
    if has_members {
        return Ok(None);
    }
    let now = term.replica.clock().now();
    // A fast clock may have been corrected.
    queue.published.since = queue.published.since.min(now);
    if let Some(sought) = seen.as_ref().filter(|found| queue.published.is_new_commit(found)) {
        // After a change from pop to pull, each commit is an external one.
        if sought.metadata != CommittedOffset::PULL_METADATA {
            tracing::info!(consumer_group = %group, %partition, offset = %sought.offset, "resetting a consumer group to an externally committed offset");
        }
        let update = queue.pop.seek(resume_offset(&term.replica, partition, sought)?, now);
        queue.published = PublishedOffset::nothing(queue.published.since, Some(sought), now);
        queue.seeking = Some(submit(service, term, queue, update));
        queue.is_used = false;
        return Ok(None);
    }
    // The group may have changed from pop to pull. The commit or the pending reset is then that of its consumers.
    if !queue.is_used && seen.as_ref().is_some_and(|found| CommitSource::of(found) == CommitSource::Pull) {
        return Ok(None);
    }
    let progress = lite::progress(service, term, queue, seen.as_ref())?.unwrap_or_else(|| queue.pop.progress());
    if queue.is_used && now >= queue.published.alive + refresh_interval(service) {
        queue.is_used = false;
        queue.published.alive = now;
        let update = queue.pop.touch(now);
        drop(submit(service, term, queue, update));
        // Commit again, so that the offset of a broadcasting consumer does not expire while it waits for messages.
        return Ok(Some((seen, progress)));
    }
    if queue.pop.has_moved() {
        // The lag counts from the stored cursor, and published progress must not regress under the next leader.
        let update = queue.pop.touch(now);
        drop(submit(service, term, queue, update));
    }
    Ok((queue.published.offset != Some(progress)).then_some((seen, progress)))
}

/// On failure the queue is reloaded and scanned again.
fn submit(service: &PopService, term: &LeaderTerm, queue: &Queue, update: PopUpdate) -> oneshot::Receiver<()> {
    let response = term.queues.submit(queue, update);
    term.replica.purgatory().wake_one(queue.pop.partition(), queue.pop.group());
    service.lite.wake_group(queue.pop.partition().topic, queue.pop.group());
    response
}

async fn commit(service: &PopService, group: GroupId, published: Vec<Published>) {
    let commit_timestamp = service.replicas.clock().now();
    let progress = |at: &Published| Progress {
        partition: at.partition,
        seen: at.seen.clone(),
        now: own_commit(at.offset, commit_timestamp),
    };
    let progress = published.iter().map(progress).collect();
    let command = Command::Groups(GroupCommand::PublishProgress { group: group.clone(), progress });
    let Ok(coordinator) = service.metadata.coordinating_group(&group.0) else { return };
    match service.replicas.propose(coordinator, &command, FlushPolicy::Now, Instant::now() + TIMEOUT).await {
        // An external commit won, or the first response was lost. The next scan retries.
        Ok(Response::Unchanged) => {}
        Ok(_) => {
            for at in published {
                at.handle.lock().await.published.offset = Some(at.offset);
            }
        }
        Err(error) => {
            tracing::debug!(consumer_group = %group, %error, "failed to publish consumer group progress; will retry");
        }
    }
}

impl PopService {
    /// Deletes a group's cursors, deliveries and carried offsets in a broker group that this node leads. `last_host` is the
    /// highest of the broker groups that the caller visits.
    ///
    /// # Errors
    /// `NotLeader`, `Storage`. `LeaderNotAvailable`, also if `host` has a later child: the caller must list the groups again.
    pub fn delete_progress<'a>(
        &'a self,
        group: &'a GroupId,
        host: BrokerGroupId,
        last_host: BrokerGroupId,
    ) -> BoxFuture<'a, ItemResult<()>> {
        Box::pin(async move {
            let replica = self.replicas.get(host)?;
            let term = replica.served_term(Instant::now() + PARK_MAX).await?;
            term.delete_progress(group, &replica.partitions_with(|_| true)?).await?;
            // A split after this point copies the deletions.
            match reader::last_split(&*replica.tables())? {
                Some(split) if split.intent.child > last_host => Err(BrokerError::LeaderNotAvailable),
                Some(_) | None => Ok(()),
            }
        })
    }
}

/// The consumers of broadcasting groups that have been idle in a partition for the offset retention time.
pub(crate) fn idle_consumers(
    service: &PopService,
    replica: &Replica,
    now: TimestampMs,
) -> ItemResult<Vec<(GroupId, TopicPartition)>> {
    let before = now - service.settings.offsets_retention;
    let catalog = service.metadata.catalog();
    if !catalog.groups().any(|(_, row)| row.config.mode() == ConsumptionMode::Broadcasting) {
        return Ok(Vec::new());
    }
    let tables = replica.unchecked_tables();
    let mut idle = Vec::new();
    for topic in catalog.topics() {
        let hosted = topic.hosted_by(replica.id()).unwrap_or_default();
        for partition in hosted.iter().map(|&partition| TopicPartition { topic: topic.id, partition }) {
            for group in reader::pop_groups(&*tables, partition)? {
                if consumers::broadcasting(&catalog, &group).is_some()
                    && reader::pop_cursor(&*tables, partition, &group)?.is_none_or(|cursor| cursor.at < before)
                {
                    idle.push((group, partition));
                }
            }
        }
    }
    Ok(idle)
}

/// Deletes the queues of the [`idle_consumers`].
pub(crate) async fn expire_idle(service: PopService, term: Arc<LeaderTerm>) {
    if let Err(error) = delete_idle(&service, &term).await {
        tracing::error!(broker_group = %term.replica.id(), %error, "failed to scan for idle consumers");
    }
}

async fn delete_idle(service: &PopService, term: &LeaderTerm) -> ItemResult<()> {
    let Some(now) = service.replicas.expiry_time() else { return Ok(()) };
    for (group, partition) in disk_read::cold(|| idle_consumers(service, &term.replica, now)).await? {
        tracing::info!(consumer_group = %group, %partition, "expiring an idle consumer of a broadcasting group");
        term.delete_progress(&group, &[partition]).await?;
    }
    Ok(())
}
