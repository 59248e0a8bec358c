//! The first membership of a broker group, its changes, and the forced one after a lost quorum.

use std::collections::BTreeMap;
use std::sync::Arc;

use duolog_types::topology::ReplicaId;
use duolog_types::{LogIndex, Term};
use openraft::errors::{self, RaftError};
use openraft::raft::Precondition;

use crate::group::proposals::{ProposeError, outcome};
use crate::group::{RaftGroup, error_text};
use crate::types::type_config::{
    AppendRequest, CommittedLeaderId, Member, MembershipChange, Proposal, RaftEntry, RaftMembership, RaftPayload,
    RaftVote, StoredMembership, raft_log_id, raft_nodes,
};

/// Why a broker group was not initialized.
#[derive(Debug, thiserror::Error)]
pub enum InitializeError {
    /// The replica has a vote or an entry.
    #[error("the broker group is already initialized")]
    AlreadyInitialized,
    /// The voters do not include this replica.
    #[error("this node is not an initial member")]
    NotMember,
    /// The Raft core has stopped, for this reason.
    #[error("{0}")]
    Stopped(String),
}

impl RaftGroup {
    /// Writes the first membership, and stands for election.
    ///
    /// # Errors
    /// See [`InitializeError`].
    pub async fn initialize(&self, voters: BTreeMap<u64, Member>) -> Result<(), InitializeError> {
        self.raft.initialize(raft_nodes(voters)).await.map_err(|error| match error {
            RaftError::APIError(errors::InitializeError::NotAllowed(_)) => InitializeError::AlreadyInitialized,
            RaftError::APIError(_) => InitializeError::NotMember,
            RaftError::Fatal(error) => InitializeError::Stopped(error_text::fatal(&error)),
        })
    }

    /// The effective membership after the changes in the Raft core's queue, such as one that has timed out. `None` if the core has
    /// stopped.
    pub async fn membership_after_queue(&self) -> Option<Arc<StoredMembership>> {
        self.raft.with_raft_state(|state| state.membership_state.effective().clone()).await.ok()
    }

    /// Changes the membership as leader of `term`, if it still is `base`. Waits for the commit. The system group keeps a former voter
    /// as a learner.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn change_membership(
        &self,
        term: Term,
        base: &StoredMembership,
        change: MembershipChange,
    ) -> Result<(), ProposeError> {
        let unchanged = [
            Precondition::CommittedLeaderId { committed_leader_id: CommittedLeaderId::new(term.0) },
            Precondition::LastMembershipLogId { last_membership_log_id: *base.log_id() },
        ];
        self.wake_core().await;
        match self.raft.change_membership_if(change, self.id.is_system(), unchanged).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(error)) => outcome(Err(error)).map(drop),
            Err(RaftError::Fatal(error)) => Err(ProposeError::Unknown(error_text::fatal(&error))),
        }
    }

    /// Appends `first`, and makes this replica the only voter among `members`. It then elects itself, which commits its whole log.
    /// This ignores leases and the power-loss guard, so the other voters must be fenced.
    ///
    /// The replica gets the entries as if a leader of `term` had sent them. So it needs no restart, and openraft keeps its invariants.
    /// Returns the index of `first`; `None` if the log no longer ends with `last`, the term is outdated, or the core has stopped.
    ///
    /// # Panics
    /// `members` lacks this replica.
    pub async fn force_membership(
        &self,
        term: Term,
        last: Option<(Term, LogIndex)>,
        first: Proposal,
        members: BTreeMap<u64, Member>,
    ) -> Option<LogIndex> {
        if self.last_entry() != last {
            return None;
        }
        let membership =
            RaftMembership::new(vec![[self.replica.0].into()], raft_nodes(members)).expect("the voter is a member");
        // A crash may keep only the first entry. The group then still has no quorum, and is rebuilt again.
        let payloads = [RaftPayload::Normal(first), RaftPayload::Membership(membership)];
        let next_index = last.map_or(0, |(_, index)| index.0 + 1);
        let entry = |(payload, index)| RaftEntry { log_id: raft_log_id(term.0, index), payload };
        // No replica has this id. No client is sent to it either, because it names this node.
        let sender = ReplicaId::new(self.node_id(), !self.replica.number());
        let request = AppendRequest {
            vote: RaftVote::new_committed(term.0, sender.0),
            prev_log_id: last.map(|(term, index)| raft_log_id(term.0, index.0)),
            entries: payloads.into_iter().zip(next_index..).map(entry).collect(),
            leader_commit: None,
        };
        self.raft.append_entries(request).await.ok()?.ok()?;
        self.raft.trigger().elect(false).await.ok()?;
        Some(LogIndex(next_index))
    }
}
