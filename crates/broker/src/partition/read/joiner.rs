//! Joins the small batches of a pack into large buffers, while the CPU cache holds them.
//!
//! The copy costs less than a socket write with a slice per batch. RocketMQ consumers need each batch's arrival time,
//! so they read packs by rows.

use std::mem;

use bytes::Bytes;
use duolog_record::BatchView;

/// A larger batch is not worth the copy.
const BATCH_BYTES_MAX: usize = 2 << 10;
const BUFFER_BYTES: usize = 64 << 10;

/// Collects consecutive batches. An empty or transactional one keeps its own buffer, because a fetch looks for their headers.
pub(super) struct Joiner {
    /// It ends at the first batch that is not copied. That batch keeps the buffer of its read, so more copies would double the memory.
    is_joining: bool,
    buffers: Vec<Bytes>,
    /// The batches after `buffers`.
    open: Vec<u8>,
    joined_count: usize,
}

impl Joiner {
    pub(super) fn new(is_joining: bool) -> Self {
        Self { is_joining, buffers: Vec::new(), open: Vec::new(), joined_count: 0 }
    }

    pub(super) fn push(&mut self, batch: Bytes) {
        self.is_joining = self.is_joining
            && batch.len() <= BATCH_BYTES_MAX
            && BatchView::parse(&batch).is_ok_and(|view| view.record_count() > 0 && !view.is_transactional());
        if !self.is_joining {
            self.seal();
            self.buffers.push(batch);
            return;
        }
        if self.open.len() + batch.len() > self.open.capacity() {
            self.seal();
            self.open.reserve_exact(BUFFER_BYTES);
        }
        self.joined_count += usize::from(!self.open.is_empty());
        self.open.extend_from_slice(&batch);
    }

    /// The buffers, and the number of batches that do not start one.
    pub(super) fn finish(mut self) -> (Vec<Bytes>, usize) {
        self.seal();
        (self.buffers, self.joined_count)
    }

    fn seal(&mut self) {
        if !self.open.is_empty() {
            // No memory pool counts spare capacity.
            self.buffers.push(mem::take(&mut self.open).into_boxed_slice().into());
        }
    }
}

#[cfg(test)]
mod tests {
    use duolog_record::{BatchBuilder, gap_batches};
    use duolog_types::{Offset, TimestampMs};

    use super::*;

    fn batch(mut builder: BatchBuilder, value: &[u8]) -> Bytes {
        builder.push(TimestampMs(1), None, Some(value)).unwrap();
        builder.build().unwrap().into_bytes()
    }

    #[test]
    fn batches_are_joined_up_to_a_large_empty_or_transactional_one() {
        let large = batch(BatchBuilder::new(), &[0; BATCH_BYTES_MAX]);
        let empty = gap_batches(Offset(0)..Offset(1), TimestampMs(1)).next().unwrap().into_bytes();
        for other in [large, empty, batch(BatchBuilder::new().transactional(), b"value")] {
            let mut batches: Vec<Bytes> = (0..102_u8).map(|byte| batch(BatchBuilder::new(), &[byte; 1_000])).collect();
            batches.insert(100, other);
            for (is_joining, buffer_count) in [(true, 5), (false, 103)] {
                let mut joiner = Joiner::new(is_joining);
                batches.iter().for_each(|batch| joiner.push(batch.clone()));
                let (buffers, joined_count) = joiner.finish();
                assert_eq!((buffers.len(), joined_count), (buffer_count, 103 - buffer_count));
                assert!(buffers.ends_with(&batches[100..]));
                assert!(buffers.iter().flatten().eq(batches.iter().flatten()));
            }
        }
    }
}
