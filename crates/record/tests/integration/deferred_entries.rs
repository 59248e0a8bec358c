//! Entry bodies with deferred messages, references, closes and markers alongside batches.

use crate::common::stamped;
use bytes::Bytes;
use duolog_record::entry::{
    Address, BatchMeta, CLOSE_BYTES, Close, Closing, DEFERRED_HEAD_BYTES, Deferred, DeferredReason, ENTRY_HEADER_BYTES,
    EntryBuilder, EntryHeader, EntryView, MARKER_BATCH_BYTES, Marker, NO_OFFSET, PAYLOAD_BYTES, Payload, SLOT_BYTES,
    Slot, SlotKind,
};
use duolog_record::{BatchBuilder, Compression};
use duolog_types::{
    Durability, LeaderEpoch, LogIndex, Offset, ProducerEpoch, ProducerId, ProducerIdentity, Term, TimestampMs, TopicId,
    TopicPartition, TransactionNumber, TransactionOutcome,
};
use proptest::prelude::*;

const HEADER: EntryHeader = EntryHeader { run_term: Term(9), run: 2, number: 77 };
const ADDRESS: Address = Address { index: LogIndex(0x0102), slot: 0x0304 };
const DEFERRED: Deferred = Deferred { reason: DeferredReason::Delayed, time: TimestampMs(5_000) };
const PAYLOAD: Payload = Payload { address: ADDRESS, term: Term(7), start: 120, size_bytes: 90 };
const CLOSE: Close = Close { address: ADDRESS, closing: Closing::Recalled, keep_until: TimestampMs(6_000) };

fn meta(base_offset: Offset) -> BatchMeta {
    BatchMeta {
        partition: TopicPartition { topic: TopicId([3; 16]), partition: 1 },
        base_offset,
        durability: Durability::ALL[2],
        flags: 0x40,
        log_append_time: None,
    }
}

/// One slot of each kind.
fn entry() -> Bytes {
    let mut builder = EntryBuilder::new(HEADER);
    builder.push(meta(Offset(100)), &stamped(Compression::None, &[5, 6]));
    builder.push_deferred(meta(NO_OFFSET), DEFERRED, &stamped(Compression::Lz4, &[8]));
    builder.push_reference(meta(Offset(102)), PAYLOAD, TimestampMs(5_001));
    builder.push_close(meta(NO_OFFSET), CLOSE);
    let size_bytes = builder.size_bytes();
    let body = builder.finish();
    assert_eq!(body.len(), size_bytes);
    body
}

fn slots(body: Bytes) -> Vec<Slot> {
    EntryView::parse(body).unwrap().slots().collect()
}

#[test]
fn every_kind_round_trips() {
    let view = EntryView::parse(entry()).unwrap();
    let slots: Vec<_> = view.slots().collect();
    let kinds = [SlotKind::Batch, SlotKind::Deferred(DEFERRED), SlotKind::Reference(PAYLOAD), SlotKind::Close(CLOSE)];
    assert_eq!(slots.iter().map(|slot| slot.kind).collect::<Vec<_>>(), kinds);
    let offsets: Vec<_> = slots.iter().map(|slot| (slot.base_offset.0, slot.record_count)).collect();
    assert_eq!(offsets, [(100, 2), (-1, 1), (102, 1), (-1, 0)]);
    assert_eq!(slots.iter().map(Slot::takes_offsets).collect::<Vec<_>>(), [true, false, true, false]);
    assert_eq!(slots.iter().map(|slot| slot.max_timestamp.0).collect::<Vec<_>>(), [6, 8, 5_001, -1]);
    assert_eq!(view.arrival(), TimestampMs(5_001), "a deferred message arrives when it becomes visible");
    assert!(slots.iter().all(|slot| slot.flags == 0x40 && slot.durability == Durability::ALL[2]));
    let deferred = view.batch(&slots[1]);
    deferred.check_crc().unwrap();
    assert_eq!((deferred.view().base_offset(), deferred.view().leader_epoch()), (NO_OFFSET, LeaderEpoch(9)));
    assert_eq!(slots[1].size_bytes() as usize, deferred.size_bytes());
    assert_eq!(slots[1].range_start() + DEFERRED_HEAD_BYTES as u32, slots[1].start);
    assert_eq!([&slots[2], &slots[3]].map(|slot| slot.size_bytes() as usize), [PAYLOAD_BYTES, CLOSE_BYTES]);
}

#[test]
fn layout_matches_documentation() {
    let body = entry();
    let slots = slots(body.clone());
    assert_eq!(body[..4], [4, 0, 0, 0], "the version");
    let flags: Vec<_> = (0..4).map(|slot| body[ENTRY_HEADER_BYTES + slot * SLOT_BYTES + 49]).collect();
    assert_eq!(flags, [0x40, 0x41, 0x42, 0x43]);
    let at = |slot: &Slot| &body[slot.range_start() as usize..slot.end as usize];
    assert_eq!(at(&slots[1])[..16], [0, 0, 0, 0, 0, 0, 0x13, 0x88, 1, 0, 0, 0, 0, 0, 0, 0]);
    let payload = [0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 3, 4, 0, 0, 0, 120, 0, 0, 0, 90, 0, 0, 0, 0];
    assert_eq!(at(&slots[2]), payload);
    assert_eq!(at(&slots[3]), [0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 3, 4, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x17, 0x70]);
}

#[test]
fn marker_is_a_control_batch_after_its_transaction_number() {
    let marker = Marker {
        number: TransactionNumber(0x0506),
        outcome: TransactionOutcome::Commit,
        coordinator_epoch: LeaderEpoch(9),
    };
    let producer = ProducerIdentity { id: ProducerId(7), epoch: ProducerEpoch(2) };
    let mut builder = EntryBuilder::new(HEADER);
    builder.push_marker(meta(Offset(100)), marker, producer, TimestampMs(5));
    let view = EntryView::parse(builder.finish()).unwrap();
    assert_eq!(view.arrival(), TimestampMs(5));
    let slot = view.slot(0).unwrap();
    assert_eq!((slot.kind, slot.producer_id, slot.end_offset()), (SlotKind::Marker(marker), producer.id, Offset(101)));
    assert_eq!(
        view.body()[slot.range_start() as usize..slot.start as usize],
        [0, 0, 0, 0, 0, 0, 5, 6, 0, 0, 0, 9, 1, 0, 0, 0]
    );
    let batch = view.batch(&slot);
    assert_eq!(
        (batch.view().attributes(), batch.view().base_sequence(), batch.size_bytes()),
        (48, -1, MARKER_BATCH_BYTES)
    );
    assert_eq!(batch.record_bytes()[..], [32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 9, 0]);
}

#[test]
fn multi_record_batch_cannot_be_deferred() {
    let batch = stamped(Compression::None, &[5, 6]);
    let pushed = std::panic::catch_unwind(|| {
        EntryBuilder::new(HEADER).push_deferred(meta(NO_OFFSET), DEFERRED, &batch);
    });
    assert!(pushed.is_err());
}

#[test]
fn deferred_batch_may_be_idempotent() {
    let mut idempotent = BatchBuilder::new().producer(ProducerId(4), ProducerEpoch(1), 7);
    idempotent.push(TimestampMs(1), None, Some(b"value")).unwrap();
    let mut builder = EntryBuilder::new(HEADER);
    builder.push_deferred(meta(NO_OFFSET), DEFERRED, &idempotent.build().unwrap());
    let slot = slots(builder.finish()).remove(0);
    assert_eq!((slot.producer_id, slot.producer_epoch, slot.base_sequence), (ProducerId(4), ProducerEpoch(1), 7));
}

#[test]
fn truncated_and_extended_entries_are_rejected() {
    let body = entry();
    for end in 0..body.len() {
        EntryView::parse(body.slice(..end)).expect_err("a truncated entry");
    }
    EntryView::parse([&body[..], &[0]].concat().into()).expect_err("an extended entry");
}

#[test]
fn fixed_fields_of_each_kind_are_validated() {
    let parsed = slots(entry());
    let row = |slot: usize| ENTRY_HEADER_BYTES + slot * SLOT_BYTES;
    let range = |slot: usize| parsed[slot].range_start() as usize;
    for (at, bits, what) in [
        (row(1) + 20, 0x80, "a deferred message must have one record and no offset"),
        (row(1) + 31, 2, "a deferred message must have one record and no offset"),
        (range(1) + 8, 4, "unknown deferred message type"),
        (range(1) + 9, 1, "reserved bytes"),
        (row(2) + 20, 0x80, "a reference must have one record and an offset"),
        (row(2) + 31, 2, "a reference must have one record and an offset"),
        (row(2) + 60, 1, "only a slot with a batch can have an idempotent producer"),
        (row(2) + 49, 1, "a close must have 24 bytes"),
        (row(2) + 49, 3, "reserved bytes"),
        (range(2) + 23, 0x10, "payload's byte range"),
        (range(2) + 27, 0x40, "payload's byte range"),
        (range(2) + 28, 1, "reserved bytes"),
        (row(3) + 20, 0x80, "a close must have no record and no offset"),
        (row(3) + 31, 1, "a close must have no record and no offset"),
        (range(3) + 12, 2, "unknown close type"),
        (range(3) + 13, 1, "reserved bytes"),
        (row(3) + 35, 1, "a close must have 24 bytes"),
    ] {
        let mut bad = entry().to_vec();
        bad[at] ^= bits;
        let error = EntryView::parse(bad.into()).expect_err(what).to_string();
        assert!(error.contains(what), "byte {at}: {error}, expected {what}");
    }
}

proptest! {
    #[test]
    fn corruption_never_panics(
        corruption in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6), cut: prop::sample::Index,
    ) {
        let mut bad = entry().to_vec();
        for (at, byte) in corruption {
            let at = at.index(bad.len());
            bad[at] = byte;
        }
        let bad = Bytes::from(bad);
        for bytes in [bad.clone(), bad.slice(..cut.index(bad.len()))] {
            if let Ok(view) = EntryView::parse(bytes) {
                for slot in view.slots().filter(Slot::holds_batch) {
                    let _ = view.batch(&slot).check_crc();
                }
            }
        }
    }
}
