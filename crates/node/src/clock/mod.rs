//! The cluster clock: this node's monotonic clock, plus an offset that only a quorum's wall clocks change.
//!
//! See "Nodes" in `docs/design/membership.md`.

pub mod agreement;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use duolog_types::{NodeId, TimestampMs};
use parking_lot::Mutex;

use self::agreement::{Agreement, Bounds, Reading, Verdict};
use crate::InjectedBugs;

/// Times are limited to this, so that their differences cannot overflow.
const TIME_US_MAX: i64 = i64::MAX / 8;

/// The source of every time that is stored, or compared with a stored time. A jump of a wall clock does not move it.
#[derive(Debug)]
pub struct ClusterClock {
    node_id: NodeId,
    agreement: Mutex<Agreement>,
    /// Copies from `agreement`, so that a produce takes no lock.
    offset_us: AtomicI64,
    uncertainty_ms: AtomicI64,
    injected_bugs: InjectedBugs,
}

/// The cluster time with its error bound.
#[derive(Debug, Clone, Copy)]
pub struct TimeEstimate {
    /// As [`ClusterClock::now`].
    pub time: TimestampMs,
    /// How far a right clock may be from `time`. It is 0, except before the first agreement and after a quorum's clocks
    /// have jumped.
    pub uncertainty_ms: i64,
}

/// What a node tells others about its clocks, in microseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub struct ClockReport {
    /// The wall clock.
    pub wall_us: i64,
    /// `None` while the cluster time is an estimate.
    pub cluster_us: Option<i64>,
    /// Whether a quorum confirms the cluster time.
    pub is_confirmed: bool,
}

impl ClusterClock {
    /// `saved` is a confirmed time from before the start.
    pub fn new(node_id: NodeId, saved: Option<TimestampMs>, injected_bugs: InjectedBugs) -> Self {
        let own = own_reading();
        let saved_us = saved.map(|saved| bounds(saved.0.saturating_mul(1_000), own.at_us).low);
        let agreement = Agreement::new(own.wall.low, saved_us);
        let offset_us = AtomicI64::new(agreement.offset_us);
        Self { node_id, agreement: Mutex::new(agreement), offset_us, uncertainty_ms: AtomicI64::new(0), injected_bugs }
    }

    /// The cluster time, for timestamps. It never waits. It goes back if the wall clocks of a quorum do.
    #[must_use]
    pub fn now(&self) -> TimestampMs {
        if self.injected_bugs.wall_clocks() {
            return TimestampMs(wall_us() / 1_000);
        }
        TimestampMs((monotonic_us() + self.offset_us.load(Ordering::Relaxed)) / 1_000)
    }

    /// The cluster time while the wall clocks of a quorum agree with it. Irreversible work must use this time.
    #[must_use]
    pub fn confirmed(&self) -> Option<TimestampMs> {
        let agreement = self.agreement.lock();
        let now = self.now();
        agreement.is_confirmed(monotonic_us()).then_some(now)
    }

    /// The cluster time, for checks of a client's clock.
    #[must_use]
    pub fn estimate(&self) -> TimeEstimate {
        TimeEstimate { time: self.now(), uncertainty_ms: self.uncertainty_ms.load(Ordering::Relaxed) }
    }

    /// How far this node's wall clock is ahead of the cluster time, or behind it if negative.
    #[must_use]
    pub fn skew_us(&self) -> i64 {
        self.skews_us().get(&self.node_id).copied().unwrap_or(0)
    }

    /// The skews of this node and of those that have responded recently.
    pub fn skews_us(&self) -> BTreeMap<NodeId, i64> {
        self.agreement.lock().skews_us().collect()
    }

    /// This node's clocks now.
    pub fn report(&self) -> ClockReport {
        let (agreement, now_us) = (self.agreement.lock(), monotonic_us());
        let cluster_us = agreement.is_synchronized.then_some(now_us + agreement.offset_us);
        ClockReport { wall_us: wall_us(), cluster_us, is_confirmed: agreement.is_confirmed(now_us) }
    }

    /// Takes a peer's response to a request that was sent at the monotonic time `sent_at_us`.
    pub fn observe(&self, peer: NodeId, sent_at_us: i64, report: ClockReport) {
        let reading = Reading {
            at_us: sent_at_us,
            wall: bounds(report.wall_us, sent_at_us),
            cluster: report.cluster_us.map(|time_us| bounds(time_us, sent_at_us)),
            is_confirmed: report.is_confirmed,
        };
        let mut agreement = self.agreement.lock();
        agreement.readings.insert(peer, reading);
        self.compare(&mut agreement);
    }

    /// Whether the peer has responded to a request from the last `age_us`.
    pub fn has_reading(&self, peer: NodeId, age_us: i64) -> bool {
        self.agreement.lock().readings.get(&peer).is_some_and(|reading| monotonic_us() - reading.at_us <= age_us)
    }

    /// Compares the clocks of these voters, now and at each response.
    pub fn compare_voters(&self, voters: BTreeSet<NodeId>) -> Verdict {
        let mut agreement = self.agreement.lock();
        agreement.voters = voters;
        self.compare(&mut agreement);
        agreement.verdict
    }

    fn compare(&self, agreement: &mut Agreement) {
        let own = own_reading();
        agreement.readings.insert(self.node_id, own);
        agreement.compare(own.at_us);
        self.offset_us.store(agreement.offset_us, Ordering::Relaxed);
        self.uncertainty_ms.store(agreement.uncertainty_us() / 1_000, Ordering::Relaxed);
    }
}

fn own_reading() -> Reading {
    let at_us = monotonic_us();
    Reading { at_us, wall: bounds(wall_us(), at_us), cluster: None, is_confirmed: false }
}

/// The offset of a clock that has shown `time_us` at some moment since the monotonic time `since_us`.
fn bounds(time_us: i64, since_us: i64) -> Bounds {
    let time_us = time_us.clamp(0, TIME_US_MAX);
    Bounds { low: time_us - monotonic_us().max(since_us), high: time_us - since_us }
}

fn wall_us() -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(TIME_US_MAX)
}

/// The time until the next multiple of `period` since the boot. Periodic checks that sleep for it share their wake-ups.
#[must_use]
pub fn until_tick(period: Duration) -> Duration {
    let since_boot = Duration::from_micros(monotonic_us().unsigned_abs());
    period.saturating_sub(Duration::from_nanos_u128(since_boot.as_nanos() % period.as_nanos()))
}

/// The time since the boot. Unlike `Instant`, it includes the time in which the machine was suspended.
pub fn monotonic_us() -> i64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for writes.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    assert_eq!(result, 0, "Linux has CLOCK_BOOTTIME");
    time.tv_sec * 1_000_000 + time.tv_nsec / 1_000
}
