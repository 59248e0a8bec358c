//! Goal: a live batch reads the bytes first written, whichever file holds it, also during a replacement and after a crash in one.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use duolog_commit_log::*;
use duolog_types::{BatchLocation, FlushPolicy, LogIndex, Term};
use proptest::prelude::*;

use crate::common::*;

const END: u64 = 60;
const BODY_BYTES: u32 = 300;

fn body(index: u64) -> Vec<u8> {
    (0..u64::from(BODY_BYTES)).map(|at| (index * 31 + at) as u8).collect()
}

/// Entries `0..END` in several segments, all purged.
fn purged_log(disk: &SimDisk) -> CommitLog {
    let (log, _) = open(disk);
    log.append((0..END).map(|index| entry(index, 1, body(index), FlushPolicy::Now)).collect(), None).unwrap();
    log.purge(LogIndex(END - 1), Term(1));
    log.seal().unwrap();
    log
}

/// Two batches in every other entry of the range, in the order of a pack.
fn live(range: Range<u64>) -> Vec<BatchLocation> {
    let of_entry = |index| [location(index, 10..100), location(index, 120..BODY_BYTES)];
    let mut live: Vec<_> = range.filter(|index| index % 2 == 0).flat_map(of_entry).collect();
    live.sort();
    live
}

fn expected(location: &BatchLocation) -> Vec<u8> {
    body(location.index.0)[location.start as usize..][..location.size_bytes as usize].to_vec()
}

fn assert_readable(log: &CommitLog, context: &str) {
    let live = live(0..END);
    for (location, read) in live.iter().zip(log.read_batches(&live)) {
        assert_eq!(read.unwrap().as_deref(), Some(&expected(location)[..]), "{context}: {location:?}");
    }
}

/// Replaces the cold files of a range by a pack, as the cleaner does.
fn pack(log: &CommitLog, range: Range<u64>) -> Result<(), LogError> {
    let (live, range) = (live(range.clone()), LogIndex(range.start)..LogIndex(range.end));
    let mut writer = log.pack_writer(range.clone());
    for (location, read) in live.iter().zip(log.read_batches(&live)) {
        writer.append(*location, &read?.expect("a live batch"))?;
    }
    log.replace_cold(&range, writer.finish()?.as_slice())
}

/// Archives everything, packs each archive, and merges the packs.
fn clean(log: &CommitLog) -> Result<(), LogError> {
    log.archive_below(LogIndex(END))?;
    for file in log.segments().into_iter().filter(SegmentInfo::is_cold).rev() {
        pack(log, file.range.start.0..file.range.end.0)?;
    }
    pack(log, 0..END)
}

fn roles(log: &CommitLog) -> Vec<SegmentRole> {
    log.segments().iter().map(|file| file.role).collect()
}

fn only_pack(disk: &SimDisk) -> SegmentInfo {
    let log = purged_log(disk);
    clean(&log).unwrap();
    assert_eq!(roles(&log), [SegmentRole::Pack, SegmentRole::Active]);
    log.segments().remove(0)
}

#[test]
fn a_crash_at_any_operation_keeps_every_live_batch() {
    let intact = SimDisk::new();
    purged_log(&intact).close().unwrap();
    for operation in 0.. {
        let disk = intact.fork();
        disk.crash_at_operation(operation);
        let is_complete = open_with(&disk, small()).and_then(|(log, _)| clean(&log)).is_ok();
        if operation % 3 == 0 {
            disk.kill()
        } else {
            disk.power_loss(operation)
        }
        let opened = open_with(&disk, small());
        let (log, _) = opened.unwrap_or_else(|error| panic!("crash at {operation}: {error}: {:?}", disk.paths()));
        assert_readable(&log, &format!("crash at {operation}"));
        assert_eq!(log.holes().unwrap(), []);
        clean(&log).unwrap();
        log.remove_leftovers().unwrap();
        assert_eq!(disk.paths().len(), 2, "crash at {operation}: {:?}", disk.paths());
        if is_complete {
            break;
        }
    }
}

#[test]
fn reads_never_miss_while_files_are_replaced() {
    for _ in 0..10 {
        let (log, is_done) = (purged_log(&SimDisk::new()), AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    assert_readable(&log, "meanwhile");
                }
            });
            let cleaned = clean(&log).and_then(|()| pack(&log, 0..END));
            is_done.store(true, Ordering::Relaxed);
            cleaned.unwrap();
        });
    }
}

#[test]
fn an_archive_holds_only_entries_that_were_not_truncated() {
    for has_sidecars in [true, false] {
        let disk = SimDisk::new();
        let (log, _) = open(&disk);
        append_and_wait(&log, 0..20, 1);
        log.seal().unwrap();
        log.truncate_after(Some(LogIndex(9))).unwrap();
        append_and_wait(&log, 10..15, 2);
        log.truncate_after(Some(LogIndex(12))).unwrap();
        append_and_wait(&log, 13..15, 3);
        log.purge(LogIndex(14), Term(3));
        log.seal().unwrap();
        log.archive_below(LogIndex(15)).unwrap();
        assert_eq!(roles(&log), [SegmentRole::Archive, SegmentRole::Archive, SegmentRole::Active]);
        log.close().unwrap();
        for sidecar in disk.paths().iter().filter(|path| !has_sidecars && path.to_string_lossy().ends_with(".index")) {
            Disk::remove(&disk, sidecar).unwrap();
        }
        let (log, _) = open(&disk);
        let terms: Vec<u64> =
            (0..20).filter_map(|index| Some(log.read_any(LogIndex(index)).unwrap()?.term.0)).collect();
        assert_eq!(terms, [[1; 10].as_slice(), &[2, 2, 2, 3, 3]].concat());
    }
}

#[test]
fn every_corrupt_byte_of_a_pack_is_found_and_its_index_survives_it() {
    let disk = SimDisk::new();
    let file = only_pack(&disk);
    let data_end = 48 + live(0..END).iter().map(|batch| 24 + batch.size_bytes as usize).sum::<usize>();
    for at in (0..file.size_bytes as usize).filter(|at| at % 97 == 0 || *at < 100 || *at >= data_end) {
        let disk = disk.fork();
        flip(&disk, &file.path, at);
        let reports = inspect(&disk.process(), Path::new(DIR)).unwrap();
        assert!(matches!(reports[0].finding, Some(Finding::Corruption(_))), "byte {at}");
        if !(48..data_end).contains(&at) {
            assert_readable(&open(&disk).0, &format!("byte {at}"));
        }
    }
}

#[test]
fn a_corrupt_pack_does_not_hide_an_archive_of_the_same_entries() {
    let disk = SimDisk::new();
    let (log, first) = (purged_log(&disk), live(0..END)[0]);
    log.archive_below(LogIndex(END)).unwrap();
    let mut writer = log.pack_writer(LogIndex(0)..LogIndex(1));
    writer.append(first, &expected(&first)).unwrap();
    log.add_packs(writer.finish().unwrap().as_slice()).unwrap();
    flip(&disk, &log.segments()[0].path, 100);
    assert_readable(&log, "overlap");
}

#[test]
fn an_unreadable_page_of_a_pack_spares_the_other_blocks() {
    let disk = SimDisk::new();
    let file = only_pack(&disk);
    let (log, live) = (open(&disk).0, live(0..END));
    assert_readable(&log, "before");
    disk.break_page(&file.path, 0);
    let reads = log.read_batches(&live);
    assert!(matches!(reads[0], Err(LogError::Corrupt { .. })), "{:?}", reads[0]);
    assert_eq!(reads[live.len() - 1].as_ref().unwrap().as_deref(), Some(&expected(&live[live.len() - 1])[..]));
}

#[test]
fn a_quiet_log_preallocates_little() {
    let disk = SimDisk::new();
    let (log, _) = open_with(&disk, LogOptions::default()).unwrap();
    log.append((0..6).map(|index| entry(index, 1, vec![1; 1 << 20], FlushPolicy::Now)).collect(), None).unwrap();
    log.seal().unwrap();
    append_and_wait(&log, 6..7, 1);
    assert!(disk.file(&segment_files(&disk)[1]).len() <= 2 << 20);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_pack_returns_exactly_its_batches_and_has_the_predicted_size(
        batches in prop::collection::btree_map((0..40_u64, 0..3_u32), (0..20_000_u32, any::<bool>()), 1..60),
        is_reversed in any::<bool>(),
    ) {
        let (log, _) = open(&SimDisk::new());
        let mut all: Vec<_> = batches.iter().map(|((index, start), (size, is_live))| (location(*index, *start..start + size), *is_live)).collect();
        all.sort();
        let bytes = |location: &BatchLocation| vec![location.index.0 as u8 + location.start as u8; location.size_bytes as usize];
        let (mut writer, mut size) = (log.pack_writer(LogIndex(0)..LogIndex(40)), PackSize::default());
        for (location, _) in all.iter().filter(|(_, is_live)| *is_live) {
            writer.append(*location, &bytes(location)).unwrap();
            prop_assert!(writer.append(*location, b"").is_err(), "not ascending");
            size.add(location);
        }
        let written = writer.finish().unwrap();
        prop_assert_eq!(written.as_ref().map_or(0, WrittenPack::size_bytes), size.file_bytes());
        log.add_packs(written.as_slice()).unwrap();
        if is_reversed {
            all.reverse();
        }
        let reads = log.read_batches(&all.iter().map(|(location, _)| *location).collect::<Vec<_>>());
        for ((location, is_live), read) in all.iter().zip(reads) {
            prop_assert!(read.unwrap().map(Vec::from) == is_live.then(|| bytes(location)), "{:?}", location);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_range_of_a_pack_has_the_later_batches_of_its_partition(
        sizes in prop::collection::vec(prop_oneof![0_u32..2, 0_u32..3_000, 0_u32..70_000], 1..END as usize),
        expected_bytes in 0_u64..400_000,
    ) {
        let disk = SimDisk::new();
        let log = purged_log(&disk);
        let batch = |(size, index): (u32, u64)| (location(index, 0..size), bytes::Bytes::from(vec![index as u8; size as usize]));
        let mut batches: Vec<_> = sizes.into_iter().zip(0..).map(batch).collect();
        batches.sort();
        prop_assert!(log.read_pack_range(batches[0].0, expected_bytes).is_none());
        let mut writer = log.pack_writer(LogIndex(0)..LogIndex(END));
        for (location, bytes) in &batches {
            writer.append(*location, bytes).unwrap();
        }
        log.add_packs(writer.finish().unwrap().as_slice()).unwrap();
        for (number, (first, _)) in batches.iter().enumerate() {
            let later = batches[number..].iter().filter(|(location, _)| location.partition == first.partition).cloned();
            prop_assert!(log.read_pack_range(*first, expected_bytes).unwrap().eq(later), "from {:?}", first);
        }
    }
}

const LINKED_DIR: &str = "/linked";

fn open_linked(disk: &SimDisk) -> CommitLog {
    let opened = CommitLog::open(Arc::new(disk.process()), Path::new(LINKED_DIR), small(), Arc::new(NoopObserver));
    opened.unwrap().0
}

#[test]
fn links_keep_their_entries_through_a_crash_and_a_truncation() {
    for is_full in [false, true] {
        for operation in 0.. {
            let disk = SimDisk::new();
            let (log, _) = open_stepped(&disk, LogOptions { segment_size_bytes: 16 << 10, ..small_without_timers() });
            let entries = (0..END + 2).map(|index| entry(index, 1, body(index), FlushPolicy::Now));
            log.append(entries.collect(), None).unwrap();
            log.flush_and_wait().unwrap();
            disk.set_space_bytes_max(is_full.then(|| disk.used_bytes()));
            disk.crash_at_operation(operation);
            let is_complete = log.link_into(Path::new(LINKED_DIR), LogIndex(END)).is_ok();
            disk.power_loss(operation);

            let (log, _) = open_stepped(&disk, small_without_timers());
            if !is_complete {
                log.link_into(Path::new(LINKED_DIR), LogIndex(END)).unwrap();
            }
            log.truncate_after(Some(LogIndex(END - 1))).unwrap();
            log.close().unwrap();
            let linked = open_linked(&disk);
            assert_readable(&linked, &format!("operation {operation}, full: {is_full}"));
            assert_eq!(linked.read_any(LogIndex(END)).unwrap(), None);
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn links_follow_the_cleaner_and_outlast_their_source() {
    let disk = SimDisk::new();
    let log = purged_log(&disk);
    log.link_into(Path::new(LINKED_DIR), LogIndex(END / 2)).unwrap();
    clean(&log).unwrap();
    log.link_into(Path::new(LINKED_DIR), LogIndex(END)).unwrap();
    delete_below(&log, END).unwrap();
    disk.power_loss(1);
    let linked = open_linked(&disk);
    assert_eq!(roles(&linked), [SegmentRole::Pack, SegmentRole::Active]);
    assert_readable(&linked, "without the source");
}
