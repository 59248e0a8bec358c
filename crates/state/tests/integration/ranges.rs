//! Goal: a range of a pack gives the same batches as the rows.
//! Method: seeded logs (`SampleLog`) with deferred messages, compaction, deletions and new terms. The live batches are packed at
//! several points, and some are lost or corrupt. Each pack is read from each row, with earlier and later states.

use std::collections::BTreeMap;

use bytes::Bytes;
use duolog_state::conformance::SampleLog;
use duolog_state::reader::{self, StoredBatch};
use duolog_state::{AppliedEntry, Machine, MemoryTables, TableReader};
use duolog_types::{BatchLocation, LogIndex, Offset, TopicPartition};
use proptest::prelude::*;

const ENTRIES: usize = 300;
const ENTRIES_PER_STATE: usize = 50;

type Pack = BTreeMap<BatchLocation, Bytes>;

fn stored(log: &[AppliedEntry], BatchLocation { index, start, size_bytes, .. }: BatchLocation) -> Bytes {
    log[index.0 as usize].body.slice(start as usize..(start + size_bytes) as usize)
}

fn pack(tables: &dyn TableReader, log: &[AppliedEntry], salt: usize) -> Pack {
    let live = reader::live_batches(tables, LogIndex(0)..LogIndex(u64::MAX), None, usize::MAX).unwrap();
    let mut pack = Pack::new();
    for (batch, number) in live.iter().zip(salt..) {
        let mut bytes = stored(log, batch.location).to_vec();
        let position = number % bytes.len();
        match number % 23 {
            0 => bytes.clear(),
            11 => bytes[position] ^= 1,
            _ => {}
        }
        pack.insert(batch.location, bytes.into());
    }
    pack
}

/// Returns the number of ranges with several batches.
fn check_partition(tables: &dyn TableReader, log: &[AppliedEntry], packs: &[Pack], tp: TopicPartition) -> usize {
    let (rows, mut long_ranges) = (reader::scan_batches(tables, tp, Offset(0), usize::MAX).unwrap(), 0);
    for (number, first) in rows.iter().enumerate() {
        let end = first.base_offset.plus(if number % 4 == 3 { 5 } else { 1_000 });
        for pack in packs {
            let later = pack.range(StoredBatch::of_row(tp, first).location..);
            let packed = later.take_while(|(at, _)| at.partition == tp).map(|(at, bytes)| (*at, bytes.clone()));
            let mut batches = Vec::new();
            let Some(next) =
                reader::verified_range(tables, tp, first, end, packed, |batch| batches.push(batch)).unwrap()
            else {
                continue;
            };
            let rows = &rows[number..number + batches.len()];
            let expected: Vec<_> = rows.iter().map(|row| stored(log, StoredBatch::of_row(tp, row).location)).collect();
            assert_eq!(batches, expected, "{tp} from {}", first.base_offset);
            assert!(rows.iter().all(|batch| !batch.row.is_reference()));
            assert!(next == rows.last().unwrap().end_offset() && next <= end);
            long_ranges += usize::from(batches.len() > 1);
        }
    }
    long_ranges
}

fn check(seed: u64) -> usize {
    let mut sample = SampleLog::new(seed);
    let log: Vec<AppliedEntry> = sample.by_ref().take(ENTRIES).collect();
    let (mut machine, mut packs) = (Machine::open(MemoryTables::new()).unwrap(), Vec::new());
    for entries in log.chunks(ENTRIES_PER_STATE) {
        machine.apply(entries).unwrap();
        packs.push(pack(machine.tables(), &log, (seed % 10_000) as usize));
    }
    let (mut machine, mut long_ranges) = (Machine::open(MemoryTables::new()).unwrap(), 0);
    for entries in log.chunks(ENTRIES_PER_STATE) {
        machine.apply(entries).unwrap();
        for tp in sample.all_partitions() {
            long_ranges += check_partition(machine.tables(), &log, &packs, tp);
        }
    }
    long_ranges
}

#[test]
fn sample_logs_have_ranges_of_several_batches() {
    assert!((0..4).map(check).sum::<usize>() > 10);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_range_equals_its_rows(seed in any::<u64>()) {
        check(seed);
    }
}
