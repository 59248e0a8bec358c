//! Applies messages and commands to the indexes of light queues.

use std::collections::BTreeSet;
use std::ops::Range;

use duolog_record::RecordBatch;
use duolog_record::entry::{Address, Slot};
use duolog_record::light::{LightQueue, queues_of_batch};
use duolog_types::{LogIndex, Offset, TimestampMs};

use super::context::Context;
use crate::command::{LightAction, LightChange, Response};
use crate::event::StateEvent;
use crate::rows::{DeferredQueuesRow, LightCommit, LightCommitsRow, LightMessageRow, LightQueueRow};
use crate::tables::TableId;
use crate::{StateError, keys, reader};

/// Fewer rows are deleted one by one, because each range deletion slows later reads.
const RANGE_ROWS_MIN: i64 = 256;
/// Maximum groups with a committed offset in one queue. They share a row.
const GROUPS_MAX: usize = 1_000;

/// Adds the records of a batch to their queues.
pub(super) fn add_batch(
    context: &mut Context<'_>,
    index: LogIndex,
    arrival: TimestampMs,
    slot: &Slot,
    batch: &RecordBatch,
) -> Result<(), StateError> {
    for (offset, queues) in queues_of(slot, batch) {
        let message = LightMessageRow { partition: slot.partition, offset };
        add(context, index, arrival, queues, message)?;
    }
    Ok(())
}

/// Stores the queues of a deferred message, because its reference does not carry the record.
pub(super) fn defer(context: &mut Context<'_>, address: Address, slot: &Slot, batch: &RecordBatch) {
    let row = DeferredQueuesRow(queues_of(slot, batch).pop().map(|(_, queues)| queues).unwrap_or_default());
    context.put(TableId::LightQueues, keys::light::deferred(slot.partition, address), &row);
}

/// Adds the deferred message at `address`, which the slot makes visible, to its queues.
pub(super) fn add_deferred(
    context: &mut Context<'_>,
    index: LogIndex,
    arrival: TimestampMs,
    slot: &Slot,
    address: Address,
) -> Result<(), StateError> {
    let key = keys::light::deferred(slot.partition, address);
    let row: DeferredQueuesRow = reader::get(&context.tables, TableId::LightQueues, &key)?.unwrap_or_default();
    context.tables.delete(TableId::LightQueues, key);
    add(context, index, arrival, row.0, LightMessageRow { partition: slot.partition, offset: slot.base_offset })
}

/// The leader rejects a batch for which this fails. The limits exceed what a merged batch can hold.
fn queues_of(slot: &Slot, batch: &RecordBatch) -> Vec<(Offset, BTreeSet<LightQueue>)> {
    queues_of_batch(batch, slot.partition, slot.flags).unwrap_or_default()
}

fn add(
    context: &mut Context<'_>,
    index: LogIndex,
    arrival: TimestampMs,
    queues: BTreeSet<LightQueue>,
    message: LightMessageRow,
) -> Result<(), StateError> {
    for queue in queues {
        let new = LightQueueRow { created: index, ..LightQueueRow::default() };
        let row = reader::light_queue(&context.tables, &queue)?.unwrap_or(new);
        context.put(TableId::LightQueues, keys::light::message(&queue, row.end), &message);
        let row = LightQueueRow { end: row.end.plus(1), appended: arrival, ..row };
        context.put(TableId::LightQueues, keys::light::queue(&queue), &row);
        context.emit(StateEvent::LightMessageAdded { queue, offset: message.offset });
    }
    Ok(())
}

pub(super) fn apply(context: &mut Context<'_>, changes: Vec<LightChange>) -> Result<Response, StateError> {
    let mut response = Response::Ok;
    for LightChange { queue, seen, action } in changes {
        let Some(row) = reader::light_queue(&context.tables, &queue)?.filter(|row| row.created == seen.created) else {
            continue;
        };
        match action {
            LightAction::Trim(offset) => {
                let start = offset.clamp(row.start, row.end);
                delete_messages(context, &queue, row.start..start);
                context.put(TableId::LightQueues, keys::light::queue(&queue), &LightQueueRow { start, ..row });
            }
            LightAction::Expire if row.end == seen.end => delete(context, &queue, row)?,
            LightAction::Expire => {}
            LightAction::Commit { group, offset, now, keep_from } => {
                let mut commits = reader::light_commits(&context.tables, &queue)?;
                commits.0.retain(|_, commit| commit.at >= keep_from);
                let commit = match commits.0.get(&group) {
                    Some(reset) if reset.redirects.is_some() => LightCommit { at: now, ..*reset },
                    Some(_) | None => LightCommit { offset, at: now, redirects: None },
                };
                commits.0.insert(group, commit);
                response = put_commits(context, &queue, &commits).unwrap_or(response);
            }
            LightAction::Replace { group, expected, new } => {
                let mut commits = reader::light_commits(&context.tables, &queue)?;
                let old = commits.0.remove(&group);
                if expected.is_none() || expected == old {
                    commits.0.extend(new.map(|new| (group, new)));
                    response = put_commits(context, &queue, &commits).unwrap_or(response);
                } else {
                    response = Response::Unchanged;
                }
            }
        }
    }
    Ok(response)
}

/// Stores the row, or returns why it is rejected.
fn put_commits(context: &mut Context<'_>, queue: &LightQueue, commits: &LightCommitsRow) -> Option<Response> {
    if commits.0.len() > GROUPS_MAX {
        return Some(Response::Invalid(format!("{} has offsets of {GROUPS_MAX} groups: use one of them", queue.name)));
    }
    context.put(TableId::LightQueues, keys::light::commits(queue), commits);
    None
}

fn delete(context: &mut Context<'_>, queue: &LightQueue, row: LightQueueRow) -> Result<(), StateError> {
    delete_messages(context, queue, row.start..row.end);
    context.tables.delete(TableId::LightQueues, keys::light::queue(queue));
    context.tables.delete(TableId::LightQueues, keys::light::commits(queue));
    if let Some(parent) = queue.parent {
        for group in reader::pop_groups(&context.tables, parent)? {
            context.tables.delete(TableId::Pop, keys::lite_cursor(parent, &group, &queue.name));
        }
    }
    Ok(())
}

fn delete_messages(context: &mut Context<'_>, queue: &LightQueue, Range { start, end }: Range<Offset>) {
    let key = |offset| keys::light::message(queue, offset);
    if end.0 - start.0 >= RANGE_ROWS_MIN {
        context.tables.delete_range(TableId::LightQueues, key(start), key(end));
    } else {
        (start.0..end.0).for_each(|offset| context.tables.delete(TableId::LightQueues, key(Offset(offset))));
    }
}
