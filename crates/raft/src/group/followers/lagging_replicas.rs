//! Replica lag tracking. A replica holds back the purge mark until it is 16 GiB or an hour behind; then it gets a
//! snapshot of what it lacks. While it receives one, it counts as having the snapshot's entries.
//!
//! ```text
//!   leader's last index, sampled:  ── an hour ago ── … ── a minute ago ── now
//!                                        ▲ a voter below this is an hour behind
//! ```

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Maximum lag, in bytes, of a voter that holds back the purge mark.
const BEHIND_BYTES_MAX: u64 = 16 << 30;
/// Maximum lag in time.
const BEHIND_TIME_MAX: Duration = Duration::from_secs(3_600);
/// A learner that has not responded for this long holds back nothing.
pub(crate) const LEARNER_SILENCE_MAX: Duration = Duration::from_secs(60);
const SAMPLE_EVERY: Duration = Duration::from_secs(60);

/// Samples of the leader's last index. The first is at least an hour old, once such a sample exists.
#[derive(Debug)]
pub(crate) struct LaggingReplicas {
    behind_bytes_max: u64,
    samples: VecDeque<(Instant, u64)>,
}

impl Default for LaggingReplicas {
    fn default() -> Self {
        Self::new(BEHIND_BYTES_MAX)
    }
}

impl LaggingReplicas {
    pub(crate) fn new(behind_bytes_max: u64) -> Self {
        Self { behind_bytes_max, samples: VecDeque::new() }
    }

    /// Returns the lowest index of the voters within the lag limits, or `None` if there are none.
    ///
    /// `behind_bytes` returns the size of the log above an index.
    pub(crate) fn slowest(
        &mut self,
        voters: impl IntoIterator<Item = u64>,
        last_index: u64,
        now: Instant,
        behind_bytes: impl Fn(u64) -> u64,
    ) -> Option<u64> {
        self.sample(last_index, now);
        let an_hour_ago =
            self.samples.front().filter(|(at, _)| now - *at >= BEHIND_TIME_MAX).map_or(0, |(_, last)| *last);
        voters.into_iter().filter(|index| *index >= an_hour_ago && behind_bytes(*index) < self.behind_bytes_max).min()
    }

    fn sample(&mut self, last_index: u64, now: Instant) {
        if self.samples.back().is_none_or(|(at, _)| now - *at >= SAMPLE_EVERY) {
            self.samples.push_back((now, last_index));
        }
        while self.samples.get(1).is_some_and(|(at, _)| now - *at >= BEHIND_TIME_MAX) {
            self.samples.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn voter_is_awaited_until_one_hour_behind() {
        let mut lagging_replicas = LaggingReplicas::default();
        let start = Instant::now();
        // The leader appends 100 entries a minute; one voter stays at 150, another follows.
        for minute in 0..200_u32 {
            let last = u64::from(minute) * 100;
            let slowest = lagging_replicas.slowest([150, last, last], last, start + MINUTE * minute, |_| 0);
            // In minute 62 the leader's log of an hour ago ended with 200.
            let expected = if minute < 62 { last.min(150) } else { last };
            assert_eq!(slowest, Some(expected), "minute {minute}");
        }
        assert!(lagging_replicas.samples.len() <= 62, "{} samples are kept", lagging_replicas.samples.len());
    }

    #[test]
    fn idle_leader_waits_for_all_voters() {
        let mut lagging_replicas = LaggingReplicas::default();
        let start = Instant::now();
        for minute in 0..200 {
            assert_eq!(lagging_replicas.slowest([7, 7], 7, start + MINUTE * minute, |_| 0), Some(7));
        }
    }

    #[test]
    fn voter_is_awaited_until_byte_lag_limit() {
        let mut lagging_replicas = LaggingReplicas::default();
        let behind_bytes = |index: u64| if index < 10 { BEHIND_BYTES_MAX } else { BEHIND_BYTES_MAX - 1 };
        assert_eq!(lagging_replicas.slowest([9, 10, 11], 20, Instant::now(), behind_bytes), Some(10));
        assert_eq!(lagging_replicas.slowest([9], 20, Instant::now(), behind_bytes), None);
    }
}
