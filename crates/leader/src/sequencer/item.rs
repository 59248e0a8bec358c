//! Inputs of the sequencer.

use std::sync::Arc;

use duolog_record::RecordBatch;
use duolog_record::entry::{
    Address, CLOSE_BYTES, Deferred, MARKER_BATCH_BYTES, MARKER_HEAD_BYTES, PAYLOAD_BYTES, SLOT_BYTES,
};
use duolog_types::{
    Durability, FlushPolicy, LeaderEpoch, Term, TimestampMs, TopicPartition, TransactionMarker, TransactionNumber,
    TransactionVersion,
};

use super::BatchSteps;

/// Identifies a waiter. The driver chooses it and never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaiterId(pub u64);

/// An item to sequence.
#[derive(Debug, Clone)]
pub enum Item {
    /// A record batch.
    Produce(ProduceItem),
    /// The end of a deferred message.
    End(EndItem),
    /// The end of a Kafka transaction.
    Marker(MarkerItem),
    /// Batches that a cluster link has copied.
    Mirror(MirrorItem),
}

/// A record batch to be sequenced. It has passed `validate_produced`.
#[derive(Debug, Clone)]
pub struct ProduceItem {
    /// The recipient of the reply.
    pub waiter: WaiterId,
    /// The target partition.
    pub partition: TopicPartition,
    /// The batch; producer id, epoch and sequence are read from its header.
    pub batch: RecordBatch,
    /// Set for a deferred message. The batch then has one record.
    pub deferred: Option<Deferred>,
    /// For a single record split off the producer's batch: its position in that batch, from 0.
    pub split_position: Option<u32>,
    /// Set for each part of a batch with a prepare or a verdict.
    pub batch_steps: Option<Arc<BatchSteps>>,
    /// The slot flags that add its records to light queues, or 0.
    pub light_flags: u8,
    /// Set for a batch of a Kafka transaction.
    pub transaction: Option<TransactionalWrite>,
    /// When it arrived, by the leader's clock.
    pub arrival: TimestampMs,
    /// The topic's durability now; it is stamped on the batch.
    pub durability: Durability,
    /// Whether the topic's configuration lets a failover or a power loss take acknowledged batches. That leaves a sequence gap.
    /// It does not follow from `durability`: a new leader stamps `sync/sync` until it has applied its whole log.
    pub allows_sequence_gap: bool,
    /// Whether an earlier batch of the producer came directly before it on its connection.
    pub is_pipelined: bool,
    /// The batch's flush policy.
    pub flush: FlushPolicy,
    /// `flush.messages`: flush immediately once the partition has this many records since the last immediate flush.
    pub flush_records: Option<i64>,
    /// The leader's clock, for topics with log append time.
    pub log_append_time: Option<TimestampMs>,
}

/// The transaction that a batch belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionalWrite {
    /// The transaction that the coordinator has added the partition to. Without it, the batch can only continue a
    /// transaction that is open in the partition.
    pub number: Option<TransactionNumber>,
    /// Under version 2, a producer that is new to the partition starts with sequence 0.
    pub version: TransactionVersion,
}

/// A transaction marker, to be sequenced. It is always `sync/sync`.
#[derive(Debug, Clone, Copy)]
pub struct MarkerItem {
    /// The recipient of the reply.
    pub waiter: WaiterId,
    /// The target partition.
    pub partition: TopicPartition,
    /// The transaction and its outcome.
    pub marker: TransactionMarker,
    /// The term of the coordinator that sent it.
    pub coordinator_epoch: LeaderEpoch,
    /// The leader's clock.
    pub now: TimestampMs,
}

/// Batches of a mirror or of a topic restore, to be sequenced at their own offsets, all or none. They are always `sync/sync`.
#[derive(Debug, Clone)]
pub struct MirrorItem {
    /// The recipient of the reply.
    pub waiter: WaiterId,
    /// The target partition.
    pub partition: TopicPartition,
    /// At least one batch. They have no producer, and span every offset from the log end on.
    pub batches: Vec<RecordBatch>,
    /// See [`ProduceItem::light_flags`].
    pub light_flags: u8,
    /// The leader's clock.
    pub arrival: TimestampMs,
    /// Whether they come from a backup. The topic is then no mirror.
    pub is_restored: bool,
}

/// The end of a deferred message, to be sequenced. The entry that carries the message is applied.
#[derive(Debug, Clone, Copy)]
pub struct EndItem {
    /// The recipient of the reply.
    pub waiter: WaiterId,
    /// The message's partition.
    pub partition: TopicPartition,
    /// The message's location in the log.
    pub address: Address,
    /// The term of its entry. Another entry may have that index if the original was lost with its leader.
    pub term: Term,
    /// How it ends.
    pub end: DeferredEnd,
    /// The leader's clock.
    pub now: TimestampMs,
    /// How long the state retains an end that does not make the message visible.
    pub keep_until: TimestampMs,
    /// See [`ProduceItem::durability`].
    pub durability: Durability,
    /// See [`ProduceItem::flush`].
    pub flush: FlushPolicy,
    /// See [`ProduceItem::flush_records`].
    pub flush_records: Option<i64>,
}

/// How a deferred message ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DeferredEnd {
    /// Its transaction is committed: it becomes visible.
    Commit,
    /// Its transaction is rolled back.
    RollBack,
    /// Its delivery time has come: it becomes visible.
    Deliver,
    /// Its delivery is cancelled.
    Recall,
    /// A verdict has committed it: it becomes visible.
    Publish {
        /// The message of the partition that must become visible first.
        after: Option<Address>,
    },
}

impl Item {
    /// The recipient of the reply.
    #[must_use]
    pub fn waiter(&self) -> WaiterId {
        match self {
            Self::Produce(item) => item.waiter,
            Self::End(item) => item.waiter,
            Self::Marker(item) => item.waiter,
            Self::Mirror(item) => item.waiter,
        }
    }

    /// The partition that it writes to.
    #[must_use]
    pub fn partition(&self) -> TopicPartition {
        match self {
            Self::Produce(item) => item.partition,
            Self::End(item) => item.partition,
            Self::Marker(item) => item.partition,
            Self::Mirror(item) => item.partition,
        }
    }

    /// Its size in an entry, excluding its first slot.
    pub(super) fn size_bytes(&self) -> usize {
        match self {
            Self::Produce(ProduceItem { deferred: Some(deferred), batch, .. }) => {
                deferred.head_bytes() + batch.size_bytes()
            }
            Self::Produce(item) => item.batch.size_bytes(),
            Self::End(_) => PAYLOAD_BYTES.max(CLOSE_BYTES),
            Self::Marker(_) => MARKER_HEAD_BYTES + MARKER_BATCH_BYTES,
            Self::Mirror(item) => item
                .batches
                .iter()
                .map(|batch| SLOT_BYTES + batch.size_bytes())
                .sum::<usize>()
                .saturating_sub(SLOT_BYTES),
        }
    }
}

impl From<ProduceItem> for Item {
    fn from(item: ProduceItem) -> Self {
        Self::Produce(item)
    }
}

impl From<EndItem> for Item {
    fn from(item: EndItem) -> Self {
        Self::End(item)
    }
}
