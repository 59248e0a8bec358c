//! Early packing: the choice of the segments of small batches that are packed before `log.pack_after_ms`.
//!
//! They would be packed at that age anyway. Early packing reads them from the page cache, and prefers a pause of the writes.
//!
//! Packing each segment when it is sealed would make every burst share the disk with its own copy.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use duolog_commit_log::Caching;
use duolog_types::LogIndex;
use tokio::time::Instant;

use super::plan::MeasuredFile;
use super::survey::Survey;
use crate::group::RaftGroup;

/// A log that grows no faster is idle. Offset commits and a trickle of records never stop.
const IDLE_BYTES_PER_SECOND: f64 = 65_536.0;
/// A segment waits at most this long for an idle log. A shorter burst of writes has the disk to itself.
const BURST_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct EarlyPacking {
    activity: Activity,
    /// The segments that are worth packing, by first index.
    candidates: BTreeMap<LogIndex, Candidate>,
}

struct Candidate {
    /// When it became worth packing.
    written_at: Instant,
    /// Its live bytes at the last check, and whether most of them were long-lived. It is checked again once they have doubled.
    checked: (u64, bool),
}

impl EarlyPacking {
    /// Samples the growth of the log. Call it before each pass.
    pub(super) fn observe(&mut self, group: &RaftGroup) {
        if let Some(active) = group.log().chain().pop() {
            let window = Duration::from_millis(group.maintenance.cleaner.options.pack_idle_ms);
            self.activity.observe(Instant::now(), window, active.range.start, active.size_bytes);
        }
    }

    /// While the log grows, copies of old records must not displace the new ones from the page cache.
    pub(super) fn caching(&self) -> Caching {
        if self.activity.is_idle { Caching::Keep } else { Caching::Bypass }
    }

    /// The files that should be packed now, although they are not due.
    pub(super) async fn select<'a>(
        &mut self,
        group: &RaftGroup,
        survey: &Survey,
        files: &'a mut [MeasuredFile],
    ) -> io::Result<Vec<&'a mut MeasuredFile>> {
        let options = group.maintenance.cleaner.options;
        let now = Instant::now();
        let mut known = std::mem::take(&mut self.candidates);
        let mut selected = Vec::new();
        for file in files {
            if options.pack_idle_ms == 0 || !file.is_worth_packing_early(group.log().segment_size_bytes()) {
                continue;
            }
            let first = file.info.range.start;
            let live_bytes = file.live.batch_bytes;
            let mut candidate = known.remove(&first).unwrap_or(Candidate { written_at: now, checked: (0, false) });
            if self.activity.is_idle || now - candidate.written_at >= BURST_MAX {
                if live_bytes >= 2 * candidate.checked.0 {
                    let short_lived_bytes = survey.short_lived_bytes(group, file.info.range.clone()).await?;
                    candidate.checked = (live_bytes, 2 * short_lived_bytes < live_bytes);
                }
                selected.extend(candidate.checked.1.then_some(file));
            }
            self.candidates.insert(first, candidate);
        }
        Ok(selected)
    }
}

/// The growth of a log.
#[derive(Default)]
struct Activity {
    /// The time of the last sample, and the first index and the bytes of the active segment then.
    sample: Option<(Instant, LogIndex, u64)>,
    /// Whether the log was idle between the last two samples.
    is_idle: bool,
}

impl Activity {
    /// Samples are at least `window` apart. Writes end an idle period before the next sample.
    fn observe(&mut self, now: Instant, window: Duration, first: LogIndex, size_bytes: u64) {
        let (sampled_at, first_before, bytes_before) = *self.sample.get_or_insert((now, first, size_bytes));
        let elapsed = now - sampled_at;
        let bytes_max = (elapsed.max(window).as_secs_f64() * IDLE_BYTES_PER_SECOND) as u64;
        let is_slow = first == first_before && size_bytes.saturating_sub(bytes_before) <= bytes_max;
        if elapsed >= window || !is_slow {
            (self.sample, self.is_idle) = (Some((now, first, size_bytes)), is_slow);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_idle_after_a_whole_window_of_slow_growth() {
        let mut activity = Activity::default();
        let start = Instant::now();
        // The second, the first index and the KiB of the active segment, and whether the log is idle.
        let samples = [
            (0, 0, 0, false),
            (9, 0, 0, false),
            (10, 0, 600, true),
            (11, 0, 700, true),
            (12, 0, 2_000, false),
            (21, 0, 2_000, false),
            (22, 0, 2_000, true),
            (40, 7, 2_000, false),
        ];
        for (second, first, kib, is_idle) in samples {
            activity.observe(start + Duration::from_secs(second), Duration::from_secs(10), LogIndex(first), kib << 10);
            assert_eq!(activity.is_idle, is_idle, "second {second}");
        }
    }
}
