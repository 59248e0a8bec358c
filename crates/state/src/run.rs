//! The validator that accepts or skips sequencer entries. Apply and the leader's append hook both use it.
//!
//! A *run* is (term, n). Its leader opens it with a barrier and numbers its entries 0, 1, 2 …
//!
//! ```text
//! log:   barrier(t=3,n=0)   #0   #1   #3   barrier(t=3,n=1)   #0   barrier(t=3,n=0)   #1
//! check: opens run          ✓    ✓    ✗    opens run          ✓    ✗ older             ✓
//!                                     └ Raft rejected #2: the rest of the run is skipped
//! ```
//!
//! An entry is accepted only if its run's term is the entry's term, its run is the open one, its number is the next
//! one, and every base offset equals the log end offset. Slots without offsets (deferred messages and closes) do not
//! affect log ends. A slot for an unknown or deleted partition is skipped without affecting the rest. The result
//! depends only on the log.

use std::collections::BTreeMap;

use bytes::Bytes;
use duolog_record::entry::{EntryHeader, Slot};
use duolog_types::{FeatureLevel, Offset, Term, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::StateError;
use crate::codec::{self, versioned};

/// The body of an entry of kind `RunBarrier`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunBarrier {
    /// The term whose leader opens the run.
    pub term: Term,
    /// The run within the term.
    pub run: u64,
}

impl RunBarrier {
    /// The body of an entry. It raises its broker group to `level`, which MUST NOT exceed the cluster's level.
    #[must_use]
    pub fn encode(&self, level: FeatureLevel) -> Bytes {
        Bytes::from(codec::encode(self, level))
    }

    /// Reads the body of an entry.
    ///
    /// # Errors
    /// `TooOld`, `Undecodable`.
    pub fn decode(body: &[u8]) -> Result<Self, StateError> {
        codec::decode(body)
    }
}

/// The open run, of which `next_number` entries are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRun {
    /// Its barrier.
    pub barrier: RunBarrier,
    /// The number that the next entry must have.
    pub next_number: u64,
}
versioned!(RunBarrier, OpenRun);

/// Why an entry is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SkipReason {
    /// The entry's term is not its run's: it is a late proposal of another leader.
    #[error("it is a late proposal of another leader")]
    OtherTerm,
    /// Its run is not the open one.
    #[error("its run is not open")]
    RunNotOpen,
    /// An earlier entry of the run is missing.
    #[error("it is entry {found} of its run, expected {expected}")]
    WrongNumber {
        /// The number of the entry.
        found: u64,
        /// The expected number.
        expected: u64,
    },
    /// A base offset is not the log end offset.
    #[error("slot {slot} starts at offset {found}, expected {expected}")]
    WrongOffset {
        /// The slot.
        slot: u32,
        /// Its base offset.
        found: Offset,
        /// The log end offset.
        expected: Offset,
    },
}

/// The result of validating an entry of kind `Batches`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The entry is accepted, except for these slots (usually none).
    Accepted {
        /// Slots whose partition is unknown or deleted here, ascending.
        skipped_slots: Vec<u32>,
    },
    /// The entry is skipped.
    Rejected(SkipReason),
}

/// The log end offsets that the validator checks and advances.
pub trait LogEnds {
    /// The log end offset; `None` when the partition is unknown or deleted here.
    ///
    /// # Errors
    /// When the tables fail.
    fn log_end(&mut self, partition: TopicPartition) -> Result<Option<Offset>, StateError>;

    /// Advances the log end offset after an accepted entry.
    fn advance(&mut self, partition: TopicPartition, end: Offset);
}

/// The entry validator. Its only state is the open run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EntryValidator {
    open: Option<OpenRun>,
}

impl EntryValidator {
    /// Creates a validator that resumes from an open run.
    #[must_use]
    pub fn new(open: Option<OpenRun>) -> Self {
        Self { open }
    }

    /// The open run.
    #[must_use]
    pub fn open(&self) -> Option<OpenRun> {
        self.open
    }

    /// Validates a barrier in an entry of term `entry_term`. Returns whether it opens its run.
    pub fn barrier(&mut self, entry_term: Term, barrier: RunBarrier) -> bool {
        let opens = barrier.term == entry_term && self.open.is_none_or(|open| barrier > open.barrier);
        if opens {
            self.open = Some(OpenRun { barrier, next_number: 0 });
        }
        opens
    }

    /// Validates an entry of kind `Batches`. If it is accepted, advances the run and the log ends.
    ///
    /// # Errors
    /// If `ends` fails. Nothing is advanced then.
    pub fn batches(
        &mut self,
        entry_term: Term,
        header: EntryHeader,
        slots: impl Iterator<Item = Slot>,
        ends: &mut impl LogEnds,
    ) -> Result<Verdict, StateError> {
        let open = match self.check_run(entry_term, header) {
            Ok(open) => open,
            Err(rejection) => return Ok(Verdict::Rejected(rejection)),
        };
        let (moved, skipped_slots) = match check_offsets(slots, ends)? {
            Ok(checked) => checked,
            Err(rejection) => return Ok(Verdict::Rejected(rejection)),
        };
        for (partition, end) in moved {
            ends.advance(partition, end);
        }
        self.open = Some(OpenRun { next_number: open.next_number + 1, ..open });
        Ok(Verdict::Accepted { skipped_slots })
    }

    fn check_run(&self, entry_term: Term, header: EntryHeader) -> Result<OpenRun, SkipReason> {
        if header.run_term != entry_term {
            return Err(SkipReason::OtherTerm);
        }
        let barrier = RunBarrier { term: header.run_term, run: header.run };
        let open = self.open.filter(|open| open.barrier == barrier).ok_or(SkipReason::RunNotOpen)?;
        if header.number != open.next_number {
            return Err(SkipReason::WrongNumber { found: header.number, expected: open.next_number });
        }
        Ok(open)
    }
}

type Checked = (BTreeMap<TopicPartition, Offset>, Vec<u32>);

/// Checks the entry's base offsets per partition without advancing anything.
fn check_offsets(
    slots: impl Iterator<Item = Slot>,
    ends: &mut impl LogEnds,
) -> Result<Result<Checked, SkipReason>, StateError> {
    let mut moved = BTreeMap::new();
    let mut skipped_slots = Vec::new();
    for (slot, number) in slots.zip(0_u32..) {
        let end = match moved.get(&slot.partition) {
            Some(end) => Some(*end),
            None => ends.log_end(slot.partition)?,
        };
        match end {
            None => skipped_slots.push(number),
            Some(_) if !slot.takes_offsets() => {}
            // The sequencer never creates an empty slot; it would share its base offset with the next batch.
            Some(_) if slot.record_count == 0 => skipped_slots.push(number),
            Some(end) if end != slot.base_offset => {
                return Ok(Err(SkipReason::WrongOffset { slot: number, found: slot.base_offset, expected: end }));
            }
            Some(_) => {
                moved.insert(slot.partition, slot.end_offset());
            }
        }
    }
    Ok(Ok((moved, skipped_slots)))
}

/// Log ends of entries that are appended and not yet applied, layered over the applied log ends.
///
/// It is created when the run's barrier is applied, so no earlier run has entries in flight. The applied log end is
/// therefore exact at a partition's first use, and this map tracks every entry after that.
pub struct PendingEnds<F> {
    pending: BTreeMap<TopicPartition, Offset>,
    applied: F,
}

impl<F> PendingEnds<F>
where
    F: FnMut(TopicPartition) -> Result<Option<Offset>, StateError>,
{
    /// Nothing pending; `applied` looks up the applied log end offset.
    pub fn new(applied: F) -> Self {
        Self { pending: BTreeMap::new(), applied }
    }

    /// Removes a deleted partition.
    pub fn remove_partition(&mut self, partition: TopicPartition) {
        self.pending.remove(&partition);
    }
}

impl<F> LogEnds for PendingEnds<F>
where
    F: FnMut(TopicPartition) -> Result<Option<Offset>, StateError>,
{
    fn log_end(&mut self, partition: TopicPartition) -> Result<Option<Offset>, StateError> {
        if let Some(end) = self.pending.get(&partition) {
            return Ok(Some(*end));
        }
        // An unknown partition may be created later, so the miss is not cached.
        (self.applied)(partition)
    }

    fn advance(&mut self, partition: TopicPartition, end: Offset) {
        self.pending.insert(partition, end);
    }
}

#[cfg(test)]
mod tests {
    use duolog_record::entry::{Address, Close, Closing, Deferred, DeferredReason, NO_OFFSET, Payload, SlotKind};
    use duolog_types::{Durability, LogIndex, ProducerEpoch, ProducerId, TimestampMs, TopicId};

    use super::*;

    fn tp(partition: u32) -> TopicPartition {
        TopicPartition { topic: TopicId([1; 16]), partition }
    }

    fn slot(partition: u32, base_offset: i64, record_count: u32) -> Slot {
        Slot {
            kind: SlotKind::Batch,
            partition: tp(partition),
            base_offset: Offset(base_offset),
            record_count,
            start: 0,
            end: 0,
            max_timestamp: TimestampMs(0),
            durability: Durability::default(),
            flags: 0,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: -1,
        }
    }

    fn header(term: u64, run: u64, number: u64) -> EntryHeader {
        EntryHeader { run_term: Term(term), run, number }
    }

    /// Partitions 0..10 exist and are empty.
    fn ends() -> PendingEnds<impl FnMut(TopicPartition) -> Result<Option<Offset>, StateError>> {
        PendingEnds::new(|tp: TopicPartition| Ok((tp.partition < 10).then_some(Offset(0))))
    }

    fn barrier(term: u64, run: u64) -> RunBarrier {
        RunBarrier { term: Term(term), run }
    }

    fn accepted() -> Verdict {
        Verdict::Accepted { skipped_slots: Vec::new() }
    }

    #[test]
    fn run_is_accepted_in_order_until_a_gap() {
        let mut validator = EntryValidator::default();
        let mut ends = ends();
        assert!(validator.barrier(Term(3), barrier(3, 0)));
        for (entry, expected) in [
            (header(3, 0, 0), accepted()),
            (header(3, 0, 1), accepted()),
            (header(3, 0, 3), Verdict::Rejected(SkipReason::WrongNumber { found: 3, expected: 2 })),
            (header(3, 0, 1), Verdict::Rejected(SkipReason::WrongNumber { found: 1, expected: 2 })),
            (header(3, 1, 2), Verdict::Rejected(SkipReason::RunNotOpen)),
            (header(2, 0, 2), Verdict::Rejected(SkipReason::OtherTerm)),
        ] {
            let found = validator.batches(Term(3), entry, std::iter::empty(), &mut ends).unwrap();
            assert_eq!(found, expected, "{entry:?}");
        }
    }

    #[test]
    fn only_a_newer_run_of_the_entrys_own_term_opens() {
        let mut validator = EntryValidator::default();
        for (entry_term, barrier, opens) in [
            (2, barrier(3, 0), false),
            (3, barrier(3, 1), true),
            (3, barrier(3, 1), false),
            (3, barrier(3, 0), false),
            (3, barrier(3, 2), true),
            (4, barrier(4, 0), true),
            (4, barrier(3, 9), false),
        ] {
            assert_eq!(validator.barrier(Term(entry_term), barrier), opens, "{barrier:?} in term {entry_term}");
        }
    }

    #[test]
    fn base_offsets_follow_the_log_end_within_and_between_entries() {
        let mut validator = EntryValidator::default();
        let mut ends = ends();
        validator.barrier(Term(1), barrier(1, 0));
        let mut validate = |number, slots: Vec<Slot>| {
            validator.batches(Term(1), header(1, 0, number), slots.into_iter(), &mut ends).unwrap()
        };
        assert_eq!(validate(0, vec![slot(0, 0, 2), slot(1, 0, 1), slot(0, 2, 3)]), accepted());
        let rejection = SkipReason::WrongOffset { slot: 1, found: Offset(4), expected: Offset(5) };
        assert_eq!(validate(1, vec![slot(1, 1, 1), slot(0, 4, 1)]), Verdict::Rejected(rejection));
        assert_eq!(validate(1, vec![slot(1, 1, 1), slot(0, 5, 1)]), accepted());
    }

    #[test]
    fn only_reference_assigns_offset_to_deferred_batch() {
        let mut validator = EntryValidator::default();
        let mut ends = ends();
        validator.barrier(Term(1), barrier(1, 0));
        let address = Address { index: LogIndex(3), slot: 0 };
        let without = |partition, kind| Slot { kind, ..slot(partition, NO_OFFSET.0, 1) };
        let deferred = SlotKind::Deferred(Deferred { reason: DeferredReason::Half, time: TimestampMs(5) });
        let close = SlotKind::Close(Close { address, closing: Closing::Recalled, keep_until: TimestampMs(6) });
        let payload = SlotKind::Reference(Payload { address, term: Term(1), start: 120, size_bytes: 70 });
        let reference = |offset| Slot { kind: payload, ..slot(0, offset, 1) };
        let slots = vec![
            slot(0, 0, 2),
            without(0, deferred),
            without(99, deferred),
            reference(2),
            without(0, close),
            slot(0, 3, 1),
        ];
        let found = validator.batches(Term(1), header(1, 0, 0), slots.into_iter(), &mut ends).unwrap();
        assert_eq!(found, Verdict::Accepted { skipped_slots: vec![2] });
        assert_eq!(ends.log_end(tp(0)), Ok(Some(Offset(4))));
        let again = validator.batches(Term(1), header(1, 0, 1), [reference(2)].into_iter(), &mut ends).unwrap();
        let rejection = SkipReason::WrongOffset { slot: 0, found: Offset(2), expected: Offset(4) };
        assert_eq!(again, Verdict::Rejected(rejection));
    }

    #[test]
    fn batch_for_unknown_partition_is_skipped_individually() {
        let mut validator = EntryValidator::default();
        let mut ends = ends();
        validator.barrier(Term(1), barrier(1, 0));
        let slots = vec![slot(0, 0, 1), slot(99, 7, 1), slot(0, 1, 1)];
        let found = validator.batches(Term(1), header(1, 0, 0), slots.into_iter(), &mut ends).unwrap();
        assert_eq!(found, Verdict::Accepted { skipped_slots: vec![1] });
        assert_eq!(ends.log_end(tp(0)), Ok(Some(Offset(2))));
    }
}
