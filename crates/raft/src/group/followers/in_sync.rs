//! The in-sync replicas of a broker group. The leader decides them, and its heartbeats tell the followers.
//!
//! The leader gives each follower a target: its own position at that time. A follower that reaches its target gets the
//! next one. The lag is the age of the target, so it depends on neither the size nor the rate of entries.
//!
//! ```text
//!                 ── reaches a target within 5 s ──────────────────────────────▶
//!   out of sync                                                                   in sync
//!                 ◀─ misses its target for 10 s, is silent, or is disconnected ─
//! ```
//!
//! The set takes no part in commits, elections or ack points.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A follower leaves the set if it misses its target for this long. It joins if it needs less than half of that.
const LAG_MAX: Duration = Duration::from_secs(10);
/// How long a follower or a leader may be silent, unless the election timeout is longer.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Consumers are directed only to a follower that lags less than this.
const READ_LAG_MAX: Duration = Duration::from_secs(1);

/// The leader's position. A follower has reached it when it has received the log and applied its committed part.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Position {
    pub(crate) log_next: u64,
    pub(crate) committed_next: u64,
}

/// A change of a follower that responds. An unreachable node has its own log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LagChange {
    Began,
    Ended,
}

/// Another voter as the leader sees it.
struct Follower {
    /// `None` while it is disconnected.
    heard_at: Option<Instant>,
    applied_next: u64,
    target: Position,
    target_time: Instant,
    is_in_sync: bool,
    is_lagging: bool,
}

impl Follower {
    fn new(is_in_sync: bool, target: Position, now: Instant) -> Self {
        let heard_at = is_in_sync.then_some(now);
        Self { heard_at, applied_next: 0, target, target_time: now, is_in_sync, is_lagging: false }
    }

    fn update(&mut self, responds: bool, received_next: u64, leader: Position, now: Instant) -> Option<LagChange> {
        let waited = now - self.target_time;
        // A snapshot moves only the applied index.
        let has_log = received_next.max(self.applied_next) >= self.target.log_next;
        let has_reached = has_log && self.applied_next >= self.target.committed_next;
        if responds && !has_reached {
            if waited < LAG_MAX {
                return None;
            }
            self.is_in_sync = false;
            return (!mem::replace(&mut self.is_lagging, true)).then_some(LagChange::Began);
        }
        // The target of an absent follower moves too, so it joins only with everything that it has missed.
        (self.target, self.target_time) = (leader, now);
        self.is_in_sync = responds && (self.is_in_sync || waited < LAG_MAX / 2);
        (self.is_in_sync && mem::take(&mut self.is_lagging)).then_some(LagChange::Ended)
    }
}

#[derive(Default)]
struct Inner {
    /// The term whose leader decided `replicas`.
    term: u64,
    replicas: BTreeSet<u64>,
    decided_at: Option<Instant>,
    /// Empty unless this node leads `term`.
    followers: BTreeMap<u64, Follower>,
}

/// The in-sync replicas as one replica knows them.
pub struct InSyncTracker {
    own: u64,
    silence_max: Duration,
    inner: Mutex<Inner>,
}

impl InSyncTracker {
    pub(crate) fn new(own: u64, election_timeout_max: Duration) -> Self {
        Self { own, silence_max: SILENCE_MAX.max(election_timeout_max), inner: Mutex::default() }
    }

    /// The leader's last decision. Empty if there is no recent one.
    pub(crate) fn replicas(&self, now: Instant) -> BTreeSet<u64> {
        let inner = self.inner.lock();
        if self.is_recent(inner.decided_at, now) { inner.replicas.clone() } else { BTreeSet::new() }
    }

    /// Whether this replica is among [`Self::replicas`].
    pub(crate) fn has_own(&self, now: Instant) -> bool {
        let inner = self.inner.lock();
        self.is_recent(inner.decided_at, now) && inner.replicas.contains(&self.own)
    }

    /// On the leader, the followers that are in sync and less than a second behind.
    pub(crate) fn close_followers(&self, now: Instant) -> Vec<u64> {
        let is_close = |follower: &Follower| {
            let oldest = follower.heard_at.min(Some(follower.target_time));
            follower.is_in_sync && oldest.is_some_and(|time| now.saturating_duration_since(time) < READ_LAG_MAX)
        };
        self.inner.lock().followers.iter().filter(|(_, follower)| is_close(follower)).map(|(id, _)| *id).collect()
    }

    /// Takes the set from a heartbeat of the leader of `term`. It is empty until that leader has decided.
    pub fn learn(&self, term: u64, replicas: BTreeSet<u64>, now: Instant) {
        let mut inner = self.inner.lock();
        if term >= inner.term && !replicas.is_empty() {
            *inner = Inner { term, replicas, decided_at: Some(now), followers: BTreeMap::new() };
        }
    }

    /// Records a follower's response to a heartbeat.
    pub(crate) fn responded(&self, node: u64, applied_next: u64, now: Instant) {
        if let Some(follower) = self.inner.lock().followers.get_mut(&node) {
            (follower.heard_at, follower.applied_next) = (Some(now), applied_next);
        }
    }

    /// Records that the connection to a follower has failed. Its node may come back with less than it had.
    pub(crate) fn disconnected(&self, node: u64) {
        if let Some(follower) = self.inner.lock().followers.get_mut(&node) {
            (follower.heard_at, follower.is_in_sync) = (None, false);
        }
    }

    /// Decides the set as the leader of `term`. `voters` has the first log index that each voter has not received.
    pub(crate) fn decide(
        &self,
        term: u64,
        voters: &BTreeMap<u64, u64>,
        leader: Position,
        now: Instant,
    ) -> Vec<(u64, LagChange)> {
        // A new leader starts with the set of the previous one, so that an election alone changes nothing.
        let previous = self.replicas(now);
        let mut inner = self.inner.lock();
        if term < inner.term {
            return Vec::new();
        }
        let is_same_term = mem::replace(&mut inner.term, term) == term;
        inner.followers.retain(|node, _| is_same_term && voters.contains_key(node));
        let mut replicas = BTreeSet::from([self.own]);
        let mut changes = Vec::new();
        for (&node, &received_next) in voters.iter().filter(|(node, _)| **node != self.own) {
            let follower =
                inner.followers.entry(node).or_insert_with(|| Follower::new(previous.contains(&node), leader, now));
            let responds = self.is_recent(follower.heard_at, now);
            changes.extend(follower.update(responds, received_next, leader, now).map(|change| (node, change)));
            if follower.is_in_sync {
                replicas.insert(node);
            }
        }
        inner.replicas = replicas;
        inner.decided_at = Some(now);
        changes
    }

    /// Repeats the decision of `term` for followers that have applied the whole log. Returns `false` unless all are in sync.
    pub(crate) fn renew(&self, term: u64, now: Instant) -> bool {
        let mut inner = self.inner.lock();
        let is_complete = inner.term == term && inner.followers.values().all(|follower| follower.is_in_sync);
        if is_complete {
            inner.followers.values_mut().for_each(|follower| follower.target_time = now);
            inner.decided_at = Some(now);
        }
        is_complete
    }

    fn is_recent(&self, time: Option<Instant>, now: Instant) -> bool {
        time.is_some_and(|time| now.saturating_duration_since(time) < self.silence_max)
    }
}

#[cfg(test)]
mod tests {
    use self::Event::{At, Disconnected, Silent, Unapplied};
    use super::LagChange::{Began, Ended};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// What the leader, node 0, learns of node 1.
    #[derive(Clone, Copy)]
    enum Event {
        /// It has received and applied this many entries.
        At(u64),
        /// It has received all entries, and applied this many.
        Unapplied(u64),
        Silent,
        Disconnected,
    }

    /// The second, the leader's entries, the event, whether node 1 is in sync afterwards, and what is logged.
    type Step = (u32, u64, Event, bool, Option<LagChange>);

    /// `inherited` is the set of the previous leader.
    #[track_caller]
    fn check(inherited: &[u64], steps: &[Step]) {
        let tracker = InSyncTracker::new(0, SECOND);
        let start = Instant::now();
        tracker.learn(1, inherited.iter().copied().collect(), start);
        let mut received_next = 0;
        for &(second, entries, event, is_in_sync, change) in steps {
            let now = start + SECOND * second;
            match event {
                At(applied_next) | Unapplied(applied_next) => {
                    received_next = if matches!(event, At(_)) { applied_next } else { entries };
                    tracker.responded(1, applied_next, now);
                }
                Silent => {}
                Disconnected => tracker.disconnected(1),
            }
            let leader = Position { log_next: entries, committed_next: entries };
            let changes = tracker.decide(2, &BTreeMap::from([(0, 0), (1, received_next)]), leader, now);
            let found = (tracker.replicas(now).contains(&1), changes.first().map(|(_, change)| *change));
            assert_eq!(found, (is_in_sync, change), "second {second}");
            assert!(tracker.replicas(now).contains(&0));
        }
    }

    #[test]
    fn follower_under_constant_load_joins_and_stays() {
        let step = |second: u32| {
            let entries = u64::from(second + 2) * 1_000_000;
            (second, entries, At(entries - 2_000_000), second >= 2, None)
        };
        check(&[], &(0..60).map(step).collect::<Vec<_>>());
    }

    #[test]
    fn stalled_follower_leaves_and_returns_with_hysteresis() {
        let steps = [
            (0, 5, Silent, true, None),
            // An idle group has no lag.
            (100, 5, At(5), true, None),
            (200, 6, At(5), true, None),
            (209, 6, At(5), true, None),
            (210, 6, At(5), false, Some(Began)),
            (220, 7, At(5), false, None),
            // It moves, but slowly.
            (221, 8, At(6), false, None),
            (227, 9, At(8), false, None),
            (228, 10, At(9), true, Some(Ended)),
        ];
        check(&[0, 1], &steps);
    }

    #[test]
    fn restarted_follower_joins_when_it_has_applied_what_it_missed() {
        let steps = [
            (0, 5, Silent, true, None),
            (1, 5, Disconnected, false, None),
            (2, 900, Silent, false, None),
            (3, 900, At(5), false, None),
            (4, 900, Unapplied(899), false, None),
            (5, 900, At(900), true, None),
        ];
        check(&[0, 1], &steps);
    }

    #[test]
    fn silent_follower_leaves_an_idle_group() {
        let steps = [
            (0, 5, Silent, true, None),
            (1, 5, At(5), true, None),
            (3, 5, Silent, true, None),
            (4, 5, Silent, false, None),
            (60, 5, Silent, false, None),
            (61, 5, At(5), true, None),
        ];
        check(&[0, 1], &steps);
    }

    #[test]
    fn election_admits_no_follower() {
        check(&[0, 2], &[(0, 9, Silent, false, None), (1, 9, At(8), false, None), (2, 9, At(9), true, None)]);
        // The inherited set is too old.
        check(&[0, 1], &[(3, 9, Silent, false, None)]);
    }

    #[test]
    fn follower_lags_although_nothing_commits() {
        let tracker = InSyncTracker::new(0, SECOND);
        let start = Instant::now();
        tracker.learn(1, BTreeSet::from([0, 1]), start);
        let changes = [start, start + LAG_MAX].map(|now| {
            tracker.responded(1, 5, now);
            tracker.decide(2, &BTreeMap::from([(1, 5)]), Position { log_next: 6, committed_next: 5 }, now)
        });
        assert_eq!(changes, [vec![], vec![(1, Began)]]);
    }

    #[test]
    fn lagging_or_silent_follower_is_in_sync_but_not_close() {
        let tracker = InSyncTracker::new(0, SECOND);
        let start = Instant::now();
        tracker.learn(1, BTreeSet::from([0, 1, 2, 3]), start);
        let voters = BTreeMap::from([(1, 6), (2, 6), (3, 6)]);
        for now in [start, start + READ_LAG_MAX] {
            tracker.responded(1, 6, now);
            tracker.responded(2, 5, now);
            tracker.decide(2, &voters, Position { log_next: 6, committed_next: 6 }, now);
        }
        let now = start + READ_LAG_MAX;
        assert_eq!((tracker.replicas(now).len(), tracker.close_followers(now)), (4, vec![1]));
    }

    #[test]
    fn follower_knows_only_a_recent_set_of_the_newest_leader() {
        let tracker = InSyncTracker::new(0, SECOND);
        let now = Instant::now();
        assert!(tracker.replicas(now).is_empty());
        tracker.learn(3, BTreeSet::from([1, 2]), now);
        tracker.learn(2, BTreeSet::from([0, 1, 2]), now);
        tracker.decide(2, &BTreeMap::new(), Position { log_next: 1, committed_next: 1 }, now);
        assert_eq!(tracker.replicas(now), BTreeSet::from([1, 2]));
        assert!(tracker.replicas(now + SILENCE_MAX).is_empty());
    }
}
