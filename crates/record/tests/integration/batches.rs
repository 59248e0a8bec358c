//! Batch lookups, patching and corruption detection.

use crate::common::{LIMIT, codec, filled, records, stamped, validate};
use bytes::Bytes;
use duolog_checksum::crc32c;
use duolog_record::{
    BatchBuilder, BatchError, Compression, RecordBatch, TimestampKind, first_record_at_or_after, max_timestamp_record,
    patch,
};
use duolog_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};
use proptest::prelude::*;

#[test]
fn a_patched_prefix_leaves_the_crc_valid() {
    let batch = stamped(Compression::Lz4, &[1, 2]);
    let prefix = patch::patched_header(&batch, Offset(1_000), LeaderEpoch(7));
    let body = patch::body_after_header(&batch);
    assert_eq!(body.as_ptr(), batch.bytes()[16..].as_ptr(), "the body is not copied");
    let patched = RecordBatch::parse([&prefix[..], &body].concat().into()).unwrap();
    patched.check_crc().unwrap();
    assert_eq!((patched.view().base_offset(), patched.view().leader_epoch()), (Offset(1_000), LeaderEpoch(7)));
    assert_eq!(patched.end_offset(), Offset(1_002));
    assert_eq!(patched.records(LIMIT).unwrap().last().unwrap().unwrap().offset, Offset(1_001));
}

#[test]
fn log_append_time_stamps_every_record() {
    for codec in Compression::ALL {
        let shared = stamped(codec, &[1, 2]);
        let stamped = patch::set_timestamp(shared.clone(), TimestampKind::LogAppendTime, TimestampMs(99));
        stamped.check_crc().unwrap();
        assert_eq!(stamped.view().timestamp_kind(), TimestampKind::LogAppendTime);
        assert_eq!(stamped.view().compression(), Ok(codec));
        assert!(stamped.records(LIMIT).unwrap().all(|r| r.unwrap().timestamp == TimestampMs(99)));
        assert_eq!(shared.view().timestamp_kind(), TimestampKind::CreateTime, "other owners see no change");
    }
}

#[test]
fn records_are_found_by_timestamp() {
    for codec in Compression::ALL {
        let batch = stamped(codec, &[10, 30, 20, 30]);
        let found_from = |from, ts| {
            let found = first_record_at_or_after(&batch, Offset(from), TimestampMs(ts)).unwrap();
            found.map(|(offset, _)| offset.0)
        };
        assert_eq!([-1, 10, 11, 30, 31].map(|ts| found_from(0, ts)), [Some(0), Some(0), Some(1), Some(1), None]);
        assert_eq!([10, 21, 31].map(|ts| found_from(2, ts)), [Some(2), Some(3), None]);
        assert_eq!(found_from(4, 0), None);
        let greatest_from = |from| max_timestamp_record(&batch, Offset(from)).unwrap();
        assert_eq!(greatest_from(0), Some((Offset(1), TimestampMs(30))));
        assert_eq!(greatest_from(2), Some((Offset(3), TimestampMs(30))));
        assert_eq!(greatest_from(4), None);
    }
}

#[test]
fn the_output_limit_holds() {
    let mut builder = BatchBuilder::new().compression(Compression::Zstd);
    builder.push(TimestampMs(0), None, Some(&vec![0; 1 << 20])).unwrap();
    let batch = builder.build().unwrap();
    assert_eq!(batch.records(1 << 20).unwrap_err(), BatchError::OutputTooLarge { limit: 1 << 20 });
    batch.records((1 << 20) + 100).unwrap();
}

proptest! {
    #[test]
    fn built_batch_round_trips(records in records(), codec in codec(), id in 0i64..100, epoch in 0i16..9, sequence in 0i32..99) {
        let builder = BatchBuilder::new()
            .compression(codec)
            .producer(ProducerId(id), ProducerEpoch(epoch), sequence)
            .transactional();
        let batch = filled(builder, &records);
        prop_assert_eq!(&validate(batch.bytes().clone()).unwrap(), &batch);
        let view = batch.view();
        prop_assert_eq!((view.producer_id().0, view.producer_epoch().0, view.base_sequence()), (id, epoch, sequence));
        prop_assert!(view.is_transactional() && !view.is_control() && !view.has_delete_horizon());
        prop_assert_eq!(batch.records(LIMIT).unwrap().collect::<Result<Vec<_>, _>>().unwrap(), records.clone());
        let streamed: Result<Vec<_>, _> = batch.stream_records(Offset(1), LIMIT).unwrap().collect();
        prop_assert_eq!(streamed.unwrap(), &records[1..]);
        let greatest = records.iter().map(|r| r.timestamp).max().unwrap();
        prop_assert_eq!(view.max_timestamp(), greatest);
    }

    #[test]
    fn garbage_never_panics(garbage in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = validate(garbage.into());
    }

    /// Corruption with a valid CRC, as a broken or hostile client can send.
    #[test]
    fn corrupt_records_never_panic(
        records in records(),
        codec in codec(),
        corruption in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
    ) {
        let good = filled(BatchBuilder::new().compression(codec), &records);
        let mut bad = good.bytes().to_vec();
        for (at, byte) in corruption {
            let at = at.index(bad.len());
            bad[at] = byte;
        }
        let crc = crc32c(&bad[21..]);
        bad[17..21].copy_from_slice(&crc.to_be_bytes());
        let bad = Bytes::from(bad);
        let _ = validate(bad.clone());
        if let Ok(batch) = RecordBatch::parse(bad) {
            let _ = max_timestamp_record(&batch, Offset(0));
            let _ = batch.end_offset();
            if let Ok(records) = batch.records(LIMIT) {
                records.for_each(drop);
            }
        }
    }
}
