//! The batches of a mirror topic, which has the offsets of its source.
//!
//! A copied batch may have fewer records than offsets. An empty batch spans offsets that have no committed record.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use duolog_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

use crate::batch::header::{HeaderFields, LENGTH_OVERHEAD_BYTES, TRANSACTIONAL_BIT};
use crate::{BATCH_HEADER_BYTES, BatchBuilder, BatchError, BatchView, RecordBatch};

/// Maximum offsets of one of [`gap_batches`].
const GAP_OFFSETS_MAX: i64 = i32::MAX as i64;

impl RecordBatch {
    /// The batch as a mirror stores it: without its producer and its transaction flag. It keeps its offsets, records,
    /// codec and timestamps. The bytes are copied only if they change and have another owner.
    ///
    /// The caller must have checked the CRC. The records are not read.
    ///
    /// # Errors
    /// [`BatchError::UnknownCompression`], [`BatchError::ControlBatch`], or [`BatchError::Count`] if the records do not
    /// fit into its offsets.
    pub fn mirrored(self) -> Result<Self, BatchError> {
        let view = self.view();
        view.compression()?;
        let count = view.record_count();
        let last_offset_delta = view.last_offset_delta();
        if view.offset_count().is_none() {
            return Err(BatchError::Count { count, last_offset_delta });
        }
        if view.is_control() {
            return Err(BatchError::ControlBatch);
        }
        let empty = empty_header(view.base_offset(), last_offset_delta, view.max_timestamp());
        if count == 0 {
            return Ok(empty_batch(&empty));
        }
        let producer = (view.producer_id(), view.producer_epoch().0, view.base_sequence());
        if producer == (ProducerId::NONE, -1, -1) && !view.is_transactional() {
            return Ok(self);
        }
        let fields = HeaderFields {
            leader_epoch: view.leader_epoch(),
            attributes: view.attributes() & !TRANSACTIONAL_BIT,
            base_timestamp: view.base_timestamp(),
            record_count: count,
            ..empty
        };
        let header = fields.encode(view.length(), &self.bytes()[BATCH_HEADER_BYTES..]);
        let mut bytes = self.into_bytes().try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
        bytes[..BATCH_HEADER_BYTES].copy_from_slice(&header);
        Self::parse(bytes.freeze())
    }
}

/// Consecutive empty batches that span `offsets`. Each spans at most `i32::MAX` of them.
///
/// `timestamp` is that of the batch which they precede or replace; −1 if there is none.
pub fn gap_batches(offsets: Range<Offset>, timestamp: TimestampMs) -> impl Iterator<Item = RecordBatch> {
    let Range { start: Offset(start), end: Offset(end) } = offsets;
    (start..end).step_by(GAP_OFFSETS_MAX as usize).map(move |base| {
        let last_offset_delta = end.saturating_sub(base).min(GAP_OFFSETS_MAX) as i32 - 1;
        empty_batch(&empty_header(Offset(base), last_offset_delta, timestamp))
    })
}

/// For one of [`gap_batches`], a commit marker without a producer at its last offset. `None` for any other batch.
#[must_use]
pub fn gap_marker(batch: &[u8]) -> Option<RecordBatch> {
    let gap = BatchView::parse(batch).ok().filter(|view| view.record_count() == 0 && !view.is_transactional())?;
    let last_offset = Offset(gap.base_offset().0 + i64::from(gap.last_offset_delta()));
    let mut builder =
        BatchBuilder::new().base_offset(last_offset).leader_epoch(gap.leader_epoch()).transactional().control();
    // Version 0 and the type COMMIT; version 0 and coordinator epoch 0.
    let key = [0_u8, 0, 0, 1];
    let value = [0_u8; 6];
    builder.push(gap.max_timestamp(), Some(&key), Some(&value)).expect("one small record");
    Some(builder.build().expect("one small record"))
}

fn empty_header(base_offset: Offset, last_offset_delta: i32, max_timestamp: TimestampMs) -> HeaderFields {
    HeaderFields {
        base_offset,
        leader_epoch: LeaderEpoch(-1),
        attributes: 0,
        last_offset_delta,
        base_timestamp: TimestampMs(-1),
        max_timestamp,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: -1,
        record_count: 0,
    }
}

fn empty_batch(fields: &HeaderFields) -> RecordBatch {
    let header = fields.encode((BATCH_HEADER_BYTES - LENGTH_OVERHEAD_BYTES) as i32, &[]);
    RecordBatch::parse(Bytes::copy_from_slice(&header)).expect("a header is a batch")
}
