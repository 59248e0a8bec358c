//! Refusal of a prepare whose id is taken. An id is validated against the applied state and the steps in flight.
//!
//! The whole batch is refused. A producer assumes that a failed batch has used no sequence, and stored no record.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use duolog_record::check_back::{IdHash, Step};
use duolog_record::entry::EntryHeader;
use duolog_state::StateError;
use duolog_state::rows::PreparedIdRow;
use duolog_types::TopicPartition;

use super::ProduceItem;
use super::output::ProduceError;
use super::state::SequencerState;

/// The prepares and verdicts of a producer's batch. All parts of the batch share it.
#[derive(Debug)]
pub struct BatchSteps {
    steps: Vec<Option<(IdHash, Step)>>,
    /// Set when a part is refused, for the parts after it.
    refusal: OnceLock<ProduceError>,
}

impl BatchSteps {
    /// `steps` has one item per record of the batch.
    #[must_use]
    pub fn new(steps: Vec<Option<(IdHash, Step)>>) -> Self {
        Self { steps, refusal: OnceLock::new() }
    }
}

/// The ids with a step in flight.
#[derive(Debug, Default)]
pub(super) struct PreparedIds {
    /// The last step of each id, and its entry. Verdicts for unknown ids have no effect and are left out.
    in_flight: BTreeMap<(TopicPartition, IdHash), (Step, EntryHeader)>,
}

impl PreparedIds {
    /// Why a part must be refused. The first part is validated for the whole batch. Each later one is validated again,
    /// because another producer's items may be queued in between.
    pub(super) fn refusal(
        &self,
        item: &ProduceItem,
        state: &dyn SequencerState,
    ) -> Result<Option<ProduceError>, StateError> {
        let (Some(batch), Some(own)) = (&item.batch_steps, item.split_position) else { return Ok(None) };
        if let Some(refusal) = batch.refusal.get() {
            return Ok(Some(*refusal));
        }
        let steps = if own == 0 { &batch.steps[..] } else { &batch.steps[own as usize..][..1] };
        let mut in_batch = BTreeMap::new();
        for (step, position) in steps.iter().zip(own..) {
            let Some((id, step)) = *step else { continue };
            let last = match in_batch.get(&id) {
                Some(last) => Some(*last),
                None => self.last_step(item.partition, id, state)?,
            };
            let refusal = match (step, last) {
                (Step::Prepare { .. }, Some(Step::Decide(_))) => ProduceError::IdDecided { position },
                (Step::Prepare { .. }, Some(last)) if last != step => ProduceError::IdInUse { position },
                (Step::Decide(_), None) => continue,
                _ => {
                    in_batch.insert(id, step);
                    continue;
                }
            };
            return Ok(Some(*batch.refusal.get_or_init(|| refusal)));
        }
        Ok(None)
    }

    /// The step of a part, unless it is a verdict for an unknown id.
    pub(super) fn effective_step(
        &self,
        item: &ProduceItem,
        state: &dyn SequencerState,
    ) -> Result<Option<(IdHash, Step)>, StateError> {
        Ok(match item.deferred.and_then(|deferred| deferred.step()) {
            Some((id, Step::Decide(_))) if self.last_step(item.partition, id, state)?.is_none() => None,
            step => step,
        })
    }

    pub(super) fn insert(&mut self, partition: TopicPartition, (id, step): (IdHash, Step), entry: EntryHeader) {
        self.in_flight.insert((partition, id), (step, entry));
    }

    /// Drops the steps of the entries that are no longer in flight.
    pub(super) fn retain(&mut self, is_in_flight: impl Fn(EntryHeader) -> bool) {
        self.in_flight.retain(|_, (_, entry)| is_in_flight(*entry));
    }

    fn last_step(
        &self,
        partition: TopicPartition,
        id: IdHash,
        state: &dyn SequencerState,
    ) -> Result<Option<Step>, StateError> {
        if let Some((step, _)) = self.in_flight.get(&(partition, id)) {
            return Ok(Some(*step));
        }
        Ok(state.prepared_id(partition, id)?.map(|row| match row {
            PreparedIdRow::InDoubt { checksum, .. } => Step::Prepare { checksum },
            PreparedIdRow::Decided(verdict) => Step::Decide(verdict),
        }))
    }
}
