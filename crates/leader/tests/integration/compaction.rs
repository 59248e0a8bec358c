//! Goal: compaction keeps the last committed record of each key, starts when Kafka's configs say, and needs bounded memory.
//! Method: one partition of a real state machine, whose rewrites are applied at once.

use std::collections::BTreeMap;
use std::hash::{BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use duolog_leader::compaction::{Compaction, Plan};
use duolog_record::entry::{BatchMeta, EntryBuilder, EntryHeader, Marker, Slot};
use duolog_record::{BatchBuilder, Compression, RecordBatch};
use duolog_state::command::{Command, PartitionCommand, Rewrite};
use duolog_state::reader::{self, Batch, StoredBatch};
use duolog_state::run::RunBarrier;
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables, Response, StateError};
use duolog_types::TransactionOutcome::{Abort, Commit};
use duolog_types::{
    Durability, FeatureLevel, LeaderEpoch, LogIndex, Offset, ProducerEpoch, ProducerId, ProducerIdentity, Term,
    TimestampMs, TopicConfig, TopicId, TopicPartition, TransactionNumber, TransactionOutcome,
};
use proptest::prelude::*;

const TP: TopicPartition = TopicPartition { topic: TopicId([5; 16]), partition: 0 };
/// Configs with which every record is due at once, and tombstones expire after 100 ms.
const EAGER: &[(&str, &str)] = &[("max.compaction.lag.ms", "1"), ("delete.retention.ms", "100")];

/// A key, and a value or a tombstone.
type Pair = (u32, Option<u32>);

struct Log {
    machine: Machine<MemoryTables>,
    bodies: Vec<Bytes>,
    next_number: u64,
    now: i64,
    /// How far the timestamps of new records are behind their arrival.
    late_ms: i64,
    key_map_bytes: usize,
}

impl Log {
    fn new(configs: &[(&str, &str)]) -> Self {
        let machine = Machine::open(MemoryTables::new()).unwrap();
        let mut log =
            Self { machine, bodies: Vec::new(), next_number: 0, now: 1_000, late_ms: 0, key_map_bytes: 32 << 20 };
        log.apply(EntryKind::RunBarrier, RunBarrier { term: Term(1), run: 0 }.encode(FeatureLevel::LATEST));
        let config = TopicConfig::new(configs.iter().copied().chain([("cleanup.policy", "compact")])).unwrap();
        let partitions = vec![TP.partition];
        let upsert = PartitionCommand::UpsertTopic { topic_id: TP.topic, catalog_version: 1, partitions, config };
        log.apply(EntryKind::Command, Command::Partitions(upsert).encode(FeatureLevel::LATEST));
        log
    }

    fn apply(&mut self, kind: EntryKind, body: Bytes) -> Response {
        let index = LogIndex(self.bodies.len() as u64);
        self.bodies.push(body.clone());
        self.machine.apply(&[AppliedEntry { index, term: Term(1), kind, body }]).unwrap().responses.remove(0)
    }

    fn end(&self) -> Offset {
        reader::log_end(self.machine.tables(), TP).unwrap().unwrap()
    }

    fn append(&mut self, flags: u8, push: impl FnOnce(&mut EntryBuilder, BatchMeta)) {
        let mut builder = EntryBuilder::new(EntryHeader { run_term: Term(1), run: 0, number: self.next_number });
        let (base_offset, durability) = (self.end(), Durability::SYNC_SYNC);
        builder.note_arrival(TimestampMs(self.now));
        push(&mut builder, BatchMeta { partition: TP, base_offset, durability, flags, log_append_time: None });
        self.next_number += 1;
        self.apply(EntryKind::Batches, builder.finish());
    }

    /// Appends a batch, in the transaction of `producer` if there is one.
    fn write(&mut self, producer: Option<i64>, pairs: &[Pair]) {
        let mut batch = BatchBuilder::new();
        if let Some(id) = producer {
            batch = batch.producer(ProducerId(id), ProducerEpoch(0), 0).transactional();
        }
        for (key, value) in pairs {
            let value = value.map(u32::to_be_bytes);
            batch
                .push(
                    TimestampMs(self.now - self.late_ms),
                    Some(&key.to_be_bytes()),
                    value.as_ref().map(|value| &value[..]),
                )
                .unwrap();
        }
        let flags = if producer.is_some() { Slot::TRANSACTIONAL } else { 0 };
        self.append(flags, |entry, meta| entry.push(meta, &batch.build().unwrap()));
    }

    fn end_transaction(&mut self, producer: i64, outcome: TransactionOutcome) {
        let marker = Marker { number: TransactionNumber(self.next_number), outcome, coordinator_epoch: LeaderEpoch(1) };
        let (producer, now) = (ProducerIdentity { id: ProducerId(producer), epoch: ProducerEpoch(0) }, self.now);
        self.append(0, |entry, meta| entry.push_marker(meta, marker, producer, TimestampMs(now)));
    }

    fn stable_end(&self) -> Offset {
        let open = reader::open_transactions(self.machine.tables(), TP).unwrap();
        open.first().map_or(self.end(), |first| first.first_offset)
    }

    fn read(&self, batch: &Batch) -> RecordBatch {
        let (start, size) = (batch.row.start as usize, batch.row.size_bytes as usize);
        StoredBatch::of_row(TP, batch)
            .verify(self.bodies[batch.row.index.0 as usize].slice(start..start + size))
            .unwrap()
    }

    fn batches(&self) -> Vec<RecordBatch> {
        let rows = reader::scan_batches(self.machine.tables(), TP, Offset(0), usize::MAX).unwrap();
        rows.iter().map(|row| self.read(row)).collect()
    }

    /// The records that a `read_committed` consumer reads, by offset.
    fn committed(&self) -> Vec<(i64, Pair)> {
        let (end, mut found) = (self.stable_end(), Vec::new());
        let aborted = reader::aborted_transactions(self.machine.tables(), TP, Offset(0)..end).unwrap();
        for batch in self.batches() {
            let (view, offset) = (batch.view(), batch.view().base_offset());
            let mut of_producer = aborted.iter().filter(|of| of.producer_id == view.producer_id());
            if offset < end
                && !view.is_control()
                && !of_producer.any(|of| (of.first_offset..of.marker_offset).contains(&offset))
            {
                let number = |bytes: Bytes| u32::from_be_bytes(bytes[..].try_into().unwrap());
                let records = batch.records(usize::MAX).unwrap().map(Result::unwrap);
                found.extend(records.map(|of| (of.offset.0, (number(of.key.unwrap()), of.value.map(number)))));
            }
        }
        found
    }

    fn offsets(&self) -> Vec<i64> {
        self.committed().into_iter().map(|(offset, _)| offset).collect()
    }

    /// Lets time pass and compacts, for at most `steps_max` steps. Returns the completed passes.
    fn compact_for(&mut self, wait_ms: i64, steps_max: usize) -> usize {
        self.now += wait_ms;
        let now = TimestampMs(self.now);
        let Some(plan) = Plan::of(self.machine.tables(), TP, self.stable_end(), now).unwrap() else { return 0 };
        assert!(Plan::earliest(self.machine.tables(), TP).unwrap() <= now);
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let (mut compaction, mut passes) = (Compaction::new(plan, Term(1), self.key_map_bytes, hasher), 0);
        for _ in 0..steps_max {
            let step = compaction.step(self.machine.tables(), now, |row| Ok::<_, StateError>(self.read(row))).unwrap();
            if let Some(rewrite) = step.rewrite {
                passes += usize::from(rewrite.progress.is_some());
                assert_eq!(
                    self.apply(EntryKind::Command, Command::Rewrite(rewrite).encode(FeatureLevel::LATEST)),
                    Response::Ok
                );
            }
            if step.is_last {
                break;
            }
        }
        passes
    }

    fn compact_after(&mut self, wait_ms: i64) -> usize {
        self.compact_for(wait_ms, usize::MAX)
    }
}

#[test]
fn an_idle_partition_loses_its_tombstones_after_their_retention() {
    let mut log = Log::new(EAGER);
    log.write(None, &[(1, Some(1)), (2, Some(2))]);
    log.write(None, &[(1, None), (4, None)]);
    assert_eq!((log.compact_after(500), log.offsets()), (1, vec![1, 2, 3]));
    assert_eq!((log.compact_after(99), log.offsets()), (0, vec![1, 2, 3]));
    // The last record stays, so that a group can commit the log end.
    assert_eq!((log.compact_after(1), log.offsets()), (1, vec![1, 3]));
    assert_eq!(log.compact_after(1_000), 0);
    log.write(None, &[(3, Some(3))]);
    assert_eq!((log.compact_after(1), log.offsets()), (1, vec![1, 4]));
}

#[test]
fn new_records_wait_for_the_segment_time_the_minimum_lag_and_the_dirty_ratio() {
    let mut log = Log::new(&[("segment.ms", "10"), ("min.compaction.lag.ms", "5"), ("max.compaction.lag.ms", "1000")]);
    (0..3).for_each(|value| log.write(None, &[(1, Some(value))]));
    (2..6).for_each(|key| log.write(None, &[(key, Some(0))]));
    assert_eq!(log.compact_after(9), 0);
    log.write(None, &[(1, Some(3))]);
    assert_eq!((log.compact_after(1), log.offsets()), (1, vec![2, 3, 4, 5, 6, 7]));
    // One batch in six is dirty.
    assert_eq!(log.compact_after(998), 0);
    assert_eq!((log.compact_after(1), log.offsets()), (1, vec![3, 4, 5, 6, 7]));
}

#[test]
fn new_records_are_compacted_once_they_fill_a_segment() {
    let mut log = Log::new(&[("segment.bytes", "1048576")]);
    log.write(None, &[(1, Some(1)); 40_000]);
    assert_eq!(log.compact_after(0), 0);
    log.write(None, &[(1, Some(1)); 40_000]);
    // These begin the next segment.
    log.write(None, &[(1, Some(2)); 2]);
    assert_eq!((log.compact_after(0), log.offsets()), (1, vec![79_999, 80_000, 80_001]));
}

#[test]
fn a_backfill_ages_from_its_arrival() {
    let cases: [&[(&str, &str)]; 3] = [
        &[("segment.ms", "100")],
        &[("max.compaction.lag.ms", "100")],
        &[("segment.ms", "1"), ("min.compaction.lag.ms", "100")],
    ];
    for configs in cases {
        let mut log = Log { late_ms: 900, ..Log::new(configs) };
        log.write(None, &[(1, Some(1)), (1, Some(2))]);
        assert_eq!(log.compact_after(99), 0, "{configs:?}");
        assert_eq!((log.compact_after(1), log.offsets()), (1, vec![1]), "{configs:?}");
        let row = reader::last_batch(log.machine.tables(), TP).unwrap().unwrap().row;
        assert_eq!((row.is_rewritten(), row.arrival), (true, TimestampMs(1_000)));
    }
}

#[test]
fn records_that_arrive_after_a_roll_wait_for_the_next_one() {
    let mut log = Log::new(&[("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0")]);
    for wait_ms in [0, 500, 500, 60] {
        log.now += wait_ms;
        log.write(None, &[(1, Some(1))]);
    }
    assert_eq!((log.compact_after(0), log.offsets()), (1, vec![1, 2, 3]));
    assert_eq!(log.compact_after(39), 0);
    assert_eq!((log.compact_after(1), log.offsets()), (1, vec![3]));
}

#[test]
fn the_last_committed_record_stays_before_markers_and_aborted_records() {
    let mut log = Log::new(EAGER);
    log.write(Some(7), &[(1, Some(1)), (2, Some(2)), (2, None)]);
    log.end_transaction(7, Commit);
    assert_eq!((log.compact_after(1), log.compact_after(100), log.offsets()), (1, 1, vec![0, 2]));
    log.write(Some(7), &[(3, Some(3))]);
    log.end_transaction(7, Abort);
    assert_eq!((log.compact_after(1), log.offsets()), (1, vec![0, 2]));
    log.write(None, &[(3, Some(3))]);
    assert_eq!((log.compact_after(1), log.offsets()), (1, vec![0, 6]));
}

#[test]
fn aborted_records_go_at_once_and_markers_after_their_records() {
    let mut log = Log::new(EAGER);
    log.write(Some(7), &[(1, Some(1))]);
    log.end_transaction(7, Commit);
    log.write(Some(7), &[(1, Some(2))]);
    log.end_transaction(7, Abort);
    log.write(None, &[(2, Some(3))]);
    log.write(Some(8), &[(1, Some(4))]);
    let stored = |log: &Log| log.batches().iter().map(|batch| batch.view().base_offset().0).collect::<Vec<_>>();
    assert_eq!((log.compact_after(1), stored(&log)), (1, vec![0, 1, 3, 4, 5]));
    assert_eq!((log.compact_after(100), stored(&log)), (1, vec![0, 1, 4, 5]));
    assert_eq!(reader::aborted_transactions(log.machine.tables(), TP, Offset(0)..Offset(5)), Ok(Vec::new()));
    log.end_transaction(8, Commit);
    assert_eq!((log.compact_after(1), stored(&log)), (1, vec![4, 5, 6]));
}

#[test]
fn a_batch_that_is_too_large_stays_with_the_tombstones_behind_it() {
    let mut log = Log::new(EAGER);
    let mut batch = BatchBuilder::new().compression(Compression::Lz4);
    batch.push(TimestampMs(1), Some(&1_u32.to_be_bytes()), Some(&vec![0; 65 << 20])).unwrap();
    log.append(0, |entry, meta| entry.push(meta, &batch.build().unwrap()));
    log.write(None, &[(1, None)]);
    assert_eq!((log.compact_after(1), log.compact_after(100)), (1, 1));
    assert_eq!(log.batches().iter().map(|batch| batch.view().record_count()).collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn a_stale_or_invalid_rewrite_changes_nothing() {
    let mut log = Log::new(EAGER);
    log.write(None, &[(1, Some(1)), (2, Some(2))]);
    log.write(None, &[(1, Some(3))]);
    let before = LogIndex(log.bodies.len() as u64 - 1);
    log.compact_after(1);
    let mut delete = |offset, term, read_at| {
        let mut rewrite = Rewrite::new(TP, Term(term), read_at);
        rewrite.delete(Offset(offset));
        log.apply(EntryKind::Command, Command::Rewrite(rewrite).encode(FeatureLevel::LATEST))
    };
    assert_eq!([delete(0, 1, before), delete(0, 0, LogIndex(99))], [Response::Unchanged, Response::Unchanged]);
    assert!(matches!(delete(2, 1, LogIndex(99)), Response::Invalid(_)));
    assert_eq!(log.offsets(), [1, 2]);
}

/// Writes every key twice and compacts. Returns the passes.
fn compact_keys(keys: u32, key_map_bytes: usize) -> usize {
    let mut log = Log { key_map_bytes, ..Log::new(EAGER) };
    for value in 0..2 {
        for first in (0..keys).step_by(1_000) {
            log.write(None, &(first..first + 1_000).map(|key| (key, Some(value))).collect::<Vec<_>>());
        }
    }
    let passes = log.compact_after(1);
    assert!(log.committed().into_iter().eq((0..keys).map(|key| (i64::from(keys + key), (key, Some(1))))));
    passes
}

/// The map has 1,000 slots and holds 900 keys, fewer than one batch has.
#[test]
fn a_full_key_map_causes_more_passes() {
    assert_eq!(compact_keys(5_000, 24_000), 10_000_usize.div_ceil(900));
}

/// Too slow without optimization: `cargo test --release -p duolog-leader ten_million`.
#[cfg(not(debug_assertions))]
#[test]
fn ten_million_keys_are_compacted_with_the_key_map_of_a_node() {
    assert_eq!(compact_keys(10_000_000, 32 << 20), 16);
}

#[derive(Debug, Clone)]
enum Action {
    Write(Option<i64>, Vec<Pair>),
    End(i64, bool),
    Compact { wait_ms: i64, steps_max: usize },
}

fn action() -> impl Strategy<Value = Action> {
    let pairs = prop::collection::vec((0_u32..8, prop::option::weighted(0.7, any::<u32>())), 1..5);
    prop_oneof![
        3 => (prop::option::of(0_i64..2), pairs).prop_map(|(producer, pairs)| Action::Write(producer, pairs)),
        2 => (0_i64..2, any::<bool>()).prop_map(|(producer, commits)| Action::End(producer, commits)),
        2 => (0_i64..150, 1_usize..12).prop_map(|(wait_ms, steps_max)| Action::Compact { wait_ms, steps_max }),
    ]
}

/// The table that a consumer builds: the last offset and value of each key that is not deleted.
fn table(records: &[(i64, Pair)]) -> BTreeMap<u32, (i64, u32)> {
    let last: BTreeMap<_, _> = records.iter().map(|(offset, (key, value))| (*key, (*offset, *value))).collect();
    last.into_iter().filter_map(|(key, (offset, value))| Some((key, (offset, value?)))).collect()
}

proptest! {
    #[test]
    fn interrupted_compactions_keep_the_table_and_end_with_nothing_else(
        actions in prop::collection::vec(action(), 1..60), slots in 2_usize..12,
    ) {
        let (mut log, mut whole) = (Log { key_map_bytes: slots * 24, ..Log::new(EAGER) }, Log::new(EAGER));
        let ends = [Action::End(0, true), Action::End(1, false)];
        for action in actions.into_iter().chain(ends) {
            match action {
                Action::Write(producer, pairs) => {
                    log.write(producer, &pairs);
                    whole.write(producer, &pairs);
                }
                Action::End(producer, commits) => {
                    let outcome = if commits { Commit } else { Abort };
                    log.end_transaction(producer, outcome);
                    whole.end_transaction(producer, outcome);
                }
                Action::Compact { wait_ms, steps_max } => drop(log.compact_for(wait_ms, steps_max)),
            }
            let (kept, all) = (log.committed(), whole.committed());
            prop_assert_eq!(table(&kept), table(&all));
            prop_assert!(kept.iter().all(|record| all.contains(record)));
            prop_assert_eq!(kept.last(), all.last());
            prop_assert_eq!(log.end(), whole.end());
            let bytes = log.batches().iter().map(|batch| batch.size_bytes() as u64).sum();
            prop_assert_eq!(reader::partition_size_bytes(log.machine.tables(), TP), Ok(Some(bytes)));
        }
        log.compact_after(100);
        log.compact_after(100);
        let mut kept = log.committed();
        kept.pop_if(|(_, (_, value))| value.is_none());
        prop_assert_eq!(kept.len(), table(&whole.committed()).len());
    }
}
