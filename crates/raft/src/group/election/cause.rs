//! What a replica knows about the end of a term, for the event history.

use duolog_types::events::ElectionCause;
use duolog_types::{NodeId, Term};

use crate::group::RaftGroup;

impl RaftGroup {
    /// Why this replica stopped following `leader` in `term`, which must be the last term in which it knew a leader.
    #[must_use]
    pub fn election_cause(&self, term: Term, leader: NodeId) -> ElectionCause {
        let election = self.election.borrow();
        if leader == self.node_id() {
            ElectionCause::SteppedDown
        } else if election.is_released(term) {
            ElectionCause::Transfer(leader)
        } else if election.suspected_since(term).is_some() {
            ElectionCause::Disconnected(leader)
        } else {
            ElectionCause::Silent(leader)
        }
    }

    /// Whether this node began a leadership transfer in `term`, which must be the last term that it led.
    #[must_use]
    pub fn has_transferred(&self, term: Term) -> bool {
        self.lease.has_transferred(term.0)
    }
}
