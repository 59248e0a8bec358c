//! A leader's recent watermarks. They tell afterwards where a slow send has waited.
//!
//! Timestamps per stage and batch would be exact, but add work to the shard. A timer per send would wake the runtime.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use duolog_raft::types::watermarks::Watermarks;
use duolog_resources::{Stage, note_group_wait};
use duolog_types::{BrokerGroupId, LogIndex};
use parking_lot::Mutex;

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// They cover more than the clients' default timeout of 30 s.
const SAMPLES_MAX: usize = 512;

#[derive(Default)]
pub(crate) struct WatermarkHistory {
    /// Oldest first.
    samples: Mutex<VecDeque<Watermarks>>,
    /// Includes the discarded samples.
    sample_count: AtomicUsize,
}

impl WatermarkHistory {
    pub(crate) fn record(&self, marks: Watermarks) {
        let mut samples = self.samples.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(marks);
        self.sample_count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn begin_wait(&self, group: BrokerGroupId) -> AckWait<'_> {
        AckWait { history: self, group, first_sample: self.sample_count.load(Ordering::Relaxed), index: None }
    }
}

/// The wait of a batch for its ack point. Dropping it notes the stages for the current request.
pub(crate) struct AckWait<'a> {
    history: &'a WatermarkHistory,
    group: BrokerGroupId,
    first_sample: usize,
    /// The batch's entry. It is unknown after an error.
    index: Option<LogIndex>,
}

impl AckWait<'_> {
    pub(crate) fn set_index(&mut self, index: Option<LogIndex>) {
        self.index = index;
    }
}

impl Drop for AckWait<'_> {
    fn drop(&mut self) {
        let count = self.history.sample_count.load(Ordering::Relaxed) - self.first_sample;
        // Any fast send can span one sample.
        if count < 2 {
            return;
        }
        let mut waits = [Duration::ZERO; Stage::ALL.len()];
        let samples = self.history.samples.lock();
        let newest_first = samples.iter().rev();
        for (marks, previous) in newest_first.clone().zip(newest_first.skip(1)).take(count) {
            if let Some(stage) = stage_at(self.index, marks, previous) {
                waits[stage as usize] += SAMPLE_INTERVAL;
            }
        }
        drop(samples);
        for (stage, time) in Stage::ALL.into_iter().zip(waits) {
            note_group_wait(self.group, stage, time);
        }
    }
}

/// What a batch was waiting for at a sample; `None` if not for the log.
fn stage_at(index: Option<LogIndex>, marks: &Watermarks, previous: &Watermarks) -> Option<Stage> {
    let is_stalled = marks.committed_next == previous.committed_next && marks.committed_next < marks.appended_next;
    let is_flush_stalled = marks.flushed_next == previous.flushed_next && marks.flushed_next < marks.appended_next;
    let awaited = match index {
        _ if marks.term == 0 => return None,
        Some(index) if index.0 < marks.appended_next.max(marks.received_next) => index.0,
        // The queue waits for the oldest entry, so that entry has the cause.
        _ if is_stalled => marks.committed_next,
        // The followers commit without the leader's flush, but only that flush frees the window.
        _ if is_flush_stalled => marks.flushed_next,
        _ => return Some(Stage::Queue),
    };
    if awaited >= marks.flushed_next {
        return Some(Stage::Flush);
    }
    (awaited >= marks.committed_next).then_some(Stage::Follower)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stage_follows_from_the_watermarks() {
        let marks = Watermarks { term: 1, appended_next: 8, flushed_next: 7, received_next: 6, committed_next: 6 };
        let earlier = Watermarks { committed_next: 5, flushed_next: 6, ..marks };
        for (index, previous, expected) in [
            (Some(5), earlier, None),
            (Some(6), earlier, Some(Stage::Follower)),
            (Some(7), earlier, Some(Stage::Flush)),
            (Some(8), earlier, Some(Stage::Queue)),
            (Some(8), marks, Some(Stage::Follower)),
            (Some(8), Watermarks { flushed_next: 7, ..earlier }, Some(Stage::Flush)),
            (None, marks, Some(Stage::Follower)),
        ] {
            assert_eq!(stage_at(index.map(LogIndex), &marks, &previous), expected, "{index:?}");
        }
    }
}
