//! The requests that can make the Raft core vote.

use duolog_types::topology::ReplicaId;
use duolog_types::{LogIndex, Term};
use openraft::raft::VoteResponse;
use tokio::time::Instant;
use tonic::Status;

use super::machine::{Ballot, LastEntry, Rejection, Role};
use crate::group::RaftGroup;
use crate::group::error_text::unavailable;
use crate::transport::codec::{self, proto};
use crate::types::type_config::raft_log_id;

/// The phase of an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoteKind {
    /// It asks whether a vote would be granted, and changes no term.
    PreVote,
    /// The vote itself.
    Vote,
}

/// An admitted ballot. It ends when this is dropped.
struct BallotInFlight<'a>(&'a RaftGroup);

impl Drop for BallotInFlight<'_> {
    fn drop(&mut self) {
        self.0.update_election(|election| election.end_ballot());
    }
}

impl RaftGroup {
    /// Handles a vote request. It is not granted while a lease relies on this replica, or while its leader may only be slow.
    ///
    /// # Errors
    /// The request is malformed, the replica has just started or is guarded, or the Raft core has stopped.
    pub async fn vote(&self, kind: VoteKind, request: &proto::VoteRequest) -> Result<proto::VoteReply, Status> {
        let last = request.last.map(|id| (Term(id.term), LogIndex(id.index)));
        let ballot = match request.transfer_from {
            Some(leader) if kind == VoteKind::Vote => Ballot::Transfer(Term(leader.term)),
            _ => Ballot::Request,
        };
        let request = codec::vote_request_from_wire(request)?;
        let in_core = async {
            match kind {
                VoteKind::PreVote => self.raft.pre_vote(request).await,
                VoteKind::Vote => self.raft.vote(request).await,
            }
        };
        let response = match self.if_admitted(ballot, last, in_core).await {
            Ok(response) => response.map_err(unavailable)?,
            Err(Rejection::HasLeader) => {
                let last = self.last_entry().map(|(term, index)| raft_log_id(term.0, index.0));
                VoteResponse::new(self.current_vote(), last, false)
            }
            Err(rejection) => return Err(unavailable(rejection)),
        };
        Ok(codec::vote_reply_to_wire(&response, self.clock.report()))
    }

    /// Stands for election, unless a lease relies on this replica. Returns `false` if the power-loss guard forbids it.
    pub async fn stand(&self, first_phase: VoteKind) -> bool {
        // Another task reports a stopped core.
        let in_core = async { drop(self.raft.trigger().elect(first_phase == VoteKind::PreVote).await) };
        self.if_admitted(Ballot::Own, self.last_entry(), in_core).await != Err(Rejection::Guarded)
    }

    /// Handles a leader's notice of a leadership transfer. This replica stands if it is the target.
    ///
    /// # Errors
    /// The request is malformed, or the Raft core has stopped.
    pub async fn accept_transfer(&self, request: &proto::TransferRequest) -> Result<proto::TransferReply, Status> {
        if self.guard.is_guarded(self.id) {
            let rejection = "this node is guarded after a power loss and cannot stand for election".to_owned();
            return Ok(proto::TransferReply { rejection });
        }
        let request = codec::transfer_from_wire(request)?;
        let term = Term(request.from_leader().leader_id.term);
        self.update_election(|election| election.release(term));
        // If the transfer fails, the leader does not return.
        self.suspect_leader(term);
        let outcome = self.raft.handle_transfer_leader(request).await.map_err(unavailable)?;
        Ok(proto::TransferReply { rejection: outcome.err().map(|error| error.to_string()).unwrap_or_default() })
    }

    /// Records the last entry that a voter has just reported. A guarded replica takes part only in the election of a candidate
    /// whose log is as new as those of all voters.
    pub fn note_voter_log(&self, voter: ReplicaId, last: Option<(Term, LogIndex)>) {
        self.update_election(|election| election.note_report(voter, last, Instant::now()));
    }

    async fn if_admitted<T>(
        &self,
        ballot: Ballot,
        last: LastEntry,
        in_core: impl Future<Output = T>,
    ) -> Result<T, Rejection> {
        let guarded_among =
            self.guard.is_guarded(self.id).then(|| self.voting_replicas().into_iter().flatten().collect());
        let now = Instant::now();
        let role = Role { leadership: self.current_leadership(), leads_quorum: self.leads_quorum(now), guarded_among };
        self.update_election(|election| election.begin_ballot(ballot, last, &role, now))?;
        let _ballot = BallotInFlight(self);
        Ok(in_core.await)
    }
}
