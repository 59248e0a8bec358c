//! The segment table, which maps log indexes to files.
//!
//! Slots are in write order. Their live ranges are disjoint and ascending: a truncation shortens the ranges of all
//! slots, so an index is live in the newest segment that wrote it. A slot is one run of indexes without a gap. The
//! writer starts a new segment at a gap. Only a segment that recovery wrote may hold several runs, each with its own
//! slot.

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
    slots: Vec<Slot>,
    /// The loaded files and their row counts.
    loaded: Mutex<LoadedFiles<Segment>>,
}

pub(crate) struct Slot {
    pub(crate) segment: Arc<Segment>,
    /// Live range, end exclusive.
    pub(crate) first: LogIndex,
    pub(crate) end: LogIndex,
    /// Bytes up to the end of the last record; 0 while the segment is active.
    pub(crate) sealed_bytes: u64,
    rows: SlotRows,
    cut_from: Option<LogIndex>,
}

enum SlotRows {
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
        let rows = SlotRows::Active(Vec::new());
        self.slots.push(Slot { segment, first: next, end: next, sealed_bytes: 0, rows, cut_from: None });
    }

    /// Adds a sealed segment from its sidecar.
    pub(crate) fn add_indexed(&mut self, segment: Arc<Segment>, summary: &SegmentSummary) {
        if let Some(cut) = summary.cut_from {
            self.cut(cut);
        }
        self.slots.push(Slot {
            segment,
            first: summary.first,
            end: LogIndex(summary.first.0 + summary.count),
            sealed_bytes: summary.end_bytes,
            rows: SlotRows::Indexed(summary.count),
            cut_from: summary.cut_from,
        });
    }

    /// Adds a written entry to the active segment.
    pub(crate) fn push(&mut self, index: LogIndex, row: Row) {
        let slot = self.slots.last_mut().expect("there is an active segment");
        let SlotRows::Active(rows) = &mut slot.rows else { panic!("the last segment is sealed") };
        if rows.is_empty() {
            slot.first = index;
            slot.end = index;
        }
        if index != slot.end {
            return self.push_leap(index, row);
        }
        rows.push(row);
        slot.end = LogIndex(index.0 + 1);
    }

    /// Begins another run in the active segment.
    fn push_leap(&mut self, index: LogIndex, row: Row) {
        let slot = self.slots.last_mut().expect("there is an active segment");
        assert!(index > slot.end, "expected log index {} or above, found {index}", slot.end);
        let SlotRows::Active(rows) = &mut slot.rows else { panic!("the last segment is sealed") };
        slot.rows = SlotRows::Kept(Arc::new(std::mem::take(rows)));
        let segment = slot.segment.clone();
        self.begin(segment, index);
        self.push(index, row);
    }

    /// Removes every entry from `from` on, in every segment.
    pub(crate) fn cut(&mut self, from: LogIndex) {
        for slot in &mut self.slots {
            slot.first = slot.first.min(from);
            slot.end = slot.end.min(from);
            if let SlotRows::Active(rows) = &mut slot.rows {
                rows.truncate(usize::try_from(slot.end.0 - slot.first.0).expect("rows are in memory"));
                if rows.is_empty() {
                    slot.cut_from = Some(slot.cut_from.map_or(from, |cut| cut.min(from)));
                }
            }
        }
    }

    /// Seals the active segment and returns its sidecar contents as of now. A later truncation is a record of a later
    /// segment and may be lost independently. `None` for a segment of several runs, which is scanned at each start.
    pub(crate) fn seal(&mut self, end_bytes: u64, last_crc: u32) -> Option<(SegmentSummary, Rows)> {
        let runs = self.slots.iter().filter(|slot| Some(slot.segment.sequence) == self.last_sequence()).count();
        let slot = self.slots.last_mut().expect("there is an active segment");
        let SlotRows::Active(rows) = &mut slot.rows else { panic!("the last segment is sealed already") };
        let rows = Arc::new(std::mem::take(rows));
        let summary = SegmentSummary {
            salt: slot.segment.salt,
            sequence: slot.segment.sequence,
            end_bytes,
            last_crc,
            first: slot.first,
            count: rows.len() as u64,
            cut_from: slot.cut_from,
        };
        slot.rows = SlotRows::Kept(rows.clone());
        slot.sealed_bytes = end_bytes;
        (runs == 1).then_some((summary, rows))
    }

    fn last_sequence(&self) -> Option<u64> {
        self.slots.last().map(|slot| slot.segment.sequence)
    }

    /// Records that a sealed segment has its sidecar, so that its rows can be evicted.
    pub(crate) fn indexed(&mut self, sequence: u64) {
        let Some(slot) = self.slots.iter_mut().find(|slot| slot.segment.sequence == sequence) else { return };
        if let SlotRows::Kept(rows) = &slot.rows {
            slot.segment.remember_rows(rows.clone());
            let count = rows.len() as u64;
            let segment = slot.segment.clone();
            slot.rows = SlotRows::Indexed(count);
            self.loaded(&segment, count);
        }
    }

    pub(crate) fn find(&self, index: LogIndex) -> Option<EntryLocation> {
        let after = self.slots.partition_point(|slot| slot.first <= index);
        // Skip empty slots between an entry's slot and the next one.
        let slot = self.slots[..after].iter().rev().find(|slot| slot.first < slot.end)?;
        if index >= slot.end {
            return None;
        }
        let number = usize::try_from(index.0 - slot.first.0).expect("rows are in memory");
        let row = match &slot.rows {
            SlotRows::Active(rows) => FoundRow::Loaded(rows[number]),
            SlotRows::Kept(rows) => FoundRow::Loaded(rows[number]),
            SlotRows::Indexed(count) => {
                self.loaded(&slot.segment, *count);
                FoundRow::ToLoad { number, count: *count }
            }
        };
        Some(EntryLocation { segment: slot.segment.clone(), row })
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
        self.slots.iter().find(|slot| slot.first < slot.end).map(|slot| slot.first)
    }

    /// The index after the last live one.
    pub(crate) fn end(&self) -> Option<LogIndex> {
        self.slots.iter().rev().find(|slot| slot.first < slot.end).map(|slot| slot.end)
    }

    pub(crate) fn term_of(&self, disk: &dyn Disk, index: LogIndex) -> Result<Option<Term>, LogError> {
        self.find(index).map(|found| Ok(found.row(disk)?.term)).transpose()
    }

    pub(crate) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// Sequence number of the oldest segment that is not sealed or not entirely below `index`.
    pub(crate) fn first_kept(&self, index: LogIndex) -> u64 {
        self.slots.iter().find(|slot| !slot.is_below(index)).map_or(0, |slot| slot.segment.sequence)
    }

    /// One item per segment, in write order. Its range spans all of its runs.
    pub(crate) fn infos(&self) -> impl Iterator<Item = SegmentInfo> {
        self.slots.chunk_by(|before, next| before.segment.sequence == next.segment.sequence).map(|runs| {
            let last = &runs[runs.len() - 1];
            let held = runs.iter().filter(|run| run.first < run.end).map(|run| run.first..run.end);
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
        self.infos().next().filter(|_| self.slots[0].segment.sequence < end)
    }

    /// Removes the oldest segment with all its runs.
    pub(crate) fn remove_oldest(&mut self) {
        let oldest = self.slots[0].segment.sequence;
        self.slots.retain(|slot| slot.segment.sequence != oldest);
    }
}

impl Slot {
    pub(crate) fn is_active(&self) -> bool {
        matches!(self.rows, SlotRows::Active(_))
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
