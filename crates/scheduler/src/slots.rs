//! The slots in which steps run. While clients are active, a slot rests after its steps.
//!
//! ```text
//!  no clients   ████████████████████
//!  clients      █····█····██········     half of the cores for a fifth of the time: a tenth of the machine
//! ```

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{MutexGuard, Notify};
use tokio::time::{Instant, timeout, timeout_at};

use crate::Work;
use crate::shares::Shares;

/// A rest lasts this many times as long as its steps.
const REST_FACTOR: u32 = 4;
/// The same for cleaning and scrubbing while a consumer reads old records, which need the disk too.
const CATCH_UP_REST_FACTOR: u32 = 16;
/// Shorter rests add up, which saves wake-ups.
const REST_MIN: Duration = Duration::from_millis(10);
/// A longer step loses its slot, so that a hanging read does not stop other work.
const HOLD_MAX: Duration = Duration::from_millis(500);
/// A free slot waits this long for each kind that comes first. A task is in no queue between two of its steps, so it would
/// otherwise get one short step for each long step of another kind.
const RESERVATION: Duration = Duration::from_millis(2);
/// A step skips its queue if the head has made no attempt for this long. The task of the head may be blocked.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Clients count as active for this long after a step has noticed them.
const ACTIVITY_WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Slots {
    /// By kind. The holder competes for the next slot.
    queues: [tokio::sync::Mutex<()>; Work::ALL.len()],
    released: Notify,
    pub(crate) clients: Activity,
    pub(crate) catch_ups: Activity,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    slots: Vec<Slot>,
    shares: Shares,
    /// By kind, when the head of the queue last tried to get a slot.
    attempted_at: [Option<Instant>; Work::ALL.len()],
}

/// Whether something has happened lately.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    is_new: AtomicBool,
    until: Mutex<Option<Instant>>,
}

impl Activity {
    pub(crate) fn note(&self) {
        // Most calls only read, so the cores share the cache line.
        if !self.is_new.load(Ordering::Relaxed) {
            self.is_new.store(true, Ordering::Relaxed);
        }
    }

    fn is_recent(&self, now: Instant) -> bool {
        let mut until = self.until.lock();
        if self.is_new.swap(false, Ordering::Relaxed) {
            *until = Some(now + ACTIVITY_WINDOW);
        }
        until.is_some_and(|until| now < until)
    }
}

#[derive(Debug, Clone, Default)]
struct Slot {
    /// When its rest ends, or its step loses it. `None` before its first step.
    free_at: Option<Instant>,
    /// The number of its latest turn.
    turn: u64,
    owed_rest: Duration,
}

/// The use of a slot by one step.
pub(crate) struct Turn<'a> {
    slots: &'a Slots,
    work: Work,
    index: usize,
    number: u64,
    started_at: Instant,
}

impl Slots {
    pub(crate) fn new(count: usize) -> Self {
        let (queues, released, clients, catch_ups) = Default::default();
        let state = Mutex::new(State { slots: vec![Slot::default(); count], ..State::default() });
        Self { queues, released, clients, catch_ups, state }
    }

    pub(crate) fn count(&self) -> usize {
        self.state.lock().slots.len()
    }

    /// Waits for a slot.
    pub(crate) async fn acquire(&self, work: Work) -> Turn<'_> {
        let head = self.wait_in_queue(work).await;
        loop {
            if head.is_some() {
                self.state.lock().attempted_at[work as usize] = Some(Instant::now());
            }
            // It is created before the attempt, so it misses no release.
            let released = self.released.notified();
            let retry_at = match self.try_acquire(work) {
                Ok(turn) => return turn,
                Err(retry_at) => retry_at,
            };
            // Either outcome may have freed a slot.
            let _ = timeout_at(retry_at, released).await;
        }
    }

    /// Waits for the earlier steps of this kind to start. `None` if the head of the queue is blocked.
    async fn wait_in_queue(&self, work: Work) -> Option<MutexGuard<'_, ()>> {
        let mut lock = pin!(self.queues[work as usize].lock());
        loop {
            if let Ok(head) = timeout(WAIT_MAX, &mut lock).await {
                return Some(head);
            }
            if self.state.lock().attempted_at[work as usize].is_none_or(|at| at.elapsed() >= WAIT_MAX) {
                return None;
            }
        }
    }

    /// The error is the time at which to try again.
    fn try_acquire(&self, work: Work) -> Result<Turn<'_>, Instant> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let kinds_ahead = state.shares.claim(work);
        let mut order: Vec<_> = state.slots.iter().enumerate().map(|(index, slot)| (slot.free_at, index)).collect();
        order.sort_unstable();
        let (free_at, index) = order[0];
        // The step starts when the reservations end, or when it leaves a free slot for each kind ahead.
        let reserved_until = free_at.map(|at| at + RESERVATION * kinds_ahead as u32);
        let start_at = order.get(kinds_ahead).map_or(reserved_until, |(spare_at, _)| reserved_until.min(*spare_at));
        if let Some(start_at) = start_at.filter(|start_at| *start_at > now) {
            return Err(start_at);
        }
        state.shares.start(work, free_at.map_or(Duration::ZERO, |at| (now - at).min(RESERVATION)));
        let slot = &mut state.slots[index];
        slot.free_at = Some(now + HOLD_MAX);
        slot.turn += 1;
        Ok(Turn { slots: self, work, index, number: slot.turn, started_at: now })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let (mut state, now) = (self.slots.state.lock(), Instant::now());
        let rest_factor = match (self.slots.clients.is_recent(now), self.slots.catch_ups.is_recent(now), self.work) {
            (false, false, _) => 0,
            (_, true, Work::Cleaning | Work::Scrubbing) => CATCH_UP_REST_FACTOR,
            _ => REST_FACTOR,
        };
        state.shares.finish(self.work, (now - self.started_at).min(HOLD_MAX));
        let slot = &mut state.slots[self.index];
        slot.owed_rest = (slot.owed_rest + (now - self.started_at) * rest_factor).min(HOLD_MAX * REST_FACTOR);
        if slot.turn == self.number {
            let rest = if slot.owed_rest >= REST_MIN { std::mem::take(&mut slot.owed_rest) } else { Duration::ZERO };
            slot.free_at = Some(now + rest);
            self.slots.released.notify_waiters();
        }
    }
}
