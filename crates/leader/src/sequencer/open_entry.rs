//! The entry under construction, and the offset allocation of partitions.

use std::collections::BTreeMap;

use duolog_record::RecordBatch;
use duolog_record::entry::{BatchMeta, EntryBuilder, EntryHeader, Marker, Payload};
use duolog_types::{FlushPolicy, Offset, ProducerId, ProducerIdentity, TimestampMs, TopicPartition};

use super::ProduceError;
use super::in_flight::InFlightEntry;

/// Maximum items for which an entry reserves memory, because the queue may hold more than fits into one entry.
const RESERVED_ITEMS_MAX: usize = 256;

/// A partition's state within a run.
#[derive(Debug)]
pub(super) struct Partition {
    next_offset: Offset,
    /// Records since the last immediate flush request, for `flush.messages`.
    unflushed_records: i64,
}

/// An entry under construction.
pub(super) struct OpenEntry {
    pub(super) id: EntryHeader,
    pub(super) builder: EntryBuilder,
    pub(super) entry: InFlightEntry,
    pub(super) flush: Option<FlushPolicy>,
    /// Each partition's last slot with offsets, unless it is idempotent. A following single record is merged into it.
    last_slots: BTreeMap<TopicPartition, usize>,
}

impl Partition {
    pub(super) fn new(next_offset: Offset) -> Self {
        Self { next_offset, unflushed_records: 0 }
    }

    /// Allocates the offsets of copied batches, and returns the first.
    pub(super) fn take_offsets_of(&mut self, batches: &[RecordBatch]) -> Result<Offset, ProduceError> {
        let expected = self.next_offset;
        let follow = |end, batch: &RecordBatch| (batch.view().base_offset() == end).then(|| batch.end_offset());
        let end = batches.iter().try_fold(expected, follow).filter(|end| *end > expected);
        self.next_offset = end.ok_or(ProduceError::WrongOffset { expected })?;
        Ok(expected)
    }

    /// Allocates the next offsets and returns the first.
    pub(super) fn take_offsets(&mut self, records: i64) -> Offset {
        let first = self.next_offset;
        self.next_offset = first.plus(records);
        first
    }

    pub(super) fn flush_policy(&mut self, flush: FlushPolicy, flush_records: Option<i64>, records: i64) -> FlushPolicy {
        self.unflushed_records += records;
        let is_due = flush_records.is_some_and(|limit| self.unflushed_records >= limit);
        let policy = if is_due { FlushPolicy::Now } else { flush };
        if policy == FlushPolicy::Now {
            self.unflushed_records = 0;
        }
        policy
    }
}

impl OpenEntry {
    /// An empty entry, with memory reserved for the items that are queued.
    pub(super) fn new(id: EntryHeader, queued_items: usize) -> Self {
        let items = queued_items.min(RESERVED_ITEMS_MAX);
        let builder = EntryBuilder::with_capacity(id, items);
        Self { id, builder, entry: InFlightEntry::with_capacity(items), flush: None, last_slots: BTreeMap::new() }
    }

    /// Adds a batch, in its own slot or merged into the partition's previous slot. Returns the slot's metadata.
    pub(super) fn push(&mut self, meta: BatchMeta, batch: &RecordBatch) -> BatchMeta {
        if batch.view().producer_id() != ProducerId::NONE {
            self.push_unmerged(meta, batch);
            return meta;
        }
        let neighbour = self.last_slots.get(&meta.partition);
        if let Some(joined) = neighbour.and_then(|slot| self.builder.extend(*slot, &meta, batch)) {
            return joined;
        }
        self.last_slots.insert(meta.partition, self.builder.len());
        self.builder.push(meta, batch);
        meta
    }

    /// Adds an idempotent or copied batch. No later record may be merged into it, or into a slot before it.
    pub(super) fn push_unmerged(&mut self, meta: BatchMeta, batch: &RecordBatch) {
        self.last_slots.remove(&meta.partition);
        self.builder.push(meta, batch);
    }

    pub(super) fn push_reference(&mut self, meta: BatchMeta, payload: Payload, visible_at: TimestampMs) {
        self.last_slots.insert(meta.partition, self.builder.len());
        self.builder.push_reference(meta, payload, visible_at);
    }

    pub(super) fn push_marker(
        &mut self,
        meta: BatchMeta,
        marker: Marker,
        producer: ProducerIdentity,
        now: TimestampMs,
    ) {
        self.last_slots.insert(meta.partition, self.builder.len());
        self.builder.push_marker(meta, marker, producer, now);
    }

    pub(super) fn request_flush(&mut self, policy: FlushPolicy) {
        self.flush = Some(self.flush.map_or(policy, |flush| flush.strictest(policy)));
    }
}
