//! Read-only inspection of a log. Verifies every record and batch of every file.

use std::path::{Path, PathBuf};

use duolog_types::LogIndex;

use crate::cold;
use crate::disk::Disk;
use crate::error::LogError;
use crate::files::format::{Invalid, Position, RecordKind};
use crate::files::index_file;
use crate::files::pack::PackScan;
use crate::files::scan::{self, Scan};
use crate::files::segment::corrupt;
use crate::recovery::chain;
use crate::report::SegmentRole;

/// The inspection result of one file.
#[derive(Debug, Clone)]
pub struct FileReport {
    /// The file.
    pub path: PathBuf,
    /// Valid bytes.
    pub bytes: u64,
    /// The number of entries in the valid bytes; 0 for a pack.
    pub entries: u64,
    /// The highest log index among them.
    pub last: Option<LogIndex>,
    /// The problem found after the valid bytes.
    pub finding: Option<Finding>,
}

/// Why the valid part of a file ends before the file does.
#[derive(Debug, Clone)]
pub enum Finding {
    /// A crash left bytes that are not known to be flushed. The next start truncates them.
    TornTail {
        /// The size of the tail, without trailing zeros.
        bytes: u64,
    },
    /// Flushed bytes are corrupt.
    Corruption(LogError),
}

/// Inspects the files of a broker group's log, which must not be written meanwhile. For missing files see
/// [`crate::find_holes`].
///
/// # Errors
/// [`LogError::Io`], [`LogError::UnsupportedVersion`]. Corruption is a finding, not an error.
pub fn inspect(disk: &dyn Disk, dir: &Path) -> Result<Vec<FileReport>, LogError> {
    let mut names = disk.list(dir).map_err(|error| LogError::io("list", dir, error))?;
    names.sort_unstable();
    let mut reports = Vec::new();
    for (name, (role, range)) in names.iter().filter_map(|name| Some((name, cold::parse_name(name)?))) {
        let path = dir.join(name);
        reports.push(match role {
            SegmentRole::Pack => inspect_pack(disk, path, LogIndex(range.end.0 - 1))?,
            _ => inspect_archive(disk, &path)?,
        });
    }
    let found = chain::find_segments(disk, dir, &names)?;
    let (live, _) = chain::split_superseded(found);
    let mut scans = Vec::new();
    let mut flushed = Position { sequence: 0, bytes: 0 };
    for (at, segment) in live.iter().enumerate() {
        let Some((header, record)) = &segment.header else {
            flushed = flushed.max(scan::claims_without_header(&segment.file, &segment.path, segment.sequence)?);
            scans.push(None);
            continue;
        };
        let next = live.get(at + 1).and_then(|next| next.header.as_ref());
        let follower = next.and_then(|(next, _)| next.previous_end).filter(|end| end.sequence == segment.sequence);
        let limit = follower.map(|end| end.bytes);
        let scan = scan::scan(&segment.file, &segment.path, header, record, limit)?;
        // The data that the next segment continues from was flushed before that segment started.
        flushed = flushed.max(scan.flushed).max(follower.unwrap_or(scan.flushed));
        scans.push(Some(scan));
    }
    for (segment, scan) in live.iter().zip(scans) {
        let position = |bytes| Position { sequence: segment.sequence, bytes };
        let report = match scan {
            None => FileReport {
                path: segment.path.clone(),
                bytes: 0,
                entries: 0,
                last: None,
                finding: Some(Finding::Corruption(corrupt(&segment.path, 0, Invalid::MissingSegment))),
            },
            Some(scan) => {
                let is_corrupt = position(scan.end_bytes) < flushed;
                report(&segment.path, &scan, is_corrupt)
            }
        };
        reports.push(report);
    }
    Ok(reports)
}

fn report(path: &Path, scan: &Scan, is_corrupt: bool) -> FileReport {
    let entries = scan.records.iter().filter(|record| record.header.kind == RecordKind::Entry);
    let finding = scan.invalid.map(|invalid| match is_corrupt {
        true => Finding::Corruption(corrupt(path, scan.end_bytes, invalid)),
        false => Finding::TornTail { bytes: scan.used_bytes - scan.end_bytes },
    });
    FileReport {
        path: path.to_owned(),
        bytes: scan.end_bytes,
        entries: entries.clone().count() as u64,
        last: entries.map(|record| record.header.index).max(),
        finding,
    }
}

fn inspect_pack(disk: &dyn Disk, path: PathBuf, last: LogIndex) -> Result<FileReport, LogError> {
    let mut bytes = 0;
    let verified =
        PackScan::open(disk, &path).and_then(|mut scan| scan.try_for_each(|chunk| chunk.map(|count| bytes += count)));
    let finding = match verified {
        Ok(()) => None,
        Err(error @ LogError::Corrupt { .. }) => Some(Finding::Corruption(error)),
        Err(error) => return Err(error),
    };
    Ok(FileReport { path, bytes, entries: 0, last: Some(last), finding })
}

/// An archive was flushed before its rename, so all of it must be valid. A power loss may have kept a torn tail after the end that
/// its sidecar gives.
fn inspect_archive(disk: &dyn Disk, path: &Path) -> Result<FileReport, LogError> {
    let file = disk.open(path).map_err(|error| LogError::io("open", path, error))?;
    let end_bytes = index_file::read_summary(disk, path).map(|summary| summary.end_bytes);
    match scan::read_segment_header(&file, path) {
        Ok((header, record)) => {
            let mut scan = scan::scan(&file, path, &header, &record, end_bytes)?;
            if end_bytes.is_some_and(|end| scan.end_bytes < end) {
                scan.invalid.get_or_insert(Invalid::EndOfFile);
            }
            Ok(report(path, &scan, true))
        }
        Err(Some(error)) => Err(error),
        Err(None) => Ok(FileReport {
            path: path.to_owned(),
            bytes: 0,
            entries: 0,
            last: None,
            finding: Some(Finding::Corruption(corrupt(path, 0, Invalid::MissingSegment))),
        }),
    }
}
