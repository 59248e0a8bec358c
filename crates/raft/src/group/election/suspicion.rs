//! A follower *suspects* its leader from the end of the heartbeat lane until the next heartbeat or renewal.
//!
//! A killed process closes its lanes at once. A live leader opens a new lane with its next heartbeat, long before the promise
//! ends. A firewall can prevent that, so suspicion MUST NOT shorten the promise.

use std::time::Duration;

use duolog_types::Term;
use tokio::time::{Instant, timeout_at};

use crate::group::RaftGroup;

/// Limits the wait for a successor if the election timeouts are long.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Suspicion {
    /// The term of the suspected leader.
    pub(super) term: Term,
    pub(super) since: Instant,
}

impl RaftGroup {
    /// Records an accepted heartbeat or renewal from the leader of `term`, who is no longer suspected.
    pub fn note_leader_contact(&self, term: Term, now: Instant) {
        *self.leader_heard_at.lock() = Some(now);
        // The heartbeat of a successor leaves it, because the leadership may not name that node yet.
        self.suspicion.send_if_modified(|suspicion| suspicion.take_if(|known| known.term == term).is_some());
    }

    /// Suspects the leader of `term`, unless that term has ended.
    pub fn suspect_leader(&self, term: Term) {
        if self.current_leadership().term <= term && self.suspected_since(term).is_none() {
            self.suspicion.send_replace(Some(Suspicion { term, since: Instant::now() }));
        }
    }

    pub(super) fn suspected_since(&self, term: Term) -> Option<Instant> {
        self.suspicion.borrow().filter(|suspicion| suspicion.term == term).map(|suspicion| suspicion.since)
    }

    /// Whether [`Self::wait_for_successor`] would wait.
    #[must_use]
    pub fn expects_successor(&self) -> bool {
        self.successor_deadline().is_some()
    }

    /// Waits until a suspected leader has returned or has a successor. The wait ends two promises after the suspicion began, so a
    /// broker group without a quorum delays nobody for long.
    pub async fn wait_for_successor(&self) {
        let (mut suspicion, mut leadership) = (self.suspicion.subscribe(), self.leadership());
        let Some(deadline) = self.successor_deadline() else { return };
        let wait = async {
            while self.expects_successor() {
                tokio::select! {
                    biased;
                    _ = suspicion.changed() => {}
                    changed = leadership.changed() => if changed.is_err() { return },
                }
            }
        };
        let _ = timeout_at(deadline, wait).await;
    }

    fn successor_deadline(&self) -> Option<Instant> {
        let Suspicion { term, since } = (*self.suspicion.borrow())?;
        let known = self.current_leadership();
        let deadline = since + SUCCESSOR_WAIT_MAX.min(2 * self.times.promise());
        ((known.term <= term || known.leader.is_none()) && Instant::now() < deadline).then_some(deadline)
    }
}
