//! A follower's contact with its leader: heartbeats, renewals and suspicion.

use duolog_types::Term;
use openraft::RaftState;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::machine::Election;
use crate::group::RaftGroup;
use crate::transport::codec::proto;
use crate::transport::codec::proto::append_reply::Outcome;
use crate::types::type_config::{AppendRequest, RaftVote, TypeConfig};

impl RaftGroup {
    /// Handles a heartbeat. Responds as soon as the core has processed it, so that a slow disk does not look like a dead node.
    ///
    /// # Errors
    /// The Raft core has stopped.
    pub async fn heartbeat(&self, request: AppendRequest) -> Result<proto::AppendReply, Status> {
        let vote = request.vote;
        let pending = self.election.borrow().begin_heartbeat(Term(vote.leader_id.term));
        let reply = tokio::select! {
            biased;
            reply = self.append(request) => reply?,
            true = self.has_processed_under(vote) => self.append_reply(&Ok(None)),
        };
        let log_matches = reply.outcome() == Outcome::Success;
        let is_renewable = reply.outcome() != Outcome::HigherVote
            && self.update_election(|election| election.accept_heartbeat(pending, log_matches, Instant::now()));
        Ok(proto::AppendReply {
            is_renewable,
            group: self.id.0,
            replica: self.replica.0,
            applied_next: self.applied_next().0,
            ..reply
        })
    }

    /// Waits until the Raft core has processed all earlier messages. Returns whether it follows the leader of `vote`.
    async fn has_processed_under(&self, vote: RaftVote) -> bool {
        let (sender, receiver) = oneshot::channel();
        // The core flushes a vote before it handles the next message.
        let inspect = move |state: &RaftState<TypeConfig>| {
            // The receiver is dropped if Raft's own response came first.
            let _ = sender.send(*state.vote_ref() == vote);
        };
        self.raft.external_request(inspect).await.is_ok() && receiver.await.unwrap_or(false)
    }

    /// Handles a renewal from the leader of `term`. Returns whether this replica confirms that leader.
    pub fn accept_renewal(&self, term: Term, now: Instant) -> bool {
        let known = self.current_leadership();
        self.injected_bugs.renewals() || self.update_election(|election| election.renew(term, known, now))
    }

    /// Suspects the leader of `term`, unless that term has ended.
    pub fn suspect_leader(&self, term: Term) {
        let known = self.current_leadership();
        self.update_election(|election| election.suspect(term, known, Instant::now()));
    }

    /// When this replica last accepted a heartbeat or a renewal.
    #[must_use]
    pub fn leader_heard_at(&self) -> Option<Instant> {
        self.election.borrow().heard_at()
    }

    /// Whether that was within the minimum election timeout.
    #[must_use]
    pub fn hears_leader(&self) -> bool {
        self.leader_heard_at().is_some_and(|at| at.elapsed() < self.times.lease())
    }

    /// Whether [`Self::wait_for_successor`] would wait.
    #[must_use]
    pub fn expects_successor(&self) -> bool {
        self.successor_deadline().is_some()
    }

    /// Waits until a suspected leader has returned or has a successor. The wait ends two promises after the suspicion began, so a
    /// broker group without a quorum delays nobody for long.
    pub async fn wait_for_successor(&self) {
        let mut election = self.election.subscribe();
        let mut leadership = self.leadership();
        let Some(deadline) = self.successor_deadline() else { return };
        let wait = async {
            while self.expects_successor() {
                tokio::select! {
                    biased;
                    _ = election.changed() => {}
                    changed = leadership.changed() => if changed.is_err() { return },
                }
            }
        };
        let _ = timeout_at(deadline, wait).await;
    }

    fn successor_deadline(&self) -> Option<Instant> {
        let known = self.current_leadership();
        self.election.borrow().successor_deadline(known).filter(|deadline| Instant::now() < *deadline)
    }

    /// Gives the machine an event. Its watchers wake only if the suspicion changes.
    pub(super) fn update_election<T>(&self, event: impl FnOnce(&mut Election) -> T) -> T {
        let mut output = None;
        self.election.send_if_modified(|election| {
            let before = election.suspicion();
            output = Some(event(election));
            election.suspicion() != before
        });
        output.expect("the closure has run")
    }
}
