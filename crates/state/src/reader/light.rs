//! Reads of light queues: lite topics and light message queues.

use duolog_record::group::GroupId;
use duolog_record::light::LightQueue;
use duolog_types::{Offset, TopicPartition};

use super::{for_each, get};
use crate::rows::{DeferredQueuesRow, LightCommitsRow, LightMessageRow, LightQueueRow, LiteCursorRow};
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys};

/// A queue; `None` if it never had a message, or has expired.
///
/// # Errors
/// See [`super::applied`].
pub fn light_queue(tables: &dyn TableReader, queue: &LightQueue) -> Result<Option<LightQueueRow>, StateError> {
    get(tables, TableId::LightQueues, &keys::light::queue(queue))
}

/// At most `limit` queues of the broker group in order, starting at `from`.
///
/// # Errors
/// See [`super::applied`].
pub fn light_queues(
    tables: &dyn TableReader,
    from: &LightQueue,
    limit: usize,
) -> Result<Vec<(LightQueue, LightQueueRow)>, StateError> {
    queues_before(tables, from, keys::light::QUEUES_END, limit)
}

/// As [`light_queues`], for the queues with the same parent as `from`.
///
/// # Errors
/// See [`super::applied`].
pub fn sibling_light_queues(
    tables: &dyn TableReader,
    from: &LightQueue,
    limit: usize,
) -> Result<Vec<(LightQueue, LightQueueRow)>, StateError> {
    queues_before(tables, from, &keys::light::queues_end(from.parent), limit)
}

fn queues_before(
    tables: &dyn TableReader,
    from: &LightQueue,
    end: &[u8],
    limit: usize,
) -> Result<Vec<(LightQueue, LightQueueRow)>, StateError> {
    let rows = tables.scan(TableId::LightQueues, &keys::light::queue(from), Some(end), limit)?;
    rows.iter()
        .map(|(key, value)| Ok((keys::light::parse_queue(key).ok_or_else(|| bad_key(key))?, codec::decode(value)?)))
        .collect()
}

/// The message at an offset of a queue.
///
/// # Errors
/// See [`super::applied`].
pub fn light_message(
    tables: &dyn TableReader,
    queue: &LightQueue,
    offset: Offset,
) -> Result<Option<LightMessageRow>, StateError> {
    get(tables, TableId::LightQueues, &keys::light::message(queue, offset))
}

/// At most `limit` messages of a queue with their offsets in it, starting at `from`.
///
/// # Errors
/// See [`super::applied`].
pub fn light_messages(
    tables: &dyn TableReader,
    queue: &LightQueue,
    from: Offset,
    limit: usize,
) -> Result<Vec<(Offset, LightMessageRow)>, StateError> {
    let [from, end] = [from, Offset(i64::MAX)].map(|offset| keys::light::message(queue, offset));
    let rows = tables.scan(TableId::LightQueues, &from, Some(&end), limit)?;
    rows.iter()
        .map(|(key, value)| Ok((keys::light::parse_message(key).ok_or_else(|| bad_key(key))?, codec::decode(value)?)))
        .collect()
}

/// The committed offsets of a queue's pull consumers.
///
/// # Errors
/// See [`super::applied`].
pub fn light_commits(tables: &dyn TableReader, queue: &LightQueue) -> Result<LightCommitsRow, StateError> {
    Ok(get(tables, TableId::LightQueues, &keys::light::commits(queue))?.unwrap_or_default())
}

/// The queues in which a group has a committed offset.
///
/// # Errors
/// See [`super::applied`].
pub fn light_queues_of_group(
    tables: &dyn TableReader,
    group: &GroupId,
) -> Result<Vec<(LightQueue, LightQueueRow)>, StateError> {
    let mut queues = Vec::new();
    let range = keys::light::COMMITS;
    for_each(tables, TableId::LightQueues, range.start.to_vec(), Some(range.end), |key, value| {
        if codec::decode::<LightCommitsRow>(value)?.0.contains_key(group) {
            let queue = keys::light::parse_queue(key).ok_or_else(|| bad_key(key))?;
            let row = light_queue(tables, &queue)?;
            queues.extend(row.map(|row| (queue, row)));
        }
        Ok(())
    })?;
    Ok(queues)
}

/// Whether a light message queue exists, or a half or delayed message names one.
///
/// # Errors
/// See [`super::applied`].
pub fn has_light_message_queues(tables: &dyn TableReader) -> Result<bool, StateError> {
    let first = light_queues(tables, &LightQueue { parent: None, name: String::new() }, 1)?;
    let mut exists = first.iter().any(|(queue, _)| queue.parent.is_none());
    let range = keys::light::DEFERRED;
    for_each(tables, TableId::LightQueues, range.start.to_vec(), Some(range.end), |_, value| {
        exists |= codec::decode::<DeferredQueuesRow>(value)?.0.iter().any(|queue| queue.parent.is_none());
        Ok(())
    })?;
    Ok(exists)
}

/// A group's pop cursor in a lite topic, as an offset of the partition.
///
/// # Errors
/// See [`super::applied`].
pub fn lite_cursor(
    tables: &dyn TableReader,
    tp: TopicPartition,
    group: &GroupId,
    name: &str,
) -> Result<Option<Offset>, StateError> {
    Ok(get::<LiteCursorRow>(tables, TableId::Pop, &keys::lite_cursor(tp, group, name))?.map(|row| row.0))
}

/// The number of lite topics of a partition in which a group has a pop cursor.
///
/// # Errors
/// See [`super::applied`].
pub fn lite_cursor_count(tables: &dyn TableReader, tp: TopicPartition, group: &GroupId) -> Result<u64, StateError> {
    let prefix = keys::lite_cursor(tp, group, "");
    let end = keys::prefix_end(&prefix);
    let mut count = 0;
    for_each(tables, TableId::Pop, prefix, end.as_deref(), |_, _| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

/// The offset within a lite topic of its first message at or after `parent_offset`, or else its end.
///
/// # Errors
/// See [`super::applied`].
pub fn lite_offset(
    tables: &dyn TableReader,
    queue: &LightQueue,
    row: LightQueueRow,
    parent_offset: Offset,
) -> Result<Offset, StateError> {
    // Most consumers are near the end, so the search steps back from there until it can bisect.
    let mut low = row.start;
    let mut high = row.end;
    let mut step = 1_i64;
    while low < high {
        let probe = low.plus((high.0 - low.0) / 2).max(high.plus(-step));
        // A missing row was trimmed during the search.
        if light_message(tables, queue, probe)?.is_none_or(|message| message.offset < parent_offset) {
            low = probe.plus(1);
        } else {
            (high, step) = (probe, step.saturating_mul(2));
        }
    }
    Ok(low)
}

/// The parent's offsets of at most `limit` messages of a lite topic, starting at the parent's offset `from`.
///
/// # Errors
/// See [`super::applied`].
pub fn lite_messages(
    tables: &dyn TableReader,
    queue: &LightQueue,
    from: Offset,
    limit: usize,
) -> Result<Vec<Offset>, StateError> {
    while let Some(row) = light_queue(tables, queue)? {
        let first = lite_offset(tables, queue, row, from)?;
        if first == row.end {
            break;
        }
        let messages = light_messages(tables, queue, first, limit)?;
        // The lite topic may have expired and started at 0 again during the search.
        if light_queue(tables, queue)?.is_some_and(|now| now.created == row.created) {
            return Ok(messages.into_iter().map(|(_, message)| message.offset).collect());
        }
    }
    Ok(Vec::new())
}

fn bad_key(key: &[u8]) -> StateError {
    StateError::BadKey { table: TableId::LightQueues.name(), found: key.len(), expected: "a key of a light queue" }
}
