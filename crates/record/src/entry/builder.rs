//! The builder of entry bodies.

use bytes::{BufMut, Bytes, BytesMut};
use duolog_types::{Durability, Offset, ProducerEpoch, ProducerId, ProducerIdentity, TimestampMs, TopicPartition};

use super::deferred::{CLOSE_BYTES, Close, Deferred, PAYLOAD_BYTES, Payload};
use super::marker::{MARKER_HEAD_BYTES, Marker};
use super::slot::{KIND_BITS, Slot, SlotKind};
use super::{ENTRY_HEADER_BYTES, EntryHeader, NO_OFFSET, SLOT_BYTES, VERSION};
use crate::merge::MergedBatch;
use crate::patch::{patch_prefix, patch_timestamp};
use crate::{RecordBatch, TimestampKind};

/// The slot fields that the sequencer sets. The others come from the slot's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchMeta {
    /// The slot's partition.
    pub partition: TopicPartition,
    /// Offset of its first record; [`NO_OFFSET`] for a deferred message or a close.
    pub base_offset: Offset,
    /// The topic's durability at the moment of sequencing.
    pub durability: Durability,
    /// Flags defined by the replicated state. The lowest three bits are reserved for this crate.
    pub flags: u8,
    /// The leader's clock, for topics with log append time: stamped while the batch is copied in.
    pub log_append_time: Option<TimestampMs>,
}

/// Collects slots for one entry; batches are copied once, by [`EntryBuilder::finish`].
#[derive(Debug)]
pub struct EntryBuilder {
    header: EntryHeader,
    parts: Vec<(BatchMeta, Part)>,
    size_bytes: usize,
    arrival: TimestampMs,
}

#[derive(Debug)]
enum Part {
    Batch(RecordBatch),
    Merged(MergedBatch),
    Deferred(Deferred, RecordBatch),
    Reference(Payload, TimestampMs),
    Close(Close),
    Marker(Marker, RecordBatch),
}

impl Part {
    fn size_bytes(&self) -> usize {
        match self {
            Self::Batch(batch) => batch.size_bytes(),
            Self::Merged(merged) => merged.size_bytes(),
            Self::Deferred(deferred, batch) => deferred.head_bytes() + batch.size_bytes(),
            Self::Reference(..) => PAYLOAD_BYTES,
            Self::Close(_) => CLOSE_BYTES,
            Self::Marker(_, batch) => MARKER_HEAD_BYTES + batch.size_bytes(),
        }
    }
}

impl EntryBuilder {
    /// An entry without slots.
    #[must_use]
    pub fn new(header: EntryHeader) -> Self {
        Self::with_capacity(header, 0)
    }

    /// An entry without slots that takes `slots` slots before it reallocates.
    #[must_use]
    pub fn with_capacity(header: EntryHeader, slots: usize) -> Self {
        Self { header, parts: Vec::with_capacity(slots), size_bytes: ENTRY_HEADER_BYTES, arrival: TimestampMs(-1) }
    }

    /// Records a batch's arrival time, by the leader's clock. The entry stores the latest one.
    pub fn note_arrival(&mut self, time: TimestampMs) {
        self.arrival = self.arrival.max(time);
    }

    /// Adds a batch that passed [`crate::validate_produced`], or a batch of a mirror. Its bytes are shared, not copied.
    ///
    /// # Panics
    /// If the entry exceeds 4 GiB or the batch has no offsets. The sequencer's limits are far lower.
    pub fn push(&mut self, meta: BatchMeta, batch: &RecordBatch) {
        assert!(batch.view().offset_count().is_some(), "a sequenced batch has offsets for its records: {batch:?}");
        self.add(meta, Part::Batch(batch.clone()));
    }

    /// Merges a batch of one plain record into an earlier slot and returns that slot's metadata. Returns `None` and
    /// changes nothing if the two cannot be merged.
    ///
    /// # Panics
    /// If the batch does not have the slot's next offset.
    pub fn extend(&mut self, slot: usize, meta: &BatchMeta, batch: &RecordBatch) -> Option<BatchMeta> {
        let (known, part) = self.parts.get_mut(slot)?;
        let decided = |meta: &BatchMeta| (meta.partition, meta.durability, meta.flags, meta.log_append_time.is_some());
        if decided(known) != decided(meta) {
            return None;
        }
        let before = part.size_bytes();
        let next = match part {
            Part::Batch(first) => {
                *part = Part::Merged(MergedBatch::of(first, batch)?);
                1
            }
            Part::Merged(merged) => {
                let next = merged.record_count();
                merged.push(batch).then_some(next)?
            }
            Part::Deferred(..) | Part::Reference(..) | Part::Close(_) | Part::Marker(..) => return None,
        };
        assert_eq!(known.base_offset.plus(i64::from(next)), meta.base_offset, "offset of a merged batch: {batch:?}");
        self.size_bytes += part.size_bytes() - before;
        Some(*known)
    }

    /// Adds a deferred message.
    ///
    /// # Panics
    /// As [`EntryBuilder::push`]; when there is not exactly one record, or it has an offset.
    pub fn push_deferred(&mut self, meta: BatchMeta, deferred: Deferred, batch: &RecordBatch) {
        let view = batch.view();
        assert_eq!((meta.base_offset, view.record_count()), (NO_OFFSET, 1), "invalid deferred message: {batch:?}");
        self.add(meta, Part::Deferred(deferred, batch.clone()));
    }

    /// Adds a reference: the payload becomes visible at the base offset, at this time by the leader's clock.
    ///
    /// # Panics
    /// As [`EntryBuilder::push`]; when there is no offset.
    pub fn push_reference(&mut self, meta: BatchMeta, payload: Payload, visible_at: TimestampMs) {
        assert!(meta.base_offset >= Offset(0), "a reference has an offset: {payload:?}");
        self.note_arrival(visible_at);
        self.add(meta, Part::Reference(payload, visible_at));
    }

    /// Adds the close of a deferred message.
    ///
    /// # Panics
    /// As [`EntryBuilder::push`]; when there is an offset.
    pub fn push_close(&mut self, meta: BatchMeta, close: Close) {
        assert_eq!(meta.base_offset, NO_OFFSET, "a close has no offset: {close:?}");
        self.add(meta, Part::Close(close));
    }

    /// Adds the marker that ends a producer's transaction, at this time by the leader's clock.
    ///
    /// # Panics
    /// As [`EntryBuilder::push`].
    pub fn push_marker(&mut self, meta: BatchMeta, marker: Marker, producer: ProducerIdentity, now: TimestampMs) {
        self.note_arrival(now);
        self.add(meta, Part::Marker(marker, marker.control_batch(producer, now)));
    }

    fn add(&mut self, meta: BatchMeta, part: Part) {
        assert_eq!(meta.flags & KIND_BITS, 0, "the lowest bits of the flags belong to the format");
        self.size_bytes += SLOT_BYTES + part.size_bytes();
        assert!(u32::try_from(self.size_bytes).is_ok(), "an entry of {} bytes exceeds 4 GiB", self.size_bytes);
        self.parts.push((meta, part));
    }

    /// The number of slots, which is also the next slot's number.
    #[must_use]
    pub fn len(&self) -> usize {
        self.parts.len()
    }

    /// Whether there is no slot yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Exact size in bytes of the body that [`EntryBuilder::finish`] returns.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// The body, in one buffer of exactly its size. Each batch carries its final base offset, the run's term as
    /// leader epoch and, if requested, the log append time.
    #[must_use]
    pub fn finish(self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.size_bytes);
        out.put_u8(VERSION);
        out.put_bytes(0, 3);
        out.put_u32(self.parts.len() as u32);
        out.put_u64(self.header.run_term.0);
        out.put_u64(self.header.run);
        out.put_u64(self.header.number);
        out.put_i64(self.arrival.0);
        let mut start = ENTRY_HEADER_BYTES + SLOT_BYTES * self.parts.len();
        for (meta, part) in &self.parts {
            let end = start + part.size_bytes();
            let mut slot = slot_of(meta, part, start as u32, end as u32);
            if slot.holds_batch() && slot.max_timestamp < TimestampMs(0) {
                slot.max_timestamp = self.arrival;
            }
            slot.put(&mut out);
            start = end;
        }
        for (meta, part) in &self.parts {
            match part {
                Part::Batch(batch) => self.put_batch(&mut out, meta, batch),
                Part::Merged(merged) => {
                    let start = out.len();
                    merged.put(&mut out);
                    self.patch(&mut out[start..], meta);
                }
                Part::Deferred(deferred, batch) => {
                    deferred.put(&mut out);
                    self.put_batch(&mut out, meta, batch);
                }
                Part::Reference(payload, _) => payload.put(&mut out),
                Part::Close(close) => close.put(&mut out),
                Part::Marker(marker, batch) => {
                    marker.put(&mut out);
                    self.put_batch(&mut out, meta, batch);
                }
            }
        }
        assert_eq!(out.len(), self.size_bytes, "an entry is sized exactly");
        out.freeze()
    }

    fn put_batch(&self, out: &mut BytesMut, meta: &BatchMeta, batch: &RecordBatch) {
        let start = out.len();
        out.put_slice(batch.bytes());
        self.patch(&mut out[start..], meta);
    }

    fn patch(&self, batch: &mut [u8], meta: &BatchMeta) {
        patch_prefix(batch, meta.base_offset, self.header.run_term.leader_epoch());
        if let Some(timestamp) = meta.log_append_time {
            patch_timestamp(batch, TimestampKind::LogAppendTime, timestamp);
        }
    }
}

fn slot_of(meta: &BatchMeta, part: &Part, start: u32, end: u32) -> Slot {
    let without_batch = Slot {
        kind: SlotKind::Batch,
        partition: meta.partition,
        base_offset: meta.base_offset,
        record_count: 0,
        start,
        end,
        max_timestamp: TimestampMs(-1),
        durability: meta.durability,
        flags: meta.flags,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: -1,
    };
    match part {
        Part::Batch(batch) => of_batch(without_batch, meta, batch),
        Part::Merged(merged) => Slot {
            record_count: merged.record_count(),
            max_timestamp: meta.log_append_time.unwrap_or(merged.max_timestamp()),
            ..without_batch
        },
        Part::Deferred(deferred, batch) => Slot {
            kind: SlotKind::Deferred(*deferred),
            start: start + deferred.head_bytes() as u32,
            ..of_batch(without_batch, meta, batch)
        },
        Part::Reference(payload, visible_at) => {
            Slot { kind: SlotKind::Reference(*payload), record_count: 1, max_timestamp: *visible_at, ..without_batch }
        }
        Part::Close(close) => Slot { kind: SlotKind::Close(*close), ..without_batch },
        Part::Marker(marker, batch) => Slot {
            kind: SlotKind::Marker(*marker),
            start: start + MARKER_HEAD_BYTES as u32,
            ..of_batch(without_batch, meta, batch)
        },
    }
}

fn of_batch(slot: Slot, meta: &BatchMeta, batch: &RecordBatch) -> Slot {
    let view = batch.view();
    Slot {
        record_count: view.offset_count().expect("checked when pushed"),
        max_timestamp: meta.log_append_time.unwrap_or(view.max_timestamp()),
        producer_id: view.producer_id(),
        producer_epoch: view.producer_epoch(),
        base_sequence: view.base_sequence(),
        ..slot
    }
}
