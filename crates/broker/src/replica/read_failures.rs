//! The partitions whose reads keep failing, on the disk or in the bucket.
//!
//! Clients retry a storage error, and librdkafka does not tell its application. So the node reports it to the operator.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_types::TopicPartition;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Failures are reported once they have repeated for this long.
const LASTING: Duration = Duration::from_secs(5);
/// They end after this time without one. A successful read says nothing, because it may be at another offset.
const QUIET: Duration = Duration::from_secs(40);

/// The recent read failures of a replica. It has at most one entry per partition.
#[derive(Default)]
pub(crate) struct ReadFailures(Mutex<BTreeMap<TopicPartition, Failures>>);

struct Failures {
    first_at: Instant,
    last_at: Instant,
    cause: String,
}

impl Failures {
    fn is_lasting(&self) -> bool {
        self.last_at >= self.first_at + LASTING
    }
}

impl ReadFailures {
    /// Records a failed read. Returns whether the partition's failures have just become lasting.
    pub(crate) fn record(&self, partition: TopicPartition, cause: &str, now: Instant) -> bool {
        let mut all = self.0.lock();
        let old = all.get(&partition).filter(|old| now < old.last_at + QUIET);
        let new = Failures { first_at: old.map_or(now, |old| old.first_at), last_at: now, cause: cause.to_owned() };
        let has_begun = new.is_lasting() && !old.is_some_and(Failures::is_lasting);
        all.insert(partition, new);
        has_begun
    }

    /// Whether the partition has failures that have not ended.
    pub(crate) fn has_recent(&self, partition: TopicPartition, now: Instant) -> bool {
        self.0.lock().get(&partition).is_some_and(|failures| now < failures.last_at + QUIET)
    }

    /// The last error of each partition with lasting failures.
    pub(crate) fn lasting(&self, now: Instant) -> Vec<String> {
        let mut all = self.0.lock();
        all.retain(|_, failures| now < failures.last_at + QUIET);
        all.values().filter(|failures| failures.is_lasting()).map(|failures| failures.cause.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicId;

    use super::*;

    #[test]
    fn only_repeated_and_recent_failures_are_reported() {
        let failures = ReadFailures::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (seconds, expected) in [(0, (false, 0)), (60, (false, 0)), (65, (true, 1)), (95, (false, 1))] {
            let has_begun = failures.record(TopicPartition { topic: TopicId([1; 16]), partition: 0 }, "", at(seconds));
            assert_eq!((has_begun, failures.lasting(at(seconds)).len()), expected, "at {seconds} s");
        }
        assert!(failures.lasting(at(135)).is_empty());
    }
}
