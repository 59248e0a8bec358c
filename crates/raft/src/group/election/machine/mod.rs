//! The election rules of one replica, as a state machine without a clock or I/O.
//!
//! A follower *promises* its leader to take part in no election. The Raft core keeps that promise for heartbeats and appends, but it
//! does not see renewals. So each *ballot*, a vote request or an own candidacy, must be admitted here before it reaches the core.
//!
//! A follower *suspects* its leader from the end of the heartbeat lane until the next heartbeat or renewal. A killed process closes
//! its lanes at once. A firewall can do the same to a live leader, so suspicion never shortens the promise.
//!
//! Invariants:
//! - No ballot is admitted within the promise after a renewal, unless the core has taken over the promise.
//! - A renewal is accepted only if the core has accepted a heartbeat of its term, and no ballot has existed since before that.

mod schedule;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_types::topology::ReplicaId;
use duolog_types::{LogIndex, Term};
use tokio::time::Instant;

pub(super) use self::schedule::Candidacy;
use self::schedule::Schedule;
use crate::group::Leadership;
use crate::types::raft_times::RaftTimes;

/// Limits the wait for a successor if the election timeouts are long.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(1);
/// Maximum age of the last log id that a voter has reported.
const REPORT_AGE_MAX: Duration = Duration::from_secs(2);

/// The last entry of a log; `None` if it is empty.
pub(super) type LastEntry = Option<(Term, LogIndex)>;

/// The election state of one replica.
pub(in crate::group) struct Election {
    times: RaftTimes,
    /// A promise from before the restart has ended by then.
    votes_from: Instant,
    /// The last accepted heartbeat or renewal.
    heard_at: Option<Instant>,
    /// The term of the suspected leader, and the start of the suspicion.
    suspicion: Option<(Term, Instant)>,
    /// The term whose leader may renew.
    renewable: Option<Term>,
    /// The last renewal, until the core accepts a later heartbeat.
    renewed: Option<(Term, Instant)>,
    /// The last term whose leader has given up its lease.
    released: Option<Term>,
    ballots_in_flight: usize,
    /// Counts the renewals and the ended ballots.
    version: u64,
    /// What the voters have reported to this replica while it was guarded, and when.
    reports: BTreeMap<ReplicaId, (LastEntry, Instant)>,
    schedule: Schedule,
}

/// What the replica knows of itself when it gets a ballot.
#[derive(Default)]
pub(super) struct Role {
    pub(super) leadership: Leadership,
    /// Whether it leads, and a quorum has confirmed it within the maximum election timeout.
    pub(super) leads_quorum: bool,
    /// The voters, if the power-loss guard is active.
    pub(super) guarded_among: Option<BTreeSet<ReplicaId>>,
}

/// Something that can make the Raft core vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ballot {
    /// This replica stands. Its schedule covers a promise from before the restart.
    Own,
    /// A request for a vote or a pre-vote.
    Request,
    /// A vote request that the leader of this term has authorized. That leader has given up its lease.
    Transfer(Term),
}

/// Why a ballot is kept from the Raft core.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    #[error("this node has just started: a lease from before the restart may still be valid")]
    JustStarted,
    #[error("this node is guarded after a power loss and cannot vote yet")]
    Guarded,
    #[error("the broker group has a leader")]
    HasLeader,
}

/// A heartbeat that the Raft core has not processed yet.
pub(super) struct PendingHeartbeat {
    term: Term,
    version: u64,
}

impl Election {
    /// A replica without a stored vote has never confirmed a leader.
    pub(in crate::group) fn new(times: RaftTimes, has_stored_vote: bool, now: Instant) -> Self {
        Self {
            times,
            votes_from: if has_stored_vote { now + times.silence_max() } else { now },
            heard_at: None,
            suspicion: None,
            renewable: None,
            renewed: None,
            released: None,
            ballots_in_flight: 0,
            version: 0,
            reports: BTreeMap::new(),
            schedule: Schedule::new(now, times.promise()),
        }
    }

    pub(super) fn begin_heartbeat(&self, term: Term) -> PendingHeartbeat {
        PendingHeartbeat { term, version: self.version }
    }

    /// Records that the core follows the sender of a heartbeat. Returns whether renewals may follow.
    pub(super) fn accept_heartbeat(&mut self, heartbeat: PendingHeartbeat, log_matches: bool, now: Instant) -> bool {
        self.note_contact(heartbeat.term, now);
        let is_renewable = log_matches && heartbeat.version == self.version && self.ballots_in_flight == 0;
        if is_renewable {
            self.renewable = Some(heartbeat.term);
            self.renewed = None;
        }
        is_renewable
    }

    /// Returns whether this replica confirms the leader of `term`. A replica whose core has stopped knows no leader.
    pub(super) fn renew(&mut self, term: Term, known: Leadership, now: Instant) -> bool {
        let is_accepted = known.term == term && known.leader.is_some() && self.renewable == Some(term);
        if is_accepted {
            self.renewed = Some((term, now));
            self.version += 1;
            self.note_contact(term, now);
        }
        is_accepted
    }

    fn note_contact(&mut self, term: Term, now: Instant) {
        self.heard_at = Some(now);
        // The heartbeat of a successor leaves it, because the leadership may not name that node yet.
        self.suspicion.take_if(|(suspected, _)| *suspected == term);
    }

    /// Suspects the leader of `term`, unless that term has ended.
    pub(super) fn suspect(&mut self, term: Term, known: Leadership, now: Instant) {
        if known.term <= term && self.suspected_since(term).is_none() {
            self.suspicion = Some((term, now));
        }
    }

    /// Ends the promise to the leader of `term`, which has given up its lease.
    pub(super) fn release(&mut self, term: Term) {
        self.renewed.take_if(|(renewed, _)| *renewed == term);
        self.released = self.released.max(Some(term));
    }

    pub(super) fn is_released(&self, term: Term) -> bool {
        self.released == Some(term)
    }

    pub(super) fn note_report(&mut self, voter: ReplicaId, last: LastEntry, now: Instant) {
        self.reports.insert(voter, (last, now));
    }

    /// Admits a ballot of a candidate with this last entry. Renewals are rejected until [`Self::end_ballot`] and a later heartbeat.
    pub(super) fn begin_ballot(
        &mut self,
        ballot: Ballot,
        last: LastEntry,
        role: &Role,
        now: Instant,
    ) -> Result<(), Rejection> {
        if ballot != Ballot::Own && now < self.votes_from {
            return Err(Rejection::JustStarted);
        }
        if role.guarded_among.as_ref().is_some_and(|voters| !self.is_newest_log(last, voters, now)) {
            return Err(Rejection::Guarded);
        }
        match ballot {
            Ballot::Transfer(term) if term >= role.leadership.term => self.release(term),
            _ if role.leads_quorum || self.trusts(role.leadership, now) => return Err(Rejection::HasLeader),
            _ => {}
        }
        if self.renewed.is_some_and(|(term, at)| term >= role.leadership.term && now < at + self.times.promise()) {
            return Err(Rejection::HasLeader);
        }
        self.renewable = None;
        self.ballots_in_flight += 1;
        Ok(())
    }

    /// Records that a ballot is in the core's queue, or was dropped.
    pub(super) fn end_ballot(&mut self) {
        self.ballots_in_flight -= 1;
        self.version += 1;
    }

    /// Whether the leader may only be slow.
    fn trusts(&self, known: Leadership, now: Instant) -> bool {
        known.leader.is_some()
            && self.suspected_since(known.term).is_none()
            && self.heard_at.is_some_and(|at| now < at + self.times.silence_max())
    }

    /// Whether every voter has reported recently, and none has a newer log. No voter then holds an entry that the candidate lacks.
    fn is_newest_log(&self, last: LastEntry, voters: &BTreeSet<ReplicaId>, now: Instant) -> bool {
        let is_covered = |(reported, at): &(LastEntry, Instant)| now < *at + REPORT_AGE_MAX && *reported <= last;
        !voters.is_empty() && voters.iter().all(|voter| self.reports.get(voter).is_some_and(is_covered))
    }

    pub(super) fn heard_at(&self) -> Option<Instant> {
        self.heard_at
    }

    pub(super) fn suspicion(&self) -> Option<(Term, Instant)> {
        self.suspicion
    }

    pub(super) fn suspected_since(&self, term: Term) -> Option<Instant> {
        self.suspicion.filter(|(suspected, _)| *suspected == term).map(|(_, since)| since)
    }

    /// Until when a request waits for the successor of a suspected leader.
    pub(super) fn successor_deadline(&self, known: Leadership) -> Option<Instant> {
        let (term, since) = self.suspicion?;
        (known.term <= term || known.leader.is_none()).then(|| since + SUCCESSOR_WAIT_MAX.min(2 * self.times.promise()))
    }
}
