//! Table values for light queues: lite topics and light message queues.

use std::collections::{BTreeMap, BTreeSet};

use duolog_record::group::GroupId;
use duolog_record::light::LightQueue;
use duolog_types::{LogIndex, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::codec::versioned;

/// A light queue. Each offset of `start..end` has a [`LightMessageRow`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LightQueueRow {
    /// The first offset that is kept.
    pub start: Offset,
    /// The offset after the last message.
    pub end: Offset,
    /// The entry that added offset 0. It tells the queue from a deleted one with the same name.
    pub created: LogIndex,
    /// When the last message was added, by the leader's clock.
    pub appended: TimestampMs,
}

/// The location of a message of a light queue. It does not keep the record from being deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LightMessageRow {
    /// The partition that stores it.
    pub partition: TopicPartition,
    /// Its offset there.
    pub offset: Offset,
}

/// The committed offsets of a light queue's pull consumers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LightCommitsRow(pub BTreeMap<GroupId, LightCommit>);

/// The committed offset of a group in a light queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LightCommit {
    /// The group's next offset.
    pub offset: Offset,
    /// When it was last committed, by the leader's clock.
    pub at: TimestampMs,
    /// The redirected pulls of a pending reset; `None` if none is pending.
    pub redirects: Option<u32>,
}

/// The queues that a deferred message is added to when it becomes visible.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DeferredQueuesRow(pub BTreeSet<LightQueue>);

/// A group's pop cursor in a lite topic. It is an offset of the parent partition, so it stays valid if the lite topic
/// expires and starts at 0 again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiteCursorRow(pub Offset);

versioned!(LightQueueRow, LightMessageRow, LightCommitsRow, DeferredQueuesRow, LiteCursorRow);
