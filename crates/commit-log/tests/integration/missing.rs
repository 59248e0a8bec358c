//! Goal: every missing file is detected and named, and a log with a chain gap resumes without losing its vote.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::common::*;
use duolog_commit_log::*;
use duolog_types::{LogIndex, Term};

const END: u64 = 200;

/// Entries `0..END` of term 1 in several segments, a vote, and this purge mark; closed.
fn closed_log(purged: Option<u64>) -> SimDisk {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    log.save_vote("vote".into(), Box::new(|saved| saved.unwrap()));
    append_and_wait(&log, 0..END, 1);
    purged.into_iter().for_each(|index| log.purge(LogIndex(index), Term(1)));
    log.close().unwrap();
    assert!(segment_files(&disk).len() > 3);
    disk
}

fn without(disk: &SimDisk, file: &Path) -> SimDisk {
    let disk = disk.fork();
    Disk::remove(&disk, file).unwrap();
    disk.sync_dir(Path::new(DIR)).unwrap();
    disk
}

fn first_index(file: &Path) -> u64 {
    file.file_name().unwrap().to_str().unwrap()[..20].parse().unwrap()
}

/// The error with which both the offline check and a start reject the log. Neither may change a file.
fn open_error(disk: &SimDisk) -> LogError {
    let contents = || disk.paths().into_iter().map(|path| (disk.file(&path), path)).collect::<Vec<_>>();
    let before = contents();
    let offline = find_holes(&disk.process(), Path::new(DIR), LogIndex(END)).unwrap_err();
    let error = open_with(disk, small()).map(drop).unwrap_err();
    assert_eq!(offline.to_string(), error.to_string());
    assert!(contents() == before, "a failed open changed files");
    error
}

fn gap(disk: &SimDisk) -> Arc<ChainGap> {
    match open_error(disk) {
        LogError::SegmentMissing(gap) => gap,
        other => panic!("{other}"),
    }
}

fn resume(disk: &SimDisk, resume: Resume) -> Result<CommitLog, LogError> {
    CommitLog::resume(Arc::new(disk.process()), Path::new(DIR), small(), Arc::new(NoopObserver), resume)
        .map(|(log, _)| log)
}

fn id(term: u64, index: u64) -> LogId {
    (Term(term), LogIndex(index))
}

fn hole_ranges(log: &CommitLog) -> Vec<(u64, u64)> {
    log.holes().unwrap().into_iter().map(|hole| (hole.range.start.0, hole.range.end.0)).collect()
}

#[test]
fn missing_segment_is_reported() {
    let intact = closed_log(None);
    let files = segment_files(&intact);
    for (sequence, pair) in files.windows(2).enumerate() {
        let disk = without(&intact, &pair[0]);
        let next = first_index(&pair[1]);
        let expected = ChainGap {
            file: pair[0].clone(),
            first_index: LogIndex(next),
            entries: Some((id(1, next), id(1, END - 1))),
            purged: None,
            vote: Some("vote".into()),
        };
        assert_eq!(*gap(&disk), expected);
        let disk = without(&disk, &PathBuf::from(format!("{}.index", pair[0].display())));
        assert_eq!(gap(&disk).file, Path::new(DIR).join(format!("*-{sequence:010}.segment")));
    }
}

#[test]
fn missing_newest_segment_fails_open() {
    let intact = closed_log(None);
    let disk = without(&intact, segment_files(&intact).last().unwrap());
    assert!(matches!(open_error(&disk), LogError::NewestSegmentMissing { .. }));
    assert!(matches!(resume(&disk, Resume::Discard(id(2, END))), Err(LogError::NewestSegmentMissing { .. })));
}

#[test]
fn a_gap_is_detected_although_no_entry_follows_it() {
    let intact = SimDisk::new();
    let (log, _) = open(&intact);
    append_and_wait(&log, 0..10, 1);
    log.close().unwrap();
    open(&intact).0.close().unwrap();
    let gap = gap(&without(&intact, &segment_files(&intact)[0]));
    assert_eq!((gap.first_index, gap.entries), (LogIndex(10), None));
}

#[test]
fn a_missing_purged_file_is_a_hole() {
    let intact = closed_log(Some(END - 1));
    let (log, _) = open(&intact);
    let files = segment_files(&intact);
    let [first, second, third] = [1, 2, 3].map(|number| LogIndex(first_index(&files[number])));
    log.archive_below(second).unwrap();
    let mut pack = log.pack_writer(LogIndex(0)..first);
    pack.append(location(0, 0..4), b"body").unwrap();
    log.replace_cold(&(LogIndex(0)..first), &[pack.finish().unwrap().unwrap()]).unwrap();
    assert_eq!(log.holes().unwrap(), []);
    let paths: Vec<PathBuf> = log.segments().into_iter().map(|file| file.path).collect();
    log.close().unwrap();
    // A pack leaves no sidecar that would name it.
    let names = [Path::new(DIR).join("*.pack"), paths[1].clone(), paths[2].clone()];
    for ((file, name), range) in paths.iter().zip(names).zip([LogIndex(0)..first, first..second, second..third]) {
        let disk = without(&intact, file);
        let expected = [Hole { range, files: vec![name] }];
        assert_eq!(find_holes(&disk.process(), Path::new(DIR), LogIndex(END)).unwrap(), expected);
        assert_eq!(open(&disk).0.holes().unwrap(), expected);
    }
}

#[test]
fn a_crash_while_a_log_resumes_loses_nothing_after_the_gap() {
    let intact = closed_log(None);
    let files = segment_files(&intact);
    let next = first_index(&files[3]);
    let broken = without(&intact, &files[2]);
    let too_low = resume(&broken, Resume::Keep(id(1, next - 2)));
    assert!(matches!(too_low, Err(LogError::SegmentMissing(_))));
    for (how, last) in [
        (Resume::Keep(id(1, next)), id(1, END - 1)),
        (Resume::Discard(id(2, END + 50)), id(2, END + 50)),
        (Resume::Discard(id(2, 7)), id(2, 7)),
    ] {
        let (Resume::Keep(mark) | Resume::Discard(mark)) = how;
        for operation in 0.. {
            let disk = broken.fork();
            disk.crash_at_operation(operation);
            let is_complete = resume(&disk, how).is_ok();
            disk.power_loss(operation);
            let log = match open_with(&disk, small()) {
                Err(LogError::SegmentMissing(_)) if !is_complete => resume(&disk, how).unwrap(),
                opened => opened.unwrap().0,
            };
            let context = format!("{how:?}, crash at {operation}");
            assert_eq!(
                (log.vote(), log.purged(), log.last()),
                (Some("vote".into()), Some(mark), Some(last)),
                "{context}"
            );
            let hole_end = if how == Resume::Keep(mark) { next } else { mark.1.0 + 1 };
            assert_eq!(hole_ranges(&log), [(0, hole_end)], "{context}");
            append_and_wait(&log, last.1.0 + 1..last.1.0 + 3, 3);
            log.remove_leftovers().unwrap();
            let is_leftover = |path: &PathBuf| path.to_string_lossy().starts_with(&*files[0].to_string_lossy());
            assert!(!disk.paths().iter().any(is_leftover), "{context}");
            log.close().unwrap();
            let (log, _) = open(&disk);
            let raft_reads = log.read(LogIndex(mark.1.0 + 1)..LogIndex(u64::MAX), usize::MAX).unwrap();
            assert_eq!(raft_reads.len() as u64, last.1.0 + 2 - mark.1.0, "{context}");
            if is_complete {
                break;
            }
        }
    }
}
