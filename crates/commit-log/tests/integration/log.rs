//! Goal: test each guarantee of the interface separately.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use crate::common::*;
use bytes::Bytes;
use duolog_commit_log::*;
use duolog_types::{FlushPolicy, LogIndex, Term};

const NEVER: FlushPolicy = FlushPolicy::WithinMs(u32::MAX);

/// Options without timed flushes or idle marks.
fn quiet() -> LogOptions {
    LogOptions {
        flush_delay_ms_max: 3_600_000,
        idle_mark_after_ms: 3_600_000,
        allocation_step_bytes: 1 << 20,
        queue_bytes_max: 1 << 20,
        ..LogOptions::default()
    }
}

fn indexes(entries: &[LogEntry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.index.0).collect()
}

#[test]
fn entries_are_readable_at_once_and_after_reopening() {
    let disk = SimDisk::new();
    let (log, recovered) = open(&disk);
    assert_eq!(recovered.last, None);
    log.append((0..50).map(|i| entry(i, 1, vec![i as u8; 300], NEVER)).collect(), None).unwrap();
    assert_eq!(indexes(&log.read(LogIndex(10)..LogIndex(99), usize::MAX).unwrap()), (10..50).collect::<Vec<_>>());
    assert_eq!(indexes(&log.read(LogIndex(10)..LogIndex(20), 700).unwrap()), [10, 11]);
    assert_eq!(indexes(&log.read(LogIndex(10)..LogIndex(20), 0).unwrap()), [10], "at least one");
    assert!(matches!(log.append(vec![entry(51, 1, "", NEVER)], None), Err(LogError::OutOfOrder { .. })));
    log.close().unwrap();
    let (log, recovered) = open(&disk);
    assert_eq!((recovered.last, recovered.torn, recovered.rewritten_bytes), (Some((Term(1), LogIndex(49))), None, 0));
    for i in 0..50 {
        assert_eq!(log.read_any(LogIndex(i)).unwrap().unwrap().body, vec![i as u8; 300]);
        assert_eq!(read_batch(&log, location(i, 7..9)).unwrap().unwrap(), vec![i as u8; 2]);
        assert_eq!(log.term_of(LogIndex(i)).unwrap(), Some(Term(1)));
    }
    assert!(matches!(read_batch(&log, location(3, 7..301)), Err(LogError::OutOfRange { .. })));
    assert!(log.segments().len() > 3);
}

#[test]
fn group_commit_batches_flushes() {
    let disk = SimDisk::new();
    let (log, _) = open_with(&disk, LogOptions { pending_appends_max: 32, ..quiet() }).unwrap();
    let before = disk.syncs();
    let (sender, receiver) = mpsc::channel();
    for i in 0..32 {
        let sender = sender.clone();
        log.append(vec![entry(i, 1, "x", NEVER)], Some(Box::new(move |r| sender.send(r).unwrap()))).unwrap();
    }
    (0..32).for_each(|_| receiver.recv().unwrap().unwrap());
    assert_eq!(disk.syncs() - before, 1, "32 waiting appends, one flush");
    // A vote flushes at once, and everything before it.
    log.append(vec![entry(32, 1, "x", NEVER)], None).unwrap();
    log.save_vote("me".into(), Box::new(move |r| sender.send(r).unwrap()));
    receiver.recv().unwrap().unwrap();
    assert_eq!(log.flushed(), Some((Term(1), LogIndex(32))));
    assert_eq!(disk.syncs() - before, 2);
}

#[test]
fn deadline_or_byte_threshold_triggers_flush() {
    for (options, policy, length) in [
        (LogOptions { flush_delay_ms_max: 5, ..quiet() }, NEVER, 1),
        (quiet(), FlushPolicy::WithinMs(5), 1),
        (quiet(), FlushPolicy::Now, 1),
        (LogOptions { flush_bytes: 1000, ..quiet() }, NEVER, 1000),
    ] {
        let (log, _) = open_with(&SimDisk::new(), options).unwrap();
        let (sender, receiver) = mpsc::channel();
        log.append(vec![entry(0, 1, vec![0; length], policy)], Some(Box::new(move |r| sender.send(r).unwrap())))
            .unwrap();
        receiver.recv().unwrap().unwrap();
    }
}

#[test]
fn written_does_not_wait_for_in_flight_flush() {
    struct Watch(mpsc::Sender<(&'static str, u64)>);
    impl LogObserver for Watch {
        fn written(&self, _: Term, index: LogIndex) {
            let _ = self.0.send(("written", index.0));
        }
        fn flushed(&self, _: Term, index: LogIndex) {
            let _ = self.0.send(("flushed", index.0));
        }
        fn failed(&self, _: &LogError) {}
    }
    let disk = SimDisk::new();
    let (sender, receiver) = mpsc::channel();
    let (log, _) = CommitLog::open(Arc::new(disk.process()), Path::new(DIR), quiet(), Arc::new(Watch(sender))).unwrap();
    disk.set_flush_delay(Duration::from_millis(200));
    let before = disk.syncs();
    log.append(vec![entry(0, 1, "a", FlushPolicy::Now)], None).unwrap();
    while disk.syncs() == before {
        std::thread::yield_now();
    }
    log.append(vec![entry(1, 1, "b", FlushPolicy::Now)], None).unwrap();
    let events: Vec<_> = receiver.iter().take(4).collect();
    assert_eq!(events.iter().filter(|e| e.0 == "written").map(|e| e.1).collect::<Vec<_>>(), [0, 1]);
    assert_eq!(events.iter().filter(|e| e.0 == "flushed").map(|e| e.1).collect::<Vec<_>>(), [0, 1], "two flushes");
}

#[test]
fn replacement_of_flushed_entry_starts_unflushed() {
    let (log, steps) = open_stepped(&SimDisk::new(), quiet());
    let append = |indexes: std::ops::Range<u64>, term| {
        log.append(indexes.map(|index| entry(index, term, "x", FlushPolicy::Now)).collect(), None).unwrap();
    };
    // The number of leading entries that are flushed.
    let flushed = || (0..20).take_while(|index| log.is_flushed(LogIndex(*index))).count();
    append(0..5, 1);
    append(5..10, 3);
    assert_eq!(steps.write(), Step::Done);
    assert_eq!(flushed(), 0);
    assert_eq!(steps.begin_flush(), Step::Done);
    steps.end_flush();
    assert_eq!(flushed(), 10);
    // The replacements may have a lower term: a candidate with such entries can still win an election.
    log.truncate_after(Some(LogIndex(4))).unwrap();
    append(5..8, 2);
    assert_eq!(flushed(), 5, "queued");
    assert_eq!(steps.write(), Step::Done);
    assert_eq!(flushed(), 5, "written");
    assert_eq!(steps.begin_flush(), Step::Done);
    // While that flush is in flight.
    log.truncate_after(Some(LogIndex(6))).unwrap();
    append(7..9, 4);
    assert_eq!(steps.write(), Step::Done);
    steps.end_flush();
    assert_eq!(flushed(), 7);
    assert_eq!(steps.begin_flush(), Step::Done);
    steps.end_flush();
    assert_eq!(flushed(), 9);
}

/// Reports the log's fatal error.
struct Failures(mpsc::Sender<String>);

impl LogObserver for Failures {
    fn written(&self, _: Term, _: LogIndex) {}
    fn flushed(&self, _: Term, _: LogIndex) {}
    fn failed(&self, error: &LogError) {
        self.0.send(error.to_string()).unwrap();
    }
}

#[test]
fn thread_panic_fails_log() {
    /// Once armed, panics in the writer or the flusher.
    struct Panics {
        of_writer: bool,
        is_armed: AtomicBool,
    }
    impl Panics {
        fn at(&self, is_writer: bool) {
            assert!(self.of_writer != is_writer || !self.is_armed.load(Ordering::SeqCst), "injected panic");
        }
    }
    impl DiskHook for Panics {
        fn before_write(&self) {
            self.at(true);
        }
        fn flush(&self, file: &dyn DiskFile, _: &std::path::Path) -> std::io::Result<()> {
            self.at(false);
            file.sync_data()
        }
    }
    for of_writer in [true, false] {
        let hook = Arc::new(Panics { of_writer, is_armed: AtomicBool::new(false) });
        let disk = HookedDisk::new(Arc::new(SimDisk::new().process()), hook.clone());
        let (sender, receiver) = mpsc::channel();
        let (log, _) = CommitLog::open(Arc::new(disk), Path::new(DIR), quiet(), Arc::new(Failures(sender))).unwrap();
        append_and_wait(&log, 0..3, 1);
        hook.is_armed.store(true, Ordering::SeqCst);
        log.append(vec![entry(3, 1, "x", FlushPolicy::Now)], None).unwrap();
        let failure = receiver.recv().expect("the observer is notified");
        assert!(failure.contains("panicked"), "{failure}");
        assert!(log.append(vec![entry(4, 1, "x", FlushPolicy::Now)], None).is_err());
        assert!(log.close().is_err());
    }
}

#[test]
fn flush_or_write_error_fails_log() {
    for break_disk in [(|disk: &SimDisk| disk.fail_sync(0)) as fn(&SimDisk), |disk| disk.fail_write(0)] {
        let disk = SimDisk::new();
        let (sender, receiver) = mpsc::channel();
        let (log, _) =
            CommitLog::open(Arc::new(disk.process()), Path::new(DIR), quiet(), Arc::new(Failures(sender))).unwrap();
        append_and_wait(&log, 0..3, 1);
        break_disk(&disk);
        assert!(log.failure().is_none());
        let (done, waited) = mpsc::channel();
        let requested = log.clone();
        let on_flushed = move |result: Result<(), LogError>| done.send((result, requested.failure())).unwrap();
        log.append(vec![entry(3, 1, "x", FlushPolicy::Now)], Some(Box::new(on_flushed))).unwrap();
        let (result, failure) = waited.recv().unwrap();
        assert!(matches!(result, Err(LogError::Io { .. })));
        assert!(matches!(failure, Some(LogError::Io { .. })), "the failure is set before the callback runs");
        assert!(receiver.recv().unwrap().contains("simulated"));
        let syncs = disk.syncs();
        assert!(log.append(vec![entry(4, 1, "x", FlushPolicy::Now)], None).is_err());
        assert!(log.flush_and_wait().is_err());
        assert!(log.truncate_after(None).is_err());
        assert!(log.read_any(LogIndex(0)).is_err());
        assert!(log.close().is_err());
        assert_eq!(disk.syncs(), syncs, "a failed flush is never tried again");
        assert!(receiver.try_recv().is_err(), "notified once");
    }
}

#[test]
fn full_disk_rejects_entries_and_recovers() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    append_and_wait(&log, 0..3, 1);
    let used: u64 = disk.paths().iter().map(|path| disk.file(path).len() as u64).sum();
    disk.set_space_bytes_max(Some(used));
    let mut next = 3;
    let error = loop {
        match log.append(vec![entry(next, 1, vec![1; 500], FlushPolicy::Now)], None) {
            Ok(()) => next += 1,
            Err(error) => break error,
        }
        log.flush_and_wait().unwrap();
    };
    assert!(matches!(error, LogError::NoSpace { .. }), "{error}");
    let (sender, receiver) = mpsc::channel();
    log.save_vote("v".into(), Box::new(move |r| sender.send(r).unwrap()));
    receiver.recv().unwrap().expect("votes still find space");
    assert_eq!(log.read_any(LogIndex(0)).unwrap().unwrap().index, LogIndex(0));
    disk.set_space_bytes_max(None);
    while log.append(vec![entry(next, 1, "x", FlushPolicy::Now)], None).is_err() {
        std::thread::yield_now();
    }
    log.flush_and_wait().unwrap();
    disk.power_loss(1);
    assert_eq!(open(&disk).1.last, Some((Term(1), LogIndex(next))));
}

#[test]
fn purge_beyond_the_last_entry_empties_the_log_for_raft_only() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    append_and_wait(&log, 0..10, 1);
    log.purge(LogIndex(4), Term(1));
    assert!(matches!(log.read(LogIndex(4)..LogIndex(6), 100), Err(LogError::Purged { .. })));
    assert_eq!(log.first_index(), Some(LogIndex(5)));
    assert!(matches!(log.truncate_after(Some(LogIndex(3))), Err(LogError::Purged { .. })));
    log.purge(LogIndex(500), Term(3));
    for reopened in [false, true] {
        let log = if reopened {
            disk.kill();
            open(&disk).0
        } else {
            log.clone()
        };
        assert_eq!((log.first_index(), log.last()), (None, Some((Term(3), LogIndex(500)))));
        assert_eq!(log.read_any(LogIndex(9)).unwrap().unwrap().body, "body 9 of 1");
        assert_eq!(log.read_any(LogIndex(10)).unwrap(), None);
        log.flush_and_wait().unwrap();
    }
    let log = open(&disk).0;
    append_and_wait(&log, 501..503, 4);
    delete_below(&log, 501).unwrap();
    assert_eq!(log.read_any(LogIndex(9)).unwrap(), None);
    disk.power_loss(3);
    let (log, recovered) = open(&disk);
    assert_eq!((recovered.purged, recovered.last), (Some((Term(3), LogIndex(500))), Some((Term(4), LogIndex(502)))));
    assert_eq!(indexes(&log.read(LogIndex(501)..LogIndex(600), 1000).unwrap()), [501, 502]);
}

#[test]
fn records_per_segment_are_limited() {
    let disk = SimDisk::new();
    let few = LogOptions { segment_records_max: 10, ..quiet() };
    let (log, _) = open_with(&disk, few).unwrap();
    append_and_wait(&log, 0..95, 1);
    assert!(log.segments().len() >= 9, "{:?}", log.segments());
    assert_eq!(indexes(&log.read(LogIndex(0)..LogIndex(95), usize::MAX).unwrap()), (0..95).collect::<Vec<_>>());
}

/// The segment is dropped at the next start, so its successor must not name it as its predecessor.
#[test]
fn a_last_segment_of_flushed_marks_leaves_no_gap() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    append_and_wait(&log, 0..10, 1);
    log.seal().unwrap();
    let has_mark = || disk.file(&segment_files(&disk)[1]).windows(4).filter(|bytes| bytes == b"DLOG").count() > 1;
    while !has_mark() {
        std::thread::yield_now();
    }
    log.close().unwrap();
    for _ in 0..2 {
        let (log, recovered) = open(&disk);
        assert_eq!(recovered.last, Some((Term(1), LogIndex(9))));
        log.close().unwrap();
    }
}

#[test]
fn repeated_restarts_leave_few_segments() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    append_and_wait(&log, 0..10, 1);
    log.save_vote("vote".into(), Box::new(|saved| saved.unwrap()));
    log.flush_and_wait().unwrap();
    for _ in 0..20 {
        disk.kill();
        let (log, steps) = open_stepped(&disk, LogOptions { idle_mark_after_ms: 0, ..small() });
        assert_eq!((log.last(), log.vote()), (Some((Term(1), LogIndex(9))), Some("vote".into())));
        // A mark record is due at once.
        write_all(&steps);
    }
    assert!(segment_files(&disk).len() <= 3, "{:?}", segment_files(&disk));
    let (log, _) = open(&disk);
    append_and_wait(&log, 10..12, 1);
    assert_eq!(indexes(&log.read(LogIndex(0)..LogIndex(20), 1000).unwrap()), (0..12).collect::<Vec<_>>());
}

#[test]
fn failed_deletion_is_retried() {
    /// Fails the first removal of an archive.
    struct FailsOnce(AtomicBool);
    impl DiskHook for FailsOnce {
        fn before_remove(&self, path: &Path) -> std::io::Result<()> {
            let is_rejected =
                path.extension().is_some_and(|end| end == "archive") && !self.0.swap(true, Ordering::Relaxed);
            if is_rejected { Err(std::io::ErrorKind::PermissionDenied.into()) } else { Ok(()) }
        }
    }
    let disk = SimDisk::new();
    let hooked = HookedDisk::new(Arc::new(disk.process()), Arc::new(FailsOnce(AtomicBool::new(false))));
    let (log, _) = CommitLog::open(Arc::new(hooked), Path::new(DIR), small(), Arc::new(NoopObserver)).unwrap();
    append_and_wait(&log, 0..400, 1);
    log.purge(LogIndex(390), Term(1));
    assert!(matches!(delete_below(&log, 300), Err(LogError::Io { .. })));
    assert!(log.read_any(LogIndex(0)).unwrap().is_some(), "it is still there");
    delete_below(&log, 300).unwrap();
    assert_eq!(log.read_any(LogIndex(0)).unwrap(), None);
    log.close().unwrap();
    // A gap before the first segment would fail the open.
    let (log, _) = open(&disk);
    assert!(log.read_any(LogIndex(395)).unwrap().is_some());
}

#[test]
fn reads_run_concurrently_with_appends_and_truncations() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    append_and_wait(&log, 0..100, 1);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            let log = log.clone();
            scope.spawn(move || {
                for round in 0..40 {
                    for entry in log.read(LogIndex(round)..LogIndex(1000), 10_000).unwrap() {
                        assert_eq!(entry.body, format!("body {} of {}", entry.index, entry.term));
                    }
                }
            });
        }
        for term in 2..30 {
            log.truncate_after(Some(LogIndex(80))).unwrap();
            let entries = (81..140).map(|i| entry(i, term, format!("body {i} of {term}"), FlushPolicy::Now)).collect();
            log.append(entries, None).unwrap();
        }
    });
    assert_eq!(log.last(), Some((Term(29), LogIndex(139))));
}

#[test]
fn works_on_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a/b");
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let usage = disk.usage(dir.path()).unwrap();
    assert!(usage.free_bytes > 0 && usage.free_bytes <= usage.total_bytes, "{usage:?}");
    for round in 0..3 {
        let (log, recovered) = CommitLog::open(disk.clone(), &path, small(), Arc::new(NoopObserver)).unwrap();
        assert_eq!(recovered.last.map(|(_, i)| i.0 + 1).unwrap_or(0), round * 100);
        append_and_wait(&log, round * 100..round * 100 + 100, round + 1);
        for i in 0..(round + 1) * 100 {
            assert_eq!(
                log.read_any(LogIndex(i)).unwrap().unwrap().body,
                Bytes::from(format!("body {i} of {}", i / 100 + 1))
            );
        }
        // Once by dropping, as after a crash.
        if round != 1 {
            log.close().unwrap();
        }
    }
}

#[test]
fn idle_log_persists_flushed_position() {
    // Measured on the log that writes no mark: the other may write its mark before the measurement.
    let mut entries_bytes = 0;
    for (idle_mark_after_ms, rewritten) in [(3_600_000, true), (1, false)] {
        let disk = SimDisk::new();
        let (log, _) = open_with(&disk, LogOptions { idle_mark_after_ms, ..quiet() }).unwrap();
        append_and_wait(&log, 0..5, 1);
        let size_bytes = || log.segments()[0].size_bytes;
        if rewritten {
            entries_bytes = size_bytes();
        }
        let syncs = disk.syncs();
        while !rewritten && size_bytes() == entries_bytes {
            std::thread::yield_now();
        }
        disk.kill();
        assert_eq!(disk.syncs(), syncs, "the mark itself is not flushed");
        let (_, recovered) = open(&disk);
        assert_eq!(recovered.rewritten_bytes > 0, rewritten, "{recovered:?}");
        assert_eq!(recovered.last, Some((Term(1), LogIndex(4))));
    }
}

#[test]
fn an_entry_beyond_the_byte_limit_is_not_read() {
    #[derive(Default)]
    struct Reads(AtomicUsize);
    impl DiskHook for Reads {
        fn after_read(&self, _: &mut [u8]) -> std::io::Result<()> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }
    }
    let reads = Arc::new(Reads::default());
    let disk = HookedDisk::new(Arc::new(SimDisk::new().process()), reads.clone());
    let options = LogOptions { tail_cache_bytes: 0, ..small() };
    let (log, _) = CommitLog::open(Arc::new(disk), Path::new(DIR), options, Arc::new(NoopObserver)).unwrap();
    append_and_wait(&log, 0..3, 1);
    append_and_wait(&log, 3..4, 1);
    reads.0.store(0, Ordering::Relaxed);
    assert_eq!(log.read(LogIndex(0)..LogIndex(3), 20).unwrap().len(), 1);
    assert_eq!(reads.0.load(Ordering::Relaxed), 1);
}
