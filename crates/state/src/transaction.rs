//! The state machine of a transactional id. Apply runs it, and the coordinator runs it on a copy of the
//! row to respond to requests that change nothing. The results follow Kafka 4.4.0.
//!
//! ```text
//!          Init             Add              End, Abort, Init            written
//!  (none) ──────▶ Empty ─────────▶ Ongoing ───────────────────▶ Prepare ─────────▶ Complete
//!                   ▲                 ▲                 Add                           │
//!                   │                 └───────────────────────────────────────────────┤
//!                   └─────────────────────────────────────────────────────────────────┘
//!                                                       Init
//! ```
//!
//! Invariant: a participant is stored before anything is written to it, and stays until it has the marker.

use duolog_types::{
    ProducerEpoch, ProducerId, ProducerIdentity, TimestampMs, TransactionError, TransactionMarker, TransactionNumber,
    TransactionOutcome, TransactionVersion, limits,
};

use crate::command::{TransactionAction, TransactionResult, TransactionUpdate};
use crate::rows::{Participant, Participants, TransactionPhase, TransactionRow};

/// Why an action did not finish.
enum Failure {
    NeedsProducerId,
    Rejected(TransactionError),
}

impl From<TransactionError> for Failure {
    fn from(error: TransactionError) -> Self {
        Self::Rejected(error)
    }
}

/// Applies an update to the row of its transactional id; `None` is an id that does not exist. Returns the result and
/// whether the row changed.
pub fn update(stored: &mut Option<TransactionRow>, update: &TransactionUpdate) -> (TransactionResult, bool) {
    let Some(row) = stored else {
        let result = create(stored, update);
        return (result, stored.is_some());
    };
    let before = row.clone();
    if let Some(marker) = update.written {
        row.complete(marker);
    }
    let result = match row.act(update) {
        Ok(()) => row.done(),
        Err(Failure::NeedsProducerId) => TransactionResult::NeedsProducerId,
        Err(Failure::Rejected(error)) => TransactionResult::Rejected(error),
    };
    if update.action == TransactionAction::Expire(before.updated) && !before.is_active() {
        *stored = None;
        return (result, true);
    }
    let has_changed = *row != before;
    if has_changed {
        row.updated = update.now;
    }
    (result, has_changed)
}

fn create(stored: &mut Option<TransactionRow>, update: &TransactionUpdate) -> TransactionResult {
    let TransactionAction::Init { timeout_ms, .. } = update.action else {
        return TransactionResult::Rejected(TransactionError::InvalidProducerIdMapping);
    };
    let Some(id) = update.new_producer_id else { return TransactionResult::NeedsProducerId };
    let row = TransactionRow {
        producer: ProducerIdentity { id, epoch: ProducerEpoch(0) },
        previous: None,
        timeout_ms,
        number: TransactionNumber(0),
        phase: TransactionPhase::Empty,
        participants: Participants::new(),
        started: None,
        updated: update.now,
    };
    stored.insert(row).done()
}

impl TransactionRow {
    /// Whether a transaction is open or still needs markers.
    #[must_use]
    pub fn is_active(&self) -> bool {
        matches!(self.phase, TransactionPhase::Ongoing | TransactionPhase::Prepare(_))
    }

    /// Whether a participant was added, with whichever broker group.
    #[must_use]
    pub fn has_participant(&self, participant: &Participant) -> bool {
        self.participants.iter().any(|(_, stored)| stored == participant)
    }

    /// The marker that the participants must get.
    #[must_use]
    pub fn marker(&self) -> Option<TransactionMarker> {
        match self.phase {
            TransactionPhase::Prepare(marker) => Some(marker),
            TransactionPhase::Empty | TransactionPhase::Ongoing | TransactionPhase::Complete(_) => None,
        }
    }

    /// Whether the open transaction has exceeded its timeout.
    #[must_use]
    pub fn has_timed_out(&self, now: TimestampMs) -> bool {
        let is_over = |started: TimestampMs| now.0.saturating_sub(started.0) > i64::from(self.timeout_ms);
        self.phase == TransactionPhase::Ongoing && self.started.is_some_and(is_over)
    }

    /// Completes the transaction if `written` is its marker.
    pub fn complete(&mut self, written: TransactionMarker) {
        if self.marker() == Some(written) {
            self.phase = TransactionPhase::Complete(written.outcome);
            self.participants.clear();
        }
    }

    /// Aborts an ongoing transaction and fences the producer, which may have outlived lost entries. That producer may have
    /// any later epoch, so the row takes the reserved one.
    pub(crate) fn restore(&mut self) {
        (self.producer.epoch, self.previous) = (ProducerEpoch(i16::MAX), None);
        if self.phase == TransactionPhase::Ongoing {
            let producer = self.producer;
            let number = self.number;
            self.phase =
                TransactionPhase::Prepare(TransactionMarker { producer, number, outcome: TransactionOutcome::Abort });
        }
    }

    fn done(&self) -> TransactionResult {
        TransactionResult::Done { producer: self.producer, number: self.number }
    }

    fn act(&mut self, update: &TransactionUpdate) -> Result<(), Failure> {
        let new_id = update.new_producer_id;
        match &update.action {
            TransactionAction::Init { timeout_ms, current } => self.init(*timeout_ms, *current, new_id),
            TransactionAction::Add { producer, participants } => Ok(self.add(*producer, participants, update.now)?),
            TransactionAction::Verify { producer, participants } => Ok(self.verify(*producer, participants)?),
            TransactionAction::End { producer, outcome, version: TransactionVersion::V1 } => {
                Ok(self.end_v1(*producer, *outcome)?)
            }
            TransactionAction::End { producer, outcome, version: TransactionVersion::V2 } => {
                self.end_v2(*producer, *outcome, new_id, update.now)
            }
            TransactionAction::Abort(number) if *number == self.number => match self.phase {
                TransactionPhase::Ongoing => self.prepare_with_bump(TransactionOutcome::Abort, new_id),
                TransactionPhase::Prepare(marker) if marker.outcome == TransactionOutcome::Commit => {
                    Err(TransactionError::InvalidState.into())
                }
                TransactionPhase::Empty | TransactionPhase::Prepare(_) | TransactionPhase::Complete(_) => Ok(()),
            },
            TransactionAction::Fence => {
                self.restore();
                Ok(())
            }
            TransactionAction::Abort(_) | TransactionAction::Complete | TransactionAction::Expire(_) => Ok(()),
        }
    }

    fn init(
        &mut self,
        timeout_ms: i32,
        current: Option<ProducerIdentity>,
        new_id: Option<ProducerId>,
    ) -> Result<(), Failure> {
        let is_retry = current.is_some() && current == self.previous && self.phase != TransactionPhase::Ongoing;
        if !is_retry && current.is_some_and(|current| current != self.producer) {
            return Err(TransactionError::ProducerFenced.into());
        }
        if self.phase == TransactionPhase::Ongoing {
            self.prepare_with_bump(TransactionOutcome::Abort, new_id)?;
            self.previous = current;
        }
        if self.is_active() {
            return Err(TransactionError::Concurrent.into());
        }
        if !is_retry {
            self.bump(new_id)?;
            self.previous = current;
        }
        (self.phase, self.timeout_ms, self.started) = (TransactionPhase::Empty, timeout_ms, None);
        Ok(())
    }

    fn add(
        &mut self,
        producer: ProducerIdentity,
        participants: &Participants,
        now: TimestampMs,
    ) -> Result<(), TransactionError> {
        self.check_writer(producer)?;
        let is_group = |(_, participant): &&(_, Participant)| matches!(participant, Participant::Offsets(_));
        if self.participants.union(participants).filter(is_group).count() > limits::TRANSACTION_GROUPS_MAX {
            return Err(TransactionError::TooManyGroups);
        }
        if self.phase != TransactionPhase::Ongoing {
            (self.phase, self.started) = (TransactionPhase::Ongoing, Some(now));
            self.number.0 += 1;
        }
        self.participants.extend(participants.iter().cloned());
        Ok(())
    }

    fn verify(&self, producer: ProducerIdentity, participants: &Participants) -> Result<(), TransactionError> {
        self.check_writer(producer)?;
        let is_stored = |pair: &(_, Participant)| self.participants.contains(pair) || self.has_participant(&pair.1);
        let is_added = self.phase == TransactionPhase::Ongoing && participants.iter().all(is_stored);
        if is_added { Ok(()) } else { Err(TransactionError::NotAdded) }
    }

    fn end_v1(&mut self, producer: ProducerIdentity, outcome: TransactionOutcome) -> Result<(), TransactionError> {
        self.check_producer(producer)?;
        if self.phase == TransactionPhase::Ongoing {
            self.phase = TransactionPhase::Prepare(TransactionMarker { producer, number: self.number, outcome });
        }
        self.check_outcome(outcome)
    }

    fn end_v2(
        &mut self,
        producer: ProducerIdentity,
        outcome: TransactionOutcome,
        new_id: Option<ProducerId>,
        now: TimestampMs,
    ) -> Result<(), Failure> {
        if self.previous == Some(producer) && self.outcome().is_some() {
            return Ok(self.check_outcome(outcome)?);
        }
        self.check_writer(producer)?;
        // A client aborts without knowing whether a write has begun a transaction. The bump fences such a write.
        let is_empty = self.phase != TransactionPhase::Ongoing;
        if is_empty && outcome == TransactionOutcome::Commit {
            return Err(TransactionError::InvalidState.into());
        }
        self.prepare_with_bump(outcome, new_id)?;
        if is_empty {
            self.started = Some(now);
        }
        Ok(())
    }

    fn prepare_with_bump(&mut self, outcome: TransactionOutcome, new_id: Option<ProducerId>) -> Result<(), Failure> {
        let producer = self.bump(new_id)?;
        self.phase = TransactionPhase::Prepare(TransactionMarker { producer, number: self.number, outcome });
        Ok(())
    }

    /// Starts the next epoch, and returns the identity that fences the old one. The greatest epoch is reserved for
    /// that purpose: the producer continues with a new id instead.
    fn bump(&mut self, new_id: Option<ProducerId>) -> Result<ProducerIdentity, Failure> {
        let bumped =
            ProducerIdentity { epoch: ProducerEpoch(self.producer.epoch.0.saturating_add(1)), ..self.producer };
        let next = match bumped.epoch.0 {
            i16::MAX => ProducerIdentity { id: new_id.ok_or(Failure::NeedsProducerId)?, epoch: ProducerEpoch(0) },
            _ => bumped,
        };
        self.previous = Some(std::mem::replace(&mut self.producer, next));
        Ok(bumped)
    }

    fn outcome(&self) -> Option<TransactionOutcome> {
        match self.phase {
            TransactionPhase::Empty | TransactionPhase::Ongoing => None,
            TransactionPhase::Prepare(TransactionMarker { outcome, .. }) | TransactionPhase::Complete(outcome) => {
                Some(outcome)
            }
        }
    }

    fn check_outcome(&self, outcome: TransactionOutcome) -> Result<(), TransactionError> {
        if self.outcome() == Some(outcome) { Ok(()) } else { Err(TransactionError::InvalidState) }
    }

    fn check_producer(&self, producer: ProducerIdentity) -> Result<(), TransactionError> {
        if producer == self.producer {
            Ok(())
        } else if producer.id == self.producer.id || self.previous == Some(producer) {
            Err(TransactionError::ProducerFenced)
        } else {
            Err(TransactionError::InvalidProducerIdMapping)
        }
    }

    fn check_writer(&self, producer: ProducerIdentity) -> Result<(), TransactionError> {
        self.check_producer(producer)?;
        if self.marker().is_some() { Err(TransactionError::Concurrent) } else { Ok(()) }
    }
}
