//! Goal: a torn tail is truncated, corruption of flushed data is rejected, and no partial entry is served.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::common::*;
use duolog_commit_log::*;
use duolog_types::{FlushPolicy, LogIndex, Term};

const NEVER: FlushPolicy = FlushPolicy::WithinMs(u32::MAX);

/// A killed log with ten entries recorded as flushed, then five that are not. Returns the disk, the segment, its bytes
/// without trailing zeros, and the position of the five.
fn killed_log() -> (SimDisk, PathBuf, Vec<u8>, usize) {
    killed_log_on(SimDisk::new())
}

/// Data that a failed flush left only in the page cache may change after it was verified.
#[test]
fn recovery_never_checksums_changed_tail_bytes() {
    struct Changes;
    impl DiskHook for Changes {
        fn after_read(&self, bytes: &mut [u8]) -> std::io::Result<()> {
            // Matches the read of a single record; a scan reads more.
            if (65..1000).contains(&bytes.len()) {
                *bytes.last_mut().expect("not empty") ^= 1;
            }
            Ok(())
        }
    }
    let (disk, ..) = killed_log();
    let hooked = HookedDisk::new(Arc::new(disk.process()), Arc::new(Changes));
    let opened = CommitLog::open(Arc::new(hooked), Path::new(DIR), small(), Arc::new(NoopObserver));
    assert!(matches!(opened, Err(LogError::Corrupt { .. })), "{:?}", opened.map(|(_, recovered)| recovered));
    assert_eq!(open(&disk).1.last, Some((Term(1), LogIndex(14))), "nothing was changed");
}

#[test]
fn file_truncated_at_any_byte_opens_with_complete_entries() {
    let (original, path, bytes, flushed) = killed_log();
    for cut in flushed - 40..=bytes.len() {
        let disk = original.fork();
        disk.set_file(&path, &bytes[..cut]);
        let opened = open_with(&disk, small());
        // Only the first late record reports that the ten are flushed.
        let claimed = cut >= flushed + 72;
        if !claimed && cut < flushed {
            let (log, recovered) = opened.unwrap();
            assert!(recovered.last.unwrap().1.0 >= 8 && log.read_any(LogIndex(8)).unwrap().is_some(), "cut at {cut}");
            continue;
        }
        let (log, recovered) = opened.unwrap_or_else(|error| panic!("cut at {cut}: {error}"));
        let next = recovered.last.unwrap().1.0 + 1;
        assert!(next >= 10, "cut at {cut}");
        assert!(!recovered.torn.is_some_and(|tail| tail.has_written_records), "cut at {cut}");
        for i in 0..next {
            let expected = if i < 10 { format!("body {i} of 1") } else { format!("late {i}") };
            assert_eq!(log.read_any(LogIndex(i)).unwrap().unwrap().body, expected, "cut at {cut}");
        }
        append_and_wait(&log, next..next + 2, 2);
        disk.power_loss(cut as u64);
        let (log, recovered) = open(&disk);
        assert_eq!(recovered.last, Some((Term(2), LogIndex(next + 1))), "cut at {cut}");
        assert_eq!(log.read_any(LogIndex(9)).unwrap().unwrap().body, "body 9 of 1");
    }
}

#[test]
fn a_flipped_byte_is_corruption_below_the_flushed_position_and_a_torn_tail_above() {
    let (original, path, bytes, flushed) = killed_log();
    let (mut corrupt, mut torn) = (0, 0);
    for at in (0..bytes.len()).step_by(3) {
        let disk = original.fork();
        let mut corrupted = bytes.clone();
        corrupted[at] ^= 0x40;
        disk.set_file(&path, &corrupted);
        match open_with(&disk, small()) {
            Err(LogError::Corrupt { file, .. }) => {
                assert!(at < flushed, "byte {at} was never flushed");
                assert_eq!(file, path);
                assert_eq!(disk.file(&path), corrupted, "nothing is changed");
                corrupt += 1;
            }
            Err(LogError::UnsupportedVersion { .. }) => assert!(at < 64),
            Err(error) => panic!("byte {at}: {error}"),
            Ok((log, recovered)) => {
                let whole = recovered.last == Some((Term(1), LogIndex(14)));
                // A flipped padding byte is harmless.
                assert!(whole || at >= flushed, "byte {at} was flushed");
                for i in 0..=recovered.last.unwrap().1.0 {
                    assert!(log.read_any(LogIndex(i)).unwrap().is_some());
                }
                if !whole {
                    let tail = recovered.torn.expect("reported");
                    assert!(tail.segment == path && tail.position_bytes as usize <= at && tail.bytes_cut > 0);
                    torn += 1;
                }
            }
        }
    }
    assert!(corrupt > 100 && torn > 50, "{corrupt} {torn}");
}

#[test]
fn corrupt_last_record_is_not_taken_for_an_interrupted_write() {
    let (original, path, mut bytes, _) = killed_log();
    let body = bytes.windows(7).position(|part| part == b"late 14").unwrap();
    bytes[body] ^= 0x40;
    let disk = original.fork();
    disk.set_file(&path, &[&bytes[..], &[0; 64]].concat());
    assert!(open(&disk).1.torn.unwrap().has_written_records);
}

#[test]
fn corrupt_segment_header_never_loses_flushed_entries() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    append_and_wait(&log, 0..100, 1);
    log.close().unwrap();
    // The segment that this restart creates holds little more than its header. An idle mark would leave no tail.
    let (log, _) = open_with(&disk, small_without_timers()).unwrap();
    append_and_wait(&log, 100..102, 1);
    append_and_wait(&log, 102..104, 1);
    disk.kill();
    drop(log);
    corrupt_each_byte_of_the_last_header(&disk);
    // Recovery alone writes the next segment, from the tail of the last one.
    assert!(open(&disk).1.rewritten_bytes > 0);
    disk.kill();
    corrupt_each_byte_of_the_last_header(&disk);
}

#[test]
fn corrupt_header_of_an_empty_segment_loses_nothing() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    append_and_wait(&log, 0..10, 1);
    log.save_vote("vote".into(), Box::new(|saved| saved.unwrap()));
    log.flush_and_wait().unwrap();
    log.close().unwrap();
    let (_log, recovered) = open(&disk);
    assert_eq!(recovered.rewritten_bytes, 0);
    disk.kill();
    flip(&disk, &segment_files(&disk).pop().unwrap(), 70);
    let (_, recovered) = open(&disk);
    assert_eq!((recovered.last, recovered.vote), (Some((Term(1), LogIndex(9))), Some("vote".into())));
}

fn corrupt_each_byte_of_the_last_header(disk: &SimDisk) {
    let path = segment_files(disk).pop().unwrap();
    let bytes = disk.file(&path);
    let header_bytes = 64 + 50;
    for at in 0..header_bytes {
        let disk = disk.fork();
        let mut corrupt = bytes.clone();
        corrupt[at] ^= 0x40;
        disk.set_file(&path, &corrupt);
        match open_with(&disk, small()) {
            Err(LogError::Corrupt { file, .. } | LogError::UnsupportedVersion { file, .. }) => assert_eq!(file, path),
            Err(error) => panic!("byte {at}: {error}"),
            Ok((_, recovered)) => panic!("byte {at}: opened up to {:?}", recovered.last),
        }
        assert_eq!(disk.file(&path), corrupt, "nothing is changed");
    }
}

/// The CRC of a segment's first record has no salt. A power loss may keep a message but lose the unflushed start of its
/// segment.
#[test]
fn segment_embedded_in_message_is_not_corruption() {
    let other = SimDisk::new();
    for _ in 0..9 {
        drop(open(&other));
        other.kill();
    }
    let copy = other.file(&segment_files(&other).pop().unwrap());
    let disk = SimDisk::new();
    let (log, steps) = open_stepped(&disk, small_without_timers());
    log.append((0..3).map(|index| entry(index, 1, "flushed", FlushPolicy::Now)).collect(), None).unwrap();
    log.flush_and_wait().unwrap();
    // Large enough that the next entry starts a segment.
    for (index, body) in [(3, vec![1; 5_000]), (4, copy.clone())] {
        log.append(vec![entry(index, 1, body, FlushPolicy::WithinMs(60_000))], None).unwrap();
    }
    write_all(&steps);
    let path = segment_files(&disk).into_iter().find(|path| disk.file(path).windows(64).any(|at| *at == copy[..64]));
    disk.kill();
    let path = path.expect("it is written");
    assert_eq!(segment_files(&disk).last(), Some(&path));
    let mut torn = disk.file(&path);
    torn[..112].fill(0);
    disk.set_file(&path, &torn);
    let (_, recovered) = open(&disk);
    assert!(recovered.last >= Some((Term(1), LogIndex(2))), "{:?}", recovered.last);
}

#[test]
fn records_from_another_file_or_position_are_rejected() {
    let (disk, path, bytes, flushed) = killed_log();
    // A duplicate of the last record: valid on its own, but not the next in the chain.
    let again = [&bytes[..], &bytes[bytes.len() - 72..]].concat();
    // The late records of a log with another salt.
    let (_, _, mut other, _) = {
        let shifted = SimDisk::new();
        Disk::random_salt(&shifted);
        killed_log_on(shifted)
    };
    assert_eq!(other.len(), bytes.len());
    other[..flushed].copy_from_slice(&bytes[..flushed]);
    for (content, last) in [(again, 14), (other, 9)] {
        let disk = disk.fork();
        disk.set_file(&path, &content);
        let (_, recovered) = open(&disk);
        assert_eq!(recovered.last, Some((Term(1), LogIndex(last))));
        assert!(recovered.torn.is_some());
    }
}

#[test]
fn corrupt_sealed_entry_is_not_served() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    append_and_wait(&log, 0..200, 1);
    log.close().unwrap();
    drop(open(&disk));
    let file = segment_files(&disk)[1].clone();
    flip(&disk, &file, disk.file(&file).len() - 20);
    let (log, _) = open(&disk);
    let errors = (0..200).filter(|i| log.read_any(LogIndex(*i)).is_err()).count();
    assert!(errors <= 1, "at most the corrupt entry");
    // A corrupt sidecar only costs a scan.
    let sidecar = PathBuf::from(format!("{}.index", segment_files(&disk)[2].display()));
    flip(&disk, &sidecar, disk.file(&sidecar).len() - 1);
    let (log, _) = open(&disk);
    assert_eq!((0..200).filter(|i| log.read_any(LogIndex(*i)).is_err()).count(), errors);
}

fn killed_log_on(disk: SimDisk) -> (SimDisk, PathBuf, Vec<u8>, usize) {
    let options = LogOptions { segment_size_bytes: 1 << 20, ..small_without_timers() };
    let (log, _) = open_with(&disk, options).unwrap();
    append_and_wait(&log, 0..10, 1);
    let path = segment_files(&disk).pop().unwrap();
    let flushed = log.segments().last().unwrap().size_bytes as usize;
    for i in 10..15 {
        log.append(vec![entry(i, 1, format!("late {i}"), NEVER)], None).unwrap();
    }
    while log.written() != Some((Term(1), LogIndex(14))) {
        std::thread::yield_now();
    }
    let end = log.segments().last().unwrap().size_bytes as usize;
    disk.kill();
    let mut bytes = disk.file(&path);
    bytes.truncate(end);
    (disk, path, bytes, flushed)
}

fn contents(disk: &SimDisk) -> Vec<(PathBuf, Vec<u8>)> {
    disk.paths().into_iter().map(|path| (path.clone(), disk.file(&path))).collect()
}

fn assert_rejected_unchanged(disk: &SimDisk) {
    let before = contents(disk);
    let error = open_with(disk, small()).map(|_| ()).expect_err("the log is corrupt");
    assert!(matches!(error, LogError::Corrupt { .. }), "{error}");
    assert!(contents(disk) == before, "a failed open changed files");
}

/// Found by fuzzing: recovery created a fresh segment before it detected corruption in an older one.
#[test]
fn failed_open_changes_nothing_when_tail_spans_corrupt_segment() {
    let disk = SimDisk::new();
    let (log, _) = open_with(&disk, small_without_timers()).unwrap();
    append_and_wait(&log, 0..120, 1);
    append_and_wait(&log, 120..123, 1);
    let segment = segment_files(&disk)[0].clone();
    let sidecar = PathBuf::from(format!("{}.index", segment.display()));
    // A sidecar is written after its flush is reported.
    while !disk.paths().contains(&sidecar) {
        std::thread::yield_now();
    }
    // The last entry is then in the first segment. The truncation is not flushed.
    log.truncate_after(Some(LogIndex(5))).unwrap();
    while log.written() != Some((Term(1), LogIndex(5))) {
        std::thread::yield_now();
    }
    disk.kill();
    drop(log);
    let (log, recovered) = open(&disk.fork());
    assert_eq!(recovered.last, Some((Term(1), LogIndex(5))), "the truncation is in the tail");
    drop(log);
    flip(&disk, &segment, 400);
    flip(&disk, &sidecar, 80);
    assert_rejected_unchanged(&disk);
}

#[test]
fn failed_open_writes_no_sidecar_and_deletes_no_files() {
    let (disk, path, bytes, _) = killed_log();
    // A crashed process has left a temporary file.
    let corrupt = disk.fork();
    open(&corrupt).0.close().unwrap();
    corrupt.set_file(&PathBuf::from(format!("{DIR}/left.tmp")), b"x");
    let whole = corrupt.fork();
    drop(open(&whole));
    assert!(!whole.paths().iter().any(|path| path.ends_with("left.tmp")), "a start that succeeds removes it");
    let segment = segment_files(&corrupt)[0].clone();
    assert_eq!(segment, path);
    let mut content = bytes;
    content[200] ^= 1;
    corrupt.set_file(&segment, &content);
    corrupt.set_file(&PathBuf::from(format!("{}.index", segment.display())), b"");
    assert_rejected_unchanged(&corrupt);
}
