//! Replica lag tracking. A replica holds back the purge mark until it is 16 GiB or an hour behind; then it gets a
//! snapshot of what it lacks. While it receives one, it counts as having the snapshot's entries.
//!
//! A *receiver* is a learner, or a voter from the start of a snapshot until it is within those limits. It holds the mark at any lag
//! while it makes progress, on the nodes whose disk has room. Otherwise a long copy could need one snapshot after another.
//!
//! ```text
//!   leader's last index, sampled:  ── an hour ago ── … ── a minute ago ── now
//!                                        ▲ a voter below this is an hour behind
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use duolog_types::LogIndex;
use tokio::time::Instant;

/// Maximum lag, in bytes, of a voter that holds back the purge mark.
const BEHIND_BYTES_MAX: u64 = 16 << 30;
/// Maximum lag in time.
const BEHIND_TIME_MAX: Duration = Duration::from_secs(3_600);
/// A learner that has not responded for this long holds back nothing.
pub(crate) const LEARNER_SILENCE_MAX: Duration = Duration::from_secs(60);
/// A receiver whose log has not grown for this long makes no progress.
const RECEIVER_STALL_MAX: Duration = Duration::from_secs(300);
const SAMPLE_EVERY: Duration = Duration::from_secs(60);

/// The indexes below which a broker group's replicas may purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PurgeLimits {
    /// For a node whose disk has room.
    pub with_room: LogIndex,
    /// For other nodes. It ignores the receivers beyond the lag limits.
    pub without_room: LogIndex,
}

/// What the leader knows about a replica.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplicaProgress {
    pub(crate) id: u64,
    /// The last entry that it has, or that its snapshot has.
    pub(crate) index: u64,
    pub(crate) is_voter: bool,
    /// This counts as progress, because a stalled snapshot fails and starts again at a later index.
    pub(crate) receives_snapshot: bool,
}

/// The history from which a leader derives the lag and the progress of replicas.
#[derive(Debug)]
pub(crate) struct LaggingReplicas {
    behind_bytes_max: u64,
    /// The leader's last index. The first sample is at least an hour old, once such a sample exists.
    samples: VecDeque<(Instant, u64)>,
    /// The time of each receiver's last progress, and its index.
    receivers: BTreeMap<u64, (Instant, u64)>,
}

impl Default for LaggingReplicas {
    fn default() -> Self {
        Self::new(BEHIND_BYTES_MAX)
    }
}

impl LaggingReplicas {
    pub(crate) fn new(behind_bytes_max: u64) -> Self {
        Self { behind_bytes_max, samples: VecDeque::new(), receivers: BTreeMap::new() }
    }

    /// The limits that these replicas set. `files_above` yields the sizes of the log's files above an index.
    pub(crate) fn limits<Sizes: Iterator<Item = u64>>(
        &mut self,
        replicas: &[ReplicaProgress],
        last_index: u64,
        now: Instant,
        files_above: impl Fn(u64) -> Sizes,
    ) -> PurgeLimits {
        self.sample(last_index, now);
        let an_hour_ago =
            self.samples.front().filter(|(at, _)| now - *at >= BEHIND_TIME_MAX).map_or(0, |(_, last)| *last);
        let receivers = std::mem::take(&mut self.receivers);
        let mut with_room = u64::MAX;
        let mut without_room = u64::MAX;
        for &ReplicaProgress { id, index, is_voter, receives_snapshot } in replicas {
            let is_near = index >= an_hour_ago && self.is_within_byte_limit(files_above(index));
            if is_near {
                without_room = without_room.min(index + 1);
            }
            let known = receivers.get(&id);
            if receives_snapshot || !is_voter || (known.is_some() && !is_near) {
                let stalled = known.filter(|(_, before)| *before == index && !receives_snapshot);
                let progressed_at = stalled.map_or(now, |(at, _)| *at);
                self.receivers.insert(id, (progressed_at, index));
                if now - progressed_at < RECEIVER_STALL_MAX {
                    with_room = with_room.min(index + 1);
                }
            }
        }
        PurgeLimits { with_room: LogIndex(with_room.min(without_room)), without_room: LogIndex(without_room) }
    }

    /// Reads no size beyond the limit.
    fn is_within_byte_limit(&self, mut sizes: impl Iterator<Item = u64>) -> bool {
        let mut bytes = 0;
        sizes.all(|size| {
            bytes += size;
            bytes < self.behind_bytes_max
        })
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
    use std::cell::Cell;
    use std::iter::{empty, once, repeat_n};

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn voter(index: u64) -> ReplicaProgress {
        ReplicaProgress { id: index, index, is_voter: true, receives_snapshot: false }
    }

    fn both(limit: u64) -> PurgeLimits {
        PurgeLimits { with_room: LogIndex(limit), without_room: LogIndex(limit) }
    }

    #[test]
    fn voter_is_awaited_until_one_hour_behind() {
        let mut lagging_replicas = LaggingReplicas::default();
        let start = Instant::now();
        // The leader appends 100 entries a minute; one voter stays at 150, another follows.
        for minute in 0..200_u32 {
            let last = u64::from(minute) * 100;
            let limits =
                lagging_replicas.limits(&[150, last, last].map(voter), last, start + MINUTE * minute, |_| empty());
            // In minute 62 the leader's log of an hour ago ended with 200.
            let expected = if minute < 62 { last.min(150) } else { last };
            assert_eq!(limits, both(expected + 1), "minute {minute}");
        }
        assert!(lagging_replicas.samples.len() <= 62, "{} samples are kept", lagging_replicas.samples.len());
    }

    #[test]
    fn idle_leader_waits_for_all_voters() {
        let mut lagging_replicas = LaggingReplicas::default();
        let start = Instant::now();
        for minute in 0..200 {
            assert_eq!(lagging_replicas.limits(&[7, 7].map(voter), 7, start + MINUTE * minute, |_| empty()), both(8));
        }
    }

    #[test]
    fn voter_is_awaited_until_byte_lag_limit() {
        let mut lagging_replicas = LaggingReplicas::default();
        let files = |index: u64| once(if index < 10 { BEHIND_BYTES_MAX } else { BEHIND_BYTES_MAX - 1 });
        assert_eq!(lagging_replicas.limits(&[9, 10, 11].map(voter), 20, Instant::now(), files), both(11));
        assert_eq!(lagging_replicas.limits(&[voter(9)], 20, Instant::now(), files), both(u64::MAX));
    }

    #[test]
    fn files_beyond_the_byte_limit_are_not_read() {
        let read = &Cell::new(0);
        let files = |_| repeat_n(BEHIND_BYTES_MAX / 64, 12_000).inspect(move |_| read.set(read.get() + 1));
        LaggingReplicas::default().limits(&[voter(0)], 20, Instant::now(), files);
        assert_eq!(read.get(), 64);
    }

    #[test]
    fn receiver_is_awaited_at_any_lag_while_it_makes_progress() {
        let mut lagging_replicas = LaggingReplicas::default();
        let start = Instant::now();
        // Only index 100 is within the limits.
        let files = |index: u64| once(if index == 100 { 0 } else { BEHIND_BYTES_MAX });
        for (case, minute, index, is_voter, receives_snapshot, is_awaited) in [
            ("a snapshot starts", 0_u32, 10, true, true, true),
            ("it takes hours", 600, 10, true, true, true),
            ("it is installed", 601, 10, true, false, true),
            ("the log follows", 700, 20, true, false, true),
            ("a stall", 705, 20, true, false, false),
            ("caught up", 706, 100, true, false, true),
            ("an ordinary voter again", 707, 101, true, false, false),
            ("a learner without a snapshot", 708, 102, false, false, true),
            ("a stalled learner", 713, 102, false, false, false),
        ] {
            let replica = ReplicaProgress { id: 1, index, is_voter, receives_snapshot };
            let limits = lagging_replicas.limits(&[replica], 100, start + MINUTE * minute, files);
            assert_eq!(limits.with_room.0 == index + 1, is_awaited, "{case}");
            assert_eq!(limits.without_room.0 == index + 1, index == 100, "{case}");
        }
    }
}
