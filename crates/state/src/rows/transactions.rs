//! Rows of Kafka transactions.

use std::collections::BTreeSet;

use duolog_record::group::{CommittedOffset, GroupId};
use duolog_types::{
    BrokerGroupId, LeaderEpoch, Offset, ProducerId, ProducerIdentity, TimestampMs, TopicPartition, TransactionMarker,
    TransactionNumber, TransactionOutcome,
};
use serde::{Deserialize, Serialize};

use crate::codec::versioned;

/// A transactional id, in the broker group that coordinates it. [`crate::transaction`] has its transitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionRow {
    /// The only producer that may write.
    pub producer: ProducerIdentity,
    /// The producer before the last epoch bump, if it may retry the request that caused the bump or recover from it.
    pub previous: Option<ProducerIdentity>,
    /// Milliseconds after which the coordinator aborts an open transaction.
    pub timeout_ms: i32,
    /// The number of the current or last transaction; 0 before the first.
    pub number: TransactionNumber,
    /// The state of that transaction.
    pub phase: TransactionPhase,
    /// Its participants; empty unless it is ongoing or prepared.
    pub participants: Participants,
    /// When it began, by the coordinator's clock.
    pub started: Option<TimestampMs>,
    /// When the row last changed, by the coordinator's clock.
    pub updated: TimestampMs,
}

/// The state of a transactional id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionPhase {
    /// The producer has not begun a transaction yet.
    Empty,
    /// A transaction is open.
    Ongoing,
    /// The outcome is decided. Some participants may lack this marker.
    Prepare(TransactionMarker),
    /// All participants have their marker.
    Complete(TransactionOutcome),
}

impl TransactionPhase {
    /// Kafka's name of the state.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::Prepare(TransactionMarker { outcome: TransactionOutcome::Commit, .. }) => "PrepareCommit",
            Self::Prepare(TransactionMarker { outcome: TransactionOutcome::Abort, .. }) => "PrepareAbort",
            Self::Complete(TransactionOutcome::Commit) => "CompleteCommit",
            Self::Complete(TransactionOutcome::Abort) => "CompleteAbort",
        }
    }
}

/// Participants of a transaction, each with the broker group that stored it then. A split may have moved a partition since.
pub type Participants = BTreeSet<(BrokerGroupId, Participant)>;

/// A resource that a transaction writes to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Participant {
    /// The records of a partition.
    Partition(TopicPartition),
    /// The committed offsets of a consumer group.
    Offsets(GroupId),
}

/// The last marker of a producer in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMarker {
    /// The transaction that it ended.
    pub number: TransactionNumber,
    /// The term of the coordinator that sent it.
    pub coordinator_epoch: LeaderEpoch,
    /// Its offset.
    pub offset: Offset,
    /// When it was written, by the leader's clock.
    pub timestamp: TimestampMs,
}

/// The open transactions of a partition, by first offset. There is no row without one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransactionsRow(pub Vec<OpenTransaction>);

/// A transaction that has records and no marker in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    /// Its producer.
    pub producer_id: ProducerId,
    /// The offset of its first record.
    pub first_offset: Offset,
}

/// An aborted transaction that has records in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedTransaction {
    /// Its producer.
    pub producer_id: ProducerId,
    /// The offset of its first record.
    pub first_offset: Offset,
    /// The offset of its marker.
    pub marker_offset: Offset,
    /// The last stable offset after its marker. No transaction that is aborted later begins below it.
    pub last_stable_offset: Offset,
}

/// The commits of one offset of a consumer group that open transactions hold, oldest first. There is no row without one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingOffsetsRow(pub Vec<PendingOffset>);

/// An offset commit of an open transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingOffset {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// `None` once a commit that was sent later has taken effect.
    pub offset: Option<CommittedOffset>,
}

/// A producer that commits offsets of this broker group's consumer groups in its transactions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OffsetProducerRow {
    /// The last transaction that ended here; 0 for none.
    pub ended: TransactionNumber,
    /// When it ended, by the coordinator's clock.
    pub ended_at: TimestampMs,
    /// The offsets that its open transaction commits.
    pub pending: BTreeSet<(GroupId, TopicPartition)>,
}

versioned!(
    TransactionNumber,
    TransactionRow,
    OpenTransactionsRow,
    AbortedTransaction,
    PendingOffsetsRow,
    OffsetProducerRow,
);
