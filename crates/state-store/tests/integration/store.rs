//! Goal: RocksDB meets the table contract, and its files always hold the state at one applied index.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use duolog_state::conformance::{self, SampleLog};
use duolog_state::rows::Applied;
use duolog_state::{
    AppliedEntry, Machine, MemoryTables, TableId, TableReader, TableWriter, WriteSet, codec, keys, reader, state_hash,
};
use duolog_state_store::{RocksTables, StoreBudget, StoreError};
use duolog_types::blocking::on_worker;
use duolog_types::{FeatureLevel, LogIndex, Offset, Term, TopicId, TopicPartition};
use rocksdb::perf::{self, PerfContext, PerfMetric, PerfStatsLevel};
use tempfile::TempDir;

fn open(path: &Path) -> Machine<RocksTables> {
    Machine::open(RocksTables::open(path, &StoreBudget::default()).unwrap()).unwrap()
}

fn apply_all<T: TableWriter>(machine: &mut Machine<T>, log: &[AppliedEntry]) {
    for run in log.chunks(7) {
        machine.apply(run).unwrap();
    }
}

fn hash_of_replay(log: &[AppliedEntry]) -> u64 {
    let mut machine = Machine::open(MemoryTables::new()).unwrap();
    apply_all(&mut machine, log);
    state_hash(machine.tables()).unwrap()
}

fn log(length: usize) -> Vec<AppliedEntry> {
    SampleLog::new(11).take(length).collect()
}

fn index(applied: Option<Applied>) -> Option<LogIndex> {
    applied.map(|applied| applied.index)
}

#[test]
fn rocksdb_conforms() {
    let directory = TempDir::new().unwrap();
    let mut next = 0..;
    conformance::check(|| {
        let path = directory.path().join(format!("{}", next.next().unwrap()));
        RocksTables::open(&path, &StoreBudget::default()).unwrap()
    })
    .unwrap();
}

#[test]
fn read_leaves_its_worker_only_for_blocks_that_are_not_cached() {
    const TABLE: TableId = TableId::ConsumeQueue;
    static LEFT: AtomicUsize = AtomicUsize::new(0);
    fn leave(step: &mut dyn FnMut()) {
        LEFT.fetch_add(1, Ordering::Relaxed);
        step();
    }
    let directory = TempDir::new().unwrap();
    let mut tables = RocksTables::open(directory.path(), &StoreBudget::default()).unwrap();
    let rows: Vec<_> = (0..200_u8).map(|number| (vec![number; 32], vec![number; 1_000])).collect();
    let mut changes = WriteSet::default();
    for (key, value) in rows.iter().cloned() {
        changes.put(TABLE, key, value);
    }
    tables.write(&changes).unwrap();
    tables.flush().unwrap();
    for misses in [3, 0] {
        on_worker(leave, || {
            assert_eq!(tables.get(TABLE, &rows[0].0).unwrap().as_ref(), Some(&rows[0].1));
            assert_eq!(tables.last(TABLE, &rows[0].0, &rows[100].0).unwrap().as_ref(), Some(&rows[99]));
            // The scan begins in a cached block.
            assert_eq!(tables.scan(TABLE, &rows[0].0, None, usize::MAX).unwrap(), rows);
        });
        assert_eq!(LEFT.swap(0, Ordering::Relaxed), misses);
    }
    assert_eq!(tables.reader().corruption(), None);
}

#[test]
fn snapshot_equals_memory_state_without_later_runs() {
    let directory = TempDir::new().unwrap();
    let log = log(600);
    let mut machine = open(directory.path());
    apply_all(&mut machine, &log[..100]);
    let reader = machine.tables().reader();
    let snapshot = reader.snapshot();
    apply_all(&mut machine, &log[100..]);
    let (applied, hash) = snapshot.state_hash().unwrap();
    assert_eq!((index(applied), hash), (Some(LogIndex(99)), hash_of_replay(&log[..100])));
    let (applied, hash) = reader.snapshot().state_hash().unwrap();
    assert_eq!((index(applied), hash), (Some(LogIndex(599)), hash_of_replay(&log)));
}

#[test]
fn the_durable_position_follows_flushes_only() {
    let directory = TempDir::new().unwrap();
    let log = log(300);
    let mut machine = open(directory.path());
    assert_eq!(machine.tables().durable_applied().unwrap(), None);
    apply_all(&mut machine, &log[..100]);
    assert_eq!(machine.tables().durable_applied().unwrap(), None);
    machine.tables().flush().unwrap();
    assert_eq!(index(machine.tables().durable_applied().unwrap()), Some(LogIndex(99)));
    apply_all(&mut machine, &log[100..]);
    assert_eq!(index(machine.tables().durable_applied().unwrap()), Some(LogIndex(99)));
    drop(machine);
    // Closing flushes, so the reopened state is durable.
    let reopened = open(directory.path());
    assert_eq!(index(reopened.applied()), Some(LogIndex(299)));
    assert_eq!(index(reopened.tables().durable_applied().unwrap()), Some(LogIndex(299)));
}

#[test]
fn checkpoint_is_independent_state() {
    let directory = TempDir::new().unwrap();
    let (live, checkpoint) = (directory.path().join("live"), directory.path().join("checkpoint"));
    let log = log(400);
    let mut machine = open(&live);
    apply_all(&mut machine, &log[..250]);
    assert_eq!(index(machine.tables().checkpoint(&checkpoint).unwrap()), Some(LogIndex(249)));
    apply_all(&mut machine, &log[250..]);
    let mut copy = open(&checkpoint);
    assert_eq!(copy.tables().snapshot().state_hash().unwrap().1, hash_of_replay(&log[..250]));
    apply_all(&mut copy, &log[250..]);
    assert_eq!(copy.tables().snapshot().state_hash().unwrap(), machine.tables().snapshot().state_hash().unwrap());
    let error = machine.tables().checkpoint(&checkpoint).unwrap_err();
    assert!(error.to_string().contains("checkpoint"), "{error}");
}

#[test]
fn concurrent_checkpoint_matches_its_reported_position() {
    let directory = TempDir::new().unwrap();
    let log = log(1_500);
    let mut machine = open(&directory.path().join("live"));
    apply_all(&mut machine, &log[..100]);
    let files = machine.tables().files();
    let path = |number: usize| directory.path().join(format!("copy-{number}"));
    let positions: Vec<Option<Applied>> = std::thread::scope(|scope| {
        let copying = scope.spawn(|| (0..5).map(|number| files.checkpoint(&path(number)).unwrap()).collect());
        apply_all(&mut machine, &log[100..]);
        copying.join().unwrap()
    });
    for (number, position) in positions.into_iter().enumerate() {
        let end = index(position).expect("a hundred entries were applied before").0 as usize + 1;
        let copy = open(&path(number));
        assert!(end >= 100, "{end}");
        assert_eq!(copy.tables().snapshot().state_hash().unwrap(), (position, hash_of_replay(&log[..end])));
    }
    assert_eq!(files.make_durable().unwrap(), machine.applied());
}

#[test]
fn reopened_state_has_no_recent_batches() {
    let (directory, log) = (TempDir::new().unwrap(), log(20));
    apply_all(&mut open(directory.path()), &log);
    let mut machine = open(directory.path());
    assert_eq!(index(machine.applied()), Some(LogIndex(19)));
    assert_eq!(machine.take_recent_batches(LogIndex(19)..LogIndex(20)), None);
}

#[test]
fn two_groups_share_one_budget() {
    let directory = TempDir::new().unwrap();
    let budget = StoreBudget::new(4 << 20, 1 << 20);
    let log = log(200);
    let mut machines: Vec<_> = ["a", "b"]
        .iter()
        .map(|name| Machine::open(RocksTables::open(&directory.path().join(name), &budget).unwrap()).unwrap())
        .collect();
    for machine in &mut machines {
        apply_all(machine, &log);
    }
    assert!(budget.write_buffer_usage_bytes() > 0);
    // Twelve tables of two groups with a few rows each must not use up the budget by their mere existence.
    assert!(budget.write_buffer_usage_bytes() < 3 << 20, "{}", budget.write_buffer_usage_bytes());
}

/// Such a read runs on a shard. If it steps over the deleted rows, the leader loses its lease.
#[test]
fn cost_of_reading_an_empty_partition_is_independent_of_deleted_topics() {
    let directory = TempDir::new().unwrap();
    let mut tables = RocksTables::open(directory.path(), &StoreBudget::default()).unwrap();
    let [deleted, empty] = [1, 2].map(|id| TopicPartition { topic: TopicId([id; 16]), partition: 0 });
    let (mut puts, mut deletion) = (WriteSet::default(), WriteSet::default());
    (0..5_000).for_each(|offset| puts.put(TableId::ConsumeQueue, keys::batch(deleted, Offset(offset)), vec![0]));
    deletion.delete_range(TableId::ConsumeQueue, deleted.topic.0.to_vec(), keys::topic_end(deleted.topic));
    deletion.note_emptied_partition();
    tables.write(&puts).and_then(|()| tables.write(&deletion)).unwrap();

    perf::set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    let mut is_cheap = |tables: &dyn TableReader| {
        counters.reset();
        assert_eq!(reader::last_batch(tables, empty).unwrap(), None);
        (1..200).contains(&counters.metric(PerfMetric::UserKeyComparisonCount))
    };
    // The flush runs in the background.
    let deadline = Instant::now() + Duration::from_mins(1);
    while !(is_cheap(&tables) && is_cheap(&tables.snapshot())) {
        assert!(Instant::now() < deadline, "the reads still step over the deleted rows");
        thread::sleep(Duration::from_millis(10));
    }
}

/// Otherwise retention would flush a busy broker group once for each idle partition.
#[test]
fn emptying_a_partition_whose_rows_are_on_disk_causes_no_flush() {
    let directory = TempDir::new().unwrap();
    let mut tables = RocksTables::open(directory.path(), &StoreBudget::default()).unwrap();
    let [idle, busy] = [1, 2].map(|id| TopicPartition { topic: TopicId([id; 16]), partition: 0 });
    let batches = |partition| {
        let mut puts = WriteSet::default();
        (0..1_000).for_each(|offset| puts.put(TableId::ConsumeQueue, keys::batch(partition, Offset(offset)), vec![0]));
        puts
    };
    tables.write(&batches(idle)).unwrap();
    tables.flush().unwrap();
    let mut deletion = WriteSet::default();
    deletion.delete_range(TableId::ConsumeQueue, keys::batch(idle, Offset(0)), keys::batch(idle, Offset(1_000)));
    deletion.note_emptied_partition();
    tables.write(&batches(busy)).and_then(|()| tables.write(&deletion)).unwrap();

    // RocksDB logs each requested flush. The one that closes the database is not among them.
    drop(tables);
    let log = fs::read_to_string(directory.path().join("LOG")).unwrap();
    assert_eq!(log.matches("Manual atomic flush start").count(), 1, "{log}");
}

#[test]
fn opens_directory_of_build_with_fewer_tables() {
    let directory = TempDir::new().unwrap();
    let before = ["default", "meta", "catalog", "topics", "consume_queue", "time_index", "leader_epochs", "producers"];
    let mut options = rocksdb::Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let db = rocksdb::DB::open_cf(&options, directory.path(), before).unwrap();
    let applied = Applied { term: Term(3), index: LogIndex(41) };
    db.put_cf(db.cf_handle("meta").unwrap(), keys::APPLIED, codec::encode(&applied, FeatureLevel::LATEST)).unwrap();
    drop(db);
    let machine = open(directory.path());
    assert_eq!(machine.applied(), Some(applied));
    for table in TableId::ALL.into_iter().filter(|table| *table != TableId::Meta) {
        assert_eq!(machine.tables().scan(table, b"", None, 1).unwrap(), [], "{}", table.name());
    }
    drop(machine);
    assert_eq!(open(directory.path()).applied(), Some(applied));
}

#[test]
fn table_of_a_newer_build_does_not_prevent_a_rollback() {
    let (directory, mut options, log) = (TempDir::new().unwrap(), rocksdb::Options::default(), log(50));
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let [path, copy] = ["db", "copy"].map(|name| directory.path().join(name));
    drop(rocksdb::DB::open_cf(&options, &path, ["newer"]).unwrap());
    let mut machine = open(&path);
    apply_all(&mut machine, &log);
    machine.tables().files().checkpoint(&copy).unwrap();
    assert_eq!(state_hash(open(&copy).tables()).unwrap(), hash_of_replay(&log));
}

/// Flushes the state after 25 and after 50 entries. Then inverts the byte at `position` of the manifest's last record,
/// which starts with a checksum (4 bytes), a length (2) and a type (1).
fn corrupt_manifest(position: usize) -> TempDir {
    let directory = TempDir::new().unwrap();
    let mut machine = open(directory.path());
    for half in log(50).chunks(25) {
        apply_all(&mut machine, half);
        machine.tables().flush().unwrap();
    }
    drop(machine);
    let manifest = directory.path().join(fs::read_to_string(directory.path().join("CURRENT")).unwrap().trim());
    let mut bytes = fs::read(&manifest).unwrap();
    let next = |start: &usize| {
        let length = u16::from_le_bytes([bytes[start + 4], bytes[start + 5]]);
        Some(start + 7 + usize::from(length)).filter(|next| *next < bytes.len())
    };
    let last = std::iter::successors(Some(0), next).last().unwrap();
    bytes[last + position] ^= 0xff;
    fs::write(manifest, bytes).unwrap();
    directory
}

#[test]
fn corruption_is_reported_with_directory() {
    let directory = corrupt_manifest(7);
    let error = RocksTables::open(directory.path(), &StoreBudget::default()).err().expect("the manifest is corrupt");
    assert!(matches!(error, StoreError::Corrupt { .. }), "{error:?}");
    assert!(error.to_string().starts_with(&directory.path().display().to_string()), "{error}");
}

/// RocksDB 11.8.1 treats a record that ends beyond the manifest as an interrupted write. The replica then replays its
/// log, or copies the state if the log is purged.
#[test]
fn corrupt_record_length_in_the_manifest_leaves_an_earlier_state() {
    let (directory, earlier) = (corrupt_manifest(5), log(25));
    let machine = open(directory.path());
    assert_eq!(index(machine.applied()), earlier.last().map(|entry| entry.index));
    assert_eq!(state_hash(machine.tables()).unwrap(), hash_of_replay(&earlier));
}

#[test]
fn verify_detects_bit_flip_and_blocks_reopening() {
    let directory = TempDir::new().unwrap();
    let mut machine = open(directory.path());
    apply_all(&mut machine, &log(600));
    machine.tables().flush().unwrap();
    drop(machine);
    let verify = || -> Result<usize, StoreError> {
        let tables = RocksTables::open(directory.path(), &StoreBudget::default())?;
        let reader = tables.reader();
        let mut sum = 0;
        for table in TableId::ALL {
            let mut from = Some(Vec::new());
            while let Some(row) = from {
                let (bytes, next) = reader.verify(table, &row, 1_000)?;
                assert!(next.as_ref().is_none_or(|next| *next > row || sum == 0), "verification advances");
                sum += bytes;
                from = next;
            }
        }
        assert_eq!(reader.corruption(), None);
        Ok(sum)
    };
    let whole = verify().unwrap();
    assert!(whole > 10_000, "{whole}");
    // The largest file starts with a data block.
    let files = fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let largest = tables.max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    bytes[100] ^= 1;
    fs::write(&largest, &bytes).unwrap();
    let error = verify().unwrap_err();
    assert!(matches!(error, StoreError::Corrupt { operation: "verify", .. }), "{error:?}");
    // The tables stay marked after the bit is restored, because bad data may have been read meanwhile.
    bytes[100] ^= 1;
    fs::write(&largest, &bytes).unwrap();
    let error = RocksTables::open(directory.path(), &StoreBudget::default()).err().expect("it was corrupt");
    assert!(matches!(error, StoreError::Corrupt { operation: "open", .. }), "{error:?}");
    assert_eq!(std::io::Error::from(error).kind(), std::io::ErrorKind::InvalidData);
}

#[test]
fn intact_tables_reopen_after_transient_read_error() {
    let directory = TempDir::new().unwrap();
    let mut machine = open(directory.path());
    apply_all(&mut machine, &log(50));
    machine.tables().flush().unwrap();
    let applied = machine.applied();
    drop(machine);
    let mark = |offset: u32| {
        let reason = format!("IO error: While pread offset {offset} len 100: /d/000012.sst: Input/output error");
        fs::write(directory.path().join("CORRUPT"), reason).unwrap();
    };
    for offset in [4_096, 8_192] {
        mark(offset);
        assert_eq!(open(directory.path()).applied(), applied);
        assert_eq!(open(directory.path()).applied(), applied);
    }
    // The same locations fail again.
    for offset in [4_096, 8_192] {
        mark(offset);
        let error = RocksTables::open(directory.path(), &StoreBudget::default()).err().expect("the disk is bad there");
        assert!(matches!(error, StoreError::Corrupt { operation: "open", .. }), "{error:?}");
    }
}
