//! The seal of a term: the log's proof that every acknowledged entry precedes it.
//!
//! ```text
//!  log:                       elected ── Unseal ──────────────────────── Seal ── the next term finds no gap
//!  acknowledges uncommitted:     no           │ applied   yes    a hold │   no
//! ```
//!
//! A term begins sealed. Only [`RaftGroup::maintain_seal`] proposes the two commands, so they are in order.

use std::sync::Arc;
use std::time::Duration;

use duolog_state::Command;
use duolog_state::command::LossCommand;
use duolog_types::Term;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::group::RaftGroup;

/// Raft rejects proposals until a leader has heard from a quorum.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// How long a planned end of a term waits for its seal.
const SEAL_TIMEOUT: Duration = Duration::from_millis(400);

#[derive(Debug, Default)]
pub(super) struct Seal {
    phase: Phase,
    holds: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Sealed,
    /// One of the commands is in flight.
    Changing,
    Unsealed(Term),
}

/// Keeps the terms that a replica leads sealed, until it is dropped.
#[must_use]
pub struct SealHold(watch::Sender<Seal>);

impl Drop for SealHold {
    fn drop(&mut self) {
        self.0.send_modify(|seal| seal.holds -= 1);
    }
}

impl RaftGroup {
    /// Whether the entries that the leader of `term` has appended so far may be acknowledged before their commit.
    #[must_use]
    pub fn is_unsealed(&self, term: Term) -> bool {
        self.seal.borrow().phase == Phase::Unsealed(term)
    }

    /// Seals this node's term before its planned end. After a timeout, the term may end with a gap.
    pub async fn seal(&self) -> SealHold {
        self.seal.send_modify(|seal| seal.holds += 1);
        let hold = SealHold(self.seal.clone());
        if !self.is_suspended() {
            let _ = timeout(SEAL_TIMEOUT, self.wait_for_seal(|seal| seal.phase == Phase::Sealed)).await;
        }
        hold
    }

    /// Unseals each term that this replica leads, except during a [`SealHold`]. It ends with the Raft core.
    pub async fn maintain_seal(self: Arc<Self>) {
        let mut leadership = self.leadership();
        loop {
            let Ok(term) = leadership.wait_for(|now| now.is_self).await.map(|now| now.term) else { return };
            let has_ended = tokio::select! {
                biased;
                ended = leadership.wait_for(|now| !now.is_self || now.term != term) => ended.is_err(),
                () = self.follow_holds(term) => false,
            };
            self.set_phase(Phase::Sealed);
            if has_ended {
                return;
            }
        }
    }

    async fn follow_holds(&self, term: Term) {
        loop {
            self.wait_for_seal(|seal| seal.holds == 0).await;
            self.set_phase(Phase::Changing);
            tokio::select! {
                biased;
                () = self.wait_for_seal(|seal| seal.holds > 0) => {}
                () = self.unseal(term) => self.wait_for_seal(|seal| seal.holds > 0).await,
            }
            self.set_phase(Phase::Changing);
            while self.commit_seal(term).await.is_none() {
                sleep(RETRY_PAUSE).await;
            }
            self.set_phase(Phase::Sealed);
        }
    }

    async fn unseal(&self, term: Term) {
        loop {
            let command = Command::Loss(LossCommand::Unseal { leader: self.replica, now: self.clock.now() });
            if let Ok(response) = self.propose_as(term, self.proposal(&command)).await
                && matches!(response.await, Ok(Ok(_)))
            {
                return self.set_phase(Phase::Unsealed(term));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// It does not wait for the apply, which a hung disk prevents.
    async fn commit_seal(&self, term: Term) -> Option<()> {
        let response = self.propose_as(term, self.proposal(&Command::Loss(LossCommand::Seal))).await.ok()?;
        let (_, last) = self.last_entry_after_queue().await?;
        let mut watermarks = self.watermarks();
        tokio::select! {
            biased;
            response = response => response.ok()?.ok().map(drop),
            marks = watermarks.wait_for(|marks| marks.committed_next > last.0) => marks.ok().map(drop),
        }
    }

    async fn wait_for_seal(&self, condition: fn(&Seal) -> bool) {
        // `self` has a sender.
        let _ = self.seal.subscribe().wait_for(condition).await;
    }

    fn set_phase(&self, phase: Phase) {
        self.seal.send_modify(|seal| seal.phase = phase);
    }
}
