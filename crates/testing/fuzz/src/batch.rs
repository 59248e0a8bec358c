//! Fuzz target for record batches, log entries and commands.
//!
//! ```text
//! byte 0   bits 0 and 1: what follows    0 a producer's batch, 1 a log entry, 2 a command, 3 a run barrier
//!          bit 7: fix each batch's CRC first, so that the fuzzer gets past the CRC check
//! byte 1…  the bytes
//! ```

use bytes::Bytes;
use duolog_checksum::crc32c;
use duolog_record::entry::{BatchMeta, EntryBuilder, EntryHeader, EntryView};
use duolog_record::patch::{body_after_header, patched_header, set_timestamp};
use duolog_record::{
    BATCH_HEADER_BYTES, BatchBuilder, BatchError, BatchView, Compression, Record, RecordBatch, Retained, TimestampKind,
    ValidationRules, first_record_at_or_after, max_timestamp_record, validate_produced,
};
use duolog_state::Command;
use duolog_state::run::RunBarrier;
use duolog_types::{Durability, FeatureLevel, LeaderEpoch, Offset, Term, TimestampMs, TopicId, TopicPartition};

pub(crate) const PRODUCED: u8 = 0;
pub(crate) const ENTRY: u8 = 1;
pub(crate) const COMMAND: u8 = 2;
pub(crate) const BARRIER: u8 = 3;
pub(crate) const FIX_CRC: u8 = 0x80;

/// The maximum decompressed size of the records.
const LIMIT: usize = 256 << 10;

/// Parses an input and checks its invariants.
///
/// # Panics
/// If an invariant is violated.
pub fn run(input: &[u8]) {
    let Some((mode, rest)) = input.split_first() else { return };
    let mut bytes = rest.to_vec();
    match mode & 3 {
        PRODUCED => {
            if mode & FIX_CRC != 0 {
                fix_crc(&mut bytes);
            }
            produced(bytes.into());
        }
        ENTRY => entry(bytes.into()),
        COMMAND => {
            if let Ok(command) = Command::decode(&bytes) {
                assert_eq!(Command::decode(&command.encode(FeatureLevel::LATEST)).as_ref(), Ok(&command));
            }
        }
        _ => {
            if let Ok(barrier) = RunBarrier::decode(&bytes) {
                assert_eq!(RunBarrier::decode(&barrier.encode(FeatureLevel::LATEST)), Ok(barrier));
            }
        }
    }
}

/// Fixes the CRC of every batch with a plausible length.
fn fix_crc(mut bytes: &mut [u8]) {
    while let Ok(view) = BatchView::parse(bytes) {
        let size = usize::try_from(view.length()).unwrap_or(0).saturating_add(12);
        if size < BATCH_HEADER_BYTES || size > bytes.len() {
            return;
        }
        let crc = crc32c(&bytes[21..size]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes = &mut bytes[size..];
    }
}

/// Checks that an accepted batch validates again, even after recompression, and round-trips through a log entry.
fn produced(bytes: Bytes) {
    if let Ok(batch) = RecordBatch::parse(bytes.clone()) {
        check_readers_agree(&batch);
        mirrored(&batch);
    }
    // The input's length selects the topic's compression.
    let compression = Compression::from_id((bytes.len() % 8) as u8);
    let rules = ValidationRules { batch_bytes_max: LIMIT, compression, ..ValidationRules::default() };
    let batch = match validate_produced(bytes.clone(), &rules) {
        Ok(batch) => batch,
        Err(error) => {
            let _ = (error.kind(), error.to_string());
            return;
        }
    };
    assert_eq!(validate_produced(batch.bytes().clone(), &rules).as_ref(), Ok(&batch));
    assert!(compression.is_some() || batch.record_bytes() == bytes[BATCH_HEADER_BYTES..]);
    check_readers_agree(&batch);
    store(&batch);
}

/// Checks that the copy of a source's batch has its offsets and records, and round-trips through a log entry.
fn mirrored(source: &RecordBatch) {
    let Ok(copy) = source.check_crc().and_then(|()| source.clone().mirrored()) else { return };
    assert_eq!((copy.view().base_offset(), copy.end_offset()), (source.view().base_offset(), source.end_offset()));
    assert!(copy.view().producer_id().0 == -1 && !copy.view().is_transactional());
    assert!(source.view().record_count() == 0 || copy.record_bytes() == source.record_bytes());
    store(&copy);
}

fn store(batch: &RecordBatch) {
    let header = EntryHeader { run_term: Term(3), run: 1, number: 2 };
    let mut builder = EntryBuilder::new(header);
    for base in [5, 6] {
        let meta = BatchMeta {
            partition: TopicPartition { topic: TopicId::default(), partition: base as u32 },
            base_offset: Offset(base),
            durability: Durability::ALL[0],
            flags: 0,
            log_append_time: (base % 2 == 0).then_some(TimestampMs(base)),
        };
        builder.push(meta, batch);
    }
    let size_bytes = builder.size_bytes();
    let view = EntryView::parse(builder.finish()).expect("what was built can be read");
    assert_eq!((view.body().len(), view.slot_count(), view.header()), (size_bytes, 2, header));
    for slot in view.slots() {
        let stored = view.batch(&slot);
        assert_eq!(stored.check_crc(), Ok(()));
        assert_eq!(stored.view().leader_epoch(), LeaderEpoch(3));
        assert_eq!(stored.record_bytes(), batch.record_bytes());
        assert_eq!(slot.end_offset(), stored.end_offset());
    }
}

/// Checks that an entry's slot table describes its body contiguously, to the end.
fn entry(bytes: Bytes) {
    let Ok(view) = EntryView::parse(bytes.clone()) else { return };
    assert_eq!((view.body(), view.slots().len()), (&bytes, view.slot_count() as usize));
    let mut start = 40 + 64 * view.slot_count();
    for slot in view.slots() {
        assert_eq!(slot.range_start(), start);
        assert!(slot.holds_batch() || slot.takes_offsets() || slot.record_count == 0);
        if slot.holds_batch() {
            let batch = view.batch(&slot);
            assert_eq!(
                (slot.size_bytes() as usize, slot.base_offset),
                (batch.size_bytes(), batch.view().base_offset())
            );
            assert_eq!(slot.end_offset(), batch.end_offset());
            check_readers_agree(&batch);
        }
        start = slot.end;
    }
    assert_eq!((start as usize, view.slot(view.slot_count())), (bytes.len(), None));
}

/// Checks that all ways of reading a batch agree, for any bytes.
fn check_readers_agree(batch: &RecordBatch) {
    let view = batch.view();
    let _ = (format!("{view:?}"), view.compression().map(|codec| codec.to_string()), batch.end_offset());
    assert_eq!(view.length() as usize + 12, batch.size_bytes());
    let walked: Result<Vec<Record>, BatchError> = batch.records(LIMIT).and_then(Iterator::collect);
    let records = match (walked, max_timestamp_record(batch, Offset(i64::MIN))) {
        (Ok(records), Ok(Some(_))) => records,
        (Ok(records), Ok(None)) if records.is_empty() => return,
        // Only the in-memory iterator has this limit.
        (Err(BatchError::OutputTooLarge { .. }), _) | (Err(_), Err(_)) => return,
        (walked, streamed) => panic!("walked {walked:?}, streamed {streamed:?}"),
    };
    assert_eq!(Ok(records.len()), usize::try_from(view.record_count()));
    assert!(records.is_sorted_by_key(|record| record.offset) && records[0].offset >= view.base_offset());
    lookup(batch, &records);
    patch(batch, &records);
    retain(batch, &records);
    // A compacted batch has gaps, and the builder makes none.
    if view.last_offset_delta() < view.record_count() {
        for (record, number) in records.iter().zip(0..) {
            assert_eq!(record.offset, Offset(view.base_offset().0.saturating_add(number)));
        }
        rebuild(batch, &records);
    }
}

/// Checks that the other records are unchanged when compaction removes the first.
fn retain(batch: &RecordBatch, records: &[Record]) {
    let mut is_first = true;
    let retained = batch.retain(LIMIT, |_| !std::mem::take(&mut is_first)).expect("the records were walked");
    // A header with too few offsets for its records is never stored.
    if let Retained::Part(part) = retained
        && batch.view().last_offset_delta() >= batch.view().record_count() - 1
    {
        assert_eq!((part.check_crc(), part.end_offset()), (Ok(()), batch.end_offset()));
        let kept: Vec<Record> = part.records(LIMIT).and_then(Iterator::collect).expect("a part can be walked");
        assert!(
            kept.iter().zip(&records[1..]).all(|(kept, old)| (kept.offset, &kept.value) == (old.offset, &old.value))
        );
        assert_eq!(kept.len(), records.len() - 1);
    }
}

fn lookup(batch: &RecordBatch, records: &[Record]) {
    let from = records[0].offset;
    let greatest = max_timestamp_record(batch, from).expect("the records were walked").expect("there are records");
    let first_at = |timestamp| first_record_at_or_after(batch, from, timestamp).expect("the records were walked");
    assert!(records.iter().all(|record| record.timestamp <= greatest.1));
    assert_eq!(first_at(greatest.1), Some(greatest));
    assert_eq!(first_at(TimestampMs(i64::MIN)), Some((records[0].offset, records[0].timestamp)));
    if let Some(later) = greatest.1.0.checked_add(1) {
        assert_eq!(first_at(TimestampMs(later)), None);
    }
}

/// Checks that the broker's header changes preserve the records and a valid CRC.
fn patch(batch: &RecordBatch, records: &[Record]) {
    let prefix = patched_header(batch, Offset(70), LeaderEpoch(8));
    let moved = RecordBatch::parse([&prefix[..], &body_after_header(batch)].concat().into()).expect("the same length");
    assert_eq!((moved.view().base_offset(), moved.view().leader_epoch()), (Offset(70), LeaderEpoch(8)));
    assert_eq!(moved.check_crc(), batch.check_crc());

    let stamped = set_timestamp(batch.clone(), TimestampKind::LogAppendTime, TimestampMs(99));
    assert_eq!((stamped.check_crc(), stamped.view().timestamp_kind()), (Ok(()), TimestampKind::LogAppendTime));
    let timestamps: Vec<_> =
        stamped.records(LIMIT).expect("the same records").flatten().map(|record| record.timestamp).collect();
    assert_eq!(timestamps, vec![TimestampMs(99); records.len()]);
}

/// Checks that a batch rebuilt from the records has the same records.
fn rebuild(batch: &RecordBatch, records: &[Record]) {
    let mut builder = BatchBuilder::new().base_offset(batch.view().base_offset());
    for record in records {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        if builder.push_with_headers(record.timestamp, key, value, &record.headers).is_err() {
            // The timestamps are too far apart for a delta.
            return;
        }
    }
    let built = builder.build().expect("there are records, and they are small");
    assert_eq!(built.check_crc(), Ok(()));
    let read: Result<Vec<Record>, BatchError> = built.records(LIMIT + records.len() * 64).and_then(Iterator::collect);
    assert_eq!(read.as_deref(), Ok(records));
}
