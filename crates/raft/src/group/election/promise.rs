//! A follower's promise to take part in no election, for the renewals that its Raft core does not see.
//!
//! The core keeps this promise for heartbeats and appends. After a renewal, everything that could make the core vote is kept
//! from it: vote requests and triggered elections. Both need an [`ElectionPermit`].
//!
//! Invariants:
//! - No permit is given within the promise's length after a renewal, unless the core has taken over the promise.
//! - A renewal is accepted only if the core has accepted a heartbeat of its term, and no permit has existed since before that.

use std::sync::Arc;
use std::time::Duration;

use duolog_types::Term;
use openraft::raft::VoteResponse;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::group::RaftGroup;
use crate::group::followers::lease::Support;
use crate::types::type_config::{TypeConfig, raft_log_id};

/// The promise of one replica. Clones share it.
#[derive(Clone)]
pub struct Promise {
    length: Duration,
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    /// The term whose leader may renew.
    renewable: Option<Term>,
    /// The last renewal, until the core accepts a later heartbeat.
    renewed: Option<(Term, Instant)>,
    permits: usize,
    /// Counts the renewals and the ended permits.
    version: u64,
}

/// While it exists, the core may vote, and renewals are rejected.
pub struct ElectionPermit(Promise);

impl Drop for ElectionPermit {
    fn drop(&mut self) {
        let mut inner = self.0.inner.lock();
        inner.permits -= 1;
        inner.version += 1;
    }
}

impl Promise {
    pub(crate) fn new(length: Duration) -> Self {
        Self { length, inner: Arc::default() }
    }

    /// The value for [`Self::core_accepted`]. It MUST be read before the heartbeat is given to the core.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.inner.lock().version
    }

    /// Records that the core has accepted a heartbeat. Returns whether renewals may follow it.
    pub fn core_accepted(&self, term: Term, version: u64) -> bool {
        let mut inner = self.inner.lock();
        let is_latest = inner.version == version && inner.permits == 0;
        if is_latest {
            (inner.renewable, inner.renewed) = (Some(term), None);
        }
        is_latest
    }

    /// Ends the promise to the leader of `term`, which has given up its lease.
    pub fn release(&self, term: Term) {
        self.inner.lock().renewed.take_if(|(renewed, _)| *renewed == term);
    }

    fn renew(&self, term: Term, now: Instant) -> bool {
        let mut inner = self.inner.lock();
        let is_renewable = inner.renewable == Some(term);
        if is_renewable {
            inner.renewed = Some((term, now));
            inner.version += 1;
        }
        is_renewable
    }

    /// Returns a permit for a replica in `term`, if the promise has ended.
    fn permit(&self, term: Term, now: Instant) -> Option<ElectionPermit> {
        let mut inner = self.inner.lock();
        if inner.renewed.is_some_and(|(renewed, at)| renewed >= term && now < at + self.length) {
            return None;
        }
        inner.renewable = None;
        inner.permits += 1;
        Some(ElectionPermit(self.clone()))
    }
}

impl RaftGroup {
    /// Handles a renewal from the leader of `term`. Returns whether this replica confirms that leader.
    pub fn accept_renewal(&self, term: Term, now: Instant) -> bool {
        // A replica whose core has stopped knows no leader.
        let known = self.current_leadership();
        let is_accepted = known.term == term && known.leader.is_some() && self.promise.renew(term, now);
        if is_accepted {
            self.note_leader_contact(term, now);
        }
        is_accepted
    }

    /// `None` while a lease relies on this replica, as follower or as leader, or while its leader may only be slow. The permit MUST
    /// be held until the vote request or the trigger of an election is in the core's queue. A leadership transfer needs none.
    #[must_use]
    pub fn election_permit(&self) -> Option<ElectionPermit> {
        let (leadership, now) = (self.current_leadership(), Instant::now());
        let is_trusted = leadership.leader.is_some() && self.suspected_since(leadership.term).is_none();
        let was_heard = self.leader_heard_at.lock().is_some_and(|at| now < at + self.times.silence_max());
        if is_trusted && was_heard || self.leads_quorum(now) {
            return None;
        }
        self.promise.permit(leadership.term, now)
    }

    /// The response to a vote request that got no permit.
    #[must_use]
    pub fn vote_rejection(&self) -> VoteResponse<TypeConfig> {
        let last = self.log().last().max(self.log().purged());
        VoteResponse::new(self.current_vote(), last.map(|(term, index)| raft_log_id(term.0, index.0)), false)
    }

    /// Whether this node leads, and a quorum has confirmed it within the maximum election timeout.
    pub(crate) fn leads_quorum(&self, now: Instant) -> bool {
        let leadership = self.current_leadership();
        leadership.is_self && self.lease.is_valid(leadership.term.0, now, self.times.silence_max(), Support::Follows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LENGTH: Duration = Duration::from_millis(400);
    const TERM: Term = Term(7);

    #[test]
    fn renewal_withholds_permits() {
        let (promise, now) = (Promise::new(LENGTH), Instant::now());
        assert!(!promise.renew(TERM, now), "the core has accepted no heartbeat");
        let version = promise.version();
        assert!(promise.core_accepted(TERM, version));
        assert!(!promise.renew(Term(6), now));
        assert!(promise.renew(TERM, now));
        assert!(!promise.core_accepted(TERM, version), "this heartbeat is older than the renewal");
        assert!(promise.permit(TERM, now + LENGTH - Duration::from_millis(1)).is_none());
        assert!(promise.permit(TERM, now + LENGTH).is_some());
        assert!(!promise.renew(TERM, now + LENGTH), "the core may have voted");
    }

    #[test]
    fn heartbeat_that_overlaps_a_permit_allows_no_renewal() {
        let (promise, now) = (Promise::new(LENGTH), Instant::now());
        let permit = promise.permit(TERM, now);
        let version = promise.version();
        assert!(!promise.core_accepted(TERM, version));
        drop(permit);
        assert!(!promise.core_accepted(TERM, version));
        assert!(!promise.renew(TERM, now));
    }
}
