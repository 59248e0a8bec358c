//! Proposals to the local leader, and their outcomes.

use std::time::Duration;

use bytes::Bytes;
use duolog_state::{Command, EntryKind};
use duolog_types::topology::ReplicaId;
use duolog_types::{FlushPolicy, LogIndex, NodeId, Term};
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;

use crate::group::{RaftGroup, error_text};
use crate::types::type_config::{CommandResponse, CommittedLeaderId, Proposal, TypeConfig, term_of};

/// How a proposal ended; see [`outcome`].
pub type ProposalResult = ClientWriteResult<TypeConfig>;

/// A failed proposal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Rejected before it was appended. Retry at the leader.
    #[error("this node is not the leader; known leader: {}", duolog_types::list(*leader))]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The proposal may or may not be committed.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

impl RaftGroup {
    /// Proposes an entry as leader of `term`. It is rejected if the term has ended. The receiver yields the response
    /// once the entry is applied, or an error.
    ///
    /// # Errors
    /// The Raft core has stopped.
    pub async fn propose_as(
        &self,
        term: Term,
        proposal: Proposal,
    ) -> Result<oneshot::Receiver<ProposalResult>, ProposeError> {
        loop {
            self.wake_core().await;
            let held_until = self.held_until.borrow().filter(|until| *until > tokio::time::Instant::now());
            let Some(until) = held_until else { break };
            drop(tokio::time::timeout_at(until, self.held_until.subscribe().wait_for(Option::is_none)).await);
        }
        let (responder, receiver) = ProgressResponder::complete_only();
        self.raft
            .write(proposal)
            .with_leader(CommittedLeaderId::new(term.0))
            .responder(responder)
            .await
            .map_err(|fatal| ProposeError::Unknown(fatal.to_string()))?;
        Ok(receiver)
    }

    /// [`RaftGroup::propose_command`] at the group's level, with an immediate flush.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, command: &Command) -> Result<(LogIndex, CommandResponse), ProposeError> {
        self.propose_command(command.encode(self.feature_level()), FlushPolicy::Now).await
    }

    /// The proposal of a command, encoded for this group's feature level. It is flushed at once.
    #[must_use]
    pub fn proposal(&self, command: &Command) -> Proposal {
        Proposal::command(command.encode(self.feature_level()))
    }

    /// Proposes a command on this node, which must lead; waits until it is applied here.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose_command(
        &self,
        command: Bytes,
        flush: FlushPolicy,
    ) -> Result<(LogIndex, CommandResponse), ProposeError> {
        let leadership = *self.leadership.borrow();
        if !leadership.is_self {
            return Err(ProposeError::NotLeader { leader: leadership.leader });
        }
        let proposal = Proposal { kind: EntryKind::Command, flush, body: command };
        let receiver = self.propose_as(leadership.term, proposal).await?;
        match self.unless_suspended(receiver).await {
            Some(Ok(result)) => outcome(result),
            Some(Err(_)) => Err(ProposeError::Unknown("the Raft core has stopped".to_owned())),
            None => Err(ProposeError::Unknown("the leader has lost its quorum".to_owned())),
        }
    }

    /// Makes new proposals wait for this time, or until [`Self::release_proposals`]. Returns the last entry, or `None` if the Raft
    /// core has stopped.
    pub async fn hold_proposals(&self, time: Duration) -> Option<(Term, LogIndex)> {
        self.held_until.send_replace(Some(tokio::time::Instant::now() + time));
        self.last_entry_after_queue().await
    }

    /// Ends [`Self::hold_proposals`], and returns the last entry before that.
    pub async fn release_proposals(&self) -> Option<(Term, LogIndex)> {
        let last = self.last_entry_after_queue().await;
        self.held_until.send_replace(None);
        last
    }

    /// The Raft core responds after the proposals in its queue.
    pub(super) async fn last_entry_after_queue(&self) -> Option<(Term, LogIndex)> {
        let last = self.raft.with_raft_state(|state| state.log_ids.last().copied()).await.ok()??;
        Some((Term(term_of(&last)), LogIndex(last.index)))
    }

    /// Waits until `count` voters, this leader among them, have written the entry at `index` of its `term` to their logs.
    /// Returns `false` when the term ends or is suspended first.
    pub async fn received_by(&self, count: usize, term: Term, index: LogIndex) -> bool {
        self.marks.await_all(tokio::time::Instant::now());
        let mut marks = self.marks.subscribe();
        let mut leadership = self.leadership();
        loop {
            let current = *leadership.borrow_and_update();
            if !current.is_self || current.term != term {
                return false;
            }
            let voters = self.voting_replicas().pop().unwrap_or_default();
            let received =
                self.marks.get().into_iter().filter(|(id, mark)| {
                    voters.contains(&ReplicaId(*id)) && mark.term == term.0 && mark.index >= index.0
                });
            if 1 + received.count() >= count.min(voters.len()) {
                return true;
            }
            tokio::select! {
                changed = self.unless_suspended(marks.changed()) => if changed.is_none() { return false },
                changed = leadership.changed() => if changed.is_err() { return false },
            }
        }
    }
}

/// Converts openraft's write result.
///
/// # Errors
/// See [`ProposeError`].
pub fn outcome(result: ProposalResult) -> Result<(LogIndex, CommandResponse), ProposeError> {
    match result {
        Ok(response) => Ok((LogIndex(response.log_id.index), response.data)),
        Err(ClientWriteError::ForwardToLeader(forward)) => Err(ProposeError::NotLeader {
            leader: match forward.reason {
                // This node is the leader, but its lease has expired.
                ForwardReason::LeaseExpired => None,
                ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                    forward.leader_id.map(|id| ReplicaId(id).node())
                }
            },
        }),
        Err(error) => Err(ProposeError::Unknown(error_text::write_error(&error))),
    }
}
