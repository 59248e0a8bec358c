//! Files of the log that are missing although the cleaner did not delete them.
//!
//! ```text
//!   cold files, old segments  │ segments that Raft reads      │ newest segment
//!   ======   hole   ==========│=========   chain gap   =======│===============
//!                        purge mark
//! ```
//!
//! - A *hole* is a range of entries at or below the purge mark that no file holds. The log opens, and only the state knows whether the
//!   range is still needed. A pack fills it.
//! - A *chain gap* is a missing segment that recovery needs. The log opens only with a [`Resume`], which moves the purge mark past the
//!   gap and so turns it into a hole.
//! - The newest segment holds the vote, which no other replica knows. Without it the log does not open.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use duolog_types::LogIndex;

use crate::cold;
use crate::disk::Disk;
use crate::entry::LogId;
use crate::error::LogError;
use crate::files::pack;
use crate::files::segment::{SEGMENT_SUFFIX, parse_segment_name};
use crate::recovery;
use crate::table::SegmentTable;

/// Suffix of a segment that preceded a chain gap. The missing segment may have truncated its entries, so it is never read again.
pub(crate) const DETACHED_SUFFIX: &str = ".detached";

/// How to open a log with a [`crate::ChainGap`]. The caller guarantees that the log id, which becomes the purge mark, is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resume {
    /// Keep the entries after the gap. The log id is one of them, or the last index of the gap.
    Keep(LogId),
    /// Discard the entries after the gap. None of them above the log id may be committed.
    Discard(LogId),
}

/// Committed entries that no file holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hole {
    /// Log indexes, end exclusive; never empty.
    pub range: Range<LogIndex>,
    /// The missing files, as far as their sidecars remain. Otherwise their possible names, with `*` for the
    /// unknown part.
    pub files: Vec<PathBuf>,
}

impl fmt::Display for Hole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files: Vec<String> = self.files.iter().map(|file| file.display().to_string()).collect();
        let first = self.range.start;
        let last = self.range.end.0 - 1;
        write!(f, "log entries {first} to {last} are missing (missing files: {})", files.join(", "))
    }
}

/// Whether `dir` contains a segment. A log that was opened once always has one.
///
/// # Errors
/// [`LogError::Io`].
pub fn has_segments(disk: &dyn Disk, dir: &Path) -> Result<bool, LogError> {
    match list(disk, dir) {
        Ok(names) => Ok(names.iter().any(|name| name.ends_with(SEGMENT_SUFFIX))),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

/// As [`crate::CommitLog::holes`], below `end`, for a log that is not open. Changes nothing.
///
/// # Errors
/// The errors of [`crate::CommitLog::open`]; [`LogError::NewestSegmentMissing`] also if there is no segment at all.
pub fn find_holes(disk: &dyn Disk, dir: &Path, end: LogIndex) -> Result<Vec<Hole>, LogError> {
    if !has_segments(disk, dir)? {
        return Err(LogError::NewestSegmentMissing { dir: dir.to_owned() });
    }
    let names = list(disk, dir)?;
    let mut stored: Vec<_> = names.iter().filter_map(|name| cold::parse_name(name)).map(|(_, range)| range).collect();
    stored.extend(ranges_of_segments(&recovery::read_table(disk, dir, &names)?));
    name_holes(disk, dir, uncovered(stored, end))
}

/// The path of the missing segment with this sequence number.
pub(crate) fn segment_file(dir: &Path, names: &[String], sequence: u64) -> PathBuf {
    let known = orphaned(names).find(|name| parse_segment_name(name).is_some_and(|(_, found)| found == sequence));
    dir.join(known.map_or_else(|| format!("*-{sequence:010}{SEGMENT_SUFFIX}"), str::to_owned))
}

pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, LogError> {
    disk.list(dir).map_err(|error| LogError::io("list", dir, error))
}

/// The names of files of which only the sidecar exists.
pub(crate) fn orphaned(names: &[String]) -> impl Iterator<Item = &str> {
    let described = names.iter().filter_map(|name| name.strip_suffix(".index"));
    let existing: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    described.filter(move |file| !existing.contains(file))
}

pub(crate) fn ranges_of_segments(table: &SegmentTable) -> impl Iterator<Item = Range<LogIndex>> {
    table.spans().iter().map(|span| span.first..span.end)
}

/// The ranges below `end` that no stored range covers.
pub(crate) fn uncovered(mut stored: Vec<Range<LogIndex>>, end: LogIndex) -> Vec<Range<LogIndex>> {
    stored.retain(|range| !range.is_empty());
    stored.sort_unstable_by_key(|range| range.start);
    let mut holes = Vec::new();
    let mut next = LogIndex(0);
    for range in stored {
        holes.push(next..range.start.min(end));
        next = next.max(range.end);
    }
    holes.push(next..end);
    holes.retain(|hole| !hole.is_empty());
    holes
}

pub(crate) fn name_holes(disk: &dyn Disk, dir: &Path, ranges: Vec<Range<LogIndex>>) -> Result<Vec<Hole>, LogError> {
    if ranges.is_empty() {
        return Ok(Vec::new());
    }
    let names = list(disk, dir)?;
    let mut orphans: Vec<(LogIndex, &str)> =
        orphaned(&names).filter_map(|name| Some((first_index_of(name)?, name))).collect();
    orphans.sort_unstable();
    let oldest = names.iter().filter_map(|name| parse_segment_name(name)).min_by_key(|(_, sequence)| *sequence);
    let hole = |range: Range<LogIndex>| {
        let within = orphans.iter().filter(|(first, _)| range.contains(first));
        let mut files: Vec<PathBuf> = within.map(|(_, name)| dir.join(name)).collect();
        if files.is_empty() {
            // Segments leave the chain from the oldest on, so a hole that ends at the oldest one may be its predecessor.
            let predecessor =
                oldest.filter(|(first, _)| *first == range.end).and_then(|(_, sequence)| sequence.checked_sub(1));
            files.extend(predecessor.map(|sequence| segment_file(dir, &names, sequence)));
            files.push(dir.join(format!("*{}", pack::SUFFIX)));
        }
        Hole { range, files }
    };
    Ok(ranges.into_iter().map(hole).collect())
}

/// The log index in the name of a segment or an archive.
fn first_index_of(name: &str) -> Option<LogIndex> {
    cold::parse_name(name).map(|(_, range)| range.start).or_else(|| parse_segment_name(name).map(|(first, _)| first))
}
