//! The followers' *received* marks, reported to the leader on the lanes.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::types::watermarks::Mark;

/// After a producer has waited for more marks than a quorum, others are expected to do so for this long.
const ALL_AWAITED_FOR: Duration = Duration::from_secs(60);

/// Last mark of each follower. A new mark replaces the old one: a follower's log may have been truncated.
pub(crate) struct ReceivedMarks {
    marks: Mutex<BTreeMap<u64, Mark>>,
    changed: watch::Sender<()>,
    all_awaited_at: Mutex<Option<Instant>>,
    hold_ended: watch::Sender<()>,
}

impl ReceivedMarks {
    pub(crate) fn new() -> Self {
        Self {
            marks: Mutex::new(BTreeMap::new()),
            changed: watch::channel(()).0,
            all_awaited_at: Mutex::default(),
            hold_ended: watch::channel(()).0,
        }
    }

    /// Records a follower's received position. A flushed position also counts as received.
    pub(crate) fn update(&self, node: u64, mark: Mark) {
        let is_news = {
            let mut marks = self.marks.lock();
            let known = marks.get(&node).copied();
            // Within a term a log only grows, so ignore a flush response behind the mark.
            let new = known.filter(|known| known.term == mark.term).map_or(mark, |known| known.max(mark));
            marks.insert(node, new);
            known != Some(new)
        };
        if is_news {
            self.changed.send_replace(());
        }
    }

    /// Notes that a producer waits for more marks than a quorum.
    pub(crate) fn await_all(&self, now: Instant) {
        let previous = self.all_awaited_at.lock().replace(now);
        // No session holds entries while all marks are awaited.
        if previous.is_none_or(|at| now >= at + ALL_AWAITED_FOR) {
            self.end_hold();
        }
    }

    /// Makes the sessions send the entries that they hold.
    pub(crate) fn end_hold(&self) {
        self.hold_ended.send_replace(());
    }

    /// Watches the calls of [`Self::end_hold`].
    pub(crate) fn hold_ended(&self) -> watch::Receiver<()> {
        self.hold_ended.subscribe()
    }

    /// Whether producers are expected to wait for more marks than a quorum.
    pub(crate) fn are_all_awaited(&self, now: Instant) -> bool {
        self.all_awaited_at.lock().is_some_and(|at| now < at + ALL_AWAITED_FOR)
    }

    /// Clears the marks for a new term. Followers report them again on the new streams.
    pub(crate) fn reset(&self) {
        self.marks.lock().clear();
    }

    pub(crate) fn get(&self) -> BTreeMap<u64, Mark> {
        self.marks.lock().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_wait_for_all_ends_the_hold() {
        let marks = ReceivedMarks::new();
        let mut now = Instant::now();
        for (pause, ends_hold) in [(Duration::ZERO, true), (ALL_AWAITED_FOR / 2, false), (ALL_AWAITED_FOR, true)] {
            let ended = marks.hold_ended();
            now += pause;
            marks.await_all(now);
            assert_eq!(ended.has_changed().unwrap(), ends_hold, "after {pause:?}");
        }
    }
}
