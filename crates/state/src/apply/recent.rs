//! The locations of the newest batches. The log cleaner measures new entries by them, because a search of the rows costs
//! seeks in every partition.
//!
//! Invariant: between applied chunks, the list holds exactly the live batches of the entries from `first` on.

use std::collections::VecDeque;
use std::ops::Range;

use duolog_types::{BatchLocation, LogIndex, Offset};

/// Maximum listed batches; 56 bytes each.
const BATCHES_MAX: usize = 65_536;

/// A batch and its base offset. A deferred message has none, also after it became visible.
pub type RecentBatch = (BatchLocation, Option<Offset>);

#[derive(Default)]
pub(super) struct RecentBatches {
    first: LogIndex,
    /// In log order.
    batches: VecDeque<RecentBatch>,
}

impl RecentBatches {
    /// Adds a batch of the entry that is being applied. A full list drops its oldest entry.
    pub(super) fn push(&mut self, batch: BatchLocation, offset: Option<Offset>) {
        if self.batches.len() == BATCHES_MAX {
            let oldest = self.batches[0].0.index;
            self.drop_below(LogIndex(oldest.0 + 1));
        }
        if batch.index >= self.first {
            self.batches.push_back((batch, offset));
        }
    }

    pub(super) fn drop_below(&mut self, end: LogIndex) {
        self.first = self.first.max(end);
        while self.batches.front().is_some_and(|(batch, _)| batch.index < end) {
            self.batches.pop_front();
        }
    }

    /// The batches of applied entries, if the list has them all. It drops these entries and all earlier ones.
    pub(super) fn take(&mut self, range: Range<LogIndex>) -> Option<Vec<RecentBatch>> {
        let [from, end] =
            [range.start, range.end].map(|at| self.batches.partition_point(|(batch, _)| batch.index < at));
        let taken = (range.start >= self.first).then(|| self.batches.range(from..end).copied().collect());
        self.drop_below(range.end);
        self.batches.shrink_to(self.batches.len().next_power_of_two());
        taken
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::{TopicId, TopicPartition};

    use super::*;

    /// Applies entries with these numbers of batches, and returns the number that the list has of each.
    fn listed(counts: &[usize]) -> Vec<Option<usize>> {
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let mut recent = RecentBatches::default();
        for (index, count) in (0..).map(LogIndex).zip(counts) {
            for start in 0..*count as u32 {
                recent.push(BatchLocation { partition, index, start, size_bytes: 1 }, None);
            }
        }
        let take = |index: u64| recent.take(LogIndex(index)..LogIndex(index + 1)).map(|batches| batches.len());
        (0..counts.len() as u64).map(take).collect()
    }

    #[test]
    fn full_list_drops_whole_entries() {
        assert_eq!(listed(&[2, BATCHES_MAX - 2]), [Some(2), Some(BATCHES_MAX - 2)]);
        assert_eq!(listed(&[2, BATCHES_MAX - 2, 1]), [None, Some(BATCHES_MAX - 2), Some(1)]);
        assert_eq!(listed(&[BATCHES_MAX + 2, 0, 1]), [None, Some(0), Some(1)]);
    }
}
