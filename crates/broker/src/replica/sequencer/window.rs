//! The limit of a broker group's bytes between the inbox and their apply. It has no clock and no I/O.
//!
//! A flush covers everything that was written before it, so a synchronous sender waits for the whole window. While such a
//! sender has a neighbour, the window is *short*: it holds what the group applies within a target time.
//!
//! ```text
//!  target = round trip + QUEUE_TIME + FLUSHES_PER_TARGET × flush time
//!  window = target × the rate at which recent entries were applied
//! ```
//!
//! The time of a flush under load includes the window itself, so a target that followed it would only grow. A *probe*
//! therefore closes the window until it is empty, and times an empty entry.
//!
//! A fixed target would starve the bulk once two flushes take that long. The leader's own flush time would miss slow
//! followers. All groups probe at the same moments, because they share disks.

use std::time::Duration;

use duolog_types::{AckPoint, FlushPolicy, TimestampMs, TopicId, limits};
use tokio::time::Instant;

/// A sender counts as active for this long after a write.
const ACTIVE_TIME: Duration = Duration::from_secs(30);
const QUEUE_TIME: Duration = Duration::from_millis(16);
/// A window takes two flushes. Twice that leaves a bulk topic half of the bandwidth, however slow a flush is.
const FLUSHES_PER_TARGET: u32 = 4;
/// A short window is flushed whenever this part of it is written.
const EARLY_FLUSH_DIVISOR: usize = 4;
/// The shortest window is this part of the maximum: 256 KiB by default.
const SHORTEST_DIVISOR: usize = 64;
/// Probes begin at multiples of this time, so that the broker groups on a disk pause together.
const PROBE_INTERVAL_MS: i64 = 2_000;
/// The next probe waits at least this many times as long as the last empty entry took.
const PROBE_BACKOFF: u32 = 40;
/// Small topics may exceed the window by this part of its maximum: 1 MiB by default.
const RESERVE_DIVISOR: usize = 16;
/// The same for one topic: 64 KiB by default.
const TOPIC_RESERVE_DIVISOR: usize = 256;

/// The state of the window at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    used_bytes: usize,
    /// One item may cross this limit.
    limit_bytes: usize,
    bytes_max: usize,
}

impl Room {
    /// For items that are only taken to be rejected.
    pub(super) const UNLIMITED: Self = Self { used_bytes: 0, limit_bytes: 1, bytes_max: limits::IN_FLIGHT_BYTES_MAX };
    #[cfg(test)]
    pub(super) const FULL: Self = Self { limit_bytes: 0, ..Self::UNLIMITED };

    /// A huge item needs only as much room as the reserve has, because the window may never be empty.
    pub(super) fn fits(self, bytes: usize) -> bool {
        let needed_bytes = bytes.min(self.bytes_max / RESERVE_DIVISOR);
        self.used_bytes < self.limit_bytes && self.used_bytes + needed_bytes <= self.bytes_max
    }

    /// Whether so many bytes of one topic, and of all topics, may overtake.
    pub(super) fn reserve_fits(self, topic_bytes: usize, total_bytes: usize) -> bool {
        topic_bytes <= self.bytes_max / TOPIC_RESERVE_DIVISOR && total_bytes <= self.bytes_max / RESERVE_DIVISOR
    }
}

/// An entry that is flushed at once. Its time until apply shows the rate of the broker group.
pub(super) struct RateSample {
    proposed_at: Instant,
    /// The entry, and all that must be applied before it.
    in_flight_bytes: usize,
    /// The part of them that no earlier sample has covered.
    new_bytes: usize,
}

/// The window of a broker group.
pub(super) struct Window {
    bytes_max: usize,
    short_bytes: usize,
    /// The bytes in flight whose flush may still be delayed.
    delayed_bytes: usize,
    /// The topic of the last item, and until when it is active.
    last_topic: Option<(TopicId, Instant)>,
    /// Until when another topic or a sender of commands is active.
    shared_until: Option<Instant>,
    /// Until when a sender is active that waits for a disk or a follower.
    synchronous_until: Option<Instant>,
    /// The results of the last probes.
    flush_times: [Option<Duration>; 2],
    /// `None` during a probe.
    probe_at: Option<Instant>,
}

impl Window {
    pub(super) fn new(bytes_max: usize, now: Instant) -> Self {
        Self {
            bytes_max,
            short_bytes: bytes_max / RESERVE_DIVISOR,
            delayed_bytes: 0,
            last_topic: None,
            shared_until: None,
            synchronous_until: None,
            flush_times: [None; 2],
            probe_at: Some(now),
        }
    }

    pub(super) fn room(&self, now: Instant, used_bytes: usize) -> Room {
        let limit_bytes = match self.probe_at {
            None => 0,
            Some(_) if self.is_short(now) => self.short_bytes,
            Some(_) => self.bytes_max,
        };
        Room { used_bytes, limit_bytes, bytes_max: self.bytes_max }
    }

    fn is_short(&self, now: Instant) -> bool {
        Some(now) < self.shared_until.min(self.synchronous_until)
    }

    /// An item has left the inbox.
    pub(super) fn on_item(&mut self, now: Instant, topic: TopicId, ack_point: AckPoint) {
        let active_until = now + ACTIVE_TIME;
        if let Some((_, until)) = self.last_topic.replace((topic, active_until)).filter(|(last, _)| *last != topic) {
            self.shared_until = self.shared_until.max(Some(until));
        }
        if ack_point != AckPoint::Appended {
            self.synchronous_until = Some(active_until);
        }
    }

    /// A client waits for a command, such as an offset commit.
    pub(super) fn on_command(&mut self, now: Instant) {
        self.shared_until = Some(now + ACTIVE_TIME);
        self.synchronous_until = self.shared_until;
    }

    /// An entry is about to be proposed; `in_flight_bytes` includes it. With a sample, the entry must be flushed at once.
    pub(super) fn on_entry(
        &mut self,
        now: Instant,
        flush: FlushPolicy,
        bytes: usize,
        in_flight_bytes: usize,
    ) -> Option<RateSample> {
        self.delayed_bytes = in_flight_bytes.min(self.delayed_bytes + bytes);
        let is_early = self.is_short(now) && self.delayed_bytes >= self.short_bytes / EARLY_FLUSH_DIVISOR;
        (flush == FlushPolicy::Now || is_early).then(|| RateSample {
            proposed_at: now,
            in_flight_bytes,
            new_bytes: std::mem::take(&mut self.delayed_bytes),
        })
    }

    /// The entry of a sample is applied. `round_trip` is that to the nearest quorum.
    pub(super) fn on_applied(&mut self, now: Instant, sample: &RateSample, round_trip: Duration) {
        let flush_time = self.flush_times.into_iter().flatten().min().unwrap_or_default();
        let target = round_trip + QUEUE_TIME + flush_time * FLUSHES_PER_TARGET;
        let took = (now - sample.proposed_at).max(Duration::from_micros(100));
        let fitting = (sample.in_flight_bytes as f64 * target.div_duration_f64(took)).min(self.bytes_max as f64);
        let current = self.short_bytes as f64;
        // A few bytes that were in time do not show that more would be late.
        if took <= target && fitting < current {
            return;
        }
        // The samples of one window move it about half of the way, so one stall does not close it.
        let weight = sample.new_bytes as f64 / sample.in_flight_bytes.max(self.short_bytes) as f64 / 2.0;
        self.short_bytes = ((current + (fitting - current) * weight) as usize).max(self.bytes_max / SHORTEST_DIVISOR);
    }

    /// Closes the window if a probe is due, and returns whether it did. Only a backlog makes the window's size matter.
    pub(super) fn begin_probe(&mut self, now: Instant, has_backlog: impl FnOnce() -> bool) -> bool {
        self.is_short(now) && self.probe_at.take_if(|at| *at <= now && has_backlog()).is_some()
    }

    /// Opens the window. `took` is the time of the empty entry, or `None` if it failed. `time` is the cluster's clock.
    pub(super) fn end_probe(&mut self, now: Instant, time: TimestampMs, took: Option<Duration>, round_trip: Duration) {
        self.flush_times = [took.map(|took| took.saturating_sub(round_trip)), self.flush_times[0]];
        let backoff = (took.unwrap_or_default() * PROBE_BACKOFF).min(ACTIVE_TIME);
        let rest_ms = PROBE_INTERVAL_MS - (time.0 + backoff.as_millis() as i64).rem_euclid(PROBE_INTERVAL_MS);
        self.probe_at = Some(now + backoff + Duration::from_millis(rest_ms.unsigned_abs()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const DELAYED: FlushPolicy = FlushPolicy::WithinMs(50);

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn new_window() -> (Window, Instant) {
        let now = Instant::now();
        (Window::new(16 * MIB, now), now)
    }

    #[test]
    fn bytes_in_flight_are_bounded() {
        let (window, now) = new_window();
        for (used_bytes, bytes, fits) in
            [(15 * MIB, MIB, true), (15 * MIB + 1, MIB, false), (16 * MIB, 1, false), (1, 50 * MIB, true)]
        {
            assert_eq!(window.room(now, used_bytes).fits(bytes), fits, "{used_bytes} + {bytes}");
        }
    }

    #[test]
    fn window_is_short_while_a_synchronous_sender_has_a_neighbour() {
        for case @ (topic, ack_point, later, is_short) in [
            (2, AckPoint::Committed, ms(0), true),
            (2, AckPoint::Received, ACTIVE_TIME - ms(1), true),
            (2, AckPoint::Committed, ACTIVE_TIME, false),
            (2, AckPoint::Appended, ms(0), false),
            (1, AckPoint::Committed, ms(0), false),
        ] {
            let (mut window, start) = new_window();
            window.on_item(start, TopicId([topic; 16]), ack_point);
            let now = start + later;
            window.on_item(now, TopicId([1; 16]), AckPoint::Appended);
            assert_eq!(window.room(now, 2 * MIB).fits(1), !is_short, "{case:?}");
            assert!(window.on_entry(now, DELAYED, MIB / 8, MIB / 8).is_none());
            assert_eq!(window.on_entry(now, DELAYED, MIB / 8, MIB / 4).is_some(), is_short, "{case:?}");
        }
    }

    #[test]
    fn window_settles_at_what_is_applied_within_the_target() {
        for case @ (bytes_per_us, flush_ms, round_trip_ms, expected) in [
            (60, 2, 0, 1_200_000),
            (60, 20, 0, 3_360_000),
            (500, 1, 20, 9_000_000),
            (5_000, 1, 0, 16 * MIB),
            (1, 2, 0, MIB / 4),
        ] {
            let (mut window, now) = new_window();
            window.end_probe(now, TimestampMs(0), Some(ms(flush_ms + round_trip_ms)), ms(round_trip_ms));
            for _ in 0..50 {
                let bytes = window.short_bytes;
                let sample = window.on_entry(now, FlushPolicy::Now, bytes, bytes).unwrap();
                let took = ms(2 * flush_ms + round_trip_ms) + Duration::from_micros(bytes as u64 / bytes_per_us);
                window.on_applied(now + took, &sample, ms(round_trip_ms));
            }
            assert!(window.short_bytes.abs_diff(expected) < expected / 100, "{case:?}: {}", window.short_bytes);
        }
    }

    #[test]
    fn probes_close_the_window_at_common_times() {
        for (took_ms, next_ms) in [(Some(3), 1_500), (None, 1_500), (Some(100), 5_500)] {
            let (mut window, now) = new_window();
            assert!(!window.begin_probe(now, || true), "a bulk topic alone never pauses");
            window.on_command(now);
            assert!(!window.begin_probe(now, || false));
            assert!(window.begin_probe(now, || true));
            assert!(!window.room(now, 0).fits(1));
            window.end_probe(now, TimestampMs(10_500), took_ms.map(ms), ms(0));
            assert!(window.room(now, 0).fits(1));
            assert!(!window.begin_probe(now + ms(next_ms - 1), || true));
            assert!(window.begin_probe(now + ms(next_ms), || true));
        }
    }
}
