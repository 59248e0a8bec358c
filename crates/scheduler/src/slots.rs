//! The slots in which steps run. While clients are active, a slot rests after its steps.
//!
//! ```text
//!  no clients   ████████████████████
//!  clients      █····█····██········     half of the cores for a fifth of the time: a tenth of the machine
//! ```

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

/// A rest lasts this many times as long as its steps.
const REST_FACTOR: u32 = 4;
/// Shorter rests add up, which saves wake-ups.
const REST_MIN: Duration = Duration::from_millis(10);
/// A longer step loses its slot, so that a hanging read does not stop other work.
const HOLD_MAX: Duration = Duration::from_millis(500);
/// A step runs without a slot after this time. The task at the head of the queue may be blocked.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Clients count as active for this long after a step has noticed them.
const ACTIVITY_WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Slots {
    /// Its holder gets the next slot.
    queue: tokio::sync::Mutex<()>,
    released: Notify,
    has_new_activity: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    slots: Vec<Slot>,
    clients_active_until: Option<Instant>,
}

#[derive(Debug, Clone, Default)]
struct Slot {
    /// When its rest ends, or its step loses it. `None` if it is free.
    free_at: Option<Instant>,
    /// The number of its latest turn.
    turn: u64,
    owed_rest: Duration,
}

/// The use of a slot by one step.
pub(crate) struct Turn<'a> {
    slots: &'a Slots,
    index: usize,
    number: u64,
    started_at: Instant,
}

impl Slots {
    pub(crate) fn new(count: usize) -> Self {
        let (queue, released, has_new_activity) = Default::default();
        let state = Mutex::new(State { slots: vec![Slot::default(); count], clients_active_until: None });
        Self { queue, released, has_new_activity, state }
    }

    pub(crate) fn count(&self) -> usize {
        self.state.lock().slots.len()
    }

    pub(crate) fn note_client_activity(&self) {
        // Most calls only read, so the cores share the cache line.
        if !self.has_new_activity.load(Ordering::Relaxed) {
            self.has_new_activity.store(true, Ordering::Relaxed);
        }
    }

    /// Waits for a slot. `None` after [`WAIT_MAX`].
    pub(crate) async fn acquire(&self) -> Option<Turn<'_>> {
        let _head = timeout(WAIT_MAX, self.queue.lock()).await.ok()?;
        loop {
            let free_at = match self.try_acquire() {
                Ok(turn) => return Some(turn),
                Err(free_at) => free_at,
            };
            // Either outcome may have freed a slot.
            let _ = timeout_at(free_at, self.released.notified()).await;
        }
    }

    /// The error is the time at which to try again.
    fn try_acquire(&self) -> Result<Turn<'_>, Instant> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let (index, slot) =
            state.slots.iter_mut().enumerate().min_by_key(|(_, slot)| slot.free_at).expect("there is a slot");
        if let Some(free_at) = slot.free_at.filter(|free_at| *free_at > now) {
            return Err(free_at);
        }
        slot.free_at = Some(now + HOLD_MAX);
        slot.turn += 1;
        Ok(Turn { slots: self, index, number: slot.turn, started_at: now })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let (mut state, now) = (self.slots.state.lock(), Instant::now());
        if self.slots.has_new_activity.swap(false, Ordering::Relaxed) {
            state.clients_active_until = Some(now + ACTIVITY_WINDOW);
        }
        let has_clients = state.clients_active_until.is_some_and(|until| now < until);
        let slot = &mut state.slots[self.index];
        if has_clients {
            slot.owed_rest = (slot.owed_rest + (now - self.started_at) * REST_FACTOR).min(HOLD_MAX * REST_FACTOR);
        }
        if slot.turn == self.number {
            slot.free_at = (slot.owed_rest >= REST_MIN).then(|| now + std::mem::take(&mut slot.owed_rest));
            self.slots.released.notify_one();
        }
    }
}
