//! Outputs of the sequencer, which the driver executes in order.

use bytes::Bytes;
use duolog_record::entry::EntryHeader;
use duolog_state::StateError;
use duolog_state::run::RunBarrier;
use duolog_types::{
    AckPoint, FlushPolicy, LogIndex, Offset, ProducerEpoch, ProducerId, Term, TimestampMs, TopicPartition,
};

use super::WaiterId;

/// The output of one sequencer call.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[must_use]
pub struct Output {
    /// Entries to propose in order, and only as leader of the run's term.
    pub proposals: Vec<SequencerProposal>,
    /// Replies to waiters.
    pub replies: Vec<Reply>,
    /// Batches accepted despite a sequence gap, for metrics and logs.
    pub ahead: Vec<SequenceGap>,
    /// The state could not be read: the replica must stop.
    pub failed: Option<StateError>,
}

/// An entry to be proposed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SequencerProposal {
    /// An entry of kind `RunBarrier`.
    Barrier(RunBarrier),
    /// An entry of kind `Batches`.
    Batches(ProposedEntry),
}

/// An entry of kind `Batches`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposedEntry {
    /// Its run and number: its id in the outcomes that the driver reports.
    pub header: EntryHeader,
    /// Its body.
    pub body: Bytes,
    /// The strictest flush policy of its batches.
    pub flush: FlushPolicy,
}

/// The only reply to a waiter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply {
    /// The recipient.
    pub waiter: WaiterId,
    /// The result.
    pub outcome: ItemOutcome,
}

/// The result of sequencing an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ItemOutcome {
    /// Acknowledge when the ack point reaches the index in this term. If the term ends first, the outcome is unknown.
    WaitFor {
        /// The term.
        term: Term,
        /// The entry that carries the batch.
        index: LogIndex,
        /// The watermark that has to reach it.
        ack_point: AckPoint,
        /// The content of the acknowledgement.
        produced: Acknowledgement,
    },
    /// Acknowledge now: the batch duplicates an applied one.
    Done(Acknowledgement),
    /// The item was rejected, or its outcome is unknown.
    Rejected(ProduceError),
}

/// The content of a produce acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgement {
    /// Offset of its first record; −1 while it has none.
    pub base_offset: Offset,
    /// Its greatest timestamp: the log append time, where the topic stamps it.
    pub max_timestamp: TimestampMs,
    /// The slot of a deferred message, which identifies it together with the entry's index.
    pub deferred_slot: Option<u32>,
}

/// Why a batch was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProduceError {
    /// The batch may or may not be stored. Retriable.
    #[error("the outcome is unknown; retry")]
    Unknown,
    /// This node is not the leader. Retriable.
    #[error("this node does not lead the broker group")]
    NotLeading,
    /// The partition is not, or no longer, hosted here.
    #[error("the partition is not hosted here")]
    UnknownPartition,
    /// The topic is no mirror, or it is fenced.
    #[error("the topic accepts no batches from a link")]
    NotCopying,
    /// The batches of a mirror do not continue its log.
    #[error("the copied batches do not continue the log at offset {expected}")]
    WrongOffset {
        /// The log end offset, with the entries in flight.
        expected: Offset,
    },
    /// The deferred message does not exist.
    #[error("there is no such half or delayed message")]
    NoSuchDeferred,
    /// The deferred message ended differently, or cannot end this way.
    #[error("the operation conflicts with the current state of the half or delayed message")]
    ConflictingEnd,
    /// The id of a prepare has a verdict.
    #[error("record {position}: its duolog.prepare id is already decided: use a new id for each attempt")]
    IdDecided {
        /// The record's position in the producer's batch.
        position: u32,
    },
    /// The id of a prepare belongs to another record.
    #[error("record {position}: another record of the partition has its duolog.prepare id: use one id per record")]
    IdInUse {
        /// The record's position in the producer's batch.
        position: u32,
    },
    /// The batch neither follows the producer's last batch nor duplicates one in its window.
    #[error("producer sequence {found} does not follow {last}")]
    OutOfOrderSequence {
        /// First sequence of the batch.
        found: i32,
        /// Last sequence that was accepted; −1 when none was.
        last: i32,
    },
    /// The batch's transaction has ended in the partition. Retriable: the coordinator then decides.
    #[error("the batch's transaction has ended")]
    TransactionEnded,
    /// The batch does not belong to the transaction that its producer has open in the partition.
    #[error("the producer has another transaction open")]
    TransactionOpen,
    /// The producer is fenced by a newer epoch.
    #[error("producer epoch {found} is older than {current}")]
    StaleEpoch {
        /// The batch's epoch.
        found: ProducerEpoch,
        /// The newest known epoch.
        current: ProducerEpoch,
    },
}

/// A batch accepted despite a sequence gap, after a loss that the durability mode allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SequenceGap {
    /// The partition.
    pub partition: TopicPartition,
    /// The producer.
    pub producer_id: ProducerId,
    /// Last replicated sequence; −1 if the epoch has none.
    pub last: i32,
    /// First sequence of the batch.
    pub found: i32,
}
