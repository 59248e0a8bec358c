//! The clock and the event list that all threads of a run share.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::history::Event;

pub struct Recorder {
    start: Instant,
    events: Mutex<Vec<Event>>,
}

impl Recorder {
    pub fn start() -> Recorder {
        Recorder { start: Instant::now(), events: Mutex::new(Vec::new()) }
    }

    pub fn now_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    pub fn record(&self, event: Event) {
        self.lock().push(event);
    }

    /// Calls `with` on the events from index `from`. Blocks recording in the meantime.
    pub fn with_events<T>(&self, from: usize, with: impl FnOnce(&[Event]) -> T) -> T {
        let events = self.lock();
        with(&events[from.min(events.len())..])
    }

    pub fn len(&self) -> usize {
        self.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Takes everything that was recorded.
    pub fn take(&self) -> Vec<Event> {
        std::mem::take(&mut self.lock())
    }

    // A panic cannot leave the list inconsistent.
    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Event>> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Polls `ready` every 50 ms for up to `limit`, and returns whether it became true.
pub fn wait_until(limit: Duration, mut ready: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + limit;
    loop {
        if ready() {
            return true;
        }
        if Instant::now() >= end {
            return false;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
