//! Validation of produced batches. Unless a comment says otherwise, each result is that of Kafka 4.4.0 for the same batch.

use std::io::Write;

use bytes::Bytes;
use duolog_checksum::crc32c;
use duolog_record::patch::set_timestamp;
use duolog_record::{
    BatchBuilder, BatchError, BatchErrorKind, Compression, Record, RecordBatch, RecordHeader, TimestampKind,
    ValidationRules, validate_produced,
};
use duolog_types::{ProducerEpoch, ProducerId, TimestampMs};

use crate::common::{LIMIT, stamped, validate};

/// A copy with other bytes at one position, and a correct CRC.
fn patched(batch: &[u8], at: usize, bytes: &[u8]) -> Bytes {
    let mut copy = batch.to_vec();
    copy[at..at + bytes.len()].copy_from_slice(bytes);
    let crc = crc32c(&copy[21..]);
    copy[17..21].copy_from_slice(&crc.to_be_bytes());
    copy.into()
}

/// A batch whose header announces two records of this codec, with these bytes after it.
fn with_payload(codec: Compression, payload: &[u8]) -> Bytes {
    let bytes = [&stamped(codec, &[5, 6]).bytes()[..61], payload].concat();
    patched(&bytes, 8, &(bytes.len() as i32 - 12).to_be_bytes())
}

/// Compresses with the codec's own library, as a client does.
fn compressed(codec: Compression, raw: &[u8]) -> Vec<u8> {
    match codec {
        Compression::None => raw.to_vec(),
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(raw).unwrap();
            encoder.finish().unwrap()
        }
        Compression::Snappy => snap::raw::Encoder::new().compress_vec(raw).unwrap(),
        Compression::Lz4 => lz4_frame(lz4::BlockMode::Independent, raw),
        Compression::Zstd => zstd::stream::encode_all(raw, 3).unwrap(),
    }
}

fn lz4_frame(mode: lz4::BlockMode, raw: &[u8]) -> Vec<u8> {
    let mut encoder = lz4::EncoderBuilder::new().block_mode(mode).build(Vec::new()).unwrap();
    encoder.write_all(raw).unwrap();
    encoder.finish().0
}

/// The bytes of two records, and the position of the second one.
fn two_records() -> (Vec<u8>, usize) {
    let raw = stamped(Compression::None, &[5, 6]).record_bytes().to_vec();
    let second = 1 + raw[0] as usize / 2;
    (raw, second)
}

fn one_record(codec: Compression, value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new().compression(codec);
    builder.push(TimestampMs(1), None, Some(&vec![0; value_bytes])).unwrap();
    builder.build().unwrap().into_bytes()
}

fn records(batch: &RecordBatch) -> Vec<Record> {
    batch.records(LIMIT).unwrap().map(Result::unwrap).collect()
}

#[test]
fn each_field_of_the_header_is_checked() {
    let good = stamped(Compression::None, &[5, 6]).into_bytes();
    let check = |at: usize, bytes: &[u8], kind: BatchErrorKind| {
        let error = validate(patched(&good, at, bytes)).unwrap_err();
        assert_eq!(error.kind(), kind, "byte {at} set to {bytes:?}: {error}");
    };
    check(0, &1i64.to_be_bytes(), BatchErrorKind::Invalid);
    check(8, &48i32.to_be_bytes(), BatchErrorKind::Corrupt);
    check(8, &(-1i32).to_be_bytes(), BatchErrorKind::Corrupt);
    check(8, &1_000i32.to_be_bytes(), BatchErrorKind::Invalid);
    check(16, &[1], BatchErrorKind::Invalid);
    check(16, &[0], BatchErrorKind::Invalid);
    // Kafka: UNKNOWN_SERVER_ERROR.
    check(21, &[0, 5], BatchErrorKind::Invalid);
    check(21, &[0, 1 << 5], BatchErrorKind::Invalid);
    check(23, &0i32.to_be_bytes(), BatchErrorKind::Invalid);
    check(23, &2i32.to_be_bytes(), BatchErrorKind::Invalid);
    check(43, &7i64.to_be_bytes(), BatchErrorKind::Invalid);
    check(57, &0i32.to_be_bytes(), BatchErrorKind::Invalid);
    check(57, &(-1i32).to_be_bytes(), BatchErrorKind::Invalid);
    check(57, &3i32.to_be_bytes(), BatchErrorKind::Invalid);
}

#[test]
fn exactly_one_batch_is_accepted_and_not_copied() {
    for codec in Compression::ALL {
        let good = stamped(codec, &[1, 2]).into_bytes();
        assert_eq!(validate(good.clone()).unwrap().bytes().as_ptr(), good.as_ptr());
        for bad in [Bytes::new(), [&good[..], &good].concat().into()] {
            assert_eq!(validate(bad).unwrap_err().kind(), BatchErrorKind::Invalid);
        }
    }
}

#[test]
fn records_are_validated_for_every_codec() {
    let (raw, second) = two_records();
    // Kafka stores this one unless it is compressed, and consumers then skip records.
    let mut repeated_delta = raw.clone();
    repeated_delta[second + 3] = 0;
    for codec in Compression::ALL {
        let error = |raw: &[u8]| validate(with_payload(codec, &compressed(codec, raw))).err();
        let at = |index, what| Some(BatchError::Record { index, what });
        assert_eq!(error(&raw), None, "{codec}");
        assert_eq!(error(&raw[..second]), at(1, "truncated length"), "{codec}");
        assert_eq!(error(&[&raw[..], &[0]].concat()), at(2, "bytes are left after the last record"), "{codec}");
        assert_eq!(error(&repeated_delta), at(1, "offset deltas are not consecutive from 0"), "{codec}");
    }
}

/// Kafka rejects these too, with UNKNOWN_SERVER_ERROR. Clients retry neither code.
#[test]
fn framing_that_java_cannot_read_is_rejected() {
    let (raw, second) = two_records();
    let rejected = |codec, payload: &[u8]| {
        let error = validate(with_payload(codec, payload)).unwrap_err();
        assert_eq!(error.kind(), BatchErrorKind::Invalid, "{error}");
        error.to_string()
    };
    assert!(rejected(Compression::Lz4, &lz4_frame(lz4::BlockMode::Linked, &raw)).contains("linked blocks"));
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let payload = compressed(codec, &raw);
        rejected(codec, &raw);
        for end in 0..payload.len() {
            rejected(codec, &payload[..end]);
        }
    }
    // Java reads on after the first frame of gzip and zstd only.
    for (codec, is_read) in [(Compression::Gzip, true), (Compression::Zstd, true), (Compression::Lz4, false)] {
        let frames = [compressed(codec, &raw[..second]), compressed(codec, &raw[second..])].concat();
        assert_eq!(validate(with_payload(codec, &frames)).is_ok(), is_read, "{codec}");
    }
}

#[test]
fn header_gets_max_record_timestamp() {
    for codec in Compression::ALL {
        let good = stamped(codec, &[10, 30, 20]);
        for claimed in [-1, 20, 99] {
            let sent = set_timestamp(good.clone(), TimestampKind::CreateTime, TimestampMs(claimed));
            assert_eq!(validate(sent.into_bytes()).unwrap(), good, "{codec}, {claimed}");
        }
        let flagged = set_timestamp(good.clone(), TimestampKind::LogAppendTime, TimestampMs(30)).into_bytes();
        assert_eq!(validate(flagged.clone()).unwrap(), good);
        let stamping = ValidationRules { create_times: None, ..ValidationRules::default() };
        assert_eq!(validate_produced(flagged, &stamping).unwrap_err().kind(), BatchErrorKind::InvalidTimestamp);
        assert_eq!(validate(stamped(codec, &[-5]).into_bytes()).unwrap().view().max_timestamp(), TimestampMs(-1));
    }
}

#[test]
fn records_outside_timestamp_window_are_reported() {
    let rules = ValidationRules { create_times: Some(10..=20), ..ValidationRules::default() };
    for codec in Compression::ALL {
        validate_produced(stamped(codec, &[10, -1, 20]).into_bytes(), &rules).unwrap();
        let sent = set_timestamp(stamped(codec, &[15, 21, -2, 9, 15]), TimestampKind::CreateTime, TimestampMs(15));
        let expected = BatchError::Timestamps { records: vec![(1, 21), (2, -2), (3, 9)], allowed: 10..=20 };
        assert_eq!(validate_produced(sent.into_bytes(), &rules), Err(expected), "{codec}");
    }
}

#[test]
fn recompression_keeps_the_records_and_the_producer() {
    for source in Compression::ALL {
        let mut builder = BatchBuilder::new().compression(source).producer(ProducerId(7), ProducerEpoch(1), 9);
        for time in 0..100 {
            builder.push(TimestampMs(time), Some(b"key"), Some(&[time as u8; 1_000])).unwrap();
        }
        let sent = builder.build().unwrap();
        for (target, compression_level) in
            Compression::ALL.into_iter().flat_map(|target| [(target, None), (target, Some(4))])
        {
            let rules = ValidationRules { compression: Some(target), compression_level, ..ValidationRules::default() };
            let stored = validate_produced(sent.bytes().clone(), &rules).unwrap();
            assert_eq!(stored.view().compression(), Ok(target));
            assert_eq!(stored.bytes()[23..61], sent.bytes()[23..61], "{source} to {target}");
            assert_eq!(records(&validate(stored.into_bytes()).unwrap()), records(&sent), "{source} to {target}");
        }
    }
}

#[test]
fn the_size_limit_holds_before_and_after_recompression() {
    let small = ValidationRules { batch_bytes_max: 10_000, ..ValidationRules::default() };
    let kind = |codec, rules| validate_produced(one_record(codec, 200_000), rules).err().map(|error| error.kind());
    assert_eq!(kind(Compression::Gzip, &small), None);
    let to = |codec| ValidationRules { compression: Some(codec), ..small.clone() };
    let (to_none, to_gzip) = (to(Compression::None), to(Compression::Gzip));
    assert_eq!(kind(Compression::Gzip, &to_none), Some(BatchErrorKind::TooLarge));
    assert_eq!(kind(Compression::None, &to_gzip), Some(BatchErrorKind::TooLarge));
}

#[test]
fn the_record_limit_holds_for_compressed_batches_only() {
    let rules = ValidationRules { record_bytes_max: 100, ..ValidationRules::default() };
    let is_accepted = |codec, value_bytes| validate_produced(one_record(codec, value_bytes), &rules).is_ok();
    assert!(is_accepted(Compression::Gzip, 93) && !is_accepted(Compression::Gzip, 94));
    assert!(is_accepted(Compression::None, 94));
}

/// Duolog's own limit.
#[test]
fn headers_per_record_are_limited() {
    let with_headers = |count: usize| {
        let mut builder = BatchBuilder::new();
        let headers = vec![RecordHeader { key: Bytes::new(), value: None }; count];
        builder.push_with_headers(TimestampMs(1), None, None, &headers).unwrap();
        validate(builder.build().unwrap().into_bytes())
    };
    assert_eq!(with_headers(1 << 16).unwrap().records(LIMIT).unwrap().count(), 1);
    assert_eq!(
        with_headers((1 << 16) + 1).unwrap_err(),
        BatchError::Record { index: 0, what: "more than 65536 headers" }
    );
}

#[test]
fn corruption_and_truncation_at_every_byte_are_detected() {
    for codec in Compression::ALL {
        let good = stamped(codec, &[1, 2, 3]);
        for at in 0..good.size_bytes() {
            for bit in 0..8 {
                let mut bad = good.bytes().to_vec();
                bad[at] ^= 1 << bit;
                // The broker writes the leader epoch: it is outside of the CRC, and ignored in a producer's batch.
                assert_eq!(
                    validate(bad.into()).is_ok(),
                    (12..16).contains(&at),
                    "{codec}: bit {bit} of byte {at} flipped"
                );
            }
        }
        for end in 1..good.size_bytes() {
            validate(good.bytes().slice(..end)).expect_err("a truncated batch");
        }
    }
}
