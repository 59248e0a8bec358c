//! Goal: retention, sizes and lookups cover the batches that are only in the bucket, and a run has no unverified byte.
//! Method: the partition of the parent module, with real runs.

use std::ops::Range;

use duolog_record::entry::EntryView;
use duolog_state::command::TierCommand;
use duolog_state::rows::TieredRunRow;
use duolog_state::tiered_run::{self, ObjectBuilder, TieredBatch};
use duolog_types::bucket::{ObjectId, ObjectRef};
use duolog_types::{FeatureLevel, TieringConfig};

use super::*;

const OBJECT: ObjectRef = ObjectRef { id: ObjectId { epoch: 0, random: 1 }, size_bytes: 0, checksum: 0 };

impl Log {
    /// A tiered partition whose batches have these timestamps and arrival times.
    fn tiered(times: impl IntoIterator<Item = (i64, i64)>) -> Self {
        let mut log = Self::new();
        log.set_tiered("true");
        for (time, arrival) in times {
            log.now = arrival;
            log.append(time, 10);
        }
        log
    }

    fn set_tiered(&mut self, value: &str) {
        let (catalog_version, config) =
            (self.next_index, TopicConfig::new([("remote.storage.enable", value)]).unwrap());
        self.command(PartitionCommand::UpsertTopic {
            topic_id: TP.topic,
            catalog_version,
            partitions: vec![0],
            config,
        });
    }

    fn run_batches(&self, offsets: Range<i64>) -> Vec<TieredBatch> {
        let rows = reader::batches_in(self.tables(), TP, Offset(offsets.start)..Offset(offsets.end), 99).unwrap();
        let with_bytes = |batch: reader::Batch| {
            let entry = EntryView::parse(self.bodies[batch.row.index.0 as usize].clone()).unwrap();
            let slot = entry.slots().next().unwrap();
            TieredBatch { batch, checks: 3, bytes: entry.batch(&slot).into_bytes() }
        };
        rows.into_iter().map(with_bytes).collect()
    }

    /// An object with the runs between these offsets.
    fn upload(&self, boundaries: &[i64]) -> (Vec<u8>, Vec<(TopicPartition, TieredRunRow)>) {
        let mut object = ObjectBuilder::new(FeatureLevel::LATEST);
        for pair in boundaries.windows(2) {
            object.push(TP, self.run_batches(pair[0]..pair[1]));
        }
        (object.take_chunks().concat(), object.into_rows(OBJECT))
    }

    fn commit(&mut self, runs: Vec<(TopicPartition, TieredRunRow)>) {
        self.apply(EntryKind::Command, Command::Tier(TierCommand::CommitUpload { runs }).encode(FeatureLevel::LATEST));
    }

    fn local_from(&mut self, offset: i64) {
        let command = TierCommand::AdvanceLocalStart { partition: TP, offset: Offset(offset) };
        self.apply(EntryKind::Command, Command::Tier(command).encode(FeatureLevel::LATEST));
    }

    /// The log start, the local start and the remote end.
    fn offsets(&self) -> (i64, i64, Option<i64>) {
        let row = reader::partition_row(self.tables(), TP).unwrap().unwrap();
        (row.log_start.0, row.local_start.0, row.remote_end.map(|end| end.0))
    }
}

#[test]
fn runs_round_trip_and_every_corrupt_byte_is_detected() {
    let mut log = Log::tiered([]);
    for value_bytes in [10, 40_000, 10, 10, 10, 10] {
        log.append(1, value_bytes);
    }
    let (object, runs) = log.upload(&[0, 4, 6]);
    let bytes_of = |run: &TieredRunRow| object[run.byte_range().start as usize..run.byte_range().end as usize].to_vec();
    for ((_, run), offsets) in runs.iter().zip([0..4, 4..6]) {
        assert_eq!(tiered_run::decode(TP, run, &bytes_of(run).into()), Ok(log.run_batches(offsets)));
    }
    let run = &runs[1].1;
    for position in 0..bytes_of(run).len() {
        let mut corrupt = bytes_of(run);
        assert!(tiered_run::decode(TP, run, &corrupt[..position].to_vec().into()).is_err(), "cut at {position}");
        corrupt[position] ^= 0x10;
        assert!(tiered_run::decode(TP, run, &corrupt.into()).is_err(), "byte {position}");
    }
}

#[test]
fn an_upload_survives_a_deletion_of_its_first_records() {
    let mut log = Log::tiered([(1, 1); 6]);
    let (_, runs) = log.upload(&[0, 2, 5]);
    log.start_at(3);
    log.commit(runs.clone());
    log.local_from(6);
    assert_eq!(log.offsets(), (3, 5, Some(5)));
    assert_eq!(reader::runs_from(log.tables(), TP, Offset(0), 9), Ok(vec![runs[1].1]));
}

#[test]
fn only_the_last_part_of_a_run_in_the_lost_object_is_replaced() {
    const UNCHANGED: &[(Range<i64>, u128)] = &[(0..3, 1), (3..6, 1)];
    for (log_start, epoch, lost, boundaries, expected) in [
        (0, 0, 1, &[0, 3, 6][..], &[(0..3, 2), (3..6, 2)][..]),
        (0, 0, 1, &[2, 3], &[(0..2, 1), (2..3, 2), (3..6, 1)]),
        (2, 0, 1, &[2, 3], &[(2..3, 2), (3..6, 1)]),
        (3, 0, 1, &[2, 3], &[(3..6, 1)]),
        (0, 0, 1, &[0, 2, 6], UNCHANGED),
        (0, 0, 9, &[0, 3], UNCHANGED),
        (0, 2, 1, &[0, 3], UNCHANGED),
    ] {
        let mut log = Log::tiered([(1, 1); 6]);
        log.commit(log.upload(&[0, 3, 6]).1);
        let (_, mut runs) = log.upload(boundaries);
        runs.iter_mut().for_each(|(_, run)| run.object.id.random = 2);
        log.start_at(log_start);
        let lost = ObjectId { epoch: 0, random: lost };
        for command in [TierCommand::RaiseEpoch { epoch }, TierCommand::ReplaceRuns { lost, runs }] {
            log.apply(EntryKind::Command, Command::Tier(command).encode(FeatureLevel::LATEST));
        }
        let found = reader::runs_from(log.tables(), TP, Offset(0), 9).unwrap();
        let found = found.iter().map(|run| (run.base_offset.0..run.end_offset.0, run.object.id.random));
        assert_eq!(Vec::from_iter(found), expected, "{boundaries:?} from {log_start}");
    }
}

#[test]
fn disabling_deletes_the_runs_and_voids_late_commands() {
    let mut log = Log::tiered([(1, 1); 6]);
    let (_, runs) = log.upload(&[0, 2, 5]);
    log.commit(runs.clone());
    log.local_from(3);
    assert_eq!(reader::tiered_objects(log.tables()), Ok(vec![OBJECT]));
    log.set_tiered("false");
    log.commit(runs);
    log.local_from(5);
    assert_eq!((log.offsets(), reader::tiered_objects(log.tables())), ((3, 3, None), Ok(Vec::new())));
    log.set_tiered("true");
    log.commit(log.upload(&[3, 6]).1);
    assert_eq!(log.offsets(), (3, 3, Some(6)));
}

#[test]
fn local_retention_counts_arrival_and_size() {
    let log = Log::tiered([(900, 10), (1, 20), (1, 30)]);
    for (local_retention_ms, local_retention_bytes, expected) in
        [(None, None, 0), (Some(80), None, 1), (Some(79), Some(1 << 20), 2), (None, Some(1), 2), (Some(80), Some(0), 3)]
    {
        let config = TieringConfig { local_retention_ms, local_retention_bytes };
        assert_eq!(reader::local_retention_end(log.tables(), TP, config, TimestampMs(100)), Ok(Offset(expected)));
    }
}

/// The batch at offset 1 is young. A search that misses its row must not delete it.
#[test]
fn a_concurrent_local_start_causes_no_early_expiry() {
    let mut log = Log::tiered([1, 200, 1, 1, 1].map(|time| (time, 1)));
    log.commit(log.upload(&[0, 3]).1);
    let before = log.tables().snapshot();
    log.local_from(3);
    for reads_before in 0..30 {
        let tables = Changing {
            before: before.clone(),
            after: log.tables().snapshot(),
            reads_before,
            reads: AtomicUsize::new(0),
        };
        let end = reader::expired_end(&tables, TP, TimestampMs(KEEP_FROM)).unwrap();
        assert!(end <= Some(Offset(1)), "{end:?}, {reads_before} reads before");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// Twelve batches of one size, in runs of three. The reference is the same partition with all batches local.
    #[test]
    fn retention_differs_only_by_keeping_whole_runs(
        times in prop::collection::vec(prop_oneof![1 => Just(OLD), 8 => 0..KEEP_FROM, 1 => KEEP_FROM..200], 12),
        first_recent in 0..20_i64, runs in 1..=4_i64, first_run in 0..2_i64, local_start in 0..16_i64, kept in 0..14_u64,
    ) {
        let mut log = Log::tiered(times.iter().zip(0..).map(|(time, at)| (*time, if at < first_recent { 50 } else { 200 })));
        let batch_bytes = log.run_batches(0..1)[0].bytes.len() as u64;
        let (start, remote_end) = (3 * first_run, 3 * runs);
        log.commit(log.upload(&[0, 3, 6, 9, 12][..=runs as usize]).1);
        log.start_at(start);
        let ends = |log: &Log| {
            let by_size = reader::oversize_end(log.tables(), TP, kept * batch_bytes).unwrap().unwrap();
            (log.expired_end(KEEP_FROM).unwrap_or(start), by_size.0)
        };
        let (by_time, by_size) = ends(&log);
        log.local_from(local_start);
        let local_start = local_start.clamp(start, remote_end);
        let by_time = if by_time / 3 * 3 < local_start { by_time / 3 * 3 } else { by_time };
        prop_assert_eq!(ends(&log), (by_time, if by_size < local_start { by_size / 3 * 3 } else { by_size }));
        let sizes = reader::tier_sizes(log.tables(), TP).unwrap().unwrap();
        let expected = [12 - local_start, remote_end - start, 12 - remote_end].map(|count| count.cast_unsigned() * batch_bytes);
        prop_assert_eq!([sizes.local_bytes, sizes.remote_bytes, sizes.pending_bytes], expected);
        for time in &times {
            let expected = (start..remote_end).find(|at| times[*at as usize] >= *time).map(|at| at / 3 * 3);
            let found = reader::find_run_by_time(log.tables(), TP, Offset(start), TimestampMs(*time)).unwrap();
            prop_assert_eq!(found.map(|run| run.base_offset.0), expected);
        }
    }
}
