//! The tail cache: the newest entries in memory. It is bounded in bytes, but never evicts unwritten entries.

use std::collections::VecDeque;

use duolog_types::LogIndex;

use crate::entry::{LogEntry, LogId};
use crate::files::format::RECORD_HEADER_BYTES;

/// Invariant: indexes ascend. They may have a gap after a purge beyond the last entry.
pub(crate) struct Tail {
    entries: VecDeque<(u64, LogEntry)>,
    bytes: usize,
    bytes_max: usize,
    /// Tickets increase with every append. Indexes cannot serve, because they are reused after a truncation.
    next_ticket: u64,
    written_ticket: u64,
}

impl Tail {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, bytes_max, next_ticket: 1, written_ticket: 0 }
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub(crate) fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.written(self.written_ticket);
    }

    /// Adds an entry and returns its ticket.
    pub(crate) fn push(&mut self, entry: LogEntry) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.bytes += weight(&entry);
        self.entries.push_back((ticket, entry));
        ticket
    }

    /// Everything up to this ticket can be read from the file from now on.
    pub(crate) fn written(&mut self, ticket: u64) {
        self.written_ticket = self.written_ticket.max(ticket);
        while self.bytes > self.bytes_max && self.evict_first(LogIndex(u64::MAX)).is_some() {}
    }

    /// Evicts written entries up to `last`, until `kept_bytes` remain or `evicted_bytes_max` are gone.
    pub(crate) fn shrink(&mut self, last: LogIndex, kept_bytes: usize, evicted_bytes_max: usize) {
        let goal_bytes = kept_bytes.max(self.bytes.saturating_sub(evicted_bytes_max));
        while self.bytes > goal_bytes && self.evict_first(last).is_some() {}
    }

    fn evict_first(&mut self, last: LogIndex) -> Option<LogEntry> {
        let (_, entry) =
            self.entries.pop_front_if(|(ticket, entry)| *ticket <= self.written_ticket && entry.index <= last)?;
        self.bytes -= weight(&entry);
        Some(entry)
    }

    /// Removes entries from this index on.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        while self.entries.back().is_some_and(|(_, entry)| entry.index >= index) {
            let (_, entry) = self.entries.pop_back().expect("there is a back");
            self.bytes -= weight(&entry);
        }
    }

    pub(crate) fn get(&self, index: LogIndex) -> Option<&LogEntry> {
        let entry_at = |at: usize| self.entries.get(at).map(|(_, entry)| entry).filter(|entry| entry.index == index);
        let (_, last) = self.entries.back()?;
        let distance = usize::try_from(last.index.0.checked_sub(index.0)?).unwrap_or(usize::MAX);
        // Only an entry before a gap needs the search.
        let counted = (self.entries.len() - 1).checked_sub(distance).and_then(entry_at);
        counted.or_else(|| entry_at(self.entries.partition_point(|(_, entry)| entry.index < index)))
    }

    pub(crate) fn first(&self) -> Option<LogIndex> {
        self.entries.front().map(|(_, entry)| entry.index)
    }

    pub(crate) fn log_id(&self, index: LogIndex) -> Option<LogId> {
        self.get(index).map(|entry| (entry.term, entry.index))
    }

    /// The last ticket issued.
    pub(crate) fn last_ticket(&self) -> u64 {
        self.next_ticket - 1
    }
}

fn weight(entry: &LogEntry) -> usize {
    entry.body.len() + RECORD_HEADER_BYTES
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use duolog_types::{FlushPolicy, Term};

    use super::*;

    fn entry(index: u64) -> LogEntry {
        let body = Bytes::from(vec![0; 36]);
        LogEntry { index: LogIndex(index), term: Term(1), kind: 0, flush: FlushPolicy::Now, body }
    }

    #[test]
    fn entries_are_found_on_both_sides_of_a_gap() {
        let mut tail = Tail::new(0);
        let indexes = [2, 3, 4, 7, 8];
        for index in indexes {
            tail.push(entry(index));
        }
        for index in 0..10 {
            let found = tail.get(LogIndex(index)).map(|entry| entry.index.0);
            assert_eq!(found, indexes.contains(&index).then_some(index));
        }
    }

    #[test]
    fn a_shrink_ends_at_the_first_of_its_limits() {
        // Each entry weighs 100 bytes.
        for (written, last, kept_bytes, evicted_bytes_max, first) in
            [(3, 9, 0, 1_000, 3), (10, 4, 0, 1_000, 5), (10, 9, 200, 1_000, 8), (10, 9, 0, 600, 6)]
        {
            let mut tail = Tail::new(usize::MAX);
            (0..10).for_each(|index| _ = tail.push(entry(index)));
            tail.written(written);
            tail.shrink(LogIndex(last), kept_bytes, evicted_bytes_max);
            assert_eq!(tail.first(), Some(LogIndex(first)));
        }
    }

    #[test]
    fn only_written_entries_are_evicted_despite_reused_index() {
        let mut tail = Tail::new(250);
        let tickets: Vec<u64> = (0..4).map(|index| tail.push(entry(index))).collect();
        tail.written(0);
        assert!(tail.get(LogIndex(0)).is_some(), "nothing is written yet");
        tail.truncate_from(LogIndex(2));
        tail.push(entry(2));
        tail.push(entry(3));
        // The first entries 2 and 3 are written; the second ones are not.
        tail.written(tickets[3]);
        assert!(tail.get(LogIndex(1)).is_none());
        assert!(tail.get(LogIndex(2)).is_some());
        tail.written(tail.last_ticket());
        assert_eq!(tail.bytes, 200);
        assert!(tail.get(LogIndex(9)).is_none());
    }
}
