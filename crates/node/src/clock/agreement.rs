//! The rules that derive the cluster time from the wall clocks of the voters. They read no clock.
//!
//! A clock is represented by its *offset*: its time minus this node's monotonic time, in microseconds. The offset of a
//! steady clock is constant, so readings of different ages can be compared.

use std::collections::{BTreeMap, BTreeSet};

use duolog_types::NodeId;

/// One second in microseconds.
pub const SECOND_US: i64 = 1_000_000;
/// Clocks agree if they are at most this far apart.
pub const SKEW_US_MAX: i64 = 5 * SECOND_US;
/// A larger change of the agreed time is a jump.
const CORRECTION_US_MAX: i64 = SECOND_US;
/// A jump is followed once it has lasted as long as its size, or this long.
const HOLD_US_MAX: i64 = 300 * SECOND_US;
/// After a longer downtime, a start needs the clocks of all voters, or the hold.
const DOWNTIME_US_MAX: i64 = 3_600 * SECOND_US;
/// How long a reading counts.
const READING_TTL_US: i64 = 5 * SECOND_US;

/// The inclusive bounds of an offset. They are one round trip apart.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) low: i64,
    pub(super) high: i64,
}

impl Bounds {
    /// How far the clock is certainly ahead of `offset_us`, or behind it if negative.
    fn ahead_of(self, offset_us: i64) -> i64 {
        offset_us.clamp(self.low, self.high) - offset_us
    }

    /// `offset_us` if it is within the bounds. Otherwise the lower bound, by which nothing is due early.
    fn keep_or_low(self, offset_us: i64) -> i64 {
        if self.ahead_of(offset_us) == 0 { offset_us } else { self.low }
    }
}

/// The clocks of one node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    /// The monotonic time of the request.
    pub(super) at_us: i64,
    pub(super) wall: Bounds,
    /// Its cluster clock, if that is synchronized.
    pub(super) cluster: Option<Bounds>,
    pub(super) is_confirmed: bool,
}

/// The result of the last comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The wall clocks of a quorum agree with the cluster time.
    Confirmed,
    /// Too few voters have responded.
    NoQuorum,
    /// A quorum has responded, but no quorum agrees.
    Disagreement,
    /// A quorum agrees on another time, which is followed from the monotonic time `until_us`.
    Jump {
        /// The size of the jump.
        by_us: i64,
        /// When the wait ends.
        until_us: i64,
    },
    /// A quorum has started long after the saved time, but a voter is silent or disagrees. The time is confirmed from `until_us`.
    LongDowntime {
        /// When the wait ends.
        until_us: i64,
    },
}

/// One node's view of the cluster time.
#[derive(Debug)]
pub(super) struct Agreement {
    /// The offset of the cluster clock.
    pub(super) offset_us: i64,
    /// Whether a quorum has confirmed the offset at some time. Until then it is an estimate.
    pub(super) is_synchronized: bool,
    pub(super) verdict: Verdict,
    pub(super) voters: BTreeSet<NodeId>,
    /// The latest reading of each node, this one included.
    pub(super) readings: BTreeMap<NodeId, Reading>,
    /// The offset if no time has passed since the last time that was saved before the start.
    saved_us: Option<i64>,
    /// The earliest wall clock since the start that has not gone back behind the saved time.
    earliest_wall: Option<Bounds>,
    compared_at_us: i64,
}

impl Agreement {
    pub(super) fn new(wall_us: i64, saved_us: Option<i64>) -> Self {
        Self {
            offset_us: saved_us.map_or(wall_us, |saved_us| saved_us.max(wall_us)),
            is_synchronized: false,
            verdict: Verdict::NoQuorum,
            voters: BTreeSet::new(),
            readings: BTreeMap::new(),
            saved_us,
            earliest_wall: None,
            compared_at_us: 0,
        }
    }

    /// A confirmation does not outlast a suspension, because the machine may have measured its length wrongly.
    pub(super) fn is_confirmed(&self, now_us: i64) -> bool {
        self.verdict == Verdict::Confirmed && now_us - self.compared_at_us <= READING_TTL_US
    }

    /// How far the wall clock of each node is ahead of the cluster time.
    pub(super) fn skews_us(&self) -> impl Iterator<Item = (NodeId, i64)> {
        self.readings.iter().map(|(node, reading)| (*node, reading.wall.ahead_of(self.offset_us)))
    }

    /// The distance to the furthest time that may turn out to be the right one.
    pub(super) fn uncertainty_us(&self) -> i64 {
        match self.verdict {
            Verdict::Jump { by_us, .. } => by_us.abs(),
            _ if self.is_synchronized => 0,
            _ => self.skews_us().map(|(_, skew_us)| skew_us.abs()).max().unwrap_or(0),
        }
    }

    /// Compares the readings at the monotonic time `now_us`, and moves the cluster clock if they require it.
    pub(super) fn compare(&mut self, now_us: i64) {
        self.compared_at_us = now_us;
        self.readings.retain(|_, reading| now_us - reading.at_us <= READING_TTL_US);
        let readings: Vec<Reading> = self.voters.iter().filter_map(|node| self.readings.get(node)).copied().collect();
        if !self.is_synchronized {
            self.estimate(&readings);
        }
        let quorum = self.voters.len() / 2 + 1;
        self.verdict = match agreed(&readings, quorum) {
            Some(agreed) => {
                self.hold_start(agreed, &readings, now_us).unwrap_or_else(|| self.follow(agreed, &readings, now_us))
            }
            None if readings.len() < quorum => Verdict::NoQuorum,
            None => Verdict::Disagreement,
        };
        self.is_synchronized |= self.verdict == Verdict::Confirmed;
    }

    /// Takes the cluster time of a running voter. If all have just started, takes [`Self::earliest_wall`], so that a later
    /// jump of that clock does not move the estimate ahead.
    fn estimate(&mut self, readings: &[Reading]) {
        let running = readings.iter().filter_map(|reading| Some((reading.is_confirmed, reading.cluster?)));
        if let Some((_, cluster)) = running.max_by_key(|(is_confirmed, _)| *is_confirmed) {
            (self.offset_us, self.is_synchronized) = (cluster.keep_or_low(self.offset_us), true);
        } else if self.saved_us.is_some() {
            let walls = readings.iter().map(|reading| reading.wall).filter(|wall| !self.has_gone_back(*wall));
            self.earliest_wall = walls.chain(self.earliest_wall).min_by_key(|wall| wall.high);
            if let Some(earliest) = self.earliest_wall {
                self.offset_us = earliest.keep_or_low(self.offset_us);
            }
        }
    }

    fn has_gone_back(&self, wall: Bounds) -> bool {
        self.saved_us.is_some_and(|saved_us| wall.ahead_of(saved_us) < -SKEW_US_MAX)
    }

    /// Nodes that start with clocks far ahead see a long downtime. Another voter may have been running all the time.
    fn hold_start(&mut self, time: Bounds, readings: &[Reading], now_us: i64) -> Option<Verdict> {
        let is_long = !self.is_synchronized && time.ahead_of(self.saved_us?) > DOWNTIME_US_MAX;
        if !is_long || agreed(readings, self.voters.len()).is_some() {
            return None;
        }
        // After a real downtime, an earlier timestamp would make new records expire early.
        self.offset_us = time.keep_or_low(self.offset_us);
        let until_us = match self.verdict {
            Verdict::LongDowntime { until_us } => until_us,
            _ => now_us + HOLD_US_MAX,
        };
        (now_us < until_us).then_some(Verdict::LongDowntime { until_us })
    }

    fn follow(&mut self, agreed: Bounds, readings: &[Reading], now_us: i64) -> Verdict {
        let by_us = agreed.ahead_of(self.offset_us);
        if by_us.abs() <= CORRECTION_US_MAX {
            self.offset_us += by_us;
            return Verdict::Confirmed;
        }
        let until_us = match self.verdict {
            Verdict::Jump { by_us: held_us, until_us } if (by_us - held_us).abs() <= SKEW_US_MAX => until_us,
            _ => now_us + by_us.abs().min(HOLD_US_MAX),
        };
        let is_first = !self.is_synchronized && !self.has_gone_back(agreed);
        // Another voter has waited already, or it was this node's monotonic clock that stood still.
        let mut confirmed = readings.iter().filter_map(|reading| reading.cluster.filter(|_| reading.is_confirmed));
        let is_followed = confirmed.any(|cluster| cluster.ahead_of(agreed.low).abs() <= CORRECTION_US_MAX);
        if is_first || is_followed || now_us >= until_us {
            self.offset_us = agreed.low;
            return Verdict::Confirmed;
        }
        Verdict::Jump { by_us, until_us }
    }
}

/// The agreed time, if the wall clocks of a quorum agree. A quorum has reached its lower bound, and a quorum has not
/// passed its upper bound. So a minority cannot move a cluster clock in either direction.
fn agreed(readings: &[Reading], quorum: usize) -> Option<Bounds> {
    let walls = || readings.iter().map(|reading| reading.wall);
    let agreeing =
        |first: Bounds| walls().filter(|wall| wall.high >= first.high && wall.low - first.high <= SKEW_US_MAX).count();
    walls().any(|first| agreeing(first) >= quorum).then(|| {
        let (mut lows, mut highs): (Vec<i64>, Vec<i64>) = walls().map(|wall| (wall.low, wall.high)).unzip();
        lows.sort_unstable();
        highs.sort_unstable();
        Bounds { low: lows[lows.len() - quorum], high: highs[quorum - 1] }
    })
}

#[cfg(test)]
mod tests {
    //! The right time has the offset 0.

    use super::*;

    const DAY: i64 = 86_400 * SECOND_US;

    fn exact(offset_us: i64) -> Bounds {
        Bounds { low: offset_us, high: offset_us }
    }

    fn started(voters: u64, wall_us: i64, saved_us: Option<i64>) -> Agreement {
        Agreement { voters: (0..voters).map(NodeId).collect(), ..Agreement::new(wall_us, saved_us) }
    }

    fn running(voters: u64) -> Agreement {
        let mut node = started(voters, 0, None);
        assert_eq!(compare(&mut node, 0, &vec![0; voters as usize]), (0, true));
        node
    }

    /// Reads the wall clocks of the first nodes. Returns the cluster clock, and whether it is confirmed.
    fn compare(node: &mut Agreement, at_s: i64, walls: &[i64]) -> (i64, bool) {
        let at_us = at_s * SECOND_US;
        for (id, wall) in (0..).zip(walls) {
            node.readings.insert(NodeId(id), Reading { at_us, wall: exact(*wall), cluster: None, is_confirmed: false });
        }
        node.compare(at_us);
        (node.offset_us, node.is_confirmed(at_us))
    }

    #[test]
    fn minority_never_moves_the_time() {
        for wrong in [8 * DAY, -8 * DAY, 3 * SECOND_US, -1_000] {
            for (voters, walls, is_confirmed) in [
                (3, vec![wrong, 0, 0], true),
                (3, vec![0, wrong], wrong.abs() < DAY),
                (3, vec![wrong, 0, -wrong], wrong.abs() < DAY),
                (3, vec![wrong], false),
                (5, vec![wrong, wrong, 0, 0, 0], true),
                (4, vec![wrong, wrong, 0, 0], wrong.abs() < DAY),
                // Learners do not count.
                (1, vec![0, wrong, wrong], true),
            ] {
                let mut node = running(voters);
                for at_s in [10, 1_000] {
                    assert_eq!(compare(&mut node, at_s, &walls), (0, is_confirmed), "{walls:?} of {voters}");
                }
            }
        }
    }

    #[test]
    fn jump_of_a_quorum_is_followed_only_if_it_lasts() {
        for (jump, hold_s) in [(8 * DAY, 300), (-8 * DAY, 300), (20 * SECOND_US, 20)] {
            for voters in [1, 3] {
                let mut node = running(voters);
                assert_eq!(compare(&mut node, 10, &[jump; 3]), (0, false));
                assert_eq!(node.uncertainty_us(), jump.abs());
                assert_eq!(compare(&mut node, 24, &[0; 3]), (0, true));
                assert_eq!(compare(&mut node, 100, &[2 * jump; 3]), (0, false));
                assert_eq!(compare(&mut node, 110, &[jump; 3]), (0, false));
                assert_eq!(compare(&mut node, 109 + hold_s, &[jump; 3]), (0, false));
                assert_eq!(compare(&mut node, 110 + hold_s, &[jump; 3]), (jump, true));
                assert_eq!(node.uncertainty_us(), 0);
            }
        }
    }

    #[test]
    fn drift_is_followed_at_once() {
        assert_eq!(compare(&mut running(3), 1, &[900, 500, -200]), (500, true));
    }

    #[test]
    fn slow_responses_do_not_move_the_time() {
        let mut node = running(3);
        let wall = Bounds { low: -400_000, high: 9_000 };
        node.readings.values_mut().for_each(|reading| reading.wall = wall);
        assert_eq!(compare(&mut node, 1, &[DAY]), (0, true));
    }

    #[test]
    fn cold_start_finds_the_right_time() {
        for (voters, saved, walls, expected) in [
            (1, Some(-30 * DAY), vec![0], (0, true)),
            (3, Some(-30 * DAY), vec![0, 0, 0], (0, true)),
            (3, Some(-30 * DAY), vec![-8 * DAY, 0, 0], (0, false)),
            (3, Some(-600 * SECOND_US), vec![0, 0], (0, true)),
            (3, Some(0), vec![8 * DAY, 8 * DAY, 0], (8 * DAY, false)),
            (3, None, vec![8 * DAY, 0, 0], (0, true)),
            (3, Some(-DAY), vec![8 * DAY, 0], (0, false)),
            (3, Some(-DAY), vec![-8 * DAY, 0], (0, false)),
            (1, Some(-DAY), vec![-8 * DAY], (-DAY, false)),
        ] {
            let mut node = started(voters, walls[0], saved);
            assert_eq!(compare(&mut node, 0, &walls), expected, "{walls:?}");
            assert_eq!(compare(&mut node, 1, &[0; 3]), (0, true), "{walls:?}, once corrected");
        }
    }

    #[test]
    fn estimate_of_a_cold_start_does_not_follow_a_jump_ahead() {
        let mut node = started(3, 0, Some(-SECOND_US));
        assert_eq!(compare(&mut node, 0, &[0, -40 * DAY]), (0, false));
        assert_eq!(compare(&mut node, 1, &[24 * DAY]), (0, false));
        assert_eq!(compare(&mut node, 2, &[24 * DAY, 0, 0]), (0, true));
    }

    #[test]
    fn starting_node_takes_the_time_of_a_running_one() {
        for peer_wall in [0, 8 * DAY] {
            let mut node = started(3, 8 * DAY, None);
            let peer = Reading { at_us: 0, wall: exact(peer_wall), cluster: Some(exact(0)), is_confirmed: false };
            node.readings.insert(NodeId(1), peer);
            assert_eq!(compare(&mut node, 0, &[8 * DAY]), (0, false));
        }
    }

    #[test]
    fn quorum_that_starts_far_ahead_waits_for_the_silent_voter() {
        let [mut alone, mut joined] = [(); 2].map(|()| started(3, 8 * DAY, Some(0)));
        assert_eq!([0, 299, 300].map(|at_s| compare(&mut alone, at_s, &[8 * DAY; 2]).1), [false, false, true]);

        assert_eq!(compare(&mut joined, 0, &[8 * DAY; 2]), (8 * DAY, false));
        let running = Reading { at_us: 0, wall: exact(0), cluster: Some(exact(0)), is_confirmed: false };
        joined.readings.insert(NodeId(2), running);
        assert_eq!(compare(&mut joined, 2, &[8 * DAY; 2]), (0, false));
    }

    #[test]
    fn resumed_machine_catches_up_at_once() {
        let mut node = running(3);
        assert!(!node.is_confirmed(60 * SECOND_US));
        let peer = Reading { at_us: 0, wall: exact(DAY), cluster: Some(exact(DAY)), is_confirmed: true };
        node.readings.extend([(NodeId(1), peer), (NodeId(2), peer)]);
        assert_eq!(compare(&mut node, 1, &[0]), (DAY, true));
    }
}
