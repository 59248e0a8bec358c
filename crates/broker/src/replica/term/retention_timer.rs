//! The timer of the checks that free the disk. Neither a restart nor a leader change postpones them by a whole period.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::replica::Replica;

/// The delay after a restart, as Kafka's `log.initial.task.delay.ms`, and after a check without a confirmed clock.
const SHORT_DELAY: Duration = Duration::from_secs(30);
/// A new leader first serves the clients that have waited for it.
const TERM_DELAY: Duration = Duration::from_secs(1);

/// When the checks of a replica are due. It outlives the terms.
#[derive(Default)]
pub(crate) struct DueChecks {
    times: Mutex<BTreeMap<&'static str, Instant>>,
    has_old_topics: AtomicBool,
}

impl DueChecks {
    /// The replica has opened a state with topics, from its disk or from a snapshot.
    pub(crate) fn note_old_topics(&self) {
        self.has_old_topics.store(true, Ordering::Relaxed);
    }
}

/// The timer of one check in one term.
pub(crate) struct RetentionTimer<'a> {
    replica: &'a Replica,
    name: &'static str,
    period: Duration,
    due: Instant,
}

impl<'a> RetentionTimer<'a> {
    pub(crate) fn new(replica: &'a Replica, name: &'static str, period: Duration) -> Self {
        let checks = &replica.due_checks;
        let now = Instant::now();
        let delay = if checks.has_old_topics.load(Ordering::Relaxed) { period.min(SHORT_DELAY) } else { period };
        let first = now + delay.saturating_sub(Duration::from_millis(replica.now_ms()));
        let due = checks.times.lock().get(name).copied().unwrap_or(first);
        Self { replica, name, period, due: due.max(now + period.min(TERM_DELAY)) }
    }

    /// Waits until the check is due. The previous check counts as complete only now, so the next term repeats an interrupted one.
    ///
    /// # Cancel safety
    /// No tick is lost.
    pub(crate) async fn tick(&mut self) {
        self.replica.due_checks.times.lock().insert(self.name, self.due);
        sleep_until(self.due).await;
        let is_confirmed = self.replica.clock().confirmed().is_some();
        self.due = Instant::now() + if is_confirmed { self.period } else { self.period.min(SHORT_DELAY) };
    }
}
