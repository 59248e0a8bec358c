//! Goal: only large writes bypass the page cache, and they are as durable as any other.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::common::*;
use duolog_commit_log::*;
use duolog_types::{FlushPolicy, LogIndex};

const LARGE_BYTES: usize = 300_000;

/// Counts the direct writes, and may fail them.
#[derive(Default)]
struct DirectWrites {
    count: AtomicUsize,
    error: Option<io::ErrorKind>,
}

impl DiskHook for DirectWrites {
    fn before_direct_write(&self) -> io::Result<()> {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.error.map_or(Ok(()), |kind| Err(kind.into()))
    }
}

/// A segment holds three large entries. Without threads, the disk's operations have a fixed order.
fn options() -> LogOptions {
    LogOptions {
        segment_size_bytes: 1 << 20,
        tail_cache_bytes: 1 << 20,
        idle_mark_after_ms: 3_600_000,
        driver: LogDriver::Steps(Arc::new(|_: LogSteps| {})),
        ..LogOptions::default()
    }
}

fn sized(index: u64, bytes: usize) -> LogEntry {
    entry(index, 1, vec![index as u8 + 1; bytes], FlushPolicy::Now)
}

/// Appends and flushes four entries, one at a time. Returns how many were flushed.
fn write(log: &CommitLog, bytes: usize, caching: Caching) -> u64 {
    let append = |index: u64| log.append_with(vec![sized(index, bytes)], caching, None);
    (0..4_u64).take_while(|index| append(*index).is_ok() && log.flush_and_wait().is_ok()).count() as u64
}

fn check_recovery(disk: &SimDisk, bytes: usize, flushed: u64) {
    let (log, _) = open_with(disk, options()).unwrap();
    for index in 0..flushed.max(log.last().map_or(0, |(_, last)| last.0 + 1)) {
        assert!(log.read_any(LogIndex(index)).unwrap() == Some(sized(index, bytes)), "entry {index}");
    }
}

#[test]
fn a_write_is_direct_if_it_is_requested_large_and_supported() {
    for (bytes, caching, error, flushed, direct_writes) in [
        (LARGE_BYTES, Caching::Bypass, None, 4, 4),
        (LARGE_BYTES, Caching::Keep, None, 4, 0),
        (100_000, Caching::Bypass, None, 4, 0),
        // More than half of the tail cache.
        (600_000, Caching::Bypass, None, 4, 0),
        // One attempt per segment.
        (LARGE_BYTES, Caching::Bypass, Some(io::ErrorKind::InvalidInput), 4, 2),
        (LARGE_BYTES, Caching::Bypass, Some(io::ErrorKind::Other), 0, 1),
    ] {
        let (disk, hook) = (SimDisk::new(), Arc::new(DirectWrites { error, ..DirectWrites::default() }));
        let hooked = Arc::new(HookedDisk::new(Arc::new(disk.process()), hook.clone()));
        let (log, _) = CommitLog::open(hooked, Path::new(DIR), options(), Arc::new(NoopObserver)).unwrap();
        let found = (write(&log, bytes, caching), hook.count.load(Ordering::SeqCst));
        assert_eq!(found, (flushed, direct_writes), "{bytes} {caching:?} {error:?}");
        drop(log);
        disk.power_loss(0);
        check_recovery(&disk, bytes, flushed);
    }
}

#[test]
fn a_crash_at_any_operation_keeps_the_flushed_entries() {
    for operation in 0..100 {
        let disk = SimDisk::new();
        let (log, _) = open_with(&disk, options()).unwrap();
        disk.crash_at_operation(operation);
        let flushed = write(&log, LARGE_BYTES, Caching::Bypass);
        drop(log);
        let killed = disk.fork();
        killed.kill();
        check_recovery(&killed, LARGE_BYTES, flushed);
        disk.power_loss(operation);
        check_recovery(&disk, LARGE_BYTES, flushed);
        if flushed == 4 {
            return;
        }
    }
    panic!("the entries were never all flushed");
}

/// The first large entry begins in the zeros, and adds none.
#[test]
fn large_entries_follow_small_ones_through_a_crash_at_any_operation() {
    let sizes = [100, 5_000, 100, LARGE_BYTES, LARGE_BYTES, LARGE_BYTES, 100];
    for operation in 0..100 {
        let (disk, hook) = (SimDisk::new(), Arc::new(DirectWrites::default()));
        let hooked = Arc::new(HookedDisk::new(Arc::new(disk.process()), hook.clone()));
        let (log, _) = CommitLog::open(hooked, Path::new(DIR), options(), Arc::new(NoopObserver)).unwrap();
        disk.crash_at_operation(operation);
        let entries = Vec::from_iter((0..).zip(sizes).map(|(index, bytes)| sized(index, bytes)));
        let store = |entry: &&LogEntry| {
            log.append_with(vec![(*entry).clone()], Caching::Bypass, None).is_ok() && log.flush_and_wait().is_ok()
        };
        let flushed = entries.iter().take_while(store).count();
        drop(log);
        disk.power_loss(operation);
        let (log, _) = open_with(&disk, options()).unwrap();
        let found = log.read(LogIndex(0)..LogIndex(9), usize::MAX).unwrap();
        assert!(found.len() >= flushed && entries.starts_with(&found), "crash at {operation}");
        if flushed == sizes.len() {
            assert_eq!(hook.count.load(Ordering::SeqCst), 2, "no direct write replaces cached zeros");
            return;
        }
    }
    panic!("the entries were never all flushed");
}

#[test]
fn a_pack_that_bypasses_the_page_cache_survives_a_power_loss() {
    for (caching, direct_writes) in [(Caching::Bypass, 2), (Caching::Keep, 0)] {
        let (disk, hook) = (SimDisk::new(), Arc::new(DirectWrites::default()));
        let hooked = Arc::new(HookedDisk::new(Arc::new(disk.process()), hook.clone()));
        let (dir, range) = (Path::new(DIR), LogIndex(0)..LogIndex(9));
        hooked.create_dir_all(dir).unwrap();
        let mut writer = PackWriter::new(hooked.clone(), dir, range.clone()).with_caching(caching);
        let mut locations: Vec<_> = (0..9).map(|index| location(index, 0..LARGE_BYTES as u32)).collect();
        locations.sort();
        for location in locations {
            writer.append(location, &sized(location.index.0, LARGE_BYTES).body).unwrap();
        }
        writer.finish().unwrap().unwrap().publish().unwrap();
        hooked.sync_dir(dir).unwrap();
        disk.power_loss(1);
        let scan = PackScan::open(&disk.process(), &PackWriter::path(dir, &range)).unwrap();
        assert_eq!(scan.map(Result::unwrap).sum::<u64>() / LARGE_BYTES as u64, 9);
        assert_eq!(hook.count.load(Ordering::SeqCst), direct_writes);
    }
}
