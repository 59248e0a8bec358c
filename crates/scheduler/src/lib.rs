//! The scheduler of a node's background work: the cleaner, compaction, expiry, the scrubbers, uploads and transfers.
//!
//! It limits the time that this work takes from clients, and the bytes per second of each kind. It has no task or thread.

#![warn(missing_docs)]

mod rate_limiter;
mod shares;
mod slots;

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub use crate::rate_limiter::RateLimiter;
use crate::slots::Slots;

/// A kind of background work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// Packing and rewriting log files.
    Cleaning,
    /// Cleaning that must not yield to clients. It shares the byte rate of [`Work::Cleaning`].
    UrgentCleaning,
    /// Compaction of topics by key.
    Compaction,
    /// The search for expired records and rows.
    Expiry,
    /// The verification of logs and states.
    Scrubbing,
    /// Scrubbing that would otherwise miss its period, or that a repair waits for. Its bytes count as [`Work::Scrubbing`].
    UrgentScrubbing,
    /// Uploads to the bucket.
    Upload,
    /// Copies to other replicas. They restore redundancy, so only their byte rate limits them.
    Transfer,
}

impl Work {
    /// Every kind.
    pub const ALL: [Self; 8] = [
        Self::Cleaning,
        Self::UrgentCleaning,
        Self::Compaction,
        Self::Expiry,
        Self::Scrubbing,
        Self::UrgentScrubbing,
        Self::Upload,
        Self::Transfer,
    ];

    /// Its label in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Cleaning => "cleaning",
            Self::UrgentCleaning => "urgent_cleaning",
            Self::Compaction => "compaction",
            Self::Expiry => "expiry",
            Self::Scrubbing => "scrubbing",
            Self::UrgentScrubbing => "urgent_scrubbing",
            Self::Upload => "upload",
            Self::Transfer => "transfer",
        }
    }
}

/// The totals of one kind of work since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The bytes that were charged to its rate.
    pub bytes: u64,
    /// The duration of its completed steps.
    pub busy: Duration,
    /// The time that it waited for a slot or for its rate.
    pub waited: Duration,
}

/// Paces all background work of one node.
#[derive(Debug)]
pub struct Scheduler {
    slots: Slots,
    limiters: [RateLimiter; Work::ALL.len()],
    usage: [Mutex<Usage>; Work::ALL.len()],
}

impl Default for Scheduler {
    /// A scheduler with one slot, on any machine.
    fn default() -> Self {
        Self::new(1)
    }
}

impl Scheduler {
    /// A scheduler with one slot per two cores.
    #[must_use]
    pub fn new(cores: usize) -> Self {
        Self { slots: Slots::new((cores / 2).max(1)), limiters: Default::default(), usage: Default::default() }
    }

    /// How many steps run at a time, apart from urgent work and transfers.
    #[must_use]
    pub fn slots(&self) -> usize {
        self.slots.count()
    }

    /// Records that records were written or read for a client. It takes no lock and reads no clock.
    pub fn note_client_activity(&self) {
        self.slots.clients.note();
    }

    /// As [`Self::note_client_activity`], for records that were read from a pack. Cleaning and scrubbing then rest longer.
    pub fn note_catch_up(&self) {
        self.slots.catch_ups.note();
    }

    /// Runs one short piece of local work. It must not contain another step or wait for a peer.
    ///
    /// The kinds get equal shares of the time, and scrubbing gets a quarter of a share. The steps of one kind start in the
    /// order of the calls.
    ///
    /// # Cancel safety
    /// Dropping the future frees its slot.
    pub async fn step<T>(&self, work: Work, future: impl Future<Output = T>) -> T {
        let queued_at = Instant::now();
        let is_urgent = matches!(work, Work::UrgentCleaning | Work::UrgentScrubbing | Work::Transfer);
        let _turn = if is_urgent { None } else { Some(self.slots.acquire(work).await) };
        self.record_wait(work, 0, queued_at);
        let started_at = Instant::now();
        let output = future.await;
        self.usage[work as usize].lock().busy += started_at.elapsed();
        output
    }

    /// Waits until the node's rate for this kind has paid for `bytes`. The rate may change meanwhile, and 0 is unlimited.
    /// With a limit it always yields.
    pub async fn pace(&self, work: Work, bytes: u64, bytes_per_second: impl Fn() -> u64) {
        let queued_at = Instant::now();
        self.limiter(work).wait(bytes, bytes_per_second).await;
        self.record_wait(work, bytes, queued_at);
    }

    /// Like [`Scheduler::pace`], but waits only for the earlier charges. So a long operation overlaps with its own payment.
    pub async fn admit(&self, work: Work, bytes: u64, bytes_per_second: u64) {
        let queued_at = Instant::now();
        self.limiter(work).admit(bytes, bytes_per_second).await;
        self.record_wait(work, bytes, queued_at);
    }

    /// The totals of one kind.
    #[must_use]
    pub fn usage(&self, work: Work) -> Usage {
        *self.usage[work as usize].lock()
    }

    fn limiter(&self, work: Work) -> &RateLimiter {
        let payer = if work == Work::UrgentCleaning { Work::Cleaning } else { work };
        &self.limiters[payer as usize]
    }

    fn record_wait(&self, work: Work, bytes: u64, queued_at: Instant) {
        let mut usage = self.usage[work as usize].lock();
        usage.bytes += bytes;
        usage.waited += queued_at.elapsed();
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::{sleep, timeout};

    use super::*;

    async fn work_for(duration_ms: u64) {
        sleep(Duration::from_millis(duration_ms)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn optional_work_rests_only_while_clients_are_active() {
        let [idle, clients, catch_up]: [fn(&Scheduler); 3] =
            [|_| {}, Scheduler::note_client_activity, Scheduler::note_catch_up];
        for (work, note, step_ms, rest_ratio) in [
            (Work::Cleaning, idle, 20, 0),
            (Work::Cleaning, clients, 20, 4),
            (Work::Scrubbing, clients, 1, 4),
            (Work::UrgentCleaning, clients, 20, 0),
            (Work::UrgentScrubbing, clients, 20, 0),
            (Work::Transfer, clients, 20, 0),
            (Work::Cleaning, catch_up, 20, 16),
            (Work::Upload, catch_up, 20, 4),
        ] {
            let scheduler = Scheduler::default();
            for _ in 0..100 {
                note(&scheduler);
                scheduler.step(work, work_for(step_ms)).await;
            }
            let usage = scheduler.usage(work);
            assert_eq!(usage.waited.div_duration_f64(usage.busy).round() as u64, rest_ratio, "{work:?}: {usage:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_steps_follow_the_cores() {
        for (cores, rounds) in [(1, 3), (4, 2), (32, 1)] {
            let scheduler = Scheduler::new(cores);
            let start = Instant::now();
            let step = |work| scheduler.step(work, work_for(100));
            tokio::join!(step(Work::Cleaning), step(Work::Compaction), step(Work::Expiry), step(Work::Transfer));
            assert_eq!(start.elapsed().as_millis() / 100, rounds, "{cores} cores");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_share_of_a_kind_does_not_depend_on_its_steps_or_tasks() {
        // The uploads pay for the gaps between their steps.
        for (has_clients, gap_ms, shares) in [(false, 0, [4, 4]), (true, 0, [4, 4]), (false, 1, [2, 4])] {
            let scheduler = &Scheduler::default();
            let task = |work: Work, step_ms: u64| async move {
                while scheduler.usage(Work::Scrubbing).busy < Duration::from_secs(1) {
                    if has_clients {
                        scheduler.note_client_activity();
                    }
                    scheduler.step(work, work_for(step_ms)).await;
                    if gap_ms == 0 { tokio::task::yield_now().await } else { work_for(gap_ms).await }
                }
            };
            let long = |work| task(work, 20);
            tokio::join!(task(Work::Upload, 1), long(Work::Cleaning), long(Work::Cleaning), long(Work::Scrubbing));
            let busy = [Work::Upload, Work::Cleaning].map(|work| scheduler.usage(work).busy);
            assert_eq!(busy.map(|busy| busy.as_secs_f64().round() as u64), shares, "{busy:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_queue_does_not_bypass_the_slots() {
        let scheduler = std::sync::Arc::new(Scheduler::default());
        let start = Instant::now();
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..50 {
            let scheduler = scheduler.clone();
            tasks.spawn(async move { scheduler.step(Work::Scrubbing, work_for(400)).await });
        }
        tasks.join_all().await;
        assert_eq!(start.elapsed().as_secs(), 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocked_waiter_delays_only_its_own_kind() {
        let scheduler = Scheduler::default();
        let start = Instant::now();
        scheduler.note_client_activity();
        scheduler.step(Work::Cleaning, work_for(20)).await;
        let mut blocked = Box::pin(scheduler.step(Work::Upload, ready(())));
        timeout(Duration::from_millis(1), &mut blocked).await.unwrap_err();
        for _ in 0..100 {
            scheduler.step(Work::Cleaning, ready(())).await;
        }
        assert_eq!(start.elapsed().as_millis() / 100, 1);
        scheduler.step(Work::Upload, ready(())).await;
        assert_eq!(start.elapsed().as_secs(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_step_loses_its_slot() {
        let scheduler = Scheduler::default();
        let start = Instant::now();
        let mut stuck = Box::pin(scheduler.step(Work::Cleaning, pending::<()>()));
        timeout(Duration::from_millis(1), &mut stuck).await.unwrap_err();
        for _ in 0..10 {
            scheduler.step(Work::Expiry, ready(())).await;
        }
        assert_eq!(start.elapsed().as_millis() / 100, 5);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_two_kinds_of_cleaning_share_a_rate() {
        for (other, seconds) in [(Work::UrgentCleaning, 4), (Work::Compaction, 2)] {
            let scheduler = Scheduler::default();
            let start = Instant::now();
            tokio::join!(scheduler.pace(Work::Cleaning, 2_200, || 1_000), scheduler.pace(other, 2_200, || 1_000));
            assert_eq!((start.elapsed().as_secs(), scheduler.usage(other).bytes), (seconds, 2_200));
        }
    }
}
