//! Until when a leader knows that no other one can have been elected.
//!
//! ```text
//!  leader    ── call sent at t ──▶            ◀── answer ──      valid until t + shortest election time-out
//!  follower                   ▲ refuses votes for the longest election time-out from here
//! ```
//!
//! A follower's answer confirms the leader as of the moment in which *the call that it answers* was sent, whenever the answer
//! is read: after a pause of the process old answers still lie in the sockets. So every answer is matched with its own call here.
//! openraft's own lease is not used: it matches answers with calls by log id, and takes an old answer for one to a later call
//! without entries.
//!
//! A follower with a full disk confirms its leader, which so goes on serving reads, but takes no entries. What is acknowledged before a
//! quorum has it needs a quorum that will: see [`Support`].
//!
//! Invariants: the leader's own confirmation always counts; the quorum is that of every effective configuration; a leader that
//! has begun to hand over has no lease for the rest of its term, since votes for its successor ignore leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::watermarks::quorum_of;

/// What a follower's answer says, and what a leader needs of a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Support {
    /// It votes for nobody else.
    Follows,
    /// It follows, and has room for entries.
    TakesEntries,
}

/// When a quorum last confirmed the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Confirmed {
    #[default]
    Never,
    /// By calls that were sent then or later.
    At(Instant),
    /// The leader is a quorum by itself.
    Always,
}

/// The answers that gave one kind of [`Support`].
#[derive(Debug, Default)]
struct Answers {
    sent_at: BTreeMap<u64, Instant>,
    quorum: Confirmed,
}

#[derive(Debug, Default)]
struct Inner {
    term: u64,
    handing_over: bool,
    configurations: Vec<BTreeSet<u64>>,
    following: Answers,
    taking_entries: Answers,
}

/// The lease of a leader; without meaning while its node does not lead.
#[derive(Debug)]
pub(crate) struct Lease {
    own: u64,
    inner: Mutex<Inner>,
}

impl Lease {
    pub(crate) fn new(own: u64) -> Self {
        Self { own, inner: Mutex::new(Inner::default()) }
    }

    /// This node leads `term` with these voters; more than one set while the membership changes.
    pub(crate) fn lead(&self, term: u64, configurations: &[BTreeSet<u64>]) {
        let mut inner = self.inner.lock();
        if inner.enter(term) && inner.configurations != configurations {
            inner.configurations = configurations.to_vec();
            inner.count(self.own);
        }
    }

    /// `node` follows this node as leader of `term`: it answered a call that was sent at `sent_at`.
    pub(crate) fn confirmed(&self, term: u64, node: u64, sent_at: Instant, support: Support) {
        let mut inner = self.inner.lock();
        if inner.enter(term) {
            inner.following.note(node, sent_at);
            if support == Support::TakesEntries {
                inner.taking_entries.note(node, sent_at);
            }
            inner.count(self.own);
        }
    }

    /// From now on a successor may be elected at any moment.
    pub(crate) fn hand_over(&self, term: u64) {
        let mut inner = self.inner.lock();
        if inner.enter(term) {
            inner.handing_over = true;
        }
    }

    /// Whether a quorum gave this support to the leader of `term` less than `length` before `now`.
    pub(crate) fn is_valid(&self, term: u64, now: Instant, length: Duration, support: Support) -> bool {
        let inner = self.inner.lock();
        let answers = match support {
            Support::Follows => &inner.following,
            Support::TakesEntries => &inner.taking_entries,
        };
        inner.term == term
            && !inner.handing_over
            && match answers.quorum {
                Confirmed::Never => false,
                Confirmed::At(at) => now.saturating_duration_since(at) < length,
                Confirmed::Always => true,
            }
    }
}

impl Inner {
    /// Forgets earlier terms; `false` if `term` is one.
    fn enter(&mut self, term: u64) -> bool {
        if term > self.term {
            let configurations = std::mem::take(&mut self.configurations);
            *self = Self { term, configurations, ..Self::default() };
        }
        term == self.term
    }

    fn count(&mut self, own: u64) {
        for answers in [&mut self.following, &mut self.taking_entries] {
            answers.quorum = quorum_of(&self.configurations, |id| match answers.sent_at.get(&id) {
                _ if id == own => Confirmed::Always,
                Some(at) => Confirmed::At(*at),
                None => Confirmed::Never,
            });
        }
    }
}

impl Answers {
    fn note(&mut self, node: u64, sent_at: Instant) {
        let latest = self.sent_at.entry(node).or_insert(sent_at);
        *latest = (*latest).max(sent_at);
    }
}

#[cfg(test)]
mod tests {
    use super::Support::{Follows, TakesEntries};
    use super::*;

    const LENGTH: Duration = Duration::from_millis(250);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn leading(voters: &[&[u64]]) -> (Lease, Instant) {
        let lease = Lease::new(0);
        let voters: Vec<BTreeSet<u64>> = voters.iter().map(|ids| ids.iter().copied().collect()).collect();
        lease.lead(7, &voters);
        (lease, Instant::now())
    }

    #[test]
    fn a_lease_begins_with_a_quorum_and_counts_from_the_sending() {
        let (lease, start) = leading(&[&[0, 1, 2]]);
        assert!(!lease.is_valid(7, start, LENGTH, Follows), "nobody has confirmed it yet");
        lease.confirmed(7, 1, start, Follows);
        assert!(lease.is_valid(7, start + ms(249), LENGTH, Follows));
        assert!(!lease.is_valid(7, start + ms(250), LENGTH, Follows));
        lease.confirmed(7, 2, start + ms(200), Follows);
        assert!(lease.is_valid(7, start + ms(449), LENGTH, Follows));
        lease.confirmed(7, 2, start, Follows);
        assert!(lease.is_valid(7, start + ms(449), LENGTH, Follows), "an older answer takes nothing back");
    }

    #[test]
    fn an_answer_that_is_read_late_confirms_nothing_later_than_its_call() {
        let (lease, start) = leading(&[&[0, 1, 2]]);
        let resumed = start + ms(2_500);
        lease.confirmed(7, 1, start, Follows);
        lease.confirmed(7, 2, start, Follows);
        assert!(!lease.is_valid(7, resumed, LENGTH, Follows));
    }

    #[test]
    fn the_leaders_own_voice_counts_and_a_learners_does_not() {
        let (lease, start) = leading(&[&[0]]);
        assert!(lease.is_valid(7, start + ms(100_000), LENGTH, Follows), "a sole voter needs nobody");
        let (lease, start) = leading(&[&[0, 1, 2, 3]]);
        lease.confirmed(7, 9, start, Follows);
        lease.confirmed(7, 1, start, Follows);
        assert!(!lease.is_valid(7, start, LENGTH, Follows), "two of four are no majority");
        lease.confirmed(7, 2, start, Follows);
        assert!(lease.is_valid(7, start, LENGTH, Follows));
    }

    #[test]
    fn a_follower_that_takes_no_entries_only_keeps_its_leader() {
        let (lease, start) = leading(&[&[0, 1, 2]]);
        let valid_at =
            |at_ms| [Follows, TakesEntries].map(|support| lease.is_valid(7, start + ms(at_ms), LENGTH, support));
        lease.confirmed(7, 1, start, TakesEntries);
        assert_eq!(valid_at(249), [true, true]);
        lease.confirmed(7, 2, start + ms(200), Follows);
        assert_eq!(valid_at(249), [true, true]);
        assert_eq!(valid_at(250), [true, false]);
        lease.confirmed(7, 2, start + ms(300), TakesEntries);
        assert_eq!(valid_at(549), [true, true]);
    }

    #[test]
    fn a_joint_membership_needs_both_quorums() {
        let (lease, start) = leading(&[&[0, 1, 2], &[0, 3, 4]]);
        lease.confirmed(7, 1, start, Follows);
        assert!(!lease.is_valid(7, start, LENGTH, Follows));
        lease.confirmed(7, 4, start, Follows);
        assert!(lease.is_valid(7, start, LENGTH, Follows));
    }

    #[test]
    fn a_term_has_its_own_lease() {
        let (lease, start) = leading(&[&[0, 1, 2]]);
        lease.confirmed(7, 1, start, Follows);
        lease.lead(8, &[BTreeSet::from([0, 1, 2])]);
        assert!(!lease.is_valid(7, start, LENGTH, Follows));
        assert!(!lease.is_valid(8, start, LENGTH, Follows));
        lease.confirmed(7, 1, start, Follows);
        assert!(!lease.is_valid(8, start, LENGTH, Follows), "an answer to an earlier term's call");
        lease.confirmed(8, 1, start, Follows);
        assert!(lease.is_valid(8, start, LENGTH, Follows));
    }

    #[test]
    fn a_leader_that_hands_over_has_no_lease_until_it_leads_another_term() {
        let (lease, start) = leading(&[&[0, 1, 2]]);
        lease.confirmed(7, 1, start, Follows);
        lease.hand_over(7);
        assert!(!lease.is_valid(7, start, LENGTH, Follows));
        lease.confirmed(7, 1, start + ms(10), Follows);
        assert!(!lease.is_valid(7, start + ms(10), LENGTH, Follows));
        lease.confirmed(9, 2, start, Follows);
        assert!(lease.is_valid(9, start, LENGTH, Follows));
    }
}
