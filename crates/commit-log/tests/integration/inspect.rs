//! Goal: inspection distinguishes corruption from a torn tail, without changing a byte or trusting a sidecar.

use std::path::Path;

use crate::common::*;
use duolog_commit_log::*;
use duolog_types::{LogIndex, Term};

fn findings(disk: &SimDisk) -> Vec<(usize, Finding)> {
    let before: Vec<_> = disk.paths().into_iter().map(|path| (disk.file(&path), path)).collect();
    let reports = inspect(&disk.process(), Path::new(DIR)).unwrap();
    for (bytes, path) in before {
        assert!(disk.file(&path) == bytes, "{} was changed", path.display());
    }
    let found = reports.into_iter().enumerate();
    found.filter_map(|(at, report)| Some((at, report.finding?))).collect()
}

/// Several segments, killed.
fn log() -> SimDisk {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    for next in (0..240).step_by(3) {
        append_and_wait(&log, next..next + 3, 1);
    }
    drop(log);
    disk.kill();
    disk
}

#[test]
fn intact_log_has_no_findings() {
    let disk = log();
    let reports = inspect(&disk.process(), Path::new(DIR)).unwrap();
    assert!(reports.len() >= 4, "{reports:?}");
    assert!(reports.iter().all(|report| report.finding.is_none()), "{reports:?}");
    assert_eq!(reports.iter().map(|report| report.entries).sum::<u64>(), 240);
    assert_eq!(reports.iter().filter_map(|report| report.last).max(), Some(LogIndex(239)));
    // A recovered log has a fresh segment, which supersedes a part of the old one.
    let (log, _) = open(&disk);
    append_and_wait(&log, 240..243, 2);
    log.close().unwrap();
    assert!(findings(&disk).is_empty());
}

#[test]
fn sealed_segment_corruption_is_found_despite_intact_sidecar() {
    let original = log();
    let path = segment_files(&original)[1].clone();
    let bytes = original.file(&path);
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let mut found = 0;
    for at in (0..used).step_by(7) {
        let disk = original.fork();
        let mut corrupt = bytes.clone();
        corrupt[at] ^= 0x10;
        disk.set_file(&path, &corrupt);
        if at == 8 {
            continue; // The format version has its own error.
        }
        match &findings(&disk)[..] {
            [(_, Finding::Corruption(LogError::Corrupt { file, position_bytes, .. })), ..] => {
                assert_eq!(*file, path);
                assert!(*position_bytes <= at as u64, "byte {at}");
                found += 1;
            }
            // A flipped padding byte is harmless.
            [] => {}
            other => panic!("byte {at}: {other:?}"),
        }
    }
    assert!(found * 10 > used / 7 * 9, "{found} of {}", used / 7);
}

#[test]
fn torn_tail_is_not_corruption() {
    let disk = log();
    let path = segment_files(&disk).last().unwrap().clone();
    let mut bytes = disk.file(&path);
    // The last record may end in zeros.
    let end = inspect(&disk.process(), Path::new(DIR)).unwrap().last().unwrap().bytes as usize;
    bytes.resize(end + 4096, 0);
    bytes[end..end + 100].fill(0x55);
    disk.set_file(&path, &bytes);
    let found = findings(&disk);
    assert!(matches!(found[..], [(_, Finding::TornTail { bytes: 96..=104 })]), "{found:?}");
}

#[test]
fn salvage_reads_later_terms_and_indexes_and_reports_corruption() {
    let disk = log();
    let (log, _) = open(&disk);
    log.truncate_after(Some(LogIndex(149))).unwrap();
    append_and_wait(&log, 150..153, 2);
    log.close().unwrap();
    let after = |index: u64| {
        let mut found = Vec::new();
        let problems = salvage::<LogError>(&disk.process(), Path::new(DIR), (Term(1), LogIndex(index)), |entry| {
            found.push((entry.term.0, entry.index.0));
            Ok(())
        });
        (found, problems.unwrap().len())
    };
    let from = |first: u64| Vec::from_iter((first..153).map(|index| (1 + u64::from(index >= 150), index)));
    assert_eq!(after(9), (from(10), 0));
    // The other log has kept entries that this one has replaced.
    assert_eq!(after(200), (from(150), 0));

    flip(&disk, &segment_files(&disk)[1], 0);
    let (found, problems) = after(9);
    assert!(problems > 0 && found.starts_with(&[(1, 10)]) && found.ends_with(&from(150)), "{found:?}");
}
