//! When a replica stands for election.

use std::time::Duration;

use duolog_types::Term;
use tokio::time::Instant;

use super::Election;
use crate::types::type_config::RaftVote;

/// An unfit node stands after this many maximum election timeouts without a leader. A fit node stands after about two.
const UNFIT_TIMEOUTS: u32 = 5;
/// The voters of a suspected leader stand in turns. A turn is this fraction of a lease. That exceeds half of the longest
/// supported round trip, so one voter is a candidate before the pre-vote of the next reaches it.
const TURNS_PER_LEASE: u32 = 7;
/// The first turn begins this long after the promise, because the other voters may have heard the leader a little later.
const FIRST_TURN_DELAY: Duration = Duration::from_millis(3);

/// The part of [`Election`] that times the replica's own candidacy.
pub(super) struct Schedule {
    started_at: Instant,
    /// When this replica last stood.
    stood_at: Option<Instant>,
    /// When this replica last led, or accepted a request of a leader.
    had_leader_at: Option<Instant>,
    /// It is random, and changes after each attempt.
    timeout: Duration,
}

impl Schedule {
    pub(super) fn new(started_at: Instant, timeout: Duration) -> Self {
        Self { started_at, stood_at: None, had_leader_at: None, timeout }
    }
}

/// What the Raft core and the node know of a replica that does not lead.
pub(in crate::group) struct Candidacy {
    pub vote: RaftVote,
    /// When the core last changed or confirmed its vote, if it has since its start.
    pub voted_at: Option<Instant>,
    pub is_sole_voter: bool,
    /// Whether the node is fit to lead, and not drained.
    pub is_fit: bool,
    /// Its position by preference among the voters without the leader of `vote`, and their number.
    pub rank: Option<(u32, u32)>,
}

impl Election {
    /// Starts the schedule when the Raft core runs.
    pub fn start(&mut self, timeout: Duration, now: Instant) {
        self.schedule = Schedule::new(now, timeout);
    }

    pub fn note_step_down(&mut self, now: Instant) {
        self.schedule.had_leader_at = Some(now);
    }

    pub fn note_attempt(&mut self, next_timeout: Duration, now: Instant) {
        self.schedule.stood_at = Some(now);
        self.schedule.timeout = next_timeout;
    }

    /// While the leader of `term` is heard, the time before which no attempt is due.
    pub fn following_until(&self, term: Term, now: Instant) -> Option<Instant> {
        let heard_at = self.heard_at.filter(|at| now < *at + self.times.lease())?;
        self.suspected_since(term).is_none().then(|| heard_at + self.times.silence_max() + self.schedule.timeout)
    }

    /// When this replica stands next.
    pub fn next_attempt(&mut self, candidacy: &Candidacy) -> Instant {
        let Candidacy { vote, voted_at, .. } = *candidacy;
        let times = self.times;
        self.schedule.had_leader_at =
            self.schedule.had_leader_at.max(self.heard_at).max(voted_at.filter(|_| vote.committed));
        let Schedule { started_at, stood_at, had_leader_at, timeout } = self.schedule;
        if candidacy.is_sole_voter {
            // It stands at once, unless its election is in progress.
            let after_leader = had_leader_at.map(|at| at + times.silence_max());
            return after_leader.max(stood_at.max(voted_at).map(|at| at + timeout)).unwrap_or(started_at);
        }
        let contact_at = had_leader_at.filter(|_| vote.committed);
        let silent_at = contact_at.map(|at| at + times.silence_max());
        // A replica may have given a promise before its restart, so it stands no sooner than it votes.
        let restart_delay =
            if vote.leader_id.term > 0 { times.silence_max() - times.promise() } else { Duration::ZERO };
        let due = silent_at.max(voted_at).max(stood_at).unwrap_or(started_at + restart_delay) + timeout;
        if !candidacy.is_fit {
            return due.max(had_leader_at.unwrap_or(started_at) + times.silence_max() * UNFIT_TIMEOUTS);
        }
        contact_at.and_then(|at| self.next_turn(candidacy, at)).map_or(due, |turn| turn.min(due))
    }

    /// This voter's next turn after its promise, if it suspects its leader. All followers see the lane close at about the same
    /// time, so the turns count from there. They repeat, because the other promises may end later.
    fn next_turn(&self, candidacy: &Candidacy, contact_at: Instant) -> Option<Instant> {
        let since = self.suspected_since(Term(candidacy.vote.leader_id.term))?;
        let (rank, count) = candidacy.rank?;
        let turn = self.times.lease() / TURNS_PER_LEASE;
        let first = since + self.times.promise() + FIRST_TURN_DELAY;
        // The last contact of an idle group precedes the suspicion, so there are earlier turns, too.
        let all = (0..3 * TURNS_PER_LEASE).map(|number| (number, first + turn * number - turn * TURNS_PER_LEASE));
        all.filter(|(number, _)| number % count == (TURNS_PER_LEASE + rank) % count)
            .map(|(_, at)| at)
            .find(|at| *at > contact_at + self.times.promise() && Some(*at) > self.schedule.stood_at)
    }
}
