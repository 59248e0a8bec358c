//! Goal: retention deletes only data that is known to exceed the time or size limit.
//! Method: one partition whose batches have one record each, so that the batch at offset n is the n-th; a small model.

mod tiering;

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use duolog_record::BatchBuilder;
use duolog_record::entry::{BatchMeta, EntryBuilder, EntryHeader, Slot};
use duolog_state::command::{Command, PartitionCommand};
use duolog_state::run::RunBarrier;
use duolog_state::tables::{MemorySnapshot, Row};
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables, StateError, TableId, TableReader, reader};
use duolog_types::{
    Durability, FeatureLevel, LogIndex, Offset, ProducerEpoch, ProducerId, Term, TimestampMs, TopicConfig, TopicId,
    TopicPartition,
};
use proptest::prelude::*;

const TP: TopicPartition = TopicPartition { topic: TopicId([5; 16]), partition: 0 };
/// Batches without a timestamp that arrived before and after `KEEP_FROM`.
const OLD: i64 = -1;
const NEW: i64 = -2;
/// Batches from this time on are retained.
const KEEP_FROM: i64 = 100;

struct Log {
    machine: Machine<MemoryTables>,
    next_index: u64,
    bodies: Vec<Bytes>,
    batches: u64,
    /// The arrival time of the next batch.
    now: i64,
}

impl Log {
    /// A state with one empty partition.
    fn new() -> Self {
        let mut log = Self {
            machine: Machine::open(MemoryTables::new()).unwrap(),
            next_index: 0,
            bodies: Vec::new(),
            batches: 0,
            now: 50,
        };
        log.apply(EntryKind::RunBarrier, RunBarrier { term: Term(1), run: 0 }.encode(FeatureLevel::LATEST));
        log.command(PartitionCommand::UpsertTopic {
            topic_id: TP.topic,
            catalog_version: 1,
            partitions: vec![TP.partition],
            config: TopicConfig::default(),
        });
        log
    }

    fn apply(&mut self, kind: EntryKind, body: Bytes) {
        let index = LogIndex(self.next_index);
        self.next_index += 1;
        self.bodies.push(body.clone());
        self.machine.apply(&[AppliedEntry { index, term: Term(1), kind, body }]).unwrap();
    }

    fn command(&mut self, command: PartitionCommand) {
        self.apply(EntryKind::Command, Command::Partitions(command).encode(FeatureLevel::LATEST));
    }

    fn append(&mut self, time: i64, value_bytes: usize) {
        self.append_with(BatchBuilder::new(), 0, time, value_bytes);
    }

    fn append_with(&mut self, mut batch: BatchBuilder, flags: u8, time: i64, value_bytes: usize) {
        let mut builder = EntryBuilder::new(EntryHeader { run_term: Term(1), run: 0, number: self.batches });
        self.now = if time == NEW { 200 } else { self.now };
        builder.note_arrival(TimestampMs(self.now));
        batch.push(TimestampMs(time.max(-1)), None, Some(&vec![b'x'; value_bytes])).unwrap();
        let base_offset = Offset(self.batches.cast_signed());
        let durability = Durability::ALL[0];
        let meta = BatchMeta { partition: TP, base_offset, durability, flags, log_append_time: None };
        builder.push(meta, &batch.build().unwrap());
        self.apply(EntryKind::Batches, builder.finish());
        self.batches += 1;
        assert_eq!(reader::log_end(self.tables(), TP), Ok(Some(Offset(self.batches.cast_signed()))));
    }

    fn start_at(&mut self, offset: i64) {
        self.command(PartitionCommand::AdvanceLogStart { partition: TP, offset: Offset(offset) });
    }

    fn expired_end(&self, keep_from: i64) -> Option<i64> {
        reader::expired_end(self.tables(), TP, TimestampMs(keep_from)).unwrap().map(|end| end.0)
    }

    fn tables(&self) -> &MemoryTables {
        self.machine.tables()
    }
}

/// Kafka 4.4.0 deletes records without a timestamp after `retention.ms` too.
#[test]
fn batch_without_timestamp_ages_from_append_time() {
    let cases: [(&[i64], Option<i64>); 12] = [
        (&[], None),
        (&[OLD], Some(1)),
        (&[NEW], None),
        (&[200], None),
        (&[50, 60], Some(2)),
        (&[OLD, 200], Some(1)),
        (&[50, OLD, NEW], Some(2)),
        (&[50, NEW, 200], Some(1)),
        (&[OLD, 50], Some(2)),
        (&[50, OLD, 60, 200], Some(3)),
        (&[200, 50], None),
        (&[50, 200, OLD, 60], Some(1)),
    ];
    for (times, expected) in cases {
        let mut log = Log::new();
        for time in times {
            log.append(*time, 10);
        }
        assert_eq!(log.expired_end(KEEP_FROM), expected, "{times:?}");
    }
}

#[test]
fn late_records_age_from_arrival_unless_all_records_have_expired() {
    let mut log = Log::new();
    log.append(40, 10);
    log.now = 200;
    log.append(10, 10);
    assert_eq!(log.expired_end(KEEP_FROM), Some(2));
    log.append(300, 10);
    assert_eq!([50, 51, 200, 201, 301].map(|time| log.expired_end(time)), [None, Some(1), Some(1), Some(2), Some(3)]);
}

#[test]
fn late_records_of_an_open_transaction_age_from_arrival() {
    let mut log = Log { now: 200, ..Log::new() };
    let batch = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), 0).transactional();
    log.append_with(batch, Slot::TRANSACTIONAL, 10, 10);
    assert_eq!([200, 201].map(|time| log.expired_end(time)), [None, Some(1)]);
}

#[test]
fn an_arrival_time_in_the_future_does_not_stop_retention() {
    let mut log = Log::new();
    for (arrival, time) in [(9_000, 10), (20, 20), (30, 30), (200, 200)] {
        log.now = arrival;
        log.append(time, 10);
    }
    assert_eq!(log.expired_end(KEEP_FROM), Some(3));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Large batches have more than one row in the time index.
    #[test]
    fn expiry_matches_model(
        times in prop::collection::vec(prop_oneof![Just(OLD), 0..KEEP_FROM, KEEP_FROM..200], 0..24),
        start in 0_usize..24, first_recent in 0_usize..32, is_large in any::<bool>(),
    ) {
        let start = start.min(times.len());
        let mut log = Log::new();
        for (at, time) in times.iter().enumerate() {
            log.now = if at < first_recent { 50 } else { 200 };
            log.append(*time, if is_large { 40_000 } else { 10 });
        }
        log.start_at(start as i64);
        let is_all_expired =
            times.iter().all(|time| *time < KEEP_FROM) && (times.last() != Some(&OLD) || log.now < KEEP_FROM);
        let stays = |at: &usize| !is_all_expired && (times[*at] >= KEEP_FROM || *at >= first_recent);
        let end = (start..times.len()).find(stays).unwrap_or(times.len());
        prop_assert_eq!(log.expired_end(KEEP_FROM), (end > start).then_some(end as i64));
    }
}

/// Tables that change between two reads.
struct Changing {
    before: MemorySnapshot,
    after: MemorySnapshot,
    /// Reads of the tables as they were before.
    reads_before: usize,
    reads: AtomicUsize,
}

impl Changing {
    fn now(&self) -> &MemorySnapshot {
        let is_before = self.reads.fetch_add(1, Ordering::Relaxed) < self.reads_before;
        if is_before { &self.before } else { &self.after }
    }
}

impl TableReader for Changing {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.now().get(table, key)
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        self.now().last(table, from, to_exclusive)
    }

    fn scan(
        &self,
        table: TableId,
        from: &[u8],
        to_exclusive: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        self.now().scan(table, from, to_exclusive, limit)
    }
}

/// DeleteRecords races with size-based retention, which must not treat the remainder as oversized.
#[test]
fn concurrent_delete_records_causes_no_excess_size_retention() {
    for log_start in 1..=10 {
        let mut log = Log::new();
        for _ in 0..10 {
            log.append(1, 1_000);
        }
        let before = log.tables().snapshot();
        log.start_at(log_start);
        log.append(1, 1_000);
        log.append(1, 1_000);
        let after = log.tables().snapshot();
        for reads_before in 0..12 {
            let reads = AtomicUsize::new(0);
            let tables = Changing { before: before.clone(), after: after.clone(), reads_before, reads };
            let kept = reader::oversize_end(&tables, TP, 1 << 30).unwrap().expect("there are batches");
            assert!(kept <= Offset(log_start), "{kept:?} from {log_start}, {reads_before} reads before");
        }
    }
}

#[test]
fn a_topic_is_short_lived_if_it_may_delete_its_batches_soon() {
    let mut log = Log::new();
    let cases = [
        (("retention.ms", "60000"), true),
        (("retention.ms", "60001"), false),
        (("retention.ms", "-1"), false),
        (("retention.bytes", "1000000"), true),
        (("cleanup.policy", "compact"), true),
    ];
    for ((setting, is_short_lived), catalog_version) in cases.into_iter().zip(2..) {
        let (partitions, config) = (vec![TP.partition], TopicConfig::new([setting]).unwrap());
        log.command(PartitionCommand::UpsertTopic { topic_id: TP.topic, catalog_version, partitions, config });
        let found = reader::is_short_lived(log.machine.tables(), TP.topic, 60_000).unwrap();
        assert_eq!(found, is_short_lived, "{setting:?}");
    }
}
