//! Applies record batches to the consume queue, leader epochs, time index and producers. See [`deferred`] for deferred
//! messages.
//!
//! Each batch writes one consume queue row. A leader epoch is written when it changes. A time index row is written when
//! the running maximum timestamp grows, at most once per [`TIME_INDEX_BYTES_MIN`]. A producer is written once per
//! applied run.

use duolog_record::BatchFilter;
use duolog_record::entry::{Address, EntryView, Payload, Slot, SlotKind};
use duolog_types::{BatchLocation, LogIndex, Offset, Term, TimestampMs, TopicPartition};

use super::cache::{Caches, PartitionEnd};
use super::context::Context;
use super::{check_back, deferred, light, producers};
use crate::command::{BatchesOutcome, Response};
use crate::event::StateEvent;
use crate::kinds::AppliedEntry;
use crate::rows::{BatchRow, DeferredRow, EpochRow, Tail, TimeRow};
use crate::run::{EntryValidator, LogEnds, Verdict};
use crate::tables::{Overlay, TableId};
use crate::{StateError, keys, reader};

/// Minimum partition bytes between two time index rows.
const TIME_INDEX_BYTES_MIN: u64 = 64 << 10;

pub(super) fn apply(
    context: &mut Context<'_>,
    validator: &mut EntryValidator,
    entry: &AppliedEntry,
) -> Result<Response, StateError> {
    let view = EntryView::parse(entry.body.clone())
        .map_err(|error| StateError::BadEntry { index: entry.index, reason: error.to_string() })?;
    let mut ends = AppliedEnds { tables: &context.tables, caches: context.caches };
    let skipped_slots = match validator.batches(entry.term, view.header(), view.slots(), &mut ends)? {
        Verdict::Accepted { skipped_slots } => skipped_slots,
        Verdict::Rejected(rejection) => return Ok(Response::Batches(BatchesOutcome::Rejected(rejection))),
    };
    for (slot, number) in view.slots().zip(0_u32..) {
        if skipped_slots.binary_search(&number).is_err() {
            apply_slot(context, entry.index, entry.term, &view, &slot, number)?;
        }
    }
    Ok(Response::Batches(BatchesOutcome::Accepted { skipped_slots }))
}

/// The applied log ends, for the validator. `index_records` advances them.
struct AppliedEnds<'a, 'b> {
    tables: &'a Overlay<'b>,
    caches: &'a mut Caches,
}

impl LogEnds for AppliedEnds<'_, '_> {
    fn log_end(&mut self, partition: TopicPartition) -> Result<Option<Offset>, StateError> {
        Ok(self.caches.partition(self.tables, partition)?.map(|end| end.tail.end))
    }

    fn advance(&mut self, _: TopicPartition, _: Offset) {}
}

fn apply_slot(
    context: &mut Context<'_>,
    index: LogIndex,
    term: Term,
    view: &EntryView,
    slot: &Slot,
    number: u32,
) -> Result<(), StateError> {
    let own = Address { index, slot: number };
    let arrival = view.arrival();
    if let SlotKind::Deferred(of) = slot.kind
        && let Some(step) = of.step()
        && !check_back::apply_step(context, slot.partition, own, step, of.time)?
    {
        return producers::record_batch(context, slot);
    }
    if matches!(slot.kind, SlotKind::Batch | SlotKind::Marker(_) | SlotKind::Deferred(_)) {
        let partition = slot.partition;
        let start = slot.start;
        let size_bytes = slot.size_bytes();
        let offset = (!matches!(slot.kind, SlotKind::Deferred(_))).then_some(slot.base_offset);
        context.caches.recent.push(BatchLocation { partition, index, start, size_bytes }, offset);
    }
    match slot.kind {
        SlotKind::Batch | SlotKind::Marker(_) => {
            let flags = slot.flags & !BatchRow::REFERENCE;
            let batch = view.batch(slot);
            let filter = BatchFilter::of_batch(&batch);
            let has_timestamp = batch.view().max_record_timestamp() >= TimestampMs(0);
            let location = Location {
                address: own,
                start: slot.start,
                size_bytes: slot.size_bytes(),
                flags,
                filter,
                has_timestamp,
                arrival,
            };
            if slot.has_light_queues() {
                light::add_batch(context, index, arrival, slot, &batch)?;
            }
            index_records(context, own, term, slot, &location)
        }
        SlotKind::Deferred(of) => {
            let filter = BatchFilter::of_batch(&view.batch(slot));
            deferred::store(context, slot.partition, own, of, &DeferredRow::new(slot, term, of, arrival, filter));
            if slot.has_light_queues() {
                light::defer(context, own, slot, &view.batch(slot));
            }
            producers::record_batch(context, slot)
        }
        SlotKind::Reference(payload) => {
            let flags = slot.flags | BatchRow::REFERENCE;
            let Payload { address, start, size_bytes, .. } = payload;
            let before = reader::deferred(&context.tables, slot.partition, address)?;
            let filter = before.map_or(BatchFilter::ANY, |row| row.filter);
            let location = Location { address, start, size_bytes, flags, filter, has_timestamp: true, arrival };
            index_records(context, own, term, slot, &location)?;
            deferred::make_visible(context, slot, payload, before)?;
            if before.is_some_and(|row| row.has_light_queues) {
                light::add_deferred(context, index, arrival, slot, address)?;
            }
            Ok(())
        }
        SlotKind::Close(close) => deferred::close(context, slot.partition, close),
    }
}

/// The location of the bytes of a consume queue row, and its other fields that the slot lacks.
struct Location {
    address: Address,
    start: u32,
    size_bytes: u32,
    flags: u8,
    filter: BatchFilter,
    /// Without a timestamp, the slot holds the arrival time instead.
    has_timestamp: bool,
    arrival: TimestampMs,
}

/// Adds the slot's records to the consume queue.
fn index_records(
    context: &mut Context<'_>,
    own: Address,
    term: Term,
    slot: &Slot,
    location: &Location,
) -> Result<(), StateError> {
    let tp = slot.partition;
    let end = context.caches.partition(&context.tables, tp)?.expect("the validator found the partition");
    assert_eq!(end.tail.end, slot.base_offset, "the validator checked the base offset of {tp}");
    let row = batch_row(end.tail, own.index, term, slot, location);
    context.put(TableId::ConsumeQueue, keys::batch(tp, slot.base_offset), &row);
    if end.last_term != Some(term) {
        let epoch = EpochRow { first_offset: slot.base_offset };
        context.put(TableId::LeaderEpochs, keys::epoch(tp, term), &epoch);
    }
    let is_in_time_index = wants_time_row(&end, &row);
    if is_in_time_index {
        let time = TimeRow { base_offset: slot.base_offset, position_bytes: row.position_bytes };
        context.put(TableId::TimeIndex, keys::time(tp, row.running_max_timestamp), &time);
    }
    match slot.kind {
        SlotKind::Marker(marker) => producers::record_marker(context, slot, marker)?,
        _ => producers::record_batch(context, slot)?,
    }
    let tail = Tail {
        end: slot.end_offset(),
        position_bytes: row.position_bytes + u64::from(row.size_bytes),
        max_timestamp: row.running_max_timestamp,
    };
    let last_time_position_bytes =
        if is_in_time_index { Some(row.position_bytes) } else { end.last_time_position_bytes };
    context.caches.set_partition(tp, PartitionEnd { tail, last_term: Some(term), last_time_position_bytes });
    context.emit(StateEvent::BatchApplied {
        partition: tp,
        base_offset: slot.base_offset,
        end_offset: slot.end_offset(),
        index: own.index,
        slot: own.slot,
    });
    Ok(())
}

fn batch_row(tail: Tail, index: LogIndex, term: Term, slot: &Slot, location: &Location) -> BatchRow {
    let max_timestamp = if location.has_timestamp { slot.max_timestamp } else { TimestampMs(-1) };
    BatchRow {
        index: location.address.index,
        origin: (location.flags & BatchRow::REFERENCE != 0).then_some(index),
        slot: location.address.slot,
        start: location.start,
        term,
        record_count: slot.record_count,
        size_bytes: location.size_bytes,
        position_bytes: tail.position_bytes,
        max_timestamp,
        arrival: location.arrival,
        running_max_timestamp: tail.max_timestamp.max(max_timestamp),
        durability: slot.durability,
        flags: location.flags,
        filter: location.filter,
    }
}

fn wants_time_row(end: &PartitionEnd, row: &BatchRow) -> bool {
    let is_far = end.last_time_position_bytes.is_none_or(|last| row.position_bytes - last >= TIME_INDEX_BYTES_MIN);
    is_far && row.running_max_timestamp > end.tail.max_timestamp
}
