//! Change events for the broker's caches. They are node-local and never stored.

use duolog_record::entry::{Address, Deferred};
use duolog_record::group::GroupId;
use duolog_record::light::LightQueue;
use duolog_types::{LogIndex, Offset, TimestampMs, TopicId, TopicPartition};

use crate::keys::TimerKind;

/// What one version of the catalog changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatalogChange {
    /// A topic was created, changed or deleted.
    Topic(TopicId),
    /// The configs of a consumer group.
    GroupConfigs,
    /// Users, ACLs, quotas or links.
    Access,
    /// The cluster or its topic defaults. Any topic may have changed with them.
    Cluster,
}

/// One change. Events are emitted in log order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateEvent {
    /// The catalog version changed.
    CatalogChanged {
        /// The version, which is one more than the previous one.
        version: u64,
        /// What it changed.
        change: CatalogChange,
    },
    /// A partition was deleted here.
    PartitionDeleted {
        /// The partition.
        partition: TopicPartition,
    },
    /// A split has moved a partition from here to the child.
    PartitionMoved {
        /// The partition.
        partition: TopicPartition,
    },
    /// A topic was created here, or its configs or partitions changed.
    TopicUpserted {
        /// The topic.
        topic_id: TopicId,
        /// The topic's version in the catalog.
        catalog_version: u64,
        /// Its partitions in this broker group.
        partitions: Vec<u32>,
    },
    /// A batch was added to its partition.
    BatchApplied {
        /// The partition.
        partition: TopicPartition,
        /// Offset of its first record.
        base_offset: Offset,
        /// The offset after its last record: the log end offset.
        end_offset: Offset,
        /// The entry that carries it.
        index: LogIndex,
        /// Its slot in the entry.
        slot: u32,
    },
    /// A message was added to a light queue.
    LightMessageAdded {
        /// The queue.
        queue: LightQueue,
        /// The message's offset in its partition.
        offset: Offset,
    },
    /// A deferred message was stored.
    DeferredStored {
        /// The message's partition.
        partition: TopicPartition,
        /// The message's location in the log.
        address: Address,
        /// Its kind and due time.
        deferred: Deferred,
    },
    /// A prepared record was committed, or got a new time for its next check.
    TimerSet {
        /// The kind of its timer.
        kind: TimerKind,
        /// The timer's time.
        time: TimestampMs,
    },
    /// The log start offset of a partition moved.
    LogStartAdvanced {
        /// The partition.
        partition: TopicPartition,
        /// The first offset that is kept.
        offset: Offset,
    },
    /// Batches of a partition are now only in the bucket.
    LocalStartAdvanced {
        /// The partition.
        partition: TopicPartition,
    },
    /// Compaction deleted or replaced batches of a partition.
    BatchesRewritten {
        /// The partition.
        partition: TopicPartition,
    },
    /// A consumer group was replaced.
    GroupChanged {
        /// The group.
        group: GroupId,
    },
    /// A consumer group was deleted with its offsets.
    GroupDeleted {
        /// The group.
        group: GroupId,
    },
    /// Offsets of a group were committed, truncated or deleted.
    OffsetsChanged {
        /// The group.
        group: GroupId,
        /// The partitions.
        partitions: Vec<TopicPartition>,
    },
    /// Committed offsets expired; for metrics.
    OffsetsExpired {
        /// The group.
        group: GroupId,
        /// The number of offsets.
        count: usize,
    },
    /// Idempotent producers expired; for metrics.
    ProducersExpired {
        /// The partition.
        partition: TopicPartition,
        /// The number of producers.
        count: usize,
    },
    /// A committed offset was truncated, which must be reported.
    OffsetPulledBack {
        /// The group.
        group: GroupId,
        /// The partition.
        partition: TopicPartition,
        /// The old committed offset.
        from: Offset,
        /// The new committed offset.
        to: Offset,
    },
}
