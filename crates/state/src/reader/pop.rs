//! Reads of pop consumption state.

use duolog_record::group::GroupId;
use duolog_types::{DeliveryId, TopicPartition};

use super::{for_each, get};
use crate::codec;
use crate::keys::QueueKind;
use crate::rows::{Counter, DeliveryRow, PopCursorRow};
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys};

/// The pop state of a group in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PopState {
    /// Every offset below the cursor was delivered or skipped; `None` if the group has consumed nothing yet.
    pub cursor: Option<PopCursorRow>,
    /// Unacknowledged deliveries.
    pub deliveries: Vec<(DeliveryId, DeliveryRow)>,
}

/// A group's cursor in a partition.
///
/// # Errors
/// See [`pop_state`].
pub fn pop_cursor(
    tables: &dyn TableReader,
    tp: TopicPartition,
    group: &GroupId,
) -> Result<Option<PopCursorRow>, StateError> {
    get(tables, TableId::Pop, &keys::pop_cursor(tp, QueueKind::Pop, group))
}

/// A group's cursor and deliveries in a partition.
///
/// # Errors
/// If the tables fail or a row cannot be decoded.
pub fn pop_state(tables: &dyn TableReader, tp: TopicPartition, group: &GroupId) -> Result<PopState, StateError> {
    state_of(tables, tp, QueueKind::Pop, group)
}

/// A share group's cursor and deliveries in a partition, and its state epoch: 0 until it is reset or deleted.
///
/// # Errors
/// See [`pop_state`].
pub fn share_state(
    tables: &dyn TableReader,
    tp: TopicPartition,
    group: &GroupId,
) -> Result<(PopState, u64), StateError> {
    let epoch = get::<Counter>(tables, TableId::Pop, &keys::share_epoch(tp, group))?;
    Ok((state_of(tables, tp, QueueKind::Share, group)?, epoch.map_or(0, |epoch| epoch.0)))
}

fn state_of(
    tables: &dyn TableReader,
    tp: TopicPartition,
    kind: QueueKind,
    group: &GroupId,
) -> Result<PopState, StateError> {
    let cursor = get(tables, TableId::Pop, &keys::pop_cursor(tp, kind, group))?;
    let prefix = keys::pop_deliveries(tp, kind, group);
    let end = keys::prefix_end(&prefix);
    let mut deliveries = Vec::new();
    for_each(tables, TableId::Pop, prefix, end.as_deref(), |key, value| {
        if let Some((_, _, Some(id))) = keys::split_pop(key) {
            deliveries.push((id, codec::decode(value)?));
        }
        Ok(())
    })?;
    Ok(PopState { cursor, deliveries })
}

/// The RocketMQ groups that have pop state in a partition.
///
/// # Errors
/// See [`pop_state`].
pub fn pop_groups(tables: &dyn TableReader, tp: TopicPartition) -> Result<Vec<GroupId>, StateError> {
    let end = keys::pop_kind(tp, QueueKind::Share);
    let mut next = keys::partition(tp);
    let mut groups = Vec::new();
    // One seek per group, however many deliveries it has.
    while let Some((key, _)) = tables.scan(TableId::Pop, &next, Some(&end), 1)?.pop() {
        let (_, group) = split(&key)?;
        let Some(after) = keys::prefix_end(&keys::pop_group(tp, QueueKind::Pop, &group)) else { break };
        groups.push(group);
        next = after;
    }
    Ok(groups)
}

/// The share groups that have a cursor, with their partitions.
///
/// # Errors
/// See [`pop_state`].
pub fn share_queues(tables: &dyn TableReader) -> Result<Vec<(GroupId, TopicPartition)>, StateError> {
    let mut next = Vec::new();
    let mut queues = Vec::new();
    while let Some((key, _)) = tables.scan(TableId::Pop, &next, None, 1)?.pop() {
        let (tp, group) = split(&key)?;
        next = keys::pop_kind(tp, QueueKind::Share);
        if key < next {
            continue;
        }
        let Some(after) = keys::prefix_end(&keys::pop_group(tp, QueueKind::Share, &group)) else { break };
        if key == keys::pop_cursor(tp, QueueKind::Share, &group) {
            queues.push((group, tp));
        }
        next = after;
    }
    Ok(queues)
}

fn split(key: &[u8]) -> Result<(TopicPartition, GroupId), StateError> {
    let bad_key = StateError::BadKey { table: TableId::Pop.name(), found: key.len(), expected: "a pop key" };
    keys::split_pop(key).map(|(tp, group, _)| (tp, group)).ok_or(bad_key)
}
