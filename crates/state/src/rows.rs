//! Values of the tables.

use std::collections::BTreeMap;
use std::ops::Range;

use duolog_record::BatchFilter;
use duolog_record::consumer_group::ConsumerGroupHeader;
use duolog_record::group::{CommittedOffset, GroupMetadata};
use duolog_types::bucket::ObjectId;
use duolog_types::split::{SplitIntent, Splits};
use duolog_types::topology::Topology;
use duolog_types::{
    Acl, BrokerGroupId, ClientQuotas, Durability, FeatureLevel, GroupConfig, LogIndex, Offset, ProducerEpoch, Term,
    TimestampMs, TopicConfig, TopicId,
};
use serde::{Deserialize, Serialize};

use crate::codec::versioned;

mod check_back;
mod compaction;
mod deferred;
mod groups;
mod light;
mod links;
mod loss;
mod tiering;
mod transactions;
mod user;

pub use check_back::{CheckBackCounts, ExpiringIdRow, PreparedIdRow};
pub use compaction::{CompactionRow, Horizon, RewrittenRow};
pub use deferred::{DeferredRow, DeferredState, ReferenceRow, TimerRow};
pub use groups::{MemberRow, SubscriptionRow};
pub use light::{DeferredQueuesRow, LightCommit, LightCommitsRow, LightMessageRow, LightQueueRow, LiteCursorRow};
pub use links::{MirrorRow, MirrorStop};
pub use loss::{Discarded, Evidence, Gap, GapCause, GapTopic, PendingGapsRow, Replay, ReplaysRow, UnsealedRow};
pub use tiering::TieredRunRow;
pub use transactions::{
    AbortedTransaction, LastMarker, OffsetProducerRow, OpenTransaction, OpenTransactionsRow, Participant, Participants,
    PendingOffset, PendingOffsetsRow, TransactionPhase, TransactionRow,
};
pub use user::CatalogUser;

/// The last applied entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Applied {
    /// Its term.
    pub term: Term,
    /// Its index.
    pub index: LogIndex,
}

/// The last applied membership of the Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipRow {
    /// The entry that carried it.
    pub position: Applied,
    /// The entry's body; opaque.
    pub body: Vec<u8>,
}

/// A rebuild of the broker group from a survivor, which may have lacked the last committed entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebuild {
    /// It is above the terms of all lost entries, and has no record.
    pub term: Term,
    /// The survivor's clock.
    pub at: TimestampMs,
    /// It is above the versions of all lost catalog changes. 0 in a data group.
    pub catalog_version: u64,
}

/// The rebuilds of the broker group, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebuildsRow(pub Vec<Rebuild>);

/// A split that its parent has applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitRow {
    /// The split.
    pub intent: SplitIntent,
    /// Its entry.
    pub index: LogIndex,
}

/// The tombstone of a partition that a split has moved to this child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedRow(pub BrokerGroupId);

/// The cluster, as defined by the first `InitCluster`, with the data groups that were added since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRow {
    /// Its id.
    pub cluster_id: String,
    /// The data groups, ascending.
    pub data_groups: Vec<BrokerGroupId>,
    /// The data group of each coordinator slot.
    pub coordinator_slots: Vec<BrokerGroupId>,
}

/// A counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counter(pub u64);

/// Consecutive partition numbers that one topic uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedNumbers(pub std::ops::Range<u32>);

/// A topic in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogTopic {
    /// Its name.
    pub name: String,
    /// The data group of each partition.
    pub partitions: Vec<BrokerGroupId>,
    /// The cluster-wide number of each partition. No two partitions that exist have the same number.
    pub numbers: Vec<u32>,
    /// Its explicit and inherited configs.
    pub config: TopicConfig,
    /// Whether one of its earlier configs had compaction, so that its offsets may have gaps.
    pub was_compacted: bool,
    /// When it was created, by the leader's clock.
    pub created: TimestampMs,
    /// Catalog version of its last change.
    pub version: u64,
}

impl CatalogTopic {
    /// The topic with other configs, which include the inherited ones.
    ///
    /// # Errors
    /// The reason why its earlier configs forbid the change.
    pub fn reconfigured(&self, config: TopicConfig) -> Result<Self, &'static str> {
        let was_compacted = self.was_compacted || self.config.compacts();
        if config.is_tiered() && was_compacted {
            return Err(
                "cannot set remote.storage.enable=true: the topic has had cleanup.policy=compact, so its offsets \
                may have gaps; copy its records to a new topic",
            );
        }
        if self.config.is_tiered() && !config.is_tiered() && !config.deletes_on_disable() {
            return Err(
                "disabling remote.storage.enable deletes the records that are only in the bucket: confirm that with \
                remote.log.delete.on.disable=true, or keep them and stop uploads with remote.log.copy.disable=true",
            );
        }
        let config = config.with_siphash_default(self.config.has_siphash_default());
        Ok(Self { config, was_compacted, ..self.clone() })
    }
}

/// The cluster defaults of topic configs. Each topic holds a copy of those that it inherits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TopicDefaultsRow {
    /// The defaults, as explicit configs.
    pub config: TopicConfig,
    /// Catalog version of their last change; 0 if they were never set.
    pub version: u64,
}

/// The switch of all expiry by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryRow {
    /// Whether nothing expires.
    pub is_paused: bool,
}

/// A recovery from a lost quorum. The row exists until an operator resumes expiry. Nothing that may be a last copy is
/// deleted meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryRow {
    /// The rebuilds of data groups in higher terms belong to it.
    pub after_term: Term,
    /// The last version that a rebuilt catalog has kept, until it has taken the later changes of topics from the data groups.
    pub kept_version: Option<u64>,
    /// The first version with those changes; 0 unless the catalog was rebuilt.
    pub repaired_version: u64,
    /// Whether all its steps are taken.
    pub is_complete: bool,
}

impl RecoveryRow {
    /// Whether some of its steps are still to be taken.
    #[must_use]
    pub fn is_incomplete(self) -> bool {
        !self.is_complete
    }

    /// Whether the catalog at `version` may lack changes of topics that a data group has.
    #[must_use]
    pub fn lacks_changes_at(self, version: u64) -> bool {
        self.kept_version.is_some() || version < self.repaired_version
    }
}

/// All client quotas.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QuotasRow(pub ClientQuotas);

/// A topic tombstone. It prevents reuse of the id, and data groups that missed the deletion find it here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// Its name, which another topic may have by now. It is empty if the topic was deleted at level 1 or 2.
    pub name: String,
    /// Catalog version of the deletion.
    pub version: u64,
    /// The broker group that each partition had.
    pub partitions: Vec<BrokerGroupId>,
}

/// Configs of a consumer group in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogGroup {
    /// Its explicit configs.
    pub config: GroupConfig,
    /// Catalog version of their last change.
    pub version: u64,
}

/// An ACL in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRow(pub Acl);

/// The topic id for a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameRow(pub TopicId);

/// A topic as a data group knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicRow {
    /// It has partitions here.
    Live {
        /// The topic's version in the catalog.
        catalog_version: u64,
        /// Partitions here, ascending.
        partitions: Vec<u32>,
        /// Its explicit and inherited configs.
        config: TopicConfig,
    },
    /// It was deleted permanently.
    Deleted {
        /// Catalog version of the deletion.
        catalog_version: u64,
    },
}

/// A partition's log start, and its tail at the time of the last deletion.
///
/// The log end offset is the end of the last consume queue row. `floor` preserves it when the local start moves, so that
/// the log end never goes back when no row is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionRow {
    /// The first offset that is kept.
    pub log_start: Offset,
    /// The first offset that the consume queue has. It is the log start, or a later batch boundary up to the remote end.
    pub local_start: Offset,
    /// The offset after the last uploaded record; `None` if none was uploaded. The log start may have passed it.
    pub remote_end: Option<Offset>,
    /// The tail when the local start moved or compaction changed a batch, whichever was last.
    pub floor: Tail,
    /// The bytes ever appended minus the bytes that are local. A rewritten batch may be larger than its original.
    pub deleted_bytes: i64,
    /// Compaction has changed no batch from this offset on. Below it, offsets have gaps and positions do not tell sizes.
    pub gaps_end: Offset,
    /// The log entry that created the partition. All its batches are in later entries.
    pub created_at: LogIndex,
}

impl PartitionRow {
    /// The first offset that is kept and not uploaded.
    #[must_use]
    pub fn upload_start(&self) -> Offset {
        self.remote_end.map_or(self.log_start, |end| end.max(self.log_start))
    }

    /// Whether the partition has a [`TieredRunRow`].
    #[must_use]
    pub fn has_runs(&self) -> bool {
        self.log_start < self.upload_start()
    }
}

/// The end of a partition; `end` is the log end offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail {
    /// The offset after the last record.
    pub end: Offset,
    /// Total bytes of all batches ever appended.
    pub position_bytes: u64,
    /// The greatest timestamp of all records ever; −1 when none had one.
    pub max_timestamp: TimestampMs,
}

impl Default for Tail {
    fn default() -> Self {
        Self { end: Offset(0), position_bytes: 0, max_timestamp: TimestampMs(-1) }
    }
}

/// A consume queue row: a batch's location, and the data for retention and timestamp lookups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchRow {
    /// The entry that carries it.
    pub index: LogIndex,
    /// The entry that assigned its offsets, if that is not the entry that carries it. Such a batch also has a row that is
    /// keyed by its address. See [`BatchRow::sequenced_at`].
    pub origin: Option<LogIndex>,
    /// Its slot in the entry.
    pub slot: u32,
    /// Its first byte within the entry's body, so that a read does not need the batch table.
    pub start: u32,
    /// Its term: the leader epoch.
    pub term: Term,
    /// The offsets that it spans, at least 1. After compaction or in a mirror, it may have fewer records, or none.
    pub record_count: u32,
    /// Its size in bytes.
    pub size_bytes: u32,
    /// Bytes of all batches of the partition before it, as they were appended.
    pub position_bytes: u64,
    /// Its greatest timestamp; −1 when it has none.
    pub max_timestamp: TimestampMs,
    /// When it got its offsets, by the leader's clock. For a deferred message, that is when it became visible.
    pub arrival: TimestampMs,
    /// The greatest timestamp of the partition up to and including it.
    pub running_max_timestamp: TimestampMs,
    /// The topic's durability when it was sequenced.
    pub durability: Durability,
    /// Flags of the batch table, and [`BatchRow::REFERENCE`].
    pub flags: u8,
    /// Bloom filters of its tags, ids and keys.
    pub filter: BatchFilter,
}

impl BatchRow {
    /// Marks a deferred message that became visible. Index, slot, start and size refer to the payload, which has no
    /// offset and a different leader epoch. The greatest timestamp is the time at which it became visible.
    pub const REFERENCE: u8 = 1;

    /// The entry that assigned its offsets. It never decreases from one row of a partition to the next.
    #[must_use]
    pub fn sequenced_at(&self) -> LogIndex {
        self.origin.unwrap_or(self.index)
    }

    /// Whether compaction rewrote the batch. Such a batch also has a [`RewrittenRow`].
    #[must_use]
    pub fn is_rewritten(&self) -> bool {
        self.origin.is_some() && !self.is_reference()
    }

    /// Its greatest timestamp, or its arrival time if it has none.
    #[must_use]
    pub fn time(&self) -> TimestampMs {
        if self.max_timestamp < TimestampMs(0) { self.arrival } else { self.max_timestamp }
    }

    /// Whether the row is a reference.
    #[must_use]
    pub fn is_reference(&self) -> bool {
        self.flags & Self::REFERENCE != 0
    }
}

/// The first batch at which the running maximum timestamp reached the key's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeRow {
    /// Base offset of the batch.
    pub base_offset: Offset,
    /// Bytes of the partition before the batch, used to space the rows.
    pub position_bytes: u64,
}

/// The first offset of a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochRow {
    /// The offset.
    pub first_offset: Offset,
}

/// An idempotent producer in a partition: its epoch and its last batches of that epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerRow {
    /// Its epoch.
    pub epoch: ProducerEpoch,
    /// Its last batches, oldest first; at most `PRODUCER_BATCHES_REMEMBERED`. Empty if a marker started the epoch.
    pub batches: Vec<ProducerBatch>,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
    /// The marker that ended its last transaction.
    pub last_marker: Option<LastMarker>,
}

impl ProducerRow {
    /// The base offset and timestamp of its last batch or marker.
    #[must_use]
    pub fn last_write(&self) -> Option<(Offset, TimestampMs)> {
        let batch = self.batches.last().map(|batch| (batch.base_offset, batch.max_timestamp));
        batch.max(self.last_marker.map(|marker| (marker.offset, marker.timestamp)))
    }

    /// The sequence of its last record; −1 if its epoch has none.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        self.batches.last().map_or(-1, |batch| batch.last_sequence)
    }
}

/// A batch of an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerBatch {
    /// Sequence of its first record.
    pub first_sequence: i32,
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Its greatest timestamp.
    pub max_timestamp: TimestampMs,
}

/// A consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRow {
    /// The group.
    pub metadata: GroupMetadata,
    /// When it became empty, by the leader's clock; `None` if it was stored as a snapshot.
    pub empty_since: Option<TimestampMs>,
}

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetRow(pub CommittedOffset);

/// Why records of a share group become dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeadLetterCause {
    /// A member rejected them.
    Rejected,
    /// They reached the delivery limit.
    Exhausted,
}

/// A group's pop cursor in a partition. Every offset below it was delivered or skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PopCursorRow {
    /// The first offset that has not been offered.
    pub offset: Offset,
    /// The group's last activity (progress, seek or keep-alive), by the leader's clock.
    pub at: TimestampMs,
}

/// Messages that were delivered together and are not acknowledged yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryRow {
    /// The redelivery time, by the leader's clock.
    pub due: TimestampMs,
    /// The consumer whose heartbeats renew the delivery; `None` for a fixed timeout. In a share group, the member
    /// that holds it.
    pub renewer: Option<String>,
    /// The messages, by offset; at least one.
    pub messages: Vec<PendingMessage>,
    /// Set if the messages of a share group only wait for their dead letters.
    pub dead_letter: Option<DeadLetterCause>,
}

impl DeliveryRow {
    /// A delivery whose messages can be delivered again.
    #[must_use]
    pub fn new(due: TimestampMs, renewer: Option<String>, messages: Vec<PendingMessage>) -> Self {
        Self { due, renewer, messages, dead_letter: None }
    }
}

/// A message of [`DeliveryRow`], or in a share group a range of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingMessage {
    /// Its offset.
    pub offset: Offset,
    /// The number of consecutive offsets; 1 outside share groups.
    pub count: i64,
    /// The delivery count; 0 while it is held behind an earlier message of its message group.
    pub attempts: u32,
    /// Hash of its message group, in a FIFO delivery.
    pub order: Option<u64>,
}

impl PendingMessage {
    /// A range of unordered messages.
    #[must_use]
    pub fn range(offsets: Range<Offset>, attempts: u32) -> Self {
        Self { offset: offsets.start, count: offsets.end.0 - offsets.start.0, attempts, order: None }
    }

    /// The offset after its last one.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.offset.plus(self.count)
    }
}

/// The consumer that holds a consumer group's lock of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRow {
    /// The consumer; opaque.
    pub owner: String,
}

/// Committed offsets of a group by partition.
pub type CommittedOffsets = BTreeMap<duolog_types::TopicPartition, CommittedOffset>;

versioned!(
    ObjectId,
    FeatureLevel,
    Applied,
    MembershipRow,
    RebuildsRow,
    Splits,
    SplitRow,
    MovedRow,
    ClusterRow,
    Counter,
    UsedNumbers,
    TopicDefaultsRow,
    ExpiryRow,
    RecoveryRow,
    QuotasRow,
    NameRow,
    TopicRow,
    PartitionRow,
    BatchRow,
    TimeRow,
    EpochRow,
    ProducerRow,
    OffsetRow,
    CatalogGroup,
    AclRow,
    Topology,
    PopCursorRow,
    DeliveryRow,
    LockRow,
    ConsumerGroupHeader,
);
