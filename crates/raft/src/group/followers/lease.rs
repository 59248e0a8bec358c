//! The leader lease: the period in which no other leader can have been elected.
//!
//! ```text
//!  leader    ── request sent at t ──▶         ◀── response ──    valid until t + minimum election timeout
//!  follower                   ▲ rejects votes for a tenth longer from here
//! ```
//!
//! A response confirms the leader as of the time when *its request* was sent, not when the response is read. After a
//! process pause, old responses are still in the sockets, so this module matches every response with its own request.
//! openraft's lease is not used: it matches by log id, and can attribute an old response to a later request without
//! entries.
//!
//! A follower with a full disk falls behind on records but still confirms its leader, which keeps serving reads. Acknowledging
//! an entry before a quorum has it requires a quorum that accepts entries: see [`Support`].
//!
//! Invariants:
//! - The leader always confirms itself.
//! - Every effective configuration needs a quorum.
//! - A leadership transfer ends the lease for the rest of the term, because votes for the successor ignore leases.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::watermarks::quorum_of;

/// Followers with full disks get records after this time without another quorum. By then, the leader rejects new ones.
const FULL_QUORUM_DELAY: Duration = Duration::from_secs(1);
/// The round trip to a follower is the shortest of this many heartbeats, so that a busy node does not seem distant.
const ROUND_TRIP_SAMPLES: usize = 32;

/// The level of confirmation in a follower's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Support {
    /// The follower votes for no other node.
    Follows,
    /// The follower also has disk space for entries.
    TakesEntries,
}

/// When a quorum last confirmed the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Confirmed {
    #[default]
    Never,
    /// By requests sent at or after this time.
    At(Instant),
    /// The leader is a quorum by itself.
    Always,
}

/// The responses that gave one kind of [`Support`].
#[derive(Debug, Default)]
struct Responses {
    sent_at: BTreeMap<u64, Instant>,
    quorum: Confirmed,
}

#[derive(Debug, Default)]
struct Inner {
    term: u64,
    transferring_leadership: bool,
    configurations: Vec<BTreeSet<u64>>,
    following: Responses,
    taking_entries: Responses,
    /// The durations of the last heartbeats by follower, newest first. They start as zero.
    round_trips: BTreeMap<u64, [Duration; ROUND_TRIP_SAMPLES]>,
    /// The minimum of each entry of `round_trips`.
    shortest_round_trips: BTreeMap<u64, Duration>,
    quorum_round_trip: Duration,
}

/// The leader lease. Meaningless while this node is not the leader.
#[derive(Debug)]
pub(crate) struct Lease {
    own: u64,
    inner: Mutex<Inner>,
}

impl Lease {
    pub(crate) fn new(own: u64) -> Self {
        Self { own, inner: Mutex::new(Inner::default()) }
    }

    /// Records that this node leads `term` with these voters. A joint configuration has more than one set.
    pub(crate) fn lead(&self, term: u64, configurations: &[BTreeSet<u64>]) {
        assert!(term > 0, "node {} leads without an election", self.own);
        let mut inner = self.inner.lock();
        if inner.enter(term) && inner.configurations != configurations {
            inner.configurations = configurations.to_vec();
            inner.count(self.own);
        }
    }

    /// Records that `node` confirmed the leader of `term` in response to a request sent at `sent_at`.
    pub(crate) fn confirmed(&self, term: u64, node: u64, sent_at: Instant, support: Support) {
        assert_ne!(node, self.own, "the leader of term {term} replicates to itself");
        let mut inner = self.inner.lock();
        if inner.enter(term) {
            inner.following.note(node, sent_at);
            if support == Support::TakesEntries {
                inner.taking_entries.note(node, sent_at);
            }
            inner.count(self.own);
        }
    }

    /// Records how long `node` took to respond to a heartbeat.
    pub(crate) fn note_round_trip(&self, node: u64, round_trip: Duration) {
        let mut inner = self.inner.lock();
        let samples = inner.round_trips.entry(node).or_insert([Duration::ZERO; ROUND_TRIP_SAMPLES]);
        samples.rotate_right(1);
        samples[0] = round_trip;
        let shortest = samples.iter().copied().fold(round_trip, Duration::min);
        inner.shortest_round_trips.insert(node, shortest);
        let nearest = quorum_of(&inner.configurations, |id| {
            if id == self.own {
                return Some(Reverse(Duration::ZERO));
            }
            inner.shortest_round_trips.get(&id).copied().map(Reverse)
        });
        inner.quorum_round_trip = nearest.map_or(Duration::ZERO, |Reverse(round_trip)| round_trip);
    }

    pub(crate) fn quorum_round_trip(&self) -> Duration {
        self.inner.lock().quorum_round_trip
    }

    /// When the last request of this term that `node` has confirmed was sent.
    pub(crate) fn confirmed_at(&self, node: u64) -> Option<Instant> {
        self.inner.lock().following.sent_at.get(&node).copied()
    }

    pub(crate) fn confirmed_by_quorum(&self) -> Confirmed {
        self.inner.lock().following.quorum
    }

    /// Whether the latest response of `node` reported a full disk.
    pub(crate) fn is_full(&self, node: u64) -> bool {
        self.inner.lock().is_full(node)
    }

    /// Whether to keep records from `node`: its disk is full, and the other voters commit them. Without such a quorum, the
    /// records in the log would block every later entry, including the deletions that free space.
    pub(crate) fn withholds_records(&self, node: u64) -> bool {
        let inner = self.inner.lock();
        inner.is_full(node)
            && match (inner.following.quorum, inner.taking_entries.quorum) {
                (Confirmed::At(following), Confirmed::At(taking)) => following < taking + FULL_QUORUM_DELAY,
                (following, taking) => following == taking,
            }
    }

    /// Gives up the lease: a successor may now be elected at any time.
    pub(crate) fn begin_transfer(&self, term: u64) {
        let mut inner = self.inner.lock();
        if inner.enter(term) {
            inner.transferring_leadership = true;
        }
    }

    pub(crate) fn has_transferred(&self, term: u64) -> bool {
        let inner = self.inner.lock();
        inner.term == term && inner.transferring_leadership
    }

    /// Whether a quorum gave this support to the leader of `term` less than `length` before `now`.
    pub(crate) fn is_valid(&self, term: u64, now: Instant, length: Duration, support: Support) -> bool {
        let inner = self.inner.lock();
        let responses = match support {
            Support::Follows => &inner.following,
            Support::TakesEntries => &inner.taking_entries,
        };
        inner.term == term
            && !inner.transferring_leadership
            && match responses.quorum {
                Confirmed::Never => false,
                Confirmed::At(at) => now.saturating_duration_since(at) < length,
                Confirmed::Always => true,
            }
    }
}

impl Inner {
    fn is_full(&self, node: u64) -> bool {
        self.following.sent_at.get(&node) > self.taking_entries.sent_at.get(&node)
    }

    /// Advances to `term` and discards earlier state. Returns `false` if `term` is stale.
    fn enter(&mut self, term: u64) -> bool {
        if term > self.term {
            let configurations = std::mem::take(&mut self.configurations);
            *self = Self { term, configurations, ..Self::default() };
        }
        term == self.term
    }

    fn count(&mut self, own: u64) {
        for responses in [&mut self.following, &mut self.taking_entries] {
            responses.quorum = quorum_of(&self.configurations, |id| match responses.sent_at.get(&id) {
                _ if id == own => Confirmed::Always,
                Some(at) => Confirmed::At(*at),
                None => Confirmed::Never,
            });
        }
    }
}

impl Responses {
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
    fn lease_requires_quorum_and_starts_at_send_time() {
        let (lease, start) = leading(&[&[0, 1, 2]]);
        assert!(!lease.is_valid(7, start, LENGTH, Follows), "no follower has confirmed it yet");
        lease.confirmed(7, 1, start, Follows);
        assert!(lease.is_valid(7, start + ms(249), LENGTH, Follows));
        assert!(!lease.is_valid(7, start + ms(250), LENGTH, Follows));
        lease.confirmed(7, 2, start + ms(200), Follows);
        assert!(lease.is_valid(7, start + ms(449), LENGTH, Follows));
        lease.confirmed(7, 2, start, Follows);
        assert!(lease.is_valid(7, start + ms(449), LENGTH, Follows), "an older response does not shorten the lease");
    }

    #[test]
    fn late_response_confirms_only_its_send_time() {
        let (lease, start) = leading(&[&[0, 1, 2]]);
        let resumed = start + ms(2_500);
        lease.confirmed(7, 1, start, Follows);
        lease.confirmed(7, 2, start, Follows);
        assert!(!lease.is_valid(7, resumed, LENGTH, Follows));
    }

    #[test]
    fn leader_counts_toward_lease_and_learner_does_not() {
        let (lease, start) = leading(&[&[0]]);
        assert!(lease.is_valid(7, start + ms(100_000), LENGTH, Follows), "a sole voter needs no confirmation");
        let (lease, start) = leading(&[&[0, 1, 2, 3]]);
        lease.confirmed(7, 9, start, Follows);
        lease.confirmed(7, 1, start, Follows);
        assert!(!lease.is_valid(7, start, LENGTH, Follows), "two of four are not a majority");
        lease.confirmed(7, 2, start, Follows);
        assert!(lease.is_valid(7, start, LENGTH, Follows));
    }

    #[test]
    fn follower_rejecting_entries_only_sustains_leadership() {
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
        assert!(!lease.is_valid(8, start, LENGTH, Follows), "a response from an earlier term");
        lease.confirmed(8, 1, start, Follows);
        assert!(lease.is_valid(8, start, LENGTH, Follows));
    }

    #[test]
    fn leadership_transfer_revokes_lease_until_next_term() {
        let (lease, start) = leading(&[&[0, 1, 2]]);
        lease.confirmed(7, 1, start, Follows);
        lease.begin_transfer(7);
        assert!(!lease.is_valid(7, start, LENGTH, Follows));
        lease.confirmed(7, 1, start + ms(10), Follows);
        assert!(!lease.is_valid(7, start + ms(10), LENGTH, Follows));
        lease.confirmed(9, 2, start, Follows);
        assert!(lease.is_valid(9, start, LENGTH, Follows));
    }

    #[test]
    fn full_follower_gets_records_only_when_the_quorum_needs_it() {
        let lease = Lease::new(1);
        let start = Instant::now();
        lease.lead(1, &[BTreeSet::from([1, 2, 3])]);
        for (at_ms, node, support, withheld) in [
            (0, 2, Support::TakesEntries, [false, false]),
            (0, 3, Support::Follows, [false, true]),
            (999, 2, Support::Follows, [true, true]),
            (1_000, 3, Support::Follows, [false, false]),
            (1_001, 3, Support::TakesEntries, [true, false]),
        ] {
            lease.confirmed(1, node, start + Duration::from_millis(at_ms), support);
            assert_eq!([2, 3].map(|node| lease.withholds_records(node)), withheld, "at {at_ms} ms");
        }
    }

    #[test]
    fn round_trip_is_the_shortest_recent_one_of_the_nearest_quorum() {
        let lease = Lease::new(0);
        lease.lead(1, &[BTreeSet::from([0, 1, 2])]);
        for (case, node, took_ms, count, expected_ms) in [
            ("too few samples", 1, 30, ROUND_TRIP_SAMPLES - 1, 0),
            ("one follower", 1, 30, 1, 30),
            ("a nearer one", 2, 10, ROUND_TRIP_SAMPLES, 10),
            ("a learner", 9, 1, ROUND_TRIP_SAMPLES, 10),
            ("a busy follower", 2, 20, ROUND_TRIP_SAMPLES - 1, 10),
            ("a slower link", 2, 20, 1, 20),
        ] {
            (0..count).for_each(|_| lease.note_round_trip(node, Duration::from_millis(took_ms)));
            assert_eq!(lease.quorum_round_trip(), Duration::from_millis(expected_ms), "{case}");
        }
    }
}
