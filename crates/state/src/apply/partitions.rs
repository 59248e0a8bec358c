//! Applies commands for the partitions of a data group.

use std::collections::BTreeSet;

use duolog_types::{LogIndex, Offset, ProducerId, Term, TopicConfig, TopicId, TopicPartition};

use super::context::Context;
use super::{compaction, deferred, light, links};
use crate::command::{PartitionCommand, Response};
use crate::event::StateEvent;
use crate::rows::{EpochRow, PartitionRow, TimeRow, TopicRow};
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys, reader};

/// Time index rows per scan.
const TIME_ROWS: usize = 64;

pub(super) fn apply(
    context: &mut Context<'_>,
    index: LogIndex,
    command: PartitionCommand,
) -> Result<Response, StateError> {
    match command {
        PartitionCommand::UpsertTopic { topic_id, catalog_version, partitions, config } => {
            upsert_topic(context, index, topic_id, catalog_version, &partitions, config)
        }
        PartitionCommand::DeleteTopic { topic_id, catalog_version } => delete_topic(context, topic_id, catalog_version),
        PartitionCommand::AdvanceLogStart { partition, offset } => advance_log_start(context, partition, offset),
        PartitionCommand::ExpireProducers { partition, seen } => expire_producers(context, partition, &seen),
        PartitionCommand::LightQueues(changes) => light::apply(context, changes),
        PartitionCommand::PutMirrorRow { partition, row } => links::put_row(context, partition, &row),
    }
}

fn upsert_topic(
    context: &mut Context<'_>,
    created_at: LogIndex,
    topic_id: TopicId,
    catalog_version: u64,
    requested: &[u32],
    config: TopicConfig,
) -> Result<Response, StateError> {
    let mut partitions = match reader::hosted_topic(&context.tables, topic_id)? {
        Some(TopicRow::Deleted { .. }) => return Ok(Response::TopicDeleted),
        Some(TopicRow::Live { catalog_version: known, .. }) if known >= catalog_version => {
            return Ok(Response::Unchanged);
        }
        Some(TopicRow::Live { partitions, config: before, .. }) => {
            if before.is_tiered() && !config.is_tiered() {
                disable_tiering(context, topic_id, &partitions)?;
            }
            if before.mirror().is_some() && config.mirror().is_none() {
                links::delete_rows(context, topic_id)?;
            }
            partitions.into_iter().collect::<BTreeSet<_>>()
        }
        None => BTreeSet::new(),
    };
    for &partition in requested {
        let partition = TopicPartition { topic: topic_id, partition };
        if !partitions.contains(&partition.partition) && reader::moved_to(&context.tables, partition)?.is_none() {
            partitions.insert(partition.partition);
            let row = PartitionRow { created_at, ..PartitionRow::default() };
            context.put(TableId::Topics, keys::topic_partition(partition), &row);
        }
    }
    // A split has moved all of them.
    if partitions.is_empty() && !requested.is_empty() {
        return Ok(Response::Unchanged);
    }
    let partitions: Vec<u32> = partitions.into_iter().collect();
    let row = TopicRow::Live { catalog_version, partitions: partitions.clone(), config };
    context.put(TableId::Topics, keys::topic(topic_id), &row);
    context.emit(StateEvent::TopicUpserted { topic_id, catalog_version, partitions });
    Ok(Response::Ok)
}

/// Deletes all runs, and so the records that are only in the bucket.
fn disable_tiering(context: &mut Context<'_>, topic: TopicId, partitions: &[u32]) -> Result<(), StateError> {
    for &partition in partitions {
        let tp = TopicPartition { topic, partition };
        let row = reader::partition_row(&context.tables, tp)?.expect("a hosted partition has a row");
        context.put(TableId::Topics, keys::topic_partition(tp), &PartitionRow { remote_end: None, ..row });
        advance_log_start(context, tp, row.local_start)?;
    }
    context.delete_rows(TableId::TieredRuns, topic.0.to_vec(), keys::topic_end(topic))
}

fn delete_topic(context: &mut Context<'_>, topic: TopicId, catalog_version: u64) -> Result<Response, StateError> {
    let partitions = match reader::hosted_topic(&context.tables, topic)? {
        Some(TopicRow::Deleted { .. }) => return Ok(Response::Unchanged),
        Some(TopicRow::Live { partitions, .. }) => partitions,
        None => Vec::new(),
    };
    release_topic(context, topic, &partitions)?;
    for table in [
        TableId::ConsumeQueue,
        TableId::TimeIndex,
        TableId::LeaderEpochs,
        TableId::Producers,
        TableId::Pop,
        TableId::Compaction,
        TableId::QueueLocks,
        TableId::TieredRuns,
    ] {
        context.delete_rows(table, topic.0.to_vec(), keys::topic_end(topic))?;
    }
    context.tables.note_emptied_partition();
    for keys in keys::transactions::of_topic(topic) {
        context.delete_rows(TableId::Transactions, keys.start, keys.end)?;
    }
    for keys in keys::light::of_topic(topic) {
        context.delete_rows(TableId::LightQueues, keys.start, keys.end)?;
    }
    deferred::delete_topic(context, topic)?;
    links::delete_rows(context, topic)?;
    for partition in partitions {
        let partition = TopicPartition { topic, partition };
        context.tables.delete(TableId::Topics, keys::topic_partition(partition));
        context.emit(StateEvent::PartitionDeleted { partition });
    }
    context.put(TableId::Topics, keys::topic(topic), &TopicRow::Deleted { catalog_version });
    context.caches.evict_topic(topic);
    Ok(Response::Ok)
}

/// Releases the entries that hold the batches of a topic.
fn release_topic(context: &mut Context<'_>, topic: TopicId, partitions: &[u32]) -> Result<(), StateError> {
    let tables = &context.tables;
    let has_rows = |table| tables.scan(table, &topic.0, Some(&keys::topic_end(topic)), 1).map(|rows| !rows.is_empty());
    // Deferred and rewritten batches are not in the entries that assigned their offsets.
    let is_displaced = has_rows(TableId::DeferredMessages)? || has_rows(TableId::Compaction)?;
    for tp in partitions.iter().map(|&partition| TopicPartition { topic, partition }) {
        let Some(row) = reader::partition_row(tables, tp)? else { continue };
        if is_displaced {
            context.released.push(row.created_at..=LogIndex(u64::MAX));
        } else if let Some(first) = reader::scan_batches(tables, tp, row.local_start, 1)?.pop() {
            context.released.extend(reader::last_batch(tables, tp)?.map(|last| first.row.index..=last.row.index));
        }
    }
    Ok(())
}

/// ```text
///  rows before   [0────)[10───)[20───)[30───)   log end 40
///  offset 25                      ^
///  rows after                  [20───)[30───)   the batch that holds the offset stays intact
/// ```
fn advance_log_start(context: &mut Context<'_>, tp: TopicPartition, offset: Offset) -> Result<Response, StateError> {
    let Some(row) = reader::partition_row(&context.tables, tp)? else {
        return Ok(Response::NoSuchTopic);
    };
    let tail = reader::tail(&context.tables, tp)?.expect("the partition was found above");
    let log_start = offset.min(tail.end);
    if log_start <= row.log_start {
        return Ok(Response::LogStart { offset: row.log_start });
    }
    if row.has_runs() {
        let [from, end] = [row.log_start, log_start].map(|offset| keys::tiered_run(tp, offset));
        context.delete_rows(TableId::TieredRuns, from, end)?;
    }
    let row = if log_start > row.local_start { delete_local_batches(context, tp, row, log_start)? } else { row };
    trim_aborted(context, tp, log_start)?;
    trim_leader_epochs(context, tp, log_start)?;
    context.put(TableId::Topics, keys::topic_partition(tp), &PartitionRow { log_start, ..row });
    context.caches.evict_partition(tp);
    context.emit(StateEvent::LogStartAdvanced { partition: tp, offset: log_start });
    Ok(Response::LogStart { offset: log_start })
}

/// Deletes the rows of the batches that end at or below a new local start. Returns the partition's row, for the caller to store.
pub(super) fn delete_local_batches(
    context: &mut Context<'_>,
    tp: TopicPartition,
    row: PartitionRow,
    local_start: Offset,
) -> Result<PartitionRow, StateError> {
    let tail = reader::tail(&context.tables, tp)?.expect("the caller found the partition");
    let first_kept = |start| {
        let batch = reader::find_batch(&context.tables, tp, start)?;
        Ok::<_, StateError>(batch.map_or(start, |batch| batch.base_offset))
    };
    let first_before = first_kept(row.local_start)?;
    let first_kept = first_kept(local_start)?;
    if let Some(first) = reader::batches_in(&context.tables, tp, first_before..first_kept, 1)?.first() {
        let last = reader::batch_before(&context.tables, tp, &keys::batch(tp, first_kept))?;
        context.released.extend(last.map(|last| first.row.sequenced_at()..=last.row.sequenced_at()));
    }
    // Positions determine the sizes only of batches that compaction has not reached.
    let gaps_end = row.gaps_end.clamp(first_before, first_kept);
    let position = |offset| {
        let batch = reader::scan_batches(&context.tables, tp, offset, 1)?.pop();
        Ok::<_, StateError>(batch.map_or(tail.position_bytes, |batch| batch.row.position_bytes))
    };
    let gapless_bytes = position(first_kept)? - position(gaps_end)?;
    let passed_bytes = gapless_bytes + compaction::release_range(context, tp, first_before, gaps_end)?;
    // The cost of overlapping range deletions in a memtable grows with the square of their number.
    context.tables.delete_range(TableId::ConsumeQueue, keys::batch(tp, first_before), keys::batch(tp, first_kept));
    if local_start == tail.end {
        context.tables.note_emptied_partition();
    }
    deferred::unpin(context, tp, first_before..first_kept)?;
    trim_time_index(context, tp, first_kept)?;
    let deleted_bytes = row.deleted_bytes.saturating_add_unsigned(passed_bytes);
    Ok(PartitionRow { local_start, floor: tail, deleted_bytes, ..row })
}

/// Deletes the aborted transactions whose marker is deleted.
fn trim_aborted(context: &mut Context<'_>, tp: TopicPartition, log_start: Offset) -> Result<(), StateError> {
    let [from, end] = [Offset(0), log_start].map(|offset| keys::transactions::aborted(tp, offset));
    context.delete_rows(TableId::Transactions, from, end)
}

/// Deletes the rows of deleted batches. Time and offset grow together, so the scan stops at the first retained row.
fn trim_time_index(context: &mut Context<'_>, tp: TopicPartition, first_kept: Offset) -> Result<(), StateError> {
    let mut from = keys::partition(tp);
    let end = keys::partition_end(tp);
    loop {
        let page = context.tables.scan(TableId::TimeIndex, &from, Some(&end), TIME_ROWS)?;
        let is_last = page.len() < TIME_ROWS;
        for (key, value) in page {
            if codec::decode::<TimeRow>(&value)?.base_offset >= first_kept {
                return Ok(());
            }
            from.clone_from(&key);
            context.tables.delete(TableId::TimeIndex, key);
        }
        if is_last {
            return Ok(());
        }
        from.push(0);
    }
}

/// As Kafka's `truncateFromStart`: the last epoch that began at or before the log start now begins there. Earlier
/// epochs are deleted.
fn trim_leader_epochs(context: &mut Context<'_>, tp: TopicPartition, log_start: Offset) -> Result<(), StateError> {
    let mut at_or_before: Vec<(Term, Offset)> = reader::leader_epochs(&context.tables, tp)?;
    at_or_before.retain(|(_, first_offset)| *first_offset <= log_start);
    let Some((current, _)) = at_or_before.pop() else {
        return Ok(());
    };
    for (gone, _) in at_or_before {
        context.tables.delete(TableId::LeaderEpochs, keys::epoch(tp, gone));
    }
    context.put(TableId::LeaderEpochs, keys::epoch(tp, current), &EpochRow { first_offset: log_start });
    Ok(())
}

fn expire_producers(
    context: &mut Context<'_>,
    tp: TopicPartition,
    seen: &[(ProducerId, Offset)],
) -> Result<Response, StateError> {
    let mut count = 0;
    for &(id, last_seen) in seen {
        let row = context.caches.producer(&context.tables as &dyn TableReader, tp, id)?;
        let last_write = row.filter(|row| row.transaction_start.is_none()).and_then(|row| row.last_write());
        if last_write.is_some_and(|(offset, _)| offset == last_seen) {
            context.caches.evict_producer(tp, id);
            context.tables.delete(TableId::Producers, keys::producer(tp, id));
            count += 1;
        }
    }
    if count == 0 {
        return Ok(Response::Unchanged);
    }
    context.emit(StateEvent::ProducersExpired { partition: tp, count });
    Ok(Response::Ok)
}
