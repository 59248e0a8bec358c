//! Table values for deferred (half or delayed) messages, before and after they become visible.

use duolog_record::BatchFilter;
use duolog_record::check_back::IdHash;
use duolog_record::entry::{Address, Deferred, DeferredReason, Payload, Slot};
use duolog_types::{Offset, Term, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::codec::versioned;
use crate::keys::TimerKind;

/// A deferred message. The row pins its entry in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferredRow {
    /// The term of its entry.
    pub term: Term,
    /// First byte of the batch within the entry's body.
    pub start: u32,
    /// Size of the batch in bytes.
    pub size_bytes: u32,
    /// Its state.
    pub state: DeferredState,
    /// Bloom filters of its tags, ids and keys.
    pub filter: BatchFilter,
    /// Whether it was stored with a [`super::DeferredQueuesRow`].
    pub has_light_queues: bool,
}

/// The state of a deferred message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeferredState {
    /// A half message: its transaction has not ended.
    Half {
        /// The time of the next transaction check.
        check_at: TimestampMs,
        /// Transaction checks so far.
        checks: u32,
        /// When an operator last resumed its checks. Its age counts from then.
        resumed_at: Option<TimestampMs>,
    },
    /// A delayed message that is not due yet.
    Delayed {
        /// When it becomes visible.
        deliver_at: TimestampMs,
    },
    /// It is visible. The row lives as long as its row in the consume queue.
    Visible {
        /// Why it was deferred.
        reason: DeferredReason,
        /// Its offset.
        offset: Offset,
        /// Transaction checks so far; 0 for a delayed message.
        checks: u32,
    },
    /// Its transaction was rolled back. The row is retained for a while.
    RolledBack {
        /// When the row expires.
        keep_until: TimestampMs,
    },
    /// A half message whose checks have stopped. It stays until its producer or an operator ends it.
    ParkedHalf {
        /// When its checks stopped.
        parked_at: TimestampMs,
        /// Transaction checks so far.
        checks: u32,
    },
    /// A Kafka producer's half message without a verdict.
    Prepared {
        /// Its id.
        id: IdHash,
        /// When it arrived.
        prepared_at: TimestampMs,
        /// The time of the next check; `None` if it is parked.
        check_at: Option<TimestampMs>,
        /// Checks so far.
        checks: u32,
        /// When an operator last resumed its checks. Its age counts from then.
        resumed_at: Option<TimestampMs>,
    },
    /// A Kafka producer's half message that is committed and waits for its offset.
    Committed {
        /// A number that grows with the log position of its verdict.
        position: i64,
    },
}

/// The deferred message that an offset refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceRow(pub Address);

/// A timer's value: the partition of its deferred message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerRow(pub TopicPartition);

impl DeferredRow {
    /// The row of a newly stored message.
    #[must_use]
    pub fn new(slot: &Slot, term: Term, deferred: Deferred, arrival: TimestampMs, filter: BatchFilter) -> Self {
        let state = match deferred.reason {
            DeferredReason::Half => DeferredState::Half { check_at: deferred.time, checks: 0, resumed_at: None },
            DeferredReason::Delayed => DeferredState::Delayed { deliver_at: deferred.time },
            DeferredReason::CheckBack(id, _) => DeferredState::Prepared {
                id,
                prepared_at: arrival,
                check_at: Some(deferred.time),
                checks: 0,
                resumed_at: None,
            },
        };
        Self {
            term,
            start: slot.start,
            size_bytes: slot.size_bytes(),
            state,
            filter,
            has_light_queues: slot.has_light_queues(),
        }
    }

    /// The payload of a reference to this message.
    #[must_use]
    pub fn payload(&self, address: Address) -> Payload {
        Payload { address, term: self.term, start: self.start, size_bytes: self.size_bytes }
    }
}

impl DeferredState {
    /// Its timer, if it has one.
    #[must_use]
    pub fn timer(&self) -> Option<(TimerKind, TimestampMs)> {
        match self {
            Self::Half { check_at, .. } => Some((TimerKind::CheckBack, *check_at)),
            Self::ParkedHalf { parked_at, .. } => Some((TimerKind::Parked, *parked_at)),
            Self::Delayed { deliver_at } => Some((TimerKind::Delivery, *deliver_at)),
            Self::Prepared { check_at: Some(check_at), .. } => Some((TimerKind::InDoubt, *check_at)),
            Self::Prepared { check_at: None, prepared_at, .. } => Some((TimerKind::Parked, *prepared_at)),
            Self::Committed { position } => Some((TimerKind::Publication, TimestampMs(*position))),
            Self::Visible { .. } => None,
            Self::RolledBack { keep_until } => Some((TimerKind::Expiry, *keep_until)),
        }
    }

    /// Transaction checks of an open or committed half message; otherwise 0.
    #[must_use]
    pub fn checks(&self) -> u32 {
        match self {
            Self::Half { checks, .. }
            | Self::ParkedHalf { checks, .. }
            | Self::Prepared { checks, .. }
            | Self::Visible { checks, .. } => *checks,
            Self::Delayed { .. } | Self::RolledBack { .. } | Self::Committed { .. } => 0,
        }
    }

    /// Why it is deferred; `None` once it has ended.
    #[must_use]
    pub fn waiting(&self) -> Option<DeferredReason> {
        match self {
            Self::Half { .. } | Self::ParkedHalf { .. } | Self::Prepared { .. } | Self::Committed { .. } => {
                Some(DeferredReason::Half)
            }
            Self::Delayed { .. } => Some(DeferredReason::Delayed),
            Self::Visible { .. } | Self::RolledBack { .. } => None,
        }
    }
}

versioned!(ReferenceRow, TimerRow);
