//! The timing of group commit. It has no clock and no I/O.
//!
//! The sequencer takes requests in *rounds*. The entries of a round share one append, one write and one flush. While
//! requests wait for an ack point, the sequencer *holds* that point: further requests for it queue up for the next round,
//! and do not wake the sequencer. A request for any other point starts a round at once.
//!
//! A round costs as much CPU as ten small batches. So while the cores are *contended*, the sequencer *lingers* after a
//! round of many senders, until they have sent again. With spare cores, that would only add latency.
//!
//! The senders share the [`RoundTrigger`] under the lock of the inbox. Only the sequencer uses the [`RoundPolicy`].
//!
//! The thresholds were chosen on two cores, and a busy neighbour also counts as contention. `SCHED_BATCH` saves as much
//! CPU, but starves a lone sender beside other work. Rounds overlap across a slow link, which shortens the wait but
//! makes them smaller: at 10 ms, they take about 1.8 times the CPU per record. A dead follower keeps its round trip
//! until the next term, so rounds do not overlap if it was the near one.

use std::collections::HashSet;
use std::hash::Hash;
use std::time::Duration;

use duolog_types::{AckPoint, limits};
use tokio::time::Instant;

use crate::replica::leader_log::{AckPoints, position};

/// Longest time after a round in which further requests are held. On a slow disk or link, rounds overlap. Without a
/// quorum, Raft rejects them.
const HOLD_MAX: Duration = Duration::from_millis(20);
/// After a round of several requests that took at least this long, the next round waits for their producers to send
/// again, for at most half of that time. Otherwise producers with one request in flight split into two halves, and each
/// waits for the other's round. The timer is too coarse for faster rounds.
const SLOW_ROUND: Duration = Duration::from_millis(2);
/// A round that mostly waits for the network holds requests only until the local flush. That is checked this often per
/// round trip, which limits the rounds in flight. It applies to round trips above [`SLOW_ROUND`].
const ROUNDS_PER_ROUND_TRIP: u32 = 4;
/// This many queued bytes start a round even if they are held. They fill an entry, so a longer wait would save nothing.
pub(super) const ROUND_BYTES: usize = limits::ENTRY_BYTES_TARGET;
/// A round that begins this long after it became due has waited for a core. An idle core wakes up sooner.
pub(super) const LATE_AFTER: Duration = Duration::from_micros(300);
/// The cores are contended if this many of the last 64 wake-ups were late.
pub(super) const LATE_WAKE_UPS_MIN: u32 = 3;
/// Fewer senders gain less from a common round than they lose by the wait.
pub(super) const LINGER_SENDERS_MIN: u32 = 4;
pub(super) const LINGER_PER_SENDER: Duration = Duration::from_micros(500);

/// Decides when the queued items start a round, and how long that round may linger.
#[derive(Default)]
pub(super) struct RoundTrigger {
    items: usize,
    bytes: usize,
    /// The points that queued requests may wait for.
    requested: AckPoints,
    held: AckPoints,
    /// This many queued items start a round even if they are held.
    items_expected: Option<usize>,
    /// When an item made the next round due.
    due_at: Option<Instant>,
    /// A bit per recent wake-up, which is set if it was late.
    late_wake_ups: u64,
}

impl RoundTrigger {
    pub(super) fn queued_bytes(&self) -> usize {
        self.bytes
    }

    fn is_due(&self) -> bool {
        self.bytes >= ROUND_BYTES
            || self.items_expected.is_some_and(|count| self.items >= count)
            || self.requested.iter().zip(self.held).any(|(is_requested, is_held)| *is_requested && !is_held)
    }

    /// Adds an item. Returns whether it has made a round due. Most items do not need the time.
    pub(super) fn add(&mut self, point: AckPoint, bytes: usize, now: impl FnOnce() -> Instant) -> bool {
        let was_due = self.is_due();
        self.items += 1;
        self.bytes += bytes;
        self.requested[position(point)] = true;
        let has_become_due = !was_due && self.is_due();
        if has_become_due {
            self.due_at = Some(now());
        }
        has_become_due
    }

    pub(super) fn remove(&mut self, bytes: usize) {
        self.items -= 1;
        self.bytes -= bytes;
        if self.items == 0 {
            self.requested = AckPoints::default();
        }
    }

    /// Holds these points from now on. Returns whether a round is due.
    pub(super) fn hold(&mut self, points: AckPoints, now: impl FnOnce() -> Instant) -> bool {
        self.held = points;
        if let Some(due_at) = self.due_at.take() {
            self.late_wake_ups = self.late_wake_ups << 1 | u64::from(now() - due_at >= LATE_AFTER);
        }
        self.is_due()
    }

    /// Makes the next round due once `count` further items are queued, even if they are held. `count` must be positive.
    pub(super) fn expect(&mut self, count: usize) {
        self.items_expected = Some(self.items + count);
    }

    /// Starts a round, which ends the expectation. `senders` has the sender of each item. Returns the longest time to
    /// linger after the round.
    pub(super) fn begin_round(
        &mut self,
        senders: impl Iterator<Item: Copy + Eq + Hash>,
        linger_max: Duration,
    ) -> Duration {
        let items_expected = self.items_expected.take();
        if self.late_wake_ups.count_ones() < LATE_WAKE_UPS_MIN {
            return Duration::ZERO;
        }
        // A linger that expires has no wake-up to measure. It counts as timely, so that the contention can end.
        if items_expected.is_some_and(|count| self.items < count) {
            self.late_wake_ups <<= 1;
        }
        // The senders of one ack point must not make a lone sender of another one wait.
        if self.requested.iter().filter(|is_requested| **is_requested).count() > 1 {
            return Duration::ZERO;
        }
        let mut seen = HashSet::new();
        let mut linger = Duration::ZERO;
        let linger_min = LINGER_PER_SENDER * LINGER_SENDERS_MIN;
        for _ in senders.filter(|sender| seen.insert(*sender)) {
            linger += LINGER_PER_SENDER;
            if linger >= linger_max.max(linger_min) {
                return linger_max;
            }
        }
        if linger >= linger_min { linger } else { Duration::ZERO }
    }
}

/// Decides which ack points the last round holds, and for how long.
#[derive(Default)]
pub(super) struct RoundPolicy {
    /// The last round, while it holds further requests.
    round: Option<Round>,
}

struct Round {
    started_at: Instant,
    hold_until: Instant,
    /// See [`RoundTrigger::begin_round`].
    linger: Duration,
    /// The points at which it is acknowledged, if the next round waits for its producers.
    awaits_producers: Option<AckPoints>,
    /// When to check whether the next round may overlap this one. See [`ROUNDS_PER_ROUND_TRIP`].
    overlap_check_at: Option<Instant>,
}

impl Round {
    /// Schedules none if the quorum is near, or if the local flush or the linger takes about as long as the round trip.
    fn schedule_overlap_check(&mut self, now: Instant, round_trip: Duration) {
        // Contended cores cannot afford more rounds than one per linger time.
        let at = (now + round_trip / ROUNDS_PER_ROUND_TRIP).max(self.started_at + self.linger);
        self.overlap_check_at = (round_trip > SLOW_ROUND && at < self.started_at + round_trip).then_some(at);
    }
}

impl RoundPolicy {
    /// A round has taken its items. `round_trip` is that to the nearest quorum.
    pub(super) fn on_round(&mut self, now: Instant, linger: Duration, round_trip: Duration) {
        let round = Round {
            started_at: now,
            hold_until: now + HOLD_MAX,
            linger,
            awaits_producers: None,
            overlap_check_at: None,
        };
        self.round.insert(round).schedule_overlap_check(now, round_trip);
    }

    /// The points to hold, given those for which earlier requests still wait.
    pub(super) fn held(&self, awaited: impl FnOnce() -> AckPoints) -> AckPoints {
        let Some(round) = &self.round else { return AckPoints::default() };
        let awaited = awaited();
        let released = round.awaits_producers.unwrap_or_default();
        std::array::from_fn(|point| awaited[point] || released[point])
    }

    /// When to call [`Self::on_timer`].
    pub(super) fn deadline(&self) -> Option<Instant> {
        let round = self.round.as_ref()?;
        Some(round.overlap_check_at.map_or(round.hold_until, |at| at.min(round.hold_until)))
    }

    /// Several batches are about to be acknowledged at each of `points`. Returns whether the next round waits for their
    /// producers.
    pub(super) fn on_acks(&mut self, now: Instant, points: AckPoints) -> bool {
        let Some(round) = &mut self.round else { return false };
        if !points.contains(&true) || round.awaits_producers.is_some() {
            return false;
        }
        let took = now - round.started_at;
        let is_slow = took >= SLOW_ROUND && points[position(AckPoint::Committed)];
        let linger = if is_slow { round.linger.max(took / 2) } else { round.linger };
        if linger.is_zero() {
            return false;
        }
        round.awaits_producers = Some(points);
        round.hold_until = round.hold_until.min(now + linger);
        true
    }

    /// Ends a hold that has expired, or that waits only for the network. `is_flushed` refers to the whole local log.
    pub(super) fn on_timer(&mut self, now: Instant, round_trip: Duration, awaited: AckPoints, is_flushed: bool) {
        self.round.take_if(|round| round.hold_until <= now);
        let held = self.held(|| awaited);
        let Some(round) = self.round.as_mut().filter(|round| round.overlap_check_at.is_some_and(|at| at <= now)) else {
            return;
        };
        let needs_flush = held[position(AckPoint::Flushed)] || held[position(AckPoint::Committed)];
        if needs_flush && !is_flushed {
            round.schedule_overlap_check(now, round_trip);
        } else {
            self.round = None;
        }
    }
}

#[cfg(test)]
mod tests {
    //! The tests of the inbox cover the trigger.

    use super::*;

    const NONE: AckPoints = [false; 4];
    const RECEIVED: AckPoints = [false, false, true, false];
    const COMMITTED: AckPoints = [false, false, false, true];

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn begin(linger_ms: u64, round_trip_ms: u64) -> (RoundPolicy, Instant) {
        let mut policy = RoundPolicy::default();
        let start = Instant::now();
        policy.on_round(start, ms(linger_ms), ms(round_trip_ms));
        (policy, start)
    }

    #[test]
    fn round_holds_the_awaited_points_until_its_limit() {
        let (mut policy, start) = begin(0, 0);
        assert_eq!(policy.held(|| NONE), NONE);
        for (elapsed_ms, held) in [(19, COMMITTED), (20, NONE)] {
            policy.on_timer(start + ms(elapsed_ms), ms(0), COMMITTED, true);
            assert_eq!(policy.held(|| COMMITTED), held);
        }
        assert_eq!(policy.deadline(), None);
    }

    #[test]
    fn producers_are_awaited_after_a_slow_or_a_lingering_round() {
        for case @ (linger_ms, took_ms, points, until_ms) in [
            (0, 1, COMMITTED, None),
            (0, 2, COMMITTED, Some(3)),
            (0, 8, RECEIVED, None),
            (3, 8, NONE, None),
            (3, 1, RECEIVED, Some(4)),
            (3, 4, COMMITTED, Some(7)),
            (3, 8, COMMITTED, Some(12)),
            (0, 18, COMMITTED, Some(20)),
        ] {
            let (mut policy, start) = begin(linger_ms, 0);
            assert_eq!(policy.on_acks(start + ms(took_ms), points), until_ms.is_some(), "{case:?}");
            assert_eq!(policy.deadline(), Some(start + until_ms.map_or(HOLD_MAX, ms)), "{case:?}");
            assert_eq!(policy.held(|| NONE), until_ms.map_or(NONE, |_| points), "{case:?}");
            assert!(!policy.on_acks(start + ms(took_ms), points), "a round waits once: {case:?}");
        }
    }

    #[test]
    fn overlap_needs_a_round_trip_above_the_linger() {
        for (linger_ms, round_trip_ms, deadline_ms) in [(0, 2, 20), (0, 8, 2), (5, 8, 5), (8, 8, 20), (0, 100, 20)] {
            let (policy, start) = begin(linger_ms, round_trip_ms);
            assert_eq!(policy.deadline(), Some(start + ms(deadline_ms)), "{linger_ms} and {round_trip_ms} ms");
        }
    }

    #[test]
    fn overlap_waits_for_the_local_flush() {
        for case @ (now_ms, awaited, is_flushed, deadline_ms) in [
            (1, COMMITTED, true, Some(2)),
            (2, COMMITTED, true, None),
            (2, RECEIVED, false, None),
            (2, COMMITTED, false, Some(4)),
            (6, COMMITTED, false, Some(20)),
        ] {
            let (mut policy, start) = begin(0, 8);
            policy.on_timer(start + ms(now_ms), ms(8), awaited, is_flushed);
            assert_eq!(policy.deadline(), deadline_ms.map(|count| start + ms(count)), "{case:?}");
        }
    }
}
