//! The pace and the stored positions of a replica's two scrubbers.
//!
//! A pass is spread over two fifths of the period. Data that one pass verifies first and the next one last is then still
//! verified twice within the period, and a fifth remains for delays. In that fifth, the pass no longer yields to clients.
//!
//! A position is only a hint. If its file is missing or invalid, a new pass starts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use duolog_commit_log::CommitLog;
use duolog_node::{blocking, files};
use duolog_scheduler::{Scheduler, Work};
use duolog_types::TimestampMs;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::storage::scrub::ScrubOptions;

/// Maximum delay from startup to the first step.
const START_DELAY_MAX: Duration = Duration::from_secs(60);
/// Minimum time between two writes of the position within a pass.
const SAVE_INTERVAL_MS: u64 = 60_000;
/// A small replica finishes its pass early at this rate.
const BYTES_PER_SECOND_MIN: f64 = 32_768.0;
/// Shorter pauses add up, which saves wake-ups.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// A node that was down gets this long to catch up. Shorter periods are not reported as missed either.
const OVERDUE_MIN: Duration = Duration::from_secs(3_600);
/// The assumed ratio of the size of rows to the size of their files.
const STATE_COMPRESSION: u64 = 4;

/// What a scrubber verifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScrubTarget {
    /// The sealed and cold log files.
    Log,
    /// The tables.
    State,
}

/// Where a pass continues.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ScrubPosition {
    /// A log index, or the number of a table.
    pub index: u64,
    /// A key of that table.
    pub key: Vec<u8>,
}

/// The content of a position file. Times are Unix times.
#[derive(Clone, Serialize, Deserialize)]
struct Progress {
    /// The start of the last complete pass, or else of the first one.
    verified_at_ms: u64,
    /// The start of the present pass. Between two passes, it is in the future.
    pass_start_ms: u64,
    /// The bytes that the present pass has verified.
    verified_bytes: u64,
    position: ScrubPosition,
}

/// What the scrubbers of a replica share.
pub struct ScrubSchedule {
    options: ScrubOptions,
    dir: PathBuf,
    pub(crate) scheduler: Arc<Scheduler>,
    /// The cluster time is read only once, so that its steps do not change the pace.
    opened_at_ms: u64,
    opened_at: Instant,
    /// [`Progress::verified_at_ms`] by target.
    verified_at_ms: [AtomicU64; 2],
}

impl ScrubSchedule {
    pub(crate) fn new(options: ScrubOptions, dir: &Path, scheduler: Arc<Scheduler>, now: TimestampMs) -> Self {
        let opened_at_ms = u64::try_from(now.0).unwrap_or(0);
        let verified_at_ms = [opened_at_ms; 2].map(AtomicU64::new);
        Self { options, dir: dir.to_owned(), scheduler, opened_at_ms, opened_at: Instant::now(), verified_at_ms }
    }

    /// All sealed files and all rows were written or verified within this time. `None` if scrubbing is disabled.
    pub fn unverified_age(&self) -> Option<Duration> {
        let oldest_ms = self.verified_at_ms.iter().map(|at_ms| at_ms.load(Ordering::Relaxed)).min()?;
        (self.options.bytes_per_second > 0).then(|| Duration::from_millis(self.now_ms().saturating_sub(oldest_ms)))
    }

    /// Whether a scrubber has missed its period.
    pub fn is_overdue(&self) -> bool {
        let period = Duration::from_millis(self.options.interval_ms).max(OVERDUE_MIN);
        self.opened_at.elapsed() > OVERDUE_MIN && self.unverified_age().is_some_and(|age| age > period)
    }

    /// Loads the position of a scrubber, and waits until the node has settled. `None` if scrubbing is disabled.
    pub async fn resume(&self, target: ScrubTarget, log: CommitLog) -> Option<ScrubPass<'_>> {
        if self.options.bytes_per_second == 0 {
            return None;
        }
        let path = self.path(target);
        let now_ms = self.now_ms();
        let delay = Duration::from_millis(self.pass_ms()).min(START_DELAY_MAX);
        let stored = blocking(move || files::read_json::<Progress>(&path)).await.ok().flatten();
        let is_first_pass = stored.is_none();
        let mut progress = stored.unwrap_or_else(|| Progress {
            verified_at_ms: now_ms,
            pass_start_ms: now_ms + delay.as_millis() as u64,
            verified_bytes: 0,
            position: ScrubPosition::default(),
        });
        // The clock may have gone back, or the period may be shorter now.
        progress.verified_at_ms = progress.verified_at_ms.min(now_ms);
        progress.pass_start_ms = progress.pass_start_ms.min(now_ms.max(progress.verified_at_ms + self.pass_ms()));
        self.verified_at_ms[target as usize].store(progress.verified_at_ms, Ordering::Relaxed);
        let mut pass = ScrubPass {
            schedule: self,
            target,
            log,
            progress,
            total_bytes: 0,
            owed_pause: Duration::ZERO,
            saved_at_ms: now_ms,
        };
        if is_first_pass {
            // Otherwise each early restart would reset the age.
            pass.save().await;
        }
        sleep(delay).await;
        Some(pass)
    }

    fn now_ms(&self) -> u64 {
        self.opened_at_ms + self.opened_at.elapsed().as_millis() as u64
    }

    fn pass_ms(&self) -> u64 {
        self.options.interval_ms / 5 * 2
    }

    fn path(&self, target: ScrubTarget) -> PathBuf {
        self.dir.join(match target {
            ScrubTarget::Log => "scrub-log.json",
            ScrubTarget::State => "scrub-state.json",
        })
    }
}

/// The present pass of one scrubber.
pub struct ScrubPass<'a> {
    schedule: &'a ScrubSchedule,
    target: ScrubTarget,
    log: CommitLog,
    progress: Progress,
    /// An estimate. If it is too low, the pass speeds up towards its end.
    total_bytes: u64,
    owed_pause: Duration,
    saved_at_ms: u64,
}

impl ScrubPass<'_> {
    /// Waits until the pass is due, and returns where it continues.
    pub async fn begin(&mut self) -> ScrubPosition {
        let delay_ms = self.progress.pass_start_ms.saturating_sub(self.schedule.now_ms());
        sleep(Duration::from_millis(delay_ms.max(1))).await;
        self.total_bytes = match self.target {
            ScrubTarget::Log => self.log.file_bytes(),
            ScrubTarget::State => {
                let dir = self.schedule.dir.join("state");
                blocking(move || files::dir_bytes(&dir)).await.unwrap_or(0) * STATE_COMPRESSION
            }
        };
        let position = self.progress.position.clone();
        if position.index == 0 && position.key.is_empty() {
            // The node may have been down when the pass was due.
            (self.progress.pass_start_ms, self.progress.verified_bytes) = (self.schedule.now_ms(), 0);
        }
        self.advance(position.clone()).await;
        position
    }

    /// The kind of its next step.
    pub fn work(&self) -> Work {
        let is_late = self.schedule.now_ms() >= self.progress.verified_at_ms + 2 * self.schedule.pass_ms();
        if is_late { Work::UrgentScrubbing } else { Work::Scrubbing }
    }

    /// Waits for the share of the remaining time that belongs to these verified bytes.
    pub async fn pace(&mut self, bytes: u64) {
        let schedule = self.schedule;
        let verified_bytes = self.progress.verified_bytes;
        let remaining_bytes = self.total_bytes.saturating_sub(verified_bytes).max(verified_bytes / 8).max(bytes);
        // A pass that follows a late one has less time.
        let due_ms = self.progress.pass_start_ms.min(self.progress.verified_at_ms + schedule.pass_ms());
        let remaining_ms = (due_ms + schedule.pass_ms()).saturating_sub(schedule.now_ms());
        self.progress.verified_bytes = verified_bytes.saturating_add(bytes);
        let started_at = Instant::now();
        schedule.scheduler.pace(Work::Scrubbing, bytes, || schedule.options.bytes_per_second).await;
        if remaining_ms > 0 {
            let rate = (remaining_bytes as f64 * 1_000.0 / remaining_ms as f64).max(BYTES_PER_SECOND_MIN);
            self.owed_pause += Duration::from_secs_f64(bytes as f64 / rate).saturating_sub(started_at.elapsed());
        }
        if self.owed_pause >= PAUSE_MIN {
            sleep(std::mem::take(&mut self.owed_pause)).await;
        }
    }

    /// Records that everything before `position` is verified.
    pub async fn advance(&mut self, position: ScrubPosition) {
        self.progress.position = position;
        if self.schedule.now_ms() >= self.saved_at_ms + SAVE_INTERVAL_MS {
            self.save().await;
        }
    }

    /// Records that the pass is complete, and schedules the next one.
    pub async fn finish(&mut self) {
        let verified_at_ms = self.progress.pass_start_ms;
        let pass_ms = self.schedule.pass_ms();
        let pass_start_ms = (verified_at_ms + pass_ms).max(self.schedule.now_ms());
        self.progress =
            Progress { verified_at_ms, pass_start_ms, verified_bytes: 0, position: ScrubPosition::default() };
        self.owed_pause = Duration::ZERO;
        self.schedule.verified_at_ms[self.target as usize].store(verified_at_ms, Ordering::Relaxed);
        if pass_ms >= SAVE_INTERVAL_MS {
            self.save().await;
        }
    }

    async fn save(&mut self) {
        self.saved_at_ms = self.schedule.now_ms();
        let path = self.schedule.path(self.target);
        let progress = self.progress.clone();
        let log = self.log.clone();
        let write = move || {
            // The replica's directory is not deleted while its log has a handle.
            let _log = log;
            files::write_json(&path, &progress)
        };
        if let Err(error) = blocking(write).await {
            tracing::debug!(%error, "failed to store the scrubber's position");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::state_dir::tests::empty_log;

    const DAY_MS: u64 = 86_400_000;

    /// A pass takes four days.
    fn open(dir: &Path, day: u64) -> ScrubSchedule {
        let options = ScrubOptions { bytes_per_second: u64::MAX, interval_ms: 10 * DAY_MS };
        ScrubSchedule::new(options, dir, Arc::default(), TimestampMs((day * DAY_MS) as i64))
    }

    /// Verifies up to file `end` of four, and returns the file at which it began.
    async fn verify_until(schedule: &ScrubSchedule, file_bytes: u64, end: u64) -> u64 {
        let mut pass = schedule.resume(ScrubTarget::Log, empty_log()).await.unwrap();
        let first = pass.begin().await.index;
        pass.total_bytes = 4 * file_bytes;
        for index in first..end {
            pass.pace(file_bytes).await;
            pass.advance(ScrubPosition { index: index + 1, key: Vec::new() }).await;
        }
        if end == 4 {
            pass.finish().await;
        }
        first
    }

    #[tokio::test(start_paused = true)]
    async fn a_pass_of_any_size_ends_on_time_across_restarts() {
        for file_bytes in [1 << 34, 1 << 42] {
            let dir = tempfile::tempdir().unwrap();
            for (start_day, range, end_day) in [(0, 0..1, 1), (3, 1..4, 4), (4, 0..2, 6)] {
                let schedule = open(dir.path(), start_day);
                assert_eq!(verify_until(&schedule, file_bytes, range.end).await, range.start);
                assert_eq!(schedule.now_ms() / DAY_MS, end_day);
                assert!(!schedule.is_overdue());
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pass_stops_yielding_in_the_last_fifth_of_the_period() {
        let dir = tempfile::tempdir().unwrap();
        for (day, work) in [(0, Work::Scrubbing), (7, Work::Scrubbing), (8, Work::UrgentScrubbing)] {
            let schedule = open(dir.path(), day);
            assert_eq!(schedule.resume(ScrubTarget::Log, empty_log()).await.unwrap().work(), work, "day {day}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_age_survives_a_restart_before_the_first_step() {
        let dir = tempfile::tempdir().unwrap();
        for day in [0, 3] {
            let schedule = open(dir.path(), day);
            let resume = schedule.resume(ScrubTarget::Log, empty_log());
            assert!(tokio::time::timeout(START_DELAY_MAX / 2, resume).await.is_err());
            assert_eq!(schedule.unverified_age().unwrap().as_millis() as u64 / DAY_MS, day);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_age_survives_a_restart_and_a_torn_position_starts_a_new_pass() {
        let dir = tempfile::tempdir().unwrap();
        verify_until(&open(dir.path(), 0), 1 << 34, 1).await;
        let schedule = open(dir.path(), 11);
        assert_eq!(verify_until(&schedule, 1 << 34, 1).await, 1);
        assert_eq!(schedule.unverified_age().unwrap().as_millis() as u64 / DAY_MS, 11);
        assert!(!schedule.is_overdue());
        sleep(OVERDUE_MIN).await;
        assert!(schedule.is_overdue());
        std::fs::write(schedule.path(ScrubTarget::Log), "{").unwrap();
        assert_eq!(verify_until(&open(dir.path(), 12), 1 << 34, 1).await, 0);
    }
}
