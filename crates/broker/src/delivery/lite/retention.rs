//! Retention of light queues: the leader trims the index rows of deleted records, and expires idle queues.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use duolog_record::light::LightQueue;
use duolog_scheduler::Work;
use duolog_state::command::{Command, LightAction, LightChange, PartitionCommand};
use duolog_state::rows::{LightMessageRow, LightQueueRow, TopicRow};
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{Offset, TimestampMs, TopicPartition, millis};

use crate::delivery::PopService;
use crate::error::ItemResult;
use crate::log_start;
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read};

/// Queues that one step checks.
const PAGE_QUEUES: usize = 512;
/// Queues that one step lists.
const LISTED_QUEUES: usize = 16 * PAGE_QUEUES;
/// Maximum queues per command.
const COMMAND_QUEUES: usize = 128;

/// Checks each queue once.
pub(crate) async fn run(service: PopService, term: Arc<LeaderTerm>) {
    if let Err(error) = check_all(&service, &term).await {
        tracing::debug!(%error, "failed to trim light queues; will retry");
    }
}

async fn check_all(service: &PopService, term: &LeaderTerm) -> ItemResult<()> {
    let replica = &term.replica;
    let (mut page_starts, mut count) = list_pages(replica).await?;
    log_start::rotate_randomly(&mut page_starts, 1);
    for from in page_starts {
        // A step may wait for its turn, so it reads the time and the rows itself. A queue that new ones have pushed out of
        // its page waits for the next check.
        let check = || -> Result<Vec<LightChange>, StateError> {
            let now = service.replicas.expiry_time();
            let page = reader::light_queues(&*replica.unchecked_tables(), &from, PAGE_QUEUES)?;
            page.into_iter().filter_map(|(queue, row)| change(service, replica, queue, row, now).transpose()).collect()
        };
        let changes = replica.group().scheduler().step(Work::Expiry, disk_read::cold(check)).await?;
        count = count.saturating_sub(changes.iter().filter(|change| change.action == LightAction::Expire).count());
        for changes in changes.chunks(COMMAND_QUEUES) {
            let command = Command::Partitions(PartitionCommand::LightQueues(changes.to_vec()));
            term.propose(&command).await.map_err(|_| replica.not_leader())?;
        }
    }
    term.light_queue_count.store(count as u64, Ordering::Relaxed);
    Ok(())
}

/// The first queue of each page, and the number of all queues.
async fn list_pages(replica: &Replica) -> Result<(Vec<LightQueue>, usize), StateError> {
    let mut from = LightQueue { parent: None, name: String::new() };
    let mut page_starts = Vec::new();
    let mut count = 0;
    loop {
        let read = disk_read::cold(|| reader::light_queues(&*replica.unchecked_tables(), &from, LISTED_QUEUES));
        let listed = replica.group().scheduler().step(Work::Expiry, read).await?;
        page_starts.extend(listed.iter().step_by(PAGE_QUEUES).map(|(queue, _)| queue.clone()));
        count += listed.len();
        let Some((last, _)) = listed.get(LISTED_QUEUES - 1) else { return Ok((page_starts, count)) };
        from = successor(last);
    }
}

/// The number of lite topics that would expire in each partition at `now`.
pub(crate) fn overdue_lite_topics(
    service: &PopService,
    replica: &Replica,
    now: TimestampMs,
) -> Result<BTreeMap<TopicPartition, u64>, StateError> {
    let mut from = LightQueue { parent: None, name: String::new() };
    let mut counts = BTreeMap::new();
    loop {
        let page = reader::light_queues(&*replica.unchecked_tables(), &from, PAGE_QUEUES)?;
        let Some((last, _)) = page.last() else { return Ok(counts) };
        from = successor(last);
        for (queue, row) in page {
            if let Some(parent) = queue.parent
                && change(service, replica, queue, row, Some(now))?.is_some_and(|due| due.action == LightAction::Expire)
            {
                *counts.entry(parent).or_default() += 1;
            }
        }
    }
}

fn successor(queue: &LightQueue) -> LightQueue {
    LightQueue { parent: queue.parent, name: format!("{}\0", queue.name) }
}

/// The change that is due for a queue. An empty queue keeps its offsets for as long as committed offsets are kept.
fn change(
    service: &PopService,
    replica: &Replica,
    queue: LightQueue,
    seen: LightQueueRow,
    now: Option<TimestampMs>,
) -> Result<Option<LightChange>, StateError> {
    let tables = replica.unchecked_tables();
    let start = first_retained(&*tables, &queue, seen)?;
    let if_empty_ms = (start == seen.end).then(|| millis(service.settings.offsets_retention));
    let configured_ms = match queue.parent.map(|parent| reader::hosted_topic(&*tables, parent.topic)).transpose()? {
        Some(Some(TopicRow::Live { config, .. })) => config.lite_expiration_ms(),
        _ => None,
    };
    let idle_ms = now.map(|now| now.0 - seen.appended.0);
    let action = match configured_ms.or(if_empty_ms).zip(idle_ms) {
        Some((ms_max, idle_ms)) if idle_ms >= ms_max => LightAction::Expire,
        _ if start > seen.start => LightAction::Trim(start),
        _ => return Ok(None),
    };
    Ok(Some(LightChange { queue, seen, action }))
}

fn first_retained(tables: &dyn TableReader, queue: &LightQueue, row: LightQueueRow) -> Result<Offset, StateError> {
    let mut start = row.start;
    while start < row.end
        && let Some(message) = reader::light_message(tables, queue, start)?
        && !is_retained(tables, message)?
    {
        if let Some(parent) = queue.parent {
            return reader::lite_offset(tables, queue, row, reader::log_start(tables, parent)?);
        }
        start = start.plus(1);
    }
    Ok(start)
}

/// Whether a message's topic exists, and the log start has not passed the message.
pub(super) fn is_retained(tables: &dyn TableReader, message: LightMessageRow) -> Result<bool, StateError> {
    Ok(reader::partition_row(tables, message.partition)?.is_some_and(|row| row.log_start <= message.offset))
}
