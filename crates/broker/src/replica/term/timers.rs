//! Timers of a broker group's deferred messages.
//!
//! Timer rows are constantly deleted at the front, so a scan from the start would traverse uncompacted tombstones.
//! Scans therefore start at a lower bound.

use std::sync::atomic::{AtomicI64, Ordering};

use duolog_record::entry::{Address, Deferred, DeferredReason};
use duolog_state::StateError;
use duolog_state::keys::TimerKind;
use duolog_state::reader::Timer;
use duolog_types::TimestampMs;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::turns::{Position, Turns};

/// Notifies the leader's tasks of stored deferred messages.
pub(crate) struct Timers {
    pub(crate) deliveries: LowTime,
    pub(crate) check_backs: LowTime,
    pub(crate) in_doubt: LowTime,
    pub(crate) publications: LowTime,
    /// The wakeup time of the delivery task; `i64::MAX` while it is awake.
    sleeps_until: AtomicI64,
    earlier: Notify,
}

impl Default for Timers {
    fn default() -> Self {
        Self {
            deliveries: LowTime::default(),
            check_backs: LowTime::default(),
            in_doubt: LowTime::default(),
            publications: LowTime::default(),
            sleeps_until: AtomicI64::new(i64::MAX),
            earlier: Notify::new(),
        }
    }
}

impl Timers {
    /// Notes that a half message or a prepared record has a new timer.
    pub(super) fn timer_set(&self, kind: TimerKind, time: TimestampMs) {
        match kind {
            TimerKind::InDoubt => self.in_doubt.lower_to(time),
            TimerKind::Publication => self.publications.lower_to(time),
            TimerKind::CheckBack => self.check_backs.lower_to(time),
            TimerKind::Delivery | TimerKind::Expiry | TimerKind::Parked => {}
        }
    }

    /// Notes that a deferred message has been applied.
    pub(super) fn deferred_stored(&self, deferred: Deferred) {
        match deferred.reason {
            DeferredReason::Half => self.check_backs.lower_to(deferred.time),
            DeferredReason::CheckBack(..) => self.in_doubt.lower_to(deferred.time),
            DeferredReason::Delayed => {
                self.deliveries.lower_to(deferred.time);
                if deferred.time.0 < self.sleeps_until.load(Ordering::SeqCst) {
                    self.earlier.notify_one();
                }
            }
        }
    }

    /// Called before a delivery scan: every new timer now triggers a wakeup.
    pub(crate) fn wake_up(&self) {
        self.sleeps_until.store(i64::MAX, Ordering::SeqCst);
    }

    /// Called after a delivery scan: only timers before `until` trigger a wakeup.
    pub(crate) fn fall_asleep(&self, until: TimestampMs) {
        self.sleeps_until.store(until.0, Ordering::SeqCst);
    }

    /// Waits until an earlier timer is stored.
    pub(crate) async fn earlier(&self) {
        self.earlier.notified().await;
    }
}

/// A lower bound for the timers of one kind.
pub(crate) struct LowTime {
    /// The earliest time stored since the last scan began.
    lowest: AtomicI64,
    /// The first timer that the last scan found.
    known: Mutex<(TimestampMs, Address)>,
    /// Notified by the first timer that is stored after a scan began.
    first_stored: Notify,
    turns: Mutex<Turns>,
}

impl Default for LowTime {
    fn default() -> Self {
        Self {
            lowest: AtomicI64::new(i64::MIN),
            known: Mutex::new((TimestampMs(i64::MIN), Address::FIRST)),
            first_stored: Notify::new(),
            turns: Mutex::default(),
        }
    }
}

impl LowTime {
    /// Notes a new timer.
    pub(crate) fn lower_to(&self, time: TimestampMs) {
        if self.lowest.fetch_min(time.0, Ordering::SeqCst) == i64::MAX {
            self.first_stored.notify_one();
        }
    }

    /// Waits until a timer may exist: the last scan found one, or one was stored since. Only one task may wait.
    pub(crate) async fn wait_for_timer(&self) {
        while self.bound() == TimestampMs(i64::MAX) {
            self.first_stored.notified().await;
        }
    }

    /// No timer is earlier than this.
    pub(crate) fn bound(&self) -> TimestampMs {
        let known = self.known.lock();
        known.0.min(TimestampMs(self.lowest.load(Ordering::SeqCst)))
    }

    /// Reads the first timers, passing the lower bound to `read`. The next scan covers timers stored during this one.
    pub(crate) fn scan(
        &self,
        read: impl FnOnce((TimestampMs, Address)) -> Result<Vec<Timer>, StateError>,
    ) -> Result<Vec<Timer>, StateError> {
        let mut known = self.known.lock();
        let stored = (TimestampMs(self.lowest.swap(i64::MAX, Ordering::SeqCst)), Address::FIRST);
        self.turns.lock().rewind_to(stored);
        *known = stored.min(*known);
        let timers = read(*known)?;
        let end = (TimestampMs(i64::MAX), Address::FIRST);
        *known = timers.first().map_or(end, |timer| (timer.time, timer.address));
        Ok(timers)
    }

    /// Due timers of all topics in turn, at most `count`, to serve after the result of a scan. `last` is the last timer of a full page.
    pub(crate) fn take_turns(
        &self,
        last: Option<&Timer>,
        now: TimestampMs,
        count: usize,
        read: impl FnOnce(Position) -> Result<Vec<Timer>, StateError>,
    ) -> Result<Vec<Timer>, StateError> {
        let mut turns = self.turns.lock();
        let Some(last) = last.filter(|last| last.time <= now) else {
            *turns = Turns::default();
            return Ok(Vec::new());
        };
        turns.take(last, now, count, read)
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::{LogIndex, TopicId, TopicPartition};
    use futures_util::FutureExt;

    use super::*;

    fn timer(time: i64) -> Timer {
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        Timer { time: TimestampMs(time), partition, address: Address { index: LogIndex(1), slot: 0 } }
    }

    /// Returns the start time of a scan that finds `found`.
    fn scan(low: &LowTime, found: &[i64]) -> i64 {
        let mut from = TimestampMs(0);
        low.scan(|(time, _)| {
            from = time;
            Ok(found.iter().copied().map(timer).collect())
        })
        .unwrap();
        from.0
    }

    #[test]
    fn scan_starts_at_earliest_possible_row() {
        let low = LowTime::default();
        assert_eq!(scan(&low, &[70, 80]), i64::MIN);
        assert_eq!(scan(&low, &[70, 80]), 70);
        low.lower_to(TimestampMs(40));
        low.lower_to(TimestampMs(50));
        assert_eq!(scan(&low, &[50, 70]), 40);
        assert_eq!(scan(&low, &[]), 50);
        low.lower_to(TimestampMs(90));
        assert_eq!(scan(&low, &[90]), 90);
    }

    #[test]
    fn timer_stored_during_scan_is_found_by_next_scan() {
        let low = LowTime::default();
        scan(&low, &[]);
        low.scan(|_| {
            low.lower_to(TimestampMs(5));
            Ok(Vec::new())
        })
        .unwrap();
        assert_eq!(scan(&low, &[5]), 5);
    }

    #[test]
    fn waits_only_while_there_is_no_timer() {
        let low = LowTime::default();
        assert!(low.wait_for_timer().now_or_never().is_some(), "nothing is known before the first scan");
        scan(&low, &[]);
        let mut waiting = std::pin::pin!(low.wait_for_timer());
        assert!(waiting.as_mut().now_or_never().is_none());
        low.lower_to(TimestampMs(70));
        assert!(waiting.now_or_never().is_some());
        scan(&low, &[70]);
        assert!(low.wait_for_timer().now_or_never().is_some());
        scan(&low, &[]);
        assert!(low.wait_for_timer().now_or_never().is_none());
    }

    #[test]
    fn earlier_timer_wakes_sleeping_task() {
        let times = Timers::default();
        let delayed = |time| Deferred { reason: DeferredReason::Delayed, time: TimestampMs(time) };
        let is_woken = || times.earlier().now_or_never().is_some();
        times.deferred_stored(delayed(500));
        assert!(is_woken(), "every timer notifies a task that is awake");
        times.fall_asleep(TimestampMs(100));
        times.deferred_stored(delayed(100));
        times.deferred_stored(Deferred { reason: DeferredReason::Half, time: TimestampMs(1) });
        assert!(!is_woken());
        times.deferred_stored(delayed(99));
        assert!(is_woken());
    }
}
