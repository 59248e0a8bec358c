//! Drives a node's commit logs without threads: writes complete immediately, flushes after a simulated latency.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use duolog_commit_log::{LogDriver, LogSteps, Step};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::process::TICK;
use crate::random::Random;

/// With jitter, most flushes take this long, in milliseconds, and some longer.
const FLUSH_MS: Range<u64> = 0..4;
const SLOW_FLUSH_MS: Range<u64> = 4..80;
const SLOW_ONE_IN: u64 = 20;

/// What a disk can hold back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskOperation {
    Write,
    Flush,
}

/// The speed of a node's disk. By default a flush takes no time. Clones share the state.
#[derive(Clone, Default)]
pub struct DiskTiming(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    jitter: Option<Random>,
    added_latency: Duration,
    bytes_per_second: Option<u64>,
    /// By [`DiskOperation`].
    is_held: [bool; 2],
    has_held_flush: bool,
    /// The logs that wait for a release.
    waiting: Vec<Arc<Notify>>,
}

impl DiskTiming {
    /// A disk whose flushes take a random time.
    pub fn with_jitter(random: Random) -> Self {
        Self(Arc::new(Mutex::new(State { jitter: Some(random), ..State::default() })))
    }

    /// Adds latency to each flush from now on.
    pub fn slow_down(&self, added: Duration) {
        self.0.lock().added_latency = added;
    }

    /// From now on, each flush also takes the time of its bytes at this rate. The logs do not share the rate.
    pub fn limit_bandwidth(&self, bytes_per_second: u64) {
        self.0.lock().bytes_per_second = Some(bytes_per_second);
    }

    /// Completes no such operation until its release.
    pub fn hold(&self, operation: DiskOperation) {
        self.0.lock().is_held[operation as usize] = true;
    }

    pub fn release(&self, operation: DiskOperation) {
        let mut state = self.0.lock();
        (state.is_held[operation as usize], state.has_held_flush) = (false, false);
        state.waiting.drain(..).for_each(|log| log.notify_one());
    }

    /// Whether a flush has begun, and waits for its release.
    pub fn has_held_flush(&self) -> bool {
        self.0.lock().has_held_flush
    }

    /// The driver of the logs on this disk. Each log gets a task on the runtime that opens it.
    pub fn driver(&self) -> LogDriver {
        let timing = self.clone();
        LogDriver::Steps(Arc::new(move |steps| drop(tokio::spawn(timing.clone().drive(steps)))))
    }

    async fn drive(self, steps: LogSteps) {
        let changed = Arc::new(Notify::new());
        let wake = changed.clone();
        steps.on_change(move || wake.notify_one());
        let mut flush_end = None;
        loop {
            let mut wake_at = None;
            if !self.holds(DiskOperation::Write, &changed) {
                match steps.write() {
                    Step::Ended => return,
                    Step::Done => continue,
                    Step::Wait(at) => wake_at = at.map(Instant::from),
                }
            }
            if flush_end.is_none() {
                match steps.begin_flush() {
                    Step::Done => flush_end = Some(Instant::now() + self.flush_latency(steps.flushing_bytes())),
                    Step::Wait(at) => wake_at = wake_at.into_iter().chain(at.map(Instant::from)).min(),
                    Step::Ended => return,
                }
            }
            if let Some(end) = flush_end.filter(|_| !self.holds(DiskOperation::Flush, &changed)) {
                if end <= Instant::now() {
                    flush_end = None;
                    steps.end_flush();
                    continue;
                }
                wake_at = wake_at.into_iter().chain([end]).min();
            }
            match wake_at {
                // The clock does not advance within a step, so no wait may be shorter.
                Some(at) => tokio::select! {
                    biased;
                    () = changed.notified() => {}
                    () = sleep_until(at.max(Instant::now() + TICK)) => {}
                },
                None => changed.notified().await,
            }
        }
    }

    /// Whether the operation is held. If so, its release notifies `log`.
    fn holds(&self, operation: DiskOperation, log: &Arc<Notify>) -> bool {
        let mut state = self.0.lock();
        let is_held = state.is_held[operation as usize];
        if is_held {
            state.has_held_flush |= operation == DiskOperation::Flush;
            state.waiting.push(log.clone());
        }
        is_held
    }

    fn flush_latency(&self, bytes: u64) -> Duration {
        let mut state = self.0.lock();
        let jitter = state.jitter.as_mut().map(|random| {
            let range = if random.one_in(SLOW_ONE_IN) { SLOW_FLUSH_MS } else { FLUSH_MS };
            random.ms(range)
        });
        let transfer = state.bytes_per_second.map(|rate| Duration::from_micros(bytes * 1_000_000 / rate));
        state.added_latency + jitter.unwrap_or_default() + transfer.unwrap_or_default()
    }
}
