//! Lets a leader apply a stream of small entries in runs, as its followers do.
//!
//! Each apply costs a write to the state, and a turn of the Raft core and of the sequencer. So it pauses after entries that
//! nothing waits for, and openraft joins the commits of the pause.
//!
//! ```text
//!  appends   1  2  3  4  5  6  7  command
//!  applies     1 2 ─pause─ 3-5 ─pause─ 6-7  command
//! ```
//!
//! An append ends the pause, so a steady stream needs no timer. A lone entry is applied at once.

use std::time::Duration;

use duolog_types::LogIndex;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::storage::run_size::RunSize;

/// An append ends a pause of this length.
const RUN_TIME: Duration = Duration::from_millis(10);
/// Without an append, a pause ends after this time.
const PAUSE_MAX: Duration = Duration::from_millis(15);

/// When an appended entry is needed in the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplyUrgency {
    /// A client or a task may wait for it.
    Prompt,
    /// The leader serves its readers from memory until then.
    Relaxed,
}

/// Shared by the log store and the state machine.
#[derive(Default)]
pub(crate) struct ApplyPacer(Mutex<Pace>);

#[derive(Default)]
struct Pace {
    /// The entry after the last one that was prompt or has filled a run.
    relaxed_from: Option<LogIndex>,
    run: RunSize,
    /// When apply last went on, unless it had waited in vain.
    resumed_at: Option<Instant>,
    /// The start of the pause. Dropping the sender ends it.
    pause: Option<(Instant, oneshot::Sender<()>)>,
}

impl Pace {
    fn hurry(&mut self) {
        (self.relaxed_from, self.run, self.pause) = (None, RunSize::default(), None);
    }
}

impl ApplyPacer {
    /// Makes all appended entries prompt.
    pub(crate) fn hurry(&self) {
        self.0.lock().hurry();
    }

    /// Notes an appended entry.
    pub(crate) fn appended(&self, index: LogIndex, size: RunSize, urgency: ApplyUrgency) {
        let mut pace = self.0.lock();
        pace.run = pace.run.plus(size);
        if urgency == ApplyUrgency::Prompt || pace.run.reaches(RunSize::LEADER_MAX) {
            return pace.hurry();
        }
        pace.relaxed_from.get_or_insert(index);
        if pace.pause.take_if(|(start, _)| start.elapsed() >= RUN_TIME).is_some() {
            pace.run = size;
        }
    }

    /// Waits until the entries after `applied` are worth an apply.
    pub(crate) async fn pause_after(&self, applied: LogIndex) {
        let ended = {
            let mut pace = self.0.lock();
            let now = Instant::now();
            let is_stream = pace.resumed_at.replace(now).is_some_and(|resumed_at| now < resumed_at + RUN_TIME);
            if !is_stream || pace.relaxed_from.is_none_or(|first| first > applied) {
                return;
            }
            let (sender, ended) = oneshot::channel();
            pace.pause = Some((now, sender));
            ended
        };
        let was_ended = timeout(PAUSE_MAX, ended).await.is_ok();
        let mut pace = self.0.lock();
        (pace.pause, pace.resumed_at) = (None, was_ended.then(Instant::now));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::ApplyUrgency::{Prompt, Relaxed};
    use super::*;

    const SMALL: RunSize = RunSize { batches: 1, bytes: 1 };

    /// Appends and applies entry 2 after `gap`, then appends entry 3 after `next`. Returns the length of the pause.
    async fn pause(gap: u64, second: ApplyUrgency, next: u64, size: RunSize, third: ApplyUrgency) -> u128 {
        let pacer = ApplyPacer::default();
        pacer.appended(LogIndex(1), SMALL, Relaxed);
        let start = Instant::now();
        pacer.pause_after(LogIndex(1)).await;
        assert_eq!(start.elapsed(), Duration::ZERO, "a lone entry");
        sleep(Duration::from_millis(gap)).await;
        pacer.appended(LogIndex(2), SMALL, second);
        let start = Instant::now();
        let append = async {
            sleep(Duration::from_millis(next)).await;
            pacer.appended(LogIndex(3), size, third);
        };
        let apply = async {
            pacer.pause_after(LogIndex(2)).await;
            start.elapsed().as_millis()
        };
        tokio::join!(apply, append).0
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_stream_of_relaxed_entries_pauses() {
        assert_eq!(pause(1, Relaxed, 2, SMALL, Relaxed).await, 15);
        assert_eq!(pause(10, Relaxed, 2, SMALL, Relaxed).await, 0);
        assert_eq!(pause(1, Prompt, 2, SMALL, Relaxed).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_large_or_prompt_entry_ends_the_pause() {
        assert_eq!(pause(1, Relaxed, 11, SMALL, Relaxed).await, 11);
        assert_eq!(pause(1, Relaxed, 2, RunSize { batches: 1, ..RunSize::LEADER_MAX }, Relaxed).await, 2);
        assert_eq!(pause(1, Relaxed, 2, RunSize { bytes: 1, ..RunSize::LEADER_MAX }, Relaxed).await, 2);
        assert_eq!(pause(1, Relaxed, 2, SMALL, Prompt).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn no_pause_begins_before_a_prompt_entry_is_applied() {
        let pacer = ApplyPacer::default();
        for (index, urgency) in [(1, Relaxed), (2, Relaxed), (3, Prompt), (4, Relaxed)] {
            pacer.appended(LogIndex(index), SMALL, urgency);
        }
        let start = Instant::now();
        for index in 1..=3 {
            pacer.pause_after(LogIndex(index)).await;
        }
        assert_eq!(start.elapsed(), Duration::ZERO);
        pacer.pause_after(LogIndex(4)).await;
        assert_eq!(start.elapsed(), PAUSE_MAX);
    }
}
