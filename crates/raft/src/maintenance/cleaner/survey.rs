//! The live size of each log file. New entries are measured by apply's list of recent batches, and others by the state's rows.
//! A file is measured again only after apply has released some of its entries.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use duolog_commit_log::{PackSize, SegmentInfo, SegmentRole};
use duolog_types::LogIndex;
use tokio::time::Instant;

use super::plan::MeasuredFile;
use crate::group::RaftGroup;
use crate::util::blocking::blocking;

/// A periodic survey reads about this many rows at most, so that cleaning starts before a large log is measured.
const ROWS_MAX: u64 = 2 << 20;
/// Reading a row counts as this many bytes against the rate limit.
const ROW_COST_BYTES: u64 = 128;

#[derive(Default)]
pub(super) struct Survey {
    /// By first and end index.
    known: BTreeMap<(LogIndex, LogIndex), Measurement>,
}

#[derive(Clone)]
struct Measurement {
    live: PackSize,
    /// Whether a batch may have died since.
    is_stale: bool,
    /// Whether it was added up from parts of a growing segment.
    is_estimate: bool,
    measured_at: Instant,
    /// When the range was first seen with this end.
    seen_at: Instant,
}

impl Survey {
    /// Returns the applied files with their live sizes, by first index, and whether a file has never been measured. Only the active
    /// segment may be partly applied.
    pub(super) async fn run(&mut self, group: &RaftGroup, is_complete: bool) -> io::Result<(Vec<MeasuredFile>, bool)> {
        // Read this first: a file must not be taken for dead because its rows do not exist yet.
        let applied_next = group.applied_next();
        self.invalidate(group.cell.take_released());
        let mut files = group.log().segments();
        for active in files.iter_mut().filter(|file| file.role == SegmentRole::Active) {
            active.range.end = active.range.end.min(applied_next);
        }
        files.retain(|file| !file.range.is_empty() && file.range.end <= applied_next);
        // The oldest measurements go first, so that no file starves.
        files.sort_by_key(|file| self.known.get(&key(file)).map(|known| known.measured_at));
        let (mut next, mut rows) = (BTreeMap::new(), 0);
        for file in &files {
            let mut measurement = self.known.get(&key(file)).cloned();
            let is_current =
                |known: &Measurement| !(known.is_stale || known.is_estimate && file.role == SegmentRole::Pack);
            if !measurement.as_ref().is_some_and(is_current) && (is_complete || rows < ROWS_MAX) {
                let (new, read) = self.measure(group, file).await?;
                rows += read;
                measurement = Some(new);
                group.cleaner.pace(read * ROW_COST_BYTES).await;
            }
            next.extend(measurement.map(|measurement| (key(file), measurement)));
        }
        self.known = next;
        let (count, old_after) = (files.len(), Duration::from_millis(group.cleaner.options.pack_after_ms));
        let measured = |info: SegmentInfo| {
            let known = self.known.get(&key(&info))?;
            Some(MeasuredFile { live: known.live, is_due: known.seen_at.elapsed() >= old_after, info })
        };
        let mut files: Vec<MeasuredFile> = files.into_iter().filter_map(measured).collect();
        files.sort_by_key(|file| key(&file.info));
        let has_unmeasured = files.len() < count;
        Ok((files, has_unmeasured))
    }

    fn invalidate(&mut self, released: Vec<RangeInclusive<LogIndex>>) {
        for ((first, end), known) in &mut self.known {
            known.is_stale |= released.iter().any(|released| released.start() < end && released.end() >= first);
        }
    }

    /// Also returns the number of rows read. Of a segment that has only grown, it reads the new entries.
    async fn measure(&self, group: &RaftGroup, file: &SegmentInfo) -> io::Result<(Measurement, u64)> {
        let Range { start, end } = file.range;
        let prefix = self.known.range((start, start)..(start, end)).next_back();
        let prefix = prefix.filter(|(_, known)| !known.is_stale && file.role != SegmentRole::Pack);
        let from = prefix.map_or(start, |((_, end), _)| *end);
        let (added, rows) = measure_entries(group, from..end).await?;
        let live = prefix.map_or(added, |(_, known)| {
            let mut live = known.live;
            live.extend(&added);
            live
        });
        let now = Instant::now();
        let seen_at = self.known.get(&key(file)).map_or(now, |known| known.seen_at);
        Ok((Measurement { live, is_stale: false, is_estimate: prefix.is_some(), measured_at: now, seen_at }, rows))
    }
}

/// The size of a pack of applied entries, and the number of rows that were read for it.
async fn measure_entries(group: &RaftGroup, range: Range<LogIndex>) -> io::Result<(PackSize, u64)> {
    let Some(mut recent) = group.cell.take_recent_batches(range.clone()) else {
        let size = group.live_batches().measure(range, u64::MAX).await?;
        return Ok((size, size.batches));
    };
    blocking(move || {
        let mut size = PackSize::default();
        recent.sort_unstable();
        for location in &recent {
            size.add(location);
        }
        Ok((size, 0))
    })
    .await
}

fn key(file: &SegmentInfo) -> (LogIndex, LogIndex) {
    (file.range.start, file.range.end)
}
