//! Read-only access to the last entries of a log that is never opened again.

use std::path::{Path, PathBuf};

use duolog_types::LogIndex;

use crate::cold;
use crate::disk::Disk;
use crate::entry::{LogEntry, LogId};
use crate::error::LogError;
use crate::files::format::{Invalid, Position, RecordKind};
use crate::files::index_file::{self, Row};
use crate::files::scan;
use crate::files::segment::{Segment, corrupt};
use crate::recovery::chain;
use crate::report::SegmentRole;

/// A segment or an archive.
struct Source {
    path: PathBuf,
    /// Where it is known to end.
    limit_bytes: Option<u64>,
    /// Its entries from here on were truncated.
    end: LogIndex,
}

/// The scan of a [`Source`].
struct Contents {
    segment: Segment,
    /// The entries that were not truncated, newest first.
    rows: Vec<(LogIndex, Row)>,
    /// The `end` of the file before it.
    previous_end: LogIndex,
    corruption: Option<LogError>,
}

/// Visits the entries that have a higher term or a higher index than `last`, in order. The log must not be written meanwhile.
/// Returns a message for each part that cannot be read.
///
/// # Errors
/// [`LogError::Io`], [`LogError::UnsupportedVersion`], or the error of `visit`.
pub fn salvage<E: From<LogError>>(
    disk: &dyn Disk,
    dir: &Path,
    last: LogId,
    mut visit: impl FnMut(LogEntry) -> Result<(), E>,
) -> Result<Vec<String>, E> {
    let is_later = |(index, row): &(LogIndex, Row)| row.term > last.0 || *index > last.1;
    let mut problems = Vec::new();
    // A truncation also affects earlier files, so the first pass runs backwards. It keeps no rows, which bounds the memory.
    let mut selected = Vec::new();
    let mut end = LogIndex(u64::MAX);
    for mut source in list(disk, dir, last.1, &mut problems)?.into_iter().rev() {
        source.end = source.end.min(end);
        match source.scan(disk) {
            Ok(contents) => {
                end = contents.previous_end;
                selected.push(source);
                if !contents.rows.iter().all(is_later) {
                    break;
                }
            }
            Err(error) => problems.push(error.to_string()),
        }
    }
    let mut next = last.1.0.saturating_add(1);
    for source in selected.iter().rev() {
        let Contents { segment, rows, corruption, .. } = source.scan(disk)?;
        for (index, row) in rows.into_iter().rev().filter(is_later) {
            if index.0 > next {
                problems.push(format!("log entries {next} to {} are cleaned, corrupt or missing", index.0 - 1));
            }
            next = index.0 + 1;
            visit(segment.read_entry(disk, index, row)?)?;
        }
        problems.extend(corruption.map(|error| error.to_string()));
    }
    Ok(problems)
}

/// The archives and the segments, oldest first.
fn list(disk: &dyn Disk, dir: &Path, last: LogIndex, problems: &mut Vec<String>) -> Result<Vec<Source>, LogError> {
    let mut names = disk.list(dir).map_err(|error| LogError::io("list", dir, error))?;
    names.sort_unstable();
    let mut sources = Vec::new();
    for (name, (role, range)) in names.iter().filter_map(|name| Some((name, cold::parse_name(name)?))) {
        let path = dir.join(name);
        if !matches!(role, SegmentRole::Pack) {
            let limit_bytes = index_file::read_summary(disk, &path).map(|summary| summary.end_bytes);
            sources.push(Source { path, limit_bytes, end: range.end });
        } else if range.end.0 > last.0.saturating_add(1) {
            problems.push(format!("{} is not read, because the log cleaner has packed its entries", path.display()));
        }
    }
    let (live, _) = chain::split_superseded(chain::find_segments(disk, dir, &names)?);
    for (at, segment) in live.iter().enumerate() {
        let continued = live.get(at + 1).and_then(|next| next.header.as_ref()?.0.previous_end);
        let limit_bytes = continued.filter(|end| end.sequence == segment.sequence).map(|end| end.bytes);
        sources.push(Source { path: segment.path.clone(), limit_bytes, end: LogIndex(u64::MAX) });
    }
    Ok(sources)
}

impl Source {
    fn scan(&self, disk: &dyn Disk) -> Result<Contents, LogError> {
        let path = &self.path;
        let file = disk.open(path).map_err(|error| LogError::io("open", path, error))?;
        let (header, first) = scan::read_segment_header(&file, path)
            .map_err(|error| error.unwrap_or_else(|| corrupt(path, 0, Invalid::MissingSegment)))?;
        let scan = scan::scan(&file, path, &header, &first, self.limit_bytes)?;
        let mut rows = Vec::new();
        let mut end = self.end;
        for record in scan.records.iter().rev() {
            if record.header.kind == RecordKind::Entry && record.header.index < end {
                end = record.header.index;
                rows.push((end, record.row()));
            }
            end = record.cut_from().map_or(end, |cut| cut.min(end));
        }
        let valid_end = Position { sequence: header.sequence, bytes: scan.end_bytes };
        // Other invalid bytes are a torn tail.
        let invalid = scan.invalid.filter(|_| self.limit_bytes.is_some() || valid_end < scan.flushed);
        Ok(Contents {
            segment: Segment::new(path.clone(), header.sequence, header.salt, Some(file)),
            rows,
            previous_end: end,
            corruption: invalid.map(|invalid| corrupt(path, scan.end_bytes, invalid)),
        })
    }
}
