//! Keys of the table `transactions`. The layout is in [`crate::keys`].

use std::ops::Range;

use duolog_record::group::GroupId;
use duolog_types::{Offset, ProducerId, TopicId, TopicPartition, TransactionalId};

use super::{batch, committed_offset, group_offsets, partition, prefix_end, tagged};

/// The tag of [`coordinator`] keys.
pub const COORDINATOR: u8 = b't';
/// The tag of [`open`] keys.
pub const OPEN: u8 = b'o';
/// The tag of [`offset_producer`] keys.
pub const OFFSET_PRODUCER: u8 = b'p';
const ABORTED: u8 = b'a';
const LAST_ABORT: u8 = b'b';
const PENDING_OFFSETS: u8 = b'c';

/// A transactional id.
#[must_use]
pub fn coordinator(id: &TransactionalId) -> Vec<u8> {
    tagged(COORDINATOR, id.0.as_bytes())
}

/// The last aborted transaction of a transactional id.
#[must_use]
pub fn last_abort(id: &TransactionalId) -> Vec<u8> {
    tagged(LAST_ABORT, id.0.as_bytes())
}

/// The open transactions of a partition.
#[must_use]
pub fn open(tp: TopicPartition) -> Vec<u8> {
    tagged(OPEN, &partition(tp))
}

/// An aborted transaction, by the offset of its marker.
#[must_use]
pub fn aborted(tp: TopicPartition, marker: Offset) -> Vec<u8> {
    tagged(ABORTED, &batch(tp, marker))
}

/// The [`open`] and the [`aborted`] keys of a topic.
#[must_use]
pub fn of_topic(topic: TopicId) -> [Range<Vec<u8>>; 2] {
    [OPEN, ABORTED].map(|tag| with_prefix(tag, &topic.0))
}

/// The pending commits of a group's offset.
#[must_use]
pub fn pending_offsets(group: &GroupId, tp: TopicPartition) -> Vec<u8> {
    tagged(PENDING_OFFSETS, &committed_offset(group, tp))
}

/// The [`pending_offsets`] keys of a group.
#[must_use]
pub fn of_group(group: &GroupId) -> Range<Vec<u8>> {
    with_prefix(PENDING_OFFSETS, &group_offsets(group))
}

/// A producer that commits offsets in its transactions.
#[must_use]
pub fn offset_producer(id: ProducerId) -> Vec<u8> {
    tagged(OFFSET_PRODUCER, &id.0.to_be_bytes())
}

fn with_prefix(tag: u8, rest: &[u8]) -> Range<Vec<u8>> {
    let start = tagged(tag, rest);
    let end = prefix_end(&start).expect("a tag is below 0xff");
    start..end
}
