//! The chain of segment files during recovery: which segments belong to the log, and where their valid prefix ends.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{Disk, DiskFile};
use crate::error::LogError;
use crate::files::format::{Invalid, Position, RecordHeader, RecordKind, SegmentHeader};
use crate::files::index_file::{self, SegmentSummary};
use crate::files::scan::{self, Scan};
use crate::files::segment::parse_segment_name;
use crate::report::TornTail;

/// A segment file found on disk.
pub(crate) struct SegmentFile {
    pub(crate) path: PathBuf,
    pub(crate) sequence: u64,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) header: Option<(SegmentHeader, RecordHeader)>,
    pub(crate) content: Content,
}

impl SegmentFile {
    /// Sequence number of the segment that this one follows.
    pub(crate) fn predecessor(&self) -> Option<u64> {
        self.header.as_ref()?.0.previous_end.map(|end| end.sequence)
    }
}

pub(crate) enum Content {
    Unread,
    /// Fully flushed, according to its sidecar.
    Indexed(SegmentSummary),
    Scanned(Scan),
}

impl Content {
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Scanned(scan) if scan.records.iter().all(|record| record.header.kind == RecordKind::Mark))
    }
}

/// The valid prefix: `segments[..count]`, and where it ends.
pub(crate) struct Prefix {
    pub(crate) count: usize,
    pub(crate) end: Position,
    pub(crate) invalid: Option<Invalid>,
    pub(crate) flushed: Position,
}

/// All segment files in the order of their sequence numbers, with their headers.
pub(crate) fn find_segments(disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<Vec<SegmentFile>, LogError> {
    let mut found = BTreeMap::new();
    for name in names {
        let Some((_, sequence)) = parse_segment_name(name) else { continue };
        let path = dir.join(name);
        let file = disk.open(&path).map_err(|e| LogError::io("open", &path, e))?;
        let header = match scan::read_segment_header(&file, &path) {
            Ok((segment, record)) if segment.sequence == sequence => Some((segment, record)),
            Ok(_) | Err(None) => None,
            Err(Some(error)) => return Err(error),
        };
        found.insert(sequence, SegmentFile { path, sequence, file, header, content: Content::Unread });
    }
    Ok(found.into_values().collect())
}

/// Separates the segments that a later segment's header supersedes.
pub(crate) fn split_superseded(found: Vec<SegmentFile>) -> (Vec<SegmentFile>, Vec<SegmentFile>) {
    let follows: Vec<(u64, u64)> = found
        .iter()
        .filter_map(|segment| {
            let (header, _) = segment.header.as_ref()?;
            // A segment that follows nothing supersedes everything before it.
            let after = header.previous_end.map_or(0, |end| end.sequence + 1);
            (after < segment.sequence).then_some((after, segment.sequence))
        })
        .collect();
    found
        .into_iter()
        .partition(|segment| !follows.iter().any(|(after, sequence)| (*after..*sequence).contains(&segment.sequence)))
}

/// Reads the segments and finds the end of the valid prefix. Later segments are read too, because the flushed positions
/// in them still hold.
pub(crate) fn read_prefix(disk: &dyn Disk, live: &mut [SegmentFile]) -> Result<Prefix, LogError> {
    let mut prefix = Prefix {
        count: 0,
        end: Position { sequence: 0, bytes: 0 },
        invalid: None,
        flushed: Position { sequence: 0, bytes: 0 },
    };
    let mut last_crc = None;
    for at in 0..live.len() {
        let next = live.get(at + 1).and_then(|next| next.header.as_ref());
        let follower = next.and_then(|(header, record)| {
            let end = header.previous_end.filter(|end| end.sequence == live[at].sequence)?;
            Some((end.bytes, record.previous_crc))
        });
        let segment = &mut live[at];
        let is_intact = prefix.invalid.is_none() && prefix.count == at;
        let Some((header, record)) = &segment.header else {
            if is_intact {
                prefix.invalid = Some(Invalid::MissingSegment);
                prefix.end = Position { sequence: segment.sequence, bytes: 0 };
            }
            prefix.flushed =
                prefix.flushed.max(scan::claims_without_header(&segment.file, &segment.path, segment.sequence)?);
            continue;
        };
        segment.content = read_content(disk, segment, header, record, follower)?;
        let (end_bytes, crc, invalid) = match &segment.content {
            Content::Indexed(summary) => {
                let end = Position { sequence: segment.sequence, bytes: summary.end_bytes };
                prefix.flushed = prefix.flushed.max(end).max(record.flushed.position);
                (summary.end_bytes, summary.last_crc, None)
            }
            Content::Scanned(scan) => {
                prefix.flushed = prefix.flushed.max(scan.flushed);
                (scan.end_bytes, scan.last_crc, scan.invalid)
            }
            Content::Unread => unreachable!("the content was read above"),
        };
        if !is_intact {
            continue;
        }
        let follows = at == 0 || header.previous_end == Some(prefix.end) && last_crc == Some(record.previous_crc);
        if !follows {
            // Data is missing between the previous segment and this one.
            prefix.invalid = Some(Invalid::MissingSegment);
            continue;
        }
        prefix.count = at + 1;
        prefix.end = Position { sequence: segment.sequence, bytes: end_bytes };
        prefix.invalid = invalid;
        last_crc = Some(crc);
    }
    Ok(prefix)
}

/// Uses the sidecar instead of a scan if it ends exactly where the next segment continues. That segment's header
/// supplies the vote and the purge mark, which the sidecar lacks.
fn read_content(
    disk: &dyn Disk,
    segment: &SegmentFile,
    header: &SegmentHeader,
    record: &RecordHeader,
    follower: Option<(u64, u32)>,
) -> Result<Content, LogError> {
    let summary = index_file::read_summary(disk, &segment.path)
        .filter(|summary| (summary.salt, summary.sequence) == (header.salt, header.sequence));
    if let Some(summary) = summary
        && follower == Some((summary.end_bytes, summary.last_crc))
    {
        let len = segment.file.len().map_err(|e| LogError::io("measure", &segment.path, e))?;
        if len >= summary.end_bytes {
            return Ok(Content::Indexed(summary));
        }
    }
    let limit_bytes = follower.map(|(end, _)| end);
    let mut scan = scan::scan(&segment.file, &segment.path, header, record, limit_bytes)?;
    if let Some(summary) = summary {
        let end = Position {
            sequence: segment.sequence,
            bytes: limit_bytes.unwrap_or(summary.end_bytes).min(summary.end_bytes),
        };
        scan.flushed = scan.flushed.max(end);
    }
    Ok(Content::Scanned(scan))
}

pub(crate) fn torn_tail(live: &[SegmentFile], prefix: &Prefix) -> Result<Option<TornTail>, LogError> {
    let mut bytes_cut = 0;
    let mut has_written_records = false;
    if let Some(segment) = live[..prefix.count].last()
        && let Content::Scanned(scan) = &segment.content
    {
        bytes_cut += scan.used_bytes - scan.end_bytes;
        has_written_records = scan.has_corrupt_record;
    }
    for segment in &live[prefix.count..] {
        has_written_records |= !matches!(segment.content, Content::Unread);
        bytes_cut += match &segment.content {
            Content::Scanned(scan) => scan.used_bytes,
            Content::Indexed(summary) => summary.end_bytes,
            Content::Unread => segment.file.len().map_err(|e| LogError::io("measure", &segment.path, e))?,
        };
    }
    let Some(segment) = live[..prefix.count].last() else { return Ok(None) };
    let reason = prefix.invalid.unwrap_or(Invalid::MissingSegment).reason();
    let position_bytes = match prefix.end.sequence == segment.sequence {
        true => prefix.end.bytes,
        false => segment.file.len().map_err(|e| LogError::io("measure", &segment.path, e))?,
    };
    let segment = segment.path.clone();
    Ok((bytes_cut > 0).then_some(TornTail { segment, position_bytes, bytes_cut, reason, has_written_records }))
}

/// A sidecar is written only after the next segment and its name are durable.
pub(crate) fn had_successor(disk: &dyn Disk, segment: &SegmentFile) -> bool {
    let summary = index_file::read_summary(disk, &segment.path);
    summary.zip(segment.header.as_ref()).is_some_and(|(summary, (header, _))| summary.salt == header.salt)
}

/// The position of the last segment whose predecessor was flushed but is missing. A power loss may remove an unflushed
/// one.
pub(crate) fn after_last_gap(live: &[SegmentFile], flushed: Position) -> Option<usize> {
    let is_missing = |at: usize, sequence: u64| sequence != live[at - 1].sequence && sequence <= flushed.sequence;
    (1..live.len()).rev().find(|at| live[*at].predecessor().is_some_and(|sequence| is_missing(*at, sequence)))
}
