//! Applies a split in the parent and in the child. Both begin with the same state, and each deletes the other's rows.
//!
//! | rows | side |
//! |---|---|
//! | those of a partition, with its timers, lite topics and records in doubt | that of the partition |
//! | coordinators, light message queues, the totals of check-back, gaps | the parent |
//! | the run, the bucket epoch, the rebuilds, deleted topics, the expiry of decided ids | both |
//!
//! The cost grows with the partitions and the timers. It does not grow with the batches.

pub(super) mod catalog;

use std::collections::BTreeSet;
use std::ops::Range;

use duolog_record::light::lock_host;
use duolog_types::split::SplitIntent;
use duolog_types::{LogIndex, TopicPartition};

use super::context::Context;
use super::loss;
use crate::command::{Command, DeferredCommand, PartitionCommand, Response, TierCommand};
use crate::event::StateEvent;
use crate::keys::TimerKind;
use crate::rows::{CheckBackCounts, MovedRow, SplitRow, TimerRow, TopicRow};
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys, reader};

/// Splits off a child, unless that has happened.
pub(super) fn in_parent(
    context: &mut Context<'_>,
    index: LogIndex,
    intent: SplitIntent,
) -> Result<Response, StateError> {
    match superseding(&context.tables, &intent)? {
        Some(last) if last.intent == intent => return Ok(Response::Split { index: last.index }),
        Some(_) => return Ok(Response::Unchanged),
        None => {}
    }
    let moved: BTreeSet<TopicPartition> = intent.partitions.iter().copied().collect();
    retain_partitions(context, index, &|tp| !moved.contains(&tp))?;
    for partition in moved {
        context.put(TableId::Topics, keys::moved(partition), &MovedRow(intent.child));
        context.emit(StateEvent::PartitionMoved { partition });
    }
    context.put(TableId::Meta, keys::LAST_SPLIT.to_vec(), &SplitRow { intent, index });
    Ok(Response::Split { index })
}

/// The last split, if it is this one or a later one.
pub(super) fn superseding(tables: &dyn TableReader, intent: &SplitIntent) -> Result<Option<SplitRow>, StateError> {
    Ok(reader::last_split(tables)?.filter(|last| last.intent.child >= intent.child))
}

/// Turns a copy of the parent's state into that of the child.
pub(super) fn in_child(
    context: &mut Context<'_>,
    index: LogIndex,
    intent: &SplitIntent,
) -> Result<Response, StateError> {
    let mut light_locks = Vec::new();
    reader::for_each(&context.tables, TableId::QueueLocks, Vec::new(), None, |key, _| {
        if keys::split_queue_lock(key).is_some_and(|(tp, _)| lock_host(tp).is_some()) {
            light_locks.push(key.to_vec());
        }
        Ok(())
    })?;
    for key in light_locks {
        context.tables.delete(TableId::QueueLocks, key);
    }
    let moved: BTreeSet<TopicPartition> = intent.partitions.iter().copied().collect();
    retain_partitions(context, index, &|tp| moved.contains(&tp))?;
    for table in TableId::ALL {
        for keys in parent_prefixes(table).iter().map(|prefix| with_prefix(prefix.as_bytes())) {
            context.delete_rows(table, keys.start, keys.end)?;
        }
    }
    context.tables.delete(TableId::Meta, keys::LAST_SPLIT.to_vec());
    loss::clear(context)?;
    let CheckBackCounts { in_doubt, parked, .. } = reader::check_back_counts(&context.tables)?;
    let counts = CheckBackCounts { in_doubt, parked, ..CheckBackCounts::default() };
    context.put(TableId::PreparedIds, keys::check_back::COUNTS.to_vec(), &counts);
    Ok(Response::Ok)
}

/// Deletes the rows of all other partitions, and of the topics that have none left.
fn retain_partitions(
    context: &mut Context<'_>,
    index: LogIndex,
    is_kept: &dyn Fn(TopicPartition) -> bool,
) -> Result<(), StateError> {
    context.caches.write_producers(&mut context.tables, context.level);
    retain_timers(context, is_kept)?;
    let mut ranges = Vec::new();
    for (topic, row) in reader::hosted_topics(&context.tables)? {
        let TopicRow::Live { catalog_version, partitions, config } = row else { continue };
        let (partitions, others): (Vec<u32>, Vec<u32>) =
            partitions.into_iter().partition(|&partition| is_kept(TopicPartition { topic, partition }));
        if others.is_empty() {
            continue;
        }
        for tp in others.into_iter().map(|partition| TopicPartition { topic, partition }) {
            context.tables.delete(TableId::Topics, keys::topic_partition(tp));
            context.tables.delete(TableId::Topics, keys::links::mirror(tp));
            for (table, keys) in ranges_of(tp) {
                if !context.tables.scan(table, &keys.start, Some(&keys.end), 1)?.is_empty() {
                    ranges.push((table, keys));
                }
            }
        }
        match partitions.is_empty() {
            true => context.tables.delete(TableId::Topics, keys::topic(topic)),
            false => context.put(
                TableId::Topics,
                keys::topic(topic),
                &TopicRow::Live { catalog_version, partitions, config },
            ),
        }
        context.caches.evict_topic(topic);
    }
    // The ranges are deleted last, because each read of the overlay searches them.
    for (table, keys) in ranges {
        context.tables.delete_range(table, keys.start, keys.end);
    }
    context.tables.note_emptied_partition();
    context.released.push(LogIndex(0)..=index);
    Ok(())
}

fn retain_timers(context: &mut Context<'_>, is_kept: &dyn Fn(TopicPartition) -> bool) -> Result<(), StateError> {
    let mut others = Vec::new();
    reader::for_each(&context.tables, TableId::Timers, Vec::new(), None, |key, value| {
        if !is_kept(codec::decode::<TimerRow>(value)?.0) {
            others.push(key.to_vec());
        }
        Ok(())
    })?;
    let count = |kind: TimerKind| others.iter().filter(|key| key.starts_with(&[kind.tag()])).count() as u64;
    let mut counts = reader::check_back_counts(&context.tables)?;
    counts.in_doubt = counts.in_doubt.saturating_sub(count(TimerKind::InDoubt));
    counts.parked = counts.parked.saturating_sub(count(TimerKind::Parked));
    context.put(TableId::PreparedIds, keys::check_back::COUNTS.to_vec(), &counts);
    for key in others {
        context.tables.delete(TableId::Timers, key);
    }
    Ok(())
}

fn ranges_of(tp: TopicPartition) -> impl Iterator<Item = (TableId, Range<Vec<u8>>)> {
    TableId::ALL.into_iter().flat_map(move |table| {
        let tags = keys::partition_tags(table).iter();
        tags.map(move |tag| (table, with_prefix(&[tag.as_bytes(), keys::partition(tp).as_slice()].concat())))
    })
}

/// The prefixes of the rows that always stay with the parent.
fn parent_prefixes(table: TableId) -> &'static [&'static str] {
    match table {
        TableId::Groups | TableId::Offsets | TableId::ConsumerGroups => &[""],
        TableId::Transactions => &["t", "b", "c", "p", "z"],
        TableId::LightQueues => &["q\0", "m\0", "c\0"],
        TableId::Topics => &["s"],
        _ => &[],
    }
}

/// No key continues a prefix with more bytes of 0xff than a partition has bytes.
fn with_prefix(prefix: &[u8]) -> Range<Vec<u8>> {
    prefix.to_vec()..[prefix, [u8::MAX; keys::PARTITION_BYTES + 1].as_slice()].concat()
}

/// Whether a command would change a partition that a split has moved. A skipped change would look applied to its proposer.
pub(super) fn names_moved(context: &mut Context<'_>, command: &Command) -> Result<bool, StateError> {
    for tp in changed_partitions(command) {
        if context.caches.partition(&context.tables, tp)?.is_none() && reader::moved_to(&context.tables, tp)?.is_some()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn changed_partitions(command: &Command) -> Vec<TopicPartition> {
    let of_one = |command: &PartitionCommand| match command {
        PartitionCommand::AdvanceLogStart { partition, .. }
        | PartitionCommand::ExpireProducers { partition, .. }
        | PartitionCommand::PutMirrorRow { partition, .. } => vec![*partition],
        PartitionCommand::LightQueues(changes) => changes.iter().filter_map(|change| change.queue.parent).collect(),
        PartitionCommand::UpsertTopic { .. } | PartitionCommand::DeleteTopic { .. } => Vec::new(),
    };
    match command {
        Command::Partitions(command) => of_one(command),
        Command::PartitionsBatch(commands) => commands.iter().flat_map(of_one).collect(),
        Command::Pop(updates) => updates.iter().map(|update| update.partition).collect(),
        Command::Locks(changes) => changes.iter().map(|change| change.partition).collect(),
        Command::Deferred(
            DeferredCommand::CheckBack { due } | DeferredCommand::Claim { due } | DeferredCommand::Park { due },
        ) => due.iter().map(|check| check.partition).collect(),
        Command::Deferred(DeferredCommand::RecordChecks { checks }) => {
            checks.iter().map(|(check, _)| check.partition).collect()
        }
        Command::Deferred(DeferredCommand::Resume { partition, .. }) => vec![*partition],
        Command::Rewrite(rewrite) => vec![rewrite.partition],
        Command::Tier(TierCommand::AdvanceLocalStart { partition, .. }) => vec![*partition],
        Command::Tier(TierCommand::CommitUpload { runs } | TierCommand::ReplaceRuns { runs, .. }) => {
            runs.iter().map(|(partition, _)| *partition).collect()
        }
        Command::Deferred(DeferredCommand::Expire { .. } | DeferredCommand::ExpireIds { .. })
        | Command::Tier(TierCommand::RaiseEpoch { .. })
        | Command::Catalog(_)
        | Command::CatalogBatch(_)
        | Command::Groups(_)
        | Command::Transactions(_)
        | Command::RaiseLevel(_)
        | Command::Rebuild(_)
        | Command::Loss(_)
        | Command::Split(_)
        | Command::BecomeChild(_) => Vec::new(),
    }
}
