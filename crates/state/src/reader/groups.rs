//! Consumer groups and committed offsets.

use duolog_record::group::{CommittedOffset, GroupId, GroupMetadata};
use duolog_types::TopicPartition;

use super::{for_each, get};
use crate::rows::{CommittedOffsets, GroupRow, OffsetRow};
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys};

/// A consumer group.
///
/// # Errors
/// See [`super::applied`].
pub fn group(tables: &dyn TableReader, id: &GroupId) -> Result<Option<GroupMetadata>, StateError> {
    Ok(stored_group(tables, id)?.map(|stored| stored.metadata))
}

/// A consumer group and the time at which it became empty.
///
/// # Errors
/// See [`super::applied`].
pub fn stored_group(tables: &dyn TableReader, id: &GroupId) -> Result<Option<GroupRow>, StateError> {
    tables.get(TableId::Groups, &keys::group(id))?.map(|row| codec::decode(&row)).transpose()
}

/// All consumer groups, by id.
///
/// # Errors
/// See [`super::applied`].
pub fn groups(tables: &dyn TableReader) -> Result<Vec<GroupMetadata>, StateError> {
    let mut groups = Vec::new();
    for_each(tables, TableId::Groups, Vec::new(), None, |_, value| {
        groups.push(codec::decode::<GroupRow>(value)?.metadata);
        Ok(())
    })?;
    Ok(groups)
}

/// Ids of all consumer groups that have committed offsets.
///
/// # Errors
/// See [`super::applied`].
pub fn groups_with_offsets(tables: &dyn TableReader) -> Result<Vec<GroupId>, StateError> {
    let mut groups = Vec::new();
    let mut from = Vec::new();
    while let Some((key, _)) = tables.scan(TableId::Offsets, &from, None, 1)?.pop() {
        let group = keys::group_of_offset(&key).ok_or(StateError::BadKey {
            table: TableId::Offsets.name(),
            found: key.len(),
            expected: "a group id and 20 bytes",
        })?;
        // One row per group is enough, so skip the rest.
        from = keys::prefix_end(&keys::group_offsets(&group)).expect("a Kafka string's length has a clear first bit");
        groups.push(group);
    }
    Ok(groups)
}

/// Whether any consumer group or committed offset is stored.
///
/// # Errors
/// See [`super::applied`].
pub fn has_groups(tables: &dyn TableReader) -> Result<bool, StateError> {
    let has_rows = |table| tables.scan(table, &[], None, 1).map(|rows| !rows.is_empty());
    Ok(has_rows(TableId::Offsets)? || has_rows(TableId::Groups)? || has_rows(TableId::ConsumerGroups)?)
}

/// Whether a group has committed anything.
///
/// # Errors
/// See [`super::applied`].
pub fn has_offsets(tables: &dyn TableReader, id: &GroupId) -> Result<bool, StateError> {
    let prefix = keys::group_offsets(id);
    Ok(!tables.scan(TableId::Offsets, &prefix, keys::prefix_end(&prefix).as_deref(), 1)?.is_empty())
}

/// A committed offset.
///
/// # Errors
/// See [`super::applied`].
pub fn committed_offset(
    tables: &dyn TableReader,
    id: &GroupId,
    tp: TopicPartition,
) -> Result<Option<CommittedOffset>, StateError> {
    Ok(get::<OffsetRow>(tables, TableId::Offsets, &keys::committed_offset(id, tp))?.map(|row| row.0))
}

/// All committed offsets of a group.
///
/// # Errors
/// See [`super::applied`].
pub fn committed_offsets(tables: &dyn TableReader, id: &GroupId) -> Result<CommittedOffsets, StateError> {
    let prefix = keys::group_offsets(id);
    let end = keys::prefix_end(&prefix);
    let mut offsets = CommittedOffsets::new();
    for_each(tables, TableId::Offsets, prefix.clone(), end.as_deref(), |key, value| {
        let tp: TopicPartition = keys::parse_partition(&key[prefix.len()..]).ok_or(StateError::BadKey {
            table: TableId::Offsets.name(),
            found: key.len(),
            expected: "a group id and 20 bytes",
        })?;
        offsets.insert(tp, codec::decode::<OffsetRow>(value)?.0);
        Ok(())
    })?;
    Ok(offsets)
}

/// Whether a consumer group has Kafka members, of either protocol.
///
/// # Errors
/// The tables cannot be read.
pub fn has_members(tables: &dyn TableReader, id: &GroupId) -> Result<bool, StateError> {
    Ok(super::has_consumer_members(tables, id)? || group(tables, id)?.is_some_and(|stored| !stored.members.is_empty()))
}
