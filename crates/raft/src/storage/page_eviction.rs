//! The choice of the applied entries that a follower drops from the page cache.
//!
//! Consumers read from the leader. Small batches stay cached, because the cleaner of each replica reads them to pack them.
//!
//! The next writes reuse the dropped pages. A new leader reads large batches from before its election from the disk.

use std::ops::Range;

use duolog_state::AppliedEntry;
use duolog_types::LogIndex;

use crate::storage::cleaning::SMALL_BATCH_BYTES;

/// Entries are evicted or kept in windows of this size, or of a quarter of a segment if that is less.
const WINDOW_BYTES: u64 = 4 << 20;

/// The window of the entries that were applied last.
pub(crate) struct PageEviction {
    window_bytes: u64,
    indexes: Range<LogIndex>,
    bytes: u64,
    /// An entry without batches counts as one.
    batches: u64,
}

impl PageEviction {
    pub(crate) fn new(segment_size_bytes: u64) -> Self {
        let window_bytes = WINDOW_BYTES.min(segment_size_bytes / 4);
        Self { window_bytes, indexes: LogIndex(0)..LogIndex(0), bytes: 0, batches: 0 }
    }

    /// Adds a run of consecutive entries. Returns the window if it is now full and its batches are large.
    pub(crate) fn add(&mut self, run: &[AppliedEntry]) -> Option<Range<LogIndex>> {
        let first = run.first()?.index;
        // A start or a snapshot skips indexes.
        if self.is_full() || first != self.indexes.end {
            (self.indexes.start, self.bytes, self.batches) = (first, 0, 0);
        }
        for entry in run {
            self.indexes.end = LogIndex(entry.index.0 + 1);
            self.bytes += entry.body.len() as u64;
            self.batches += u64::from(entry.slot_count().unwrap_or(1));
        }
        (self.is_full() && self.bytes / SMALL_BATCH_BYTES >= self.batches).then(|| self.indexes.clone())
    }

    fn is_full(&self) -> bool {
        self.bytes >= self.window_bytes
    }
}

#[cfg(test)]
mod tests {
    use duolog_state::EntryKind;
    use duolog_types::Term;

    use super::*;

    /// Adds entries of half a window, each given by its index and its slot count. Returns the evicted indexes.
    fn evicted(entries: &[(u64, u32)]) -> Vec<u64> {
        let mut eviction = PageEviction::new(512 << 10);
        let add = |&(index, slots): &(u64, u32)| {
            let mut body = vec![0_u8; 64 << 10];
            body[4..8].copy_from_slice(&slots.to_be_bytes());
            let index = LogIndex(index);
            let kind = EntryKind::Batches;
            eviction.add(&[AppliedEntry { index, term: Term(1), kind, body: body.into() }])
        };
        entries.iter().filter_map(add).flat_map(|range| range.start.0..range.end.0).collect()
    }

    #[test]
    fn only_full_windows_of_large_batches_are_evicted() {
        assert_eq!(evicted(&[(0, 1), (1, 1), (2, 4), (3, 5), (4, 4), (5, 4), (6, 1)]), [0, 1, 4, 5]);
    }

    #[test]
    fn a_window_does_not_span_skipped_indexes() {
        assert_eq!(evicted(&[(7, 1), (100, 1), (101, 1)]), [100, 101]);
    }
}
