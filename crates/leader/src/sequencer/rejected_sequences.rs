//! Each producer's earliest rejected sequence that the state does not have.
//!
//! A producer unknown to the state may start at any sequence, and in `async` modes a term's first batch may follow a
//! gap. When batch 0 is rejected, batch 1 is already in flight. Without this record, batch 1 would be accepted as the
//! first and the retry of batch 0 treated as a duplicate, which loses records.

use std::collections::BTreeMap;

use duolog_state::sequence;
use duolog_types::{ProducerEpoch, ProducerId, TopicPartition};

use super::producer::Claim;

/// Maximum tracked producers. At the limit all are dropped and the state alone decides, as in Kafka.
const NOTES_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(super) struct RejectedSequences {
    first: BTreeMap<(TopicPartition, ProducerId), (ProducerEpoch, i32)>,
}

impl RejectedSequences {
    /// Records a rejected batch. Keeps the earliest of the newest epoch, because a later run may be rejected first.
    pub(super) fn note(&mut self, key: (TopicPartition, ProducerId), claim: &Claim) {
        if self.first.len() >= NOTES_MAX {
            self.first.clear();
        }
        let noted = self.first.entry(key).or_insert((claim.epoch, claim.base_sequence));
        let is_earlier = noted.0 == claim.epoch && sequence::is_before(claim.base_sequence, noted.1);
        if is_earlier || noted.0 < claim.epoch {
            *noted = (claim.epoch, claim.base_sequence);
        }
    }

    /// The sequence that must precede this batch, if one is known.
    pub(super) fn missing_before(&self, key: (TopicPartition, ProducerId), claim: &Claim) -> Option<i32> {
        self.first
            .get(&key)
            .filter(|(epoch, first)| *epoch == claim.epoch && sequence::is_before(*first, claim.base_sequence))
            .map(|(_, first)| *first)
    }

    /// Whether the batch is the earliest rejected one.
    pub(super) fn is_noted(&self, key: (TopicPartition, ProducerId), claim: &Claim) -> bool {
        self.first.get(&key) == Some(&(claim.epoch, claim.base_sequence))
    }

    /// Clears the record once a batch of the producer is accepted.
    pub(super) fn remove(&mut self, key: (TopicPartition, ProducerId)) {
        self.first.remove(&key);
    }

    pub(super) fn clear(&mut self) {
        self.first.clear();
    }
}
