//! Goal: a corrupt entry of a sealed segment is restored byte for byte, and nothing else is ever written.

use std::path::PathBuf;

use crate::common::*;
use duolog_commit_log::*;
use duolog_types::{FlushPolicy, LogIndex, Term};

const HEADER_BYTES: usize = 64;
const PAGE_BYTES: usize = 4096;

/// Three sealed segments and an active one, with the bytes and entries of the middle one.
struct Sealed {
    disk: SimDisk,
    path: PathBuf,
    bytes: Vec<u8>,
    entries: Vec<LogEntry>,
}

fn sealed() -> Sealed {
    sealed_of(4096, 3)
}

fn sealed_of(segment_size_bytes: u64, append_entries: u64) -> Sealed {
    sealed_by(segment_size_bytes, |log, next| {
        append_and_wait(log, next..next + append_entries, 1);
        next + append_entries
    })
}

/// `append` returns the next log index.
fn sealed_by(segment_size_bytes: u64, append: impl Fn(&CommitLog, u64) -> u64) -> Sealed {
    let disk = SimDisk::new();
    let (log, _) = open_with(&disk, LogOptions { segment_size_bytes, ..small() }).unwrap();
    let mut next = 0;
    while segment_files(&disk).len() < 4 {
        // Votes are stored between the entries, and each flush moves the flushed position.
        next = append(&log, next);
        log.save_vote(format!("vote {next}").into(), Box::new(|saved| saved.unwrap()));
    }
    log.flush_and_wait().unwrap();
    let path = segment_files(&disk)[1].clone();
    let info = log.segments().into_iter().find(|info| info.path == path).unwrap();
    let entries = log.read(info.range, usize::MAX).unwrap();
    log.close().unwrap();
    let bytes = disk.file(&path);
    Sealed { disk, path, bytes, entries }
}

impl Sealed {
    /// Opens the log with corrupt bytes in the segment.
    fn corrupted(&self, corruption: impl FnOnce(&mut [u8])) -> (SimDisk, CommitLog) {
        let disk = self.disk.fork();
        let mut bytes = self.bytes.clone();
        corruption(&mut bytes);
        disk.set_file(&self.path, &bytes);
        let (log, _) = open(&disk);
        (disk, log)
    }

    /// Where an entry's record begins.
    fn position(&self, entry: &LogEntry) -> usize {
        let body = self.bytes.windows(entry.body.len()).position(|window| window == &entry.body[..]).unwrap();
        body - HEADER_BYTES
    }

    /// Repairs every entry that fails verification, and returns the outcomes.
    fn repair(&self, log: &CommitLog) -> Vec<(LogIndex, Repair)> {
        let broken = self.entries.iter().filter(|entry| log.verify_stored(entry.index).is_err());
        broken.map(|entry| (entry.index, log.repair(entry).unwrap())).collect()
    }
}

#[test]
fn every_flipped_entry_byte_is_repaired() {
    let sealed = sealed();
    let entry = &sealed.entries[sealed.entries.len() / 2];
    let position = sealed.position(entry);
    for at in position..position + HEADER_BYTES + entry.body.len() {
        let (disk, log) = sealed.corrupted(|bytes| bytes[at] ^= 0x21);
        assert_eq!(sealed.repair(&log), [(entry.index, Repair::Repaired)], "byte {at}");
        assert!(disk.file(&sealed.path) == sealed.bytes, "byte {at}");
        assert_eq!(log.repair(entry).unwrap(), Repair::NotNeeded);
    }
}

#[test]
fn a_repair_is_durable() {
    let sealed = sealed();
    let entry = &sealed.entries[0];
    let position = sealed.position(entry);
    let (disk, log) = sealed.corrupted(|bytes| bytes[position + HEADER_BYTES] ^= 1);
    assert_eq!(log.repair(entry).unwrap(), Repair::Repaired);
    disk.power_loss(7);
    let (log, _) = open(&disk);
    assert_eq!(log.read_any(entry.index).unwrap().as_ref(), Some(entry));
}

/// Simulation seed 1882990310326280: a sidecar torn by a power loss could not locate the corrupt entry.
#[test]
fn corrupt_sealed_entry_is_repaired_after_power_loss() {
    // A sidecar of several pages may lose some of them.
    let sealed = sealed_of(64 << 10, 50);
    let entry = &sealed.entries[sealed.entries.len() / 2];
    let position = sealed.position(entry);
    for seed in 0..32 {
        let disk = sealed.disk.fork();
        disk.power_loss(seed);
        let (log, _) = open(&disk);
        log.close().unwrap();
        flip(&disk, &sealed.path, position + HEADER_BYTES);
        let (log, _) = open(&disk);
        assert_eq!(sealed.repair(&log), [(entry.index, Repair::Repaired)], "seed {seed}");
    }
}

/// Entire records are zeroed, so the file-local header fields come from their neighbours.
#[test]
fn zeroed_entries_are_repaired_using_neighbours() {
    let sealed = sealed();
    let mut repaired = 0;
    for entry in &sealed.entries {
        let position = sealed.position(entry);
        let end = position + HEADER_BYTES + entry.body.len();
        let (disk, log) = sealed.corrupted(|bytes| bytes[position..end].fill(0));
        match &sealed.repair(&log)[..] {
            [(index, Repair::Repaired)] if *index == entry.index => {
                assert!(disk.file(&sealed.path) == sealed.bytes);
                repaired += 1;
            }
            [(index, Repair::Impossible)] if *index == entry.index => {
                let mut expected = sealed.bytes.clone();
                expected[position..end].fill(0);
                assert!(disk.file(&sealed.path) == expected, "nothing was written");
            }
            other => panic!("{other:?}"),
        }
    }
    assert!(repaired * 2 > sealed.entries.len(), "{repaired} of {}", sealed.entries.len());
}

/// Repairing one record cannot write a page shared with another: as on Linux, the rest of the page would have to be
/// read.
#[test]
fn unreadable_entry_is_repaired_only_on_unshared_page() {
    let sealed = sealed_by(64 << 10, |log, next| {
        let body = format!("entry {next}, ").repeat(2_000);
        log.append(vec![entry(next, 1, body, FlushPolicy::Now)], None).unwrap();
        log.flush_and_wait().unwrap();
        next + 1
    });
    let good = &sealed.entries[1];
    let start = sealed.position(good);
    let end = start + HEADER_BYTES + good.body.len();
    let (first, last) = (start / PAGE_BYTES, (end - 1) / PAGE_BYTES);
    let mut repaired = 0;
    for page in first..=last {
        let (disk, log) = sealed.corrupted(|_| {});
        disk.break_page(&sealed.path, (page * PAGE_BYTES) as u64);
        let broken: Vec<_> = sealed.entries.iter().filter(|entry| log.verify_stored(entry.index).is_err()).collect();
        assert!(broken.contains(&good), "page {page}: {} entries", broken.len());
        for error in [log.verify_stored(good.index).unwrap_err(), log.read_any(good.index).unwrap_err()] {
            assert!(matches!(error, LogError::Corrupt { reason: "the disk cannot read it", .. }), "{error}");
        }
        let has_header = page * PAGE_BYTES < start + HEADER_BYTES;
        let is_shared = page * PAGE_BYTES < start || (page + 1) * PAGE_BYTES > end;
        if is_shared {
            match log.repair(good) {
                Ok(Repair::Impossible) | Err(LogError::Io { action: "write", .. }) => {}
                other => panic!("page {page}: {other:?}"),
            }
        } else if !has_header {
            let slice = read_batch(&log, location(good.index.0, 0..good.body.len() as u32));
            assert!(matches!(slice, Err(LogError::Corrupt { .. })), "page {page}: {slice:?}");
            assert_eq!(sealed.repair(&log), [(good.index, Repair::Repaired)], "page {page}");
            assert_eq!(log.read_any(good.index).unwrap().as_ref(), Some(good));
            repaired += 1;
        }
        assert!(disk.file(&sealed.path) == sealed.bytes, "page {page}");
    }
    assert!(repaired >= 2, "{repaired} of pages {first} to {last}");
}

/// The entry cannot be repaired, because its record's flushed position is lost too.
#[test]
fn entry_past_end_of_file_is_corrupt() {
    let sealed = sealed();
    let last = sealed.entries.last().unwrap();
    let position = sealed.position(last);
    let (disk, log) = sealed.corrupted(|_| {});
    disk.set_file(&sealed.path, &sealed.bytes[..position + 10]);
    assert!(matches!(log.verify_stored(last.index), Err(LogError::Corrupt { .. })));
    assert_eq!(log.repair(last).unwrap(), Repair::Impossible);
    assert_eq!(log.read_any(sealed.entries[0].index).unwrap().as_ref(), Some(&sealed.entries[0]));
}

/// The kernel reports a failed write only once, to the first flush.
#[test]
fn failed_repair_flush_fails_log_with_pending_flushes() {
    let disk = SimDisk::new();
    // Only the test triggers flushes.
    let (log, _) = open_with(&disk, LogOptions { flush_delay_ms_max: 60_000, tail_cache_bytes: 1, ..small() }).unwrap();
    append_and_wait(&log, 0..3, 1);
    let good = log.read_any(LogIndex(1)).unwrap().unwrap();
    let path = segment_files(&disk)[0].clone();
    let at = disk.file(&path).windows(good.body.len()).position(|bytes| bytes == &good.body[..]).unwrap();
    disk.flip_bit(&path, at as u64, 0);
    log.append(vec![entry(3, 1, "new", FlushPolicy::WithinMs(60_000))], None).unwrap();
    disk.fail_sync(0);
    assert!(log.repair(&good).is_err());
    assert!(log.flush_and_wait().is_err(), "entry 3 may be lost");
}

#[test]
fn repair_rejects_different_entry() {
    let sealed = sealed();
    let entry = &sealed.entries[1];
    let position = sealed.position(entry);
    let (disk, log) = sealed.corrupted(|bytes| bytes[position + HEADER_BYTES] ^= 1);
    let before = disk.file(&sealed.path);
    let mut other_body = entry.body.to_vec();
    other_body[0] ^= 2;
    for wrong in [
        LogEntry { body: other_body.into(), ..entry.clone() },
        LogEntry { body: entry.body.slice(1..), ..entry.clone() },
        LogEntry { term: Term(2), ..entry.clone() },
        LogEntry { kind: entry.kind + 1, ..entry.clone() },
    ] {
        assert_eq!(log.repair(&wrong).unwrap(), Repair::Impossible, "{wrong:?}");
        assert!(disk.file(&sealed.path) == before);
    }
    let beyond = LogEntry { index: LogIndex(1_000_000), ..entry.clone() };
    assert_eq!(log.repair(&beyond).unwrap(), Repair::NotNeeded);
    assert_eq!(log.verify_stored(beyond.index).unwrap(), None);
    let whole = sealed.entries[0].body.len() + HEADER_BYTES;
    assert_eq!(log.verify_stored(sealed.entries[0].index).unwrap(), Some(whole.next_multiple_of(8) as u64));
}
