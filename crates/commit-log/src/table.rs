//! The segment table, which maps log indexes to files.
//!
//! Spans are in write order. Their live ranges are disjoint and ascending: a truncation shortens the ranges of all
//! spans, so an index is live in the newest segment that wrote it. A span is a range of indexes without a gap. The
//! writer starts a new segment at a gap. Only a segment that recovery wrote may hold several spans.

use std::sync::Arc;

use duolog_types::{LogIndex, Term};
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::error::LogError;
use crate::files::format::{Invalid, record_bytes};
use crate::files::index_file::{Row, SegmentSummary};
use crate::files::segment::{Rows, Segment, corrupt};
use crate::loaded::LoadedFiles;
use crate::report::{SegmentInfo, SegmentRole};

/// The maximum number of files that stay open with their rows loaded.
const LOADED_FILES_MAX: usize = 32;
/// Rows of all loaded files together, 24 bytes each: a segment of small entries has millions.
const LOADED_ROWS_MAX: u64 = 4 << 20;

#[derive(Default)]
pub(crate) struct SegmentTable {
    spans: Vec<Span>,
    /// The loaded files and their row counts.
    loaded: Mutex<LoadedFiles<Segment>>,
}

pub(crate) struct Span {
    pub(crate) segment: Arc<Segment>,
    /// Live range, end exclusive.
    pub(crate) first: LogIndex,
    pub(crate) end: LogIndex,
    /// Bytes up to the end of the last record; 0 while the segment is active.
    pub(crate) sealed_bytes: u64,
    rows: SpanRows,
    cut_from: Option<LogIndex>,
}

enum SpanRows {
    /// Being written.
    Active(Vec<Row>),
    /// Sealed; the sidecar is not written yet.
    Kept(Rows),
    /// Sealed, to be loaded from the sidecar: number of rows.
    Indexed(u64),
}

/// The location of an entry.
pub(crate) struct EntryLocation {
    pub(crate) segment: Arc<Segment>,
    row: FoundRow,
}

enum FoundRow {
    Loaded(Row),
    ToLoad { number: usize, count: u64 },
}

impl EntryLocation {
    /// The row, read from the sidecar where it is not in memory.
    pub(crate) fn row(&self, disk: &dyn Disk) -> Result<Row, LogError> {
        match self.row {
            FoundRow::Loaded(row) => Ok(row),
            FoundRow::ToLoad { number, count } => {
                let rows = self.segment.rows(disk, count)?;
                // Without its sidecar, a corrupt segment has rows only up to the corruption.
                let end = || rows.last().map_or(0, |last| last.position_bytes + record_bytes(last.body_bytes as usize));
                let missing = || corrupt(&self.segment.path, end(), Invalid::MissingRow);
                rows.get(number).copied().ok_or_else(missing)
            }
        }
    }
}

impl SegmentTable {
    /// Appends a new active segment.
    pub(crate) fn begin(&mut self, segment: Arc<Segment>, next: LogIndex) {
        let rows = SpanRows::Active(Vec::new());
        self.spans.push(Span { segment, first: next, end: next, sealed_bytes: 0, rows, cut_from: None });
    }

    /// Adds a sealed segment from its sidecar.
    pub(crate) fn add_indexed(&mut self, segment: Arc<Segment>, summary: &SegmentSummary) {
        if let Some(cut) = summary.cut_from {
            self.cut(cut);
        }
        self.spans.push(Span {
            segment,
            first: summary.first,
            end: LogIndex(summary.first.0 + summary.count),
            sealed_bytes: summary.end_bytes,
            rows: SpanRows::Indexed(summary.count),
            cut_from: summary.cut_from,
        });
    }

    /// Adds a written entry to the active segment.
    pub(crate) fn push(&mut self, index: LogIndex, row: Row) {
        let span = self.spans.last_mut().expect("there is an active segment");
        let SpanRows::Active(rows) = &mut span.rows else { panic!("the last segment is sealed") };
        if rows.is_empty() {
            span.first = index;
            span.end = index;
        }
        if index != span.end {
            return self.push_leap(index, row);
        }
        rows.push(row);
        span.end = LogIndex(index.0 + 1);
    }

    /// Begins another span in the active segment.
    fn push_leap(&mut self, index: LogIndex, row: Row) {
        let span = self.spans.last_mut().expect("there is an active segment");
        assert!(index > span.end, "expected log index {} or above, found {index}", span.end);
        let SpanRows::Active(rows) = &mut span.rows else { panic!("the last segment is sealed") };
        span.rows = SpanRows::Kept(Arc::new(std::mem::take(rows)));
        let segment = span.segment.clone();
        self.begin(segment, index);
        self.push(index, row);
    }

    /// Removes every entry from `from` on, in every segment.
    pub(crate) fn cut(&mut self, from: LogIndex) {
        for span in &mut self.spans {
            span.first = span.first.min(from);
            span.end = span.end.min(from);
            if let SpanRows::Active(rows) = &mut span.rows {
                rows.truncate(usize::try_from(span.end.0 - span.first.0).expect("rows are in memory"));
                if rows.is_empty() {
                    span.cut_from = Some(span.cut_from.map_or(from, |cut| cut.min(from)));
                }
            }
        }
    }

    /// Seals the active segment and returns its sidecar contents as of now. A later truncation is a record of a later
    /// segment and may be lost independently. `None` for a segment of several spans, which is scanned at each start.
    pub(crate) fn seal(&mut self, end_bytes: u64, last_crc: u32) -> Option<(SegmentSummary, Rows)> {
        let spans = self.spans.iter().filter(|span| Some(span.segment.sequence) == self.last_sequence()).count();
        let span = self.spans.last_mut().expect("there is an active segment");
        let SpanRows::Active(rows) = &mut span.rows else { panic!("the last segment is sealed already") };
        let rows = Arc::new(std::mem::take(rows));
        let summary = SegmentSummary {
            salt: span.segment.salt,
            sequence: span.segment.sequence,
            end_bytes,
            last_crc,
            first: span.first,
            count: rows.len() as u64,
            cut_from: span.cut_from,
        };
        span.rows = SpanRows::Kept(rows.clone());
        span.sealed_bytes = end_bytes;
        (spans == 1).then_some((summary, rows))
    }

    fn last_sequence(&self) -> Option<u64> {
        self.spans.last().map(|span| span.segment.sequence)
    }

    /// Records that a sealed segment has its sidecar, so that its rows can be evicted.
    pub(crate) fn indexed(&mut self, sequence: u64) {
        let Some(span) = self.spans.iter_mut().find(|span| span.segment.sequence == sequence) else { return };
        if let SpanRows::Kept(rows) = &span.rows {
            span.segment.remember_rows(rows.clone());
            let count = rows.len() as u64;
            let segment = span.segment.clone();
            span.rows = SpanRows::Indexed(count);
            self.loaded(&segment, count);
        }
    }

    pub(crate) fn find(&self, index: LogIndex) -> Option<EntryLocation> {
        let after = self.spans.partition_point(|span| span.first <= index);
        // Skip empty spans between an entry's span and the next one.
        let span = self.spans[..after].iter().rev().find(|span| span.first < span.end)?;
        if index >= span.end {
            return None;
        }
        let number = usize::try_from(index.0 - span.first.0).expect("rows are in memory");
        let row = match &span.rows {
            SpanRows::Active(rows) => FoundRow::Loaded(rows[number]),
            SpanRows::Kept(rows) => FoundRow::Loaded(rows[number]),
            SpanRows::Indexed(count) => {
                self.loaded(&span.segment, *count);
                FoundRow::ToLoad { number, count: *count }
            }
        };
        Some(EntryLocation { segment: span.segment.clone(), row })
    }

    /// Records a use of a file's rows, and evicts the least recently used files beyond the limits.
    pub(crate) fn loaded(&self, segment: &Arc<Segment>, rows: u64) {
        let mut loaded = self.loaded.lock();
        for oldest in loaded.touch(segment, rows, LOADED_FILES_MAX, LOADED_ROWS_MAX) {
            oldest.unload();
        }
    }

    /// The first live index.
    pub(crate) fn first(&self) -> Option<LogIndex> {
        self.spans.iter().find(|span| span.first < span.end).map(|span| span.first)
    }

    /// The index after the last live one.
    pub(crate) fn end(&self) -> Option<LogIndex> {
        self.spans.iter().rev().find(|span| span.first < span.end).map(|span| span.end)
    }

    pub(crate) fn term_of(&self, disk: &dyn Disk, index: LogIndex) -> Result<Option<Term>, LogError> {
        self.find(index).map(|found| Ok(found.row(disk)?.term)).transpose()
    }

    pub(crate) fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// Sequence number of the oldest segment that is not sealed or not entirely below `index`.
    pub(crate) fn first_kept(&self, index: LogIndex) -> u64 {
        self.spans.iter().find(|span| !span.is_below(index)).map_or(0, |span| span.segment.sequence)
    }

    /// One item per segment, in write order. Its range covers all of its spans.
    pub(crate) fn infos(&self) -> impl Iterator<Item = SegmentInfo> {
        self.spans.chunk_by(|before, next| before.segment.sequence == next.segment.sequence).map(|spans| {
            let last = &spans[spans.len() - 1];
            let held = spans.iter().filter(|span| span.first < span.end).map(|span| span.first..span.end);
            SegmentInfo {
                path: last.segment.path.clone(),
                role: if last.is_active() { SegmentRole::Active } else { SegmentRole::Sealed },
                range: held.reduce(|all, next| all.start..next.end).unwrap_or(last.end..last.end),
                size_bytes: last.sealed_bytes,
            }
        })
    }

    /// The oldest segment, if its sequence number is below `end`.
    pub(crate) fn oldest_before(&self, end: u64) -> Option<SegmentInfo> {
        self.infos().next().filter(|_| self.spans[0].segment.sequence < end)
    }

    /// Removes the oldest segment with all its spans.
    pub(crate) fn remove_oldest(&mut self) {
        let oldest = self.spans[0].segment.sequence;
        self.spans.retain(|span| span.segment.sequence != oldest);
    }
}

impl Span {
    pub(crate) fn is_active(&self) -> bool {
        matches!(self.rows, SpanRows::Active(_))
    }

    /// Sealed, and without an entry from `index` on.
    fn is_below(&self, index: LogIndex) -> bool {
        !self.is_active() && (self.first == self.end || self.end <= index)
    }

    pub(crate) fn last(&self) -> Option<LogIndex> {
        (self.first < self.end).then(|| LogIndex(self.end.0 - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loaded::LOADED_FILES_MIN;

    #[test]
    fn old_file_rows_are_evicted_for_new_ones() {
        let table = SegmentTable::default();
        let loaded = |count: u64| {
            let segment = Arc::new(Segment::new("s".into(), 0, 0, None));
            let rows: Rows = Arc::new(Vec::new());
            segment.remember_rows(rows.clone());
            table.loaded(&segment, count);
            (segment, rows)
        };
        // A file keeps a reference to its rows while it is loaded.
        let is_loaded = |(_, rows): &(Arc<Segment>, Rows)| Arc::strong_count(rows) > 1;
        let mut files: Vec<_> = (0..LOADED_FILES_MIN).map(|_| loaded(LOADED_ROWS_MAX)).collect();
        assert!(files.iter().all(is_loaded), "the minimum always stays loaded");
        // The first one is used again.
        table.loaded(&files[0].0, LOADED_ROWS_MAX);
        files.push(loaded(1));
        assert_eq!(files.iter().map(is_loaded).collect::<Vec<_>>(), [true, false, true, true, true]);
        let small: Vec<_> = (0..LOADED_FILES_MAX).map(|_| loaded(1)).collect();
        assert!(small.iter().all(is_loaded) && !files.iter().any(is_loaded));
    }
}
