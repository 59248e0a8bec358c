//! The records that a cold pull has read for the following pulls.
//!
//! They are verified, unfiltered and below the last stable offset, so they suit every consumer of the same term.
//! A pull must still check the leader and the log start.
//!
//! A classic consumer pulls 32 messages at a time, and would pay the system calls and the row lookups for each pull.

use std::collections::BTreeMap;
use std::{mem, vec};

use duolog_record::Record;
use duolog_types::{Offset, Term, TopicPartition};
use parking_lot::Mutex;

use crate::partition::read::records::size_bytes;

/// The most bytes of records in a window.
pub(super) const WINDOW_BYTES_MAX: usize = 256 << 10;
/// The most windows of a node. A new one evicts none, because many consumers would then only read in vain.
const WINDOWS_MAX: usize = 32;

/// Where a pull starts. A later term may have other records at the same offsets.
type Position = (TopicPartition, Term, Offset);

/// The next records from a position on.
pub(super) struct Window {
    pub(super) records: vec::IntoIter<Record>,
    /// Whether [`ReadAhead::expire`] has seen it.
    is_old: bool,
}

impl Window {
    /// Keeps the first records that fit.
    pub(super) fn new(mut records: Vec<Record>) -> Self {
        let mut total_bytes = 0;
        records.retain(|record| {
            total_bytes += size_bytes(record);
            total_bytes <= WINDOW_BYTES_MAX
        });
        Self { records: records.into_iter(), is_old: false }
    }
}

/// The windows of a node.
#[derive(Default)]
pub(crate) struct ReadAhead(Mutex<BTreeMap<Position, Window>>);

impl ReadAhead {
    /// Whether there is room for a window, and none at this position.
    pub(super) fn is_vacant(&self, position: Position) -> bool {
        let windows = self.0.lock();
        windows.len() < WINDOWS_MAX && !windows.contains_key(&position)
    }

    /// Keeps a window, unless it is empty or there is no room.
    pub(super) fn put(&self, position: Position, window: Window) {
        let mut windows = self.0.lock();
        if windows.len() < WINDOWS_MAX && !window.records.as_slice().is_empty() {
            windows.insert(position, window);
        }
    }

    pub(super) fn take(&self, position: Position) -> Option<Window> {
        self.0.lock().remove(&position)
    }

    /// Drops the windows that were read before the previous call.
    pub(crate) fn expire(&self) {
        self.0.lock().retain(|_, window| !mem::replace(&mut window.is_old, true));
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::{TimestampMs, TopicId};

    use super::*;

    fn window(value_sizes: &[usize]) -> Window {
        let record = |value_bytes: &usize| Record {
            offset: Offset(0),
            timestamp: TimestampMs(1),
            arrival: Record::NO_ARRIVAL,
            key: None,
            value: Some(vec![0_u8; *value_bytes].into()),
            headers: Vec::new(),
        };
        Window::new(value_sizes.iter().map(record).collect())
    }

    #[test]
    fn window_ends_before_the_first_record_that_does_not_fit() {
        assert_eq!(window(&[1, 1, WINDOW_BYTES_MAX, 1]).records.len(), 2);
    }

    #[test]
    fn windows_are_limited_and_expire() {
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let at = |offset: usize| (partition, Term(1), Offset(offset as i64));
        let read_ahead = ReadAhead::default();
        for offset in 0..=WINDOWS_MAX {
            assert_eq!(read_ahead.is_vacant(at(offset)), offset < WINDOWS_MAX);
            read_ahead.put(at(offset), window(&[1]));
        }
        assert!(read_ahead.take(at(WINDOWS_MAX)).is_none());
        read_ahead.expire();
        assert!(read_ahead.take(at(0)).is_some());
        read_ahead.expire();
        assert!(read_ahead.take(at(1)).is_none());
    }
}
