//! The two threads of a log. Either one writes or flushes.
//!
//! The thread that wrote also flushes, so a lone append wakes one thread. The other one writes during a flush, so that
//! a write never waits for a flush.

use std::time::Instant;

use parking_lot::{Condvar, Mutex};

use crate::write::flusher;
use crate::write::steps::{LogSteps, Step};

/// The number of threads per log.
pub(crate) const THREADS: usize = 2;

/// Wakes idle threads. A thread reads the count before it looks for work, so it misses no change.
#[derive(Default)]
pub(crate) struct Changes {
    count: Mutex<u64>,
    /// One per thread.
    changed: [Condvar; THREADS],
}

impl Changes {
    /// Keeps a thread that is looking for work from going to sleep.
    fn record(&self) {
        *self.count.lock() += 1;
    }

    /// Wakes the first idle thread. If the threads took turns, each would find its stack and its heap cold.
    pub(crate) fn notify_one(&self) {
        self.record();
        for changed in &self.changed {
            if changed.notify_one() {
                break;
            }
        }
    }

    pub(crate) fn notify_all(&self) {
        self.record();
        for changed in &self.changed {
            changed.notify_one();
        }
    }

    fn count(&self) -> u64 {
        *self.count.lock()
    }

    fn wait(&self, thread: usize, seen: u64, until: Option<Instant>) {
        let mut count = self.count.lock();
        match until {
            _ if *count != seen => {}
            Some(until) => drop(self.changed[thread].wait_until(&mut count, until)),
            None => self.changed[thread].wait(&mut count),
        }
    }
}

/// Runs until the log stops. Each thread has its own number below [`THREADS`].
pub(crate) fn run(steps: &LogSteps, thread: usize) {
    let shared = steps.shared();
    loop {
        let seen = shared.changes.count();
        // Writing first lets the next flush cover the commands that were queued during the previous one.
        let written = steps.write();
        match (written, flusher::step(shared)) {
            (Step::Ended, Err(_)) | (_, Err(Step::Ended)) => return,
            (_, Ok(flush)) => {
                if !shared.front.lock().queue.is_empty() {
                    shared.changes.notify_one();
                }
                flusher::finish_step(shared, flush);
                // The other thread may hold the writer, and be about to wait for this flush.
                shared.changes.record();
            }
            (Step::Wait(write_at), Err(Step::Wait(flush_at))) => {
                shared.changes.wait(thread, seen, write_at.into_iter().chain(flush_at).min());
            }
            (Step::Done, Err(_)) | (_, Err(Step::Done)) => {}
        }
    }
}
