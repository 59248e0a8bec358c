//! Reads of queue locks.

use duolog_record::group::GroupId;
use duolog_types::TopicPartition;

use super::{for_each, get};
use crate::rows::LockRow;
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys};

/// A consumer group's lock of a partition, if it has an owner.
///
/// # Errors
/// See [`super::applied`].
pub fn queue_lock(
    tables: &dyn TableReader,
    tp: TopicPartition,
    group: &GroupId,
) -> Result<Option<LockRow>, StateError> {
    get(tables, TableId::QueueLocks, &keys::queue_lock(tp, group))
}

/// All locks, by partition and consumer group.
///
/// # Errors
/// See [`super::applied`].
pub fn queue_locks(tables: &dyn TableReader) -> Result<Vec<(TopicPartition, GroupId, LockRow)>, StateError> {
    let mut locks = Vec::new();
    for_each(tables, TableId::QueueLocks, Vec::new(), None, |key, value| {
        let (partition, group) = keys::split_queue_lock(key).ok_or(StateError::BadKey {
            table: TableId::QueueLocks.name(),
            found: key.len(),
            expected: "a partition and a group id in UTF-8",
        })?;
        locks.push((partition, group, codec::decode(value)?));
        Ok(())
    })?;
    Ok(locks)
}
