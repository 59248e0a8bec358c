//! Commands for the partitions that a data group hosts.

use duolog_record::group::GroupId;
use duolog_record::light::LightQueue;
use duolog_types::{Offset, ProducerId, TimestampMs, TopicConfig, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::rows::{LightCommit, LightQueueRow, MirrorRow};

/// A change to a data group's partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartitionCommand {
    /// Creates a topic's partitions here or changes its configs. Idempotent: nothing happens unless the version is newer.
    UpsertTopic {
        /// The topic.
        topic_id: TopicId,
        /// The topic's version in the catalog.
        catalog_version: u64,
        /// The partitions that this group hosts. Only a split removes one, and for good.
        partitions: Vec<u32>,
        /// The topic's explicit configs.
        config: TopicConfig,
    },
    /// Deletes a topic's partitions permanently. A late `UpsertTopic` has no effect, whatever its version.
    DeleteTopic {
        /// The topic.
        topic_id: TopicId,
        /// Catalog version of the deletion.
        catalog_version: u64,
    },
    /// Advances a partition's log start offset, at most to the log end. It never moves back.
    AdvanceLogStart {
        /// The partition.
        partition: TopicPartition,
        /// The first offset to be kept.
        offset: Offset,
    },
    /// Expires idempotent producers of a partition that have sent nothing since the proposer read them.
    ExpireProducers {
        /// The partition.
        partition: TopicPartition,
        /// Producers, each with the base offset of its last batch or marker as the proposer saw it.
        seen: Vec<(ProducerId, Offset)>,
    },
    /// Changes light queues, in order.
    LightQueues(Vec<LightChange>),
    /// Stores the origin of a mirror partition.
    PutMirrorRow {
        /// The partition.
        partition: TopicPartition,
        /// Its new row.
        row: MirrorRow,
    },
}

/// A change to a light queue. It is skipped if the queue was deleted since the proposer read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LightChange {
    /// The queue.
    pub queue: LightQueue,
    /// Its row as the proposer saw it.
    pub seen: LightQueueRow,
    /// What to do.
    pub action: LightAction,
}

/// The content of a [`LightChange`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LightAction {
    /// Deletes the index rows below this offset.
    Trim(Offset),
    /// Deletes the queue with the cursors and committed offsets of all groups, unless it has a new message.
    Expire,
    /// Commits the offset of a group of pull consumers. A pending reset stays.
    Commit {
        /// The group.
        group: GroupId,
        /// Its next offset in the queue.
        offset: Offset,
        /// The leader's clock.
        now: TimestampMs,
        /// The queue's commits from before this time are deleted.
        keep_from: TimestampMs,
    },
    /// Replaces the committed offset of a group, even if it is a pending reset.
    Replace {
        /// The group.
        group: GroupId,
        /// If the group has another one, the response is `Unchanged`. `None` accepts any.
        expected: Option<LightCommit>,
        /// `None` deletes it.
        new: Option<LightCommit>,
    },
}
