//! Goal: a batch from which records were removed reads as the original without them, in every codec.

use duolog_record::{
    BatchBuilder, BatchError, Compression, Record, RecordBatch, RecordHeader, Retained, ValidationRules,
    first_record_at_or_after, validate_produced,
};
use duolog_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};
use proptest::prelude::*;

const LIMIT: usize = 1 << 20;

fn records(batch: &RecordBatch) -> Vec<Record> {
    batch.records(LIMIT).unwrap().map(Result::unwrap).collect()
}

proptest! {
    #[test]
    fn remaining_records_and_header_are_unchanged(
        codec in prop::sample::select(&Compression::ALL[..]),
        inputs in prop::collection::vec((any::<bool>(), 0_i64..1_000), 1..20), from in 100_i64..120,
    ) {
        let builder = BatchBuilder::new().compression(codec).base_offset(Offset(100)).leader_epoch(LeaderEpoch(4));
        let mut builder = builder.producer(ProducerId(7), ProducerEpoch(2), 30).transactional();
        for (_, time) in &inputs {
            let (value, headers) = (time.to_string(), [RecordHeader::text("name", "text")]);
            let value = (time % 3 != 0).then_some(value.as_bytes());
            builder.push_with_headers(TimestampMs(*time), Some(b"key"), value, &headers).unwrap();
        }
        let batch = builder.build().unwrap();
        let is_kept = |offset: Offset| inputs[offset.0 as usize - 100].0;
        let expected: Vec<_> = records(&batch).into_iter().filter(|record| is_kept(record.offset)).collect();
        let part = match batch.retain(LIMIT, |record| is_kept(record.offset)).unwrap() {
            Retained::All => batch.clone(),
            Retained::Part(part) => part,
            Retained::Nothing => batch.emptied(),
        };
        prop_assert_eq!(&records(&part), &expected);
        part.check_crc().unwrap();
        let identity = |batch: &RecordBatch| {
            let view = batch.view();
            let producer = (view.producer_id(), view.producer_epoch(), view.base_sequence(), view.is_transactional());
            (view.base_offset(), batch.end_offset(), view.leader_epoch(), producer)
        };
        prop_assert_eq!(identity(&part), identity(&batch));
        if let Some(greatest) = expected.iter().map(|record| record.timestamp).max() {
            prop_assert_eq!((part.view().max_timestamp(), part.view().compression()), (greatest, Ok(codec)));
        }
        let later: Vec<_> = expected.into_iter().filter(|record| record.offset.0 >= from).collect();
        let first = first_record_at_or_after(&part, Offset(from), TimestampMs(0)).unwrap();
        prop_assert_eq!(first.map(|(offset, _)| offset), later.first().map(|record| record.offset));
        let streamed: Vec<_> = part.stream_records(Offset(from), LIMIT).unwrap().map(Result::unwrap).collect();
        prop_assert_eq!(streamed, later);
    }
}

#[test]
fn a_compacted_topic_rejects_null_keys_and_accepts_empty_ones() {
    let mut builder = BatchBuilder::new();
    for key in [Some(&b""[..]), None, Some(b"key"), None] {
        builder.push(TimestampMs(1), key, None).unwrap();
    }
    let rules = ValidationRules { requires_keys: true, ..ValidationRules::default() };
    let error = validate_produced(builder.build().unwrap().into_bytes(), &rules).unwrap_err();
    assert_eq!(error, BatchError::MissingKeys { records: vec![1, 3] });
}
