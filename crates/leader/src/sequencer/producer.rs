//! Sequence validation for idempotent producers.
//!
//! It follows Kafka's `ProducerAppendInfo` and `ProducerStateEntry`. A window holds a producer's last five batches in a
//! partition with their offsets, plus all batches in flight. Sequences wrap from `i32::MAX` to 0.
//! It also tracks the producer's Kafka transaction in the partition, with the batches and markers in flight.

use std::collections::VecDeque;

use duolog_record::entry::EntryHeader;
use duolog_state::rows::ProducerRow;
use duolog_state::sequence;
use duolog_types::{AckPoint, ProducerEpoch, TransactionMarker, TransactionNumber, limits};

use super::{Acknowledgement, ProduceError, TransactionalWrite};

/// The epoch and sequence range of an idempotent batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) epoch: ProducerEpoch,
    pub(super) base_sequence: i32,
    pub(super) record_count: u32,
    /// See [`super::ProduceItem::split_position`]. The window stores the records of a split batch as one batch.
    pub(super) split_position: Option<u32>,
}

impl Claim {
    fn last_sequence(&self) -> i32 {
        sequence::last_of(self.base_sequence, self.record_count)
    }
}

/// A batch in the window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WindowBatch {
    first_sequence: i32,
    last_sequence: i32,
    pub(super) produced: Acknowledgement,
    /// Set if this run sequenced the batch.
    pub(super) origin: Option<Origin>,
}

/// The entry that carries a batch, and what its producer waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) entry: EntryHeader,
    pub(super) ack_point: AckPoint,
}

/// A producer in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ProducerWindow {
    epoch: ProducerEpoch,
    /// Empty if a marker started the epoch.
    batches: VecDeque<WindowBatch>,
    pub(super) has_open_transaction: bool,
    last_marker: Option<WindowMarker>,
}

/// The marker that ended the producer's last transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WindowMarker {
    number: TransactionNumber,
    pub(super) produced: Acknowledgement,
    /// Set if this run sequenced the marker.
    pub(super) origin: Option<Origin>,
}

/// The result of validating a batch against its producer's window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The producer is unknown, so any sequence is accepted (as in Kafka since KIP-360).
    New,
    /// The batch has the next sequence.
    Next,
    /// There is a gap before it; `last` is −1 when the epoch is new.
    Ahead { last: i32 },
    /// The batch duplicates this one.
    Duplicate(WindowBatch),
    /// Its sequences are already used, but it is not in the window. Its records may be new.
    Behind { last: i32 },
    /// The producer is fenced by a newer epoch.
    StaleEpoch { current: ProducerEpoch },
}

impl ProducerWindow {
    /// Loads the window from the applied state.
    pub(super) fn of(row: ProducerRow) -> Self {
        let batches: VecDeque<_> = row
            .batches
            .into_iter()
            .map(|batch| WindowBatch {
                first_sequence: batch.first_sequence,
                last_sequence: batch.last_sequence,
                produced: Acknowledgement {
                    base_offset: batch.base_offset,
                    max_timestamp: batch.max_timestamp,
                    deferred_slot: None,
                },
                origin: None,
            })
            .collect();
        let last_marker = row.last_marker.map(|marker| WindowMarker {
            number: marker.number,
            produced: Acknowledgement {
                base_offset: marker.offset,
                max_timestamp: marker.timestamp,
                deferred_slot: None,
            },
            origin: None,
        });
        Self { epoch: row.epoch, batches, has_open_transaction: row.transaction_start.is_some(), last_marker }
    }

    /// The last marker, if it ended this transaction or a later one.
    pub(super) fn ended(&self, number: TransactionNumber) -> Option<WindowMarker> {
        self.last_marker.filter(|marker| number <= marker.number)
    }

    /// Adds an accepted marker. The sequences continue unless it raises the epoch.
    pub(super) fn push_marker(&mut self, marker: TransactionMarker, produced: Acknowledgement, origin: Origin) {
        if marker.producer.epoch > self.epoch {
            self.epoch = marker.producer.epoch;
            self.batches.clear();
        }
        self.has_open_transaction = false;
        self.last_marker = Some(WindowMarker { number: marker.number, produced, origin: Some(origin) });
    }

    /// Adds an accepted batch and evicts old ones that are no longer in flight.
    pub(super) fn push(
        &mut self,
        claim: &Claim,
        produced: Acknowledgement,
        origin: Origin,
        is_in_flight: impl Fn(EntryHeader) -> bool,
    ) {
        if claim.epoch != self.epoch {
            self.epoch = claim.epoch;
            self.batches.clear();
        }
        let continued = self.batches.pop_back_if(|batch| {
            claim.split_position > Some(0) && sequence::advance(batch.last_sequence, 1) == claim.base_sequence
        });
        self.batches.push_back(WindowBatch {
            first_sequence: continued.map_or(claim.base_sequence, |batch| batch.first_sequence),
            last_sequence: claim.last_sequence(),
            produced,
            origin: Some(origin),
        });
        while self.batches.len() > limits::PRODUCER_BATCHES_REMEMBERED
            && !self.batches[0].origin.is_some_and(|origin| is_in_flight(origin.entry))
        {
            self.batches.pop_front();
        }
    }

    /// Whether any batch or marker is in flight. If so, the window must not be evicted.
    pub(super) fn is_in_flight(&self, is_in_flight: impl Fn(EntryHeader) -> bool) -> bool {
        let origins = self.batches.iter().map(|batch| batch.origin).chain(self.last_marker.map(|marker| marker.origin));
        origins.flatten().any(|origin| is_in_flight(origin.entry))
    }

    fn last_sequence(&self) -> i32 {
        self.batches.back().map_or(-1, |batch| batch.last_sequence)
    }

    fn validate(&self, claim: &Claim) -> Verdict {
        if claim.epoch < self.epoch {
            return Verdict::StaleEpoch { current: self.epoch };
        }
        if claim.epoch > self.epoch || self.batches.is_empty() {
            return if claim.base_sequence == 0 { Verdict::Next } else { Verdict::Ahead { last: -1 } };
        }
        let is_same = |batch: &&WindowBatch| match claim.split_position {
            None => (batch.first_sequence, batch.last_sequence) == (claim.base_sequence, claim.last_sequence()),
            Some(_) => {
                let from_first = |sequence| sequence::distance(batch.first_sequence, sequence);
                from_first(claim.base_sequence) <= from_first(batch.last_sequence)
            }
        };
        if let Some(duplicate) = self.batches.iter().find(is_same) {
            return Verdict::Duplicate(*duplicate);
        }
        let last = self.last_sequence();
        let expected = sequence::advance(last, 1);
        if claim.base_sequence == expected {
            Verdict::Next
        } else if !sequence::is_before(claim.base_sequence, expected) {
            Verdict::Ahead { last }
        } else {
            Verdict::Behind { last }
        }
    }
}

/// Validates a batch against a window, if there is one.
pub(super) fn validate(window: Option<&ProducerWindow>, claim: &Claim) -> Verdict {
    window.map_or(Verdict::New, |window| window.validate(claim))
}

/// Checks that a new batch fits the producer's transaction in the partition. A batch of a transaction that has ended
/// here would open a transaction that no marker ends.
pub(super) fn check_transaction(
    window: Option<&ProducerWindow>,
    claim: &Claim,
    write: Option<TransactionalWrite>,
) -> Result<(), ProduceError> {
    let open = window.filter(|window| window.has_open_transaction);
    let has_ended = write.is_some_and(|write| match write.number {
        Some(number) => window.is_some_and(|window| window.ended(number).is_some()),
        None => open.is_none(),
    });
    match open {
        _ if has_ended => Err(ProduceError::TransactionEnded),
        Some(window) if write.is_none() || window.epoch != claim.epoch => Err(ProduceError::TransactionOpen),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::{Offset, Term, TimestampMs};

    use super::*;

    fn claim(epoch: i16, base_sequence: i32, record_count: u32) -> Claim {
        Claim { epoch: ProducerEpoch(epoch), base_sequence, record_count, split_position: None }
    }

    fn origin(number: u64) -> Origin {
        let entry = EntryHeader { run_term: Term(1), run: 0, number };
        Origin { entry, ack_point: AckPoint::Committed }
    }

    fn produced(base_offset: i64) -> Acknowledgement {
        Acknowledgement { base_offset: Offset(base_offset), max_timestamp: TimestampMs(0), deferred_slot: None }
    }

    /// Batches of 10 records from sequence `first`, in epoch 1.
    fn window(first: i32, count: usize) -> ProducerWindow {
        let mut window = ProducerWindow::default();
        for number in 0..count {
            let base = sequence::advance(first, 10 * number as u32);
            window.push(&claim(1, base, 10), produced(10 * number as i64), origin(number as u64), |_| false);
        }
        window
    }

    #[test]
    fn classifies_each_kind_of_batch() {
        // The window holds 20..70 of 0..70.
        let window = window(0, 7);
        for (claim, expected) in [
            (claim(1, 70, 1), Verdict::Next),
            (claim(1, 71, 1), Verdict::Ahead { last: 69 }),
            (claim(1, 60, 10), Verdict::Duplicate(window.batches[4])),
            (claim(1, 20, 10), Verdict::Duplicate(window.batches[0])),
            (claim(1, 60, 5), Verdict::Behind { last: 69 }),
            (claim(1, 65, 10), Verdict::Behind { last: 69 }),
            (claim(1, 10, 10), Verdict::Behind { last: 69 }),
            (claim(1, 15, 10), Verdict::Behind { last: 69 }),
            (claim(0, 70, 1), Verdict::StaleEpoch { current: ProducerEpoch(1) }),
            (claim(2, 0, 1), Verdict::Next),
            (claim(2, 1, 1), Verdict::Ahead { last: -1 }),
        ] {
            assert_eq!(window.validate(&claim), expected, "{claim:?}");
        }
        assert_eq!(validate(None, &claim(3, 99, 1)), Verdict::New);
    }

    #[test]
    fn sequences_wrap_around() {
        let window = window(i32::MAX - 14, 2);
        assert_eq!(window.last_sequence(), 4);
        assert_eq!(window.validate(&claim(1, 5, 1)), Verdict::Next);
        assert_eq!(window.validate(&claim(1, i32::MAX - 4, 10)), Verdict::Duplicate(window.batches[1]));
        assert_eq!(window.validate(&claim(1, 6, 1)), Verdict::Ahead { last: 4 });
        assert_eq!(window.validate(&claim(1, i32::MAX - 24, 10)), Verdict::Behind { last: 4 });
    }

    #[test]
    fn in_flight_batches_are_tracked_beyond_five() {
        let mut window = window(0, 1);
        for number in 1..9 {
            window.push(&claim(1, 10 * number, 10), produced(0), origin(number as u64), |_| true);
        }
        assert_eq!(window.batches.len(), 9);
        window.push(&claim(1, 90, 10), produced(0), origin(9), |entry| entry.number >= 3);
        assert_eq!(window.batches.len(), 7);
    }
}
