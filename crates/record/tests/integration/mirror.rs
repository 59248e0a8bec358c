//! Goal: a mirror's batches keep the offsets and records of the source, also in a log entry.

use duolog_record::entry::{BatchMeta, EntryBuilder, EntryHeader, EntryView};
use duolog_record::{BatchBuilder, BatchError, Compression, RecordBatch, Retained, gap_batches};
use duolog_types::{Durability, Offset, ProducerEpoch, ProducerId, Term, TimestampMs, TopicId, TopicPartition};
use proptest::prelude::*;

use crate::common::{LIMIT, codec, filled, records, stamped};

fn patched(batch: &RecordBatch, at: usize, field: &[u8]) -> RecordBatch {
    let mut bytes = batch.bytes().to_vec();
    bytes[at..at + field.len()].copy_from_slice(field);
    RecordBatch::parse(bytes.into()).unwrap()
}

fn meta(base_offset: Offset) -> BatchMeta {
    let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
    BatchMeta { partition, base_offset, durability: Durability::SYNC_SYNC, flags: 0, log_append_time: None }
}

proptest! {
    /// The flags are log append time and the delete horizon.
    #[test]
    fn only_the_producer_is_removed(
        codec in codec(), records in records(), flags in prop::sample::select(vec![0_u8, 0x08, 0x40, 0x48]),
    ) {
        let builder = || BatchBuilder::new().compression(codec).base_offset(Offset(100));
        let source = filled(builder().producer(ProducerId(7), ProducerEpoch(2), 30).transactional(), &records);
        let [source, plain] = [source, filled(builder(), &records)].map(|batch| {
            patched(&patched(&batch, 22, &[batch.bytes()[22] | flags]), 23, &500_i32.to_be_bytes())
        });
        let copy = source.mirrored().unwrap();
        copy.check_crc().unwrap();
        prop_assert_eq!((&copy.bytes()[..17], &copy.bytes()[21..]), (&plain.bytes()[..17], &plain.bytes()[21..]));
        let again = copy.clone().mirrored().unwrap();
        prop_assert_eq!(again.bytes().as_ptr(), copy.bytes().as_ptr());
    }
}

#[test]
fn invalid_headers_are_rejected() {
    let batch = stamped(Compression::None, &[5, 6]);
    assert_eq!(patched(&batch, 22, &[0x20]).mirrored(), Err(BatchError::ControlBatch));
    assert_eq!(patched(&batch, 22, &[7]).mirrored(), Err(BatchError::UnknownCompression { id: 7 }));
    for (count, last_offset_delta) in [(2_i32, 0_i32), (-1, 1), (0, -1)] {
        let invalid = patched(&patched(&batch, 57, &count.to_be_bytes()), 23, &last_offset_delta.to_be_bytes());
        assert_eq!(invalid.mirrored(), Err(BatchError::Count { count, last_offset_delta }));
    }
}

#[test]
fn slots_span_the_offsets_of_sparse_and_empty_batches() {
    let retained = stamped(Compression::None, &[5, 6, 7]).retain(LIMIT, |record| record.offset == Offset(0));
    let Ok(Retained::Part(sparse)) = retained else { panic!("{retained:?}") };
    let mut builder = EntryBuilder::new(EntryHeader { run_term: Term(1), run: 0, number: 0 });
    builder.push(meta(Offset(0)), &sparse);
    assert_eq!(builder.extend(0, &meta(Offset(3)), &stamped(Compression::None, &[8])), None);

    let span = i64::from(i32::MAX);
    for gap in gap_batches(Offset(3)..Offset(4 + 2 * span), TimestampMs(9)) {
        assert_eq!((gap.check_crc(), gap.records(LIMIT).unwrap().count()), (Ok(()), 0));
        builder.push(meta(gap.view().base_offset()), &gap);
    }
    let entry = EntryView::parse(builder.finish()).unwrap();
    let offsets: Vec<_> = entry.slots().map(|slot| slot.base_offset.0..slot.end_offset().0).collect();
    assert_eq!(offsets, [0..3, 3..3 + span, 3 + span..3 + 2 * span, 3 + 2 * span..4 + 2 * span]);
    assert_eq!(gap_batches(Offset(3)..Offset(3), TimestampMs(9)).count(), 0);
}
