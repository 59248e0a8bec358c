//! The record scanner, which finds the end of a file's valid prefix.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use duolog_types::{LogIndex, Term};

use crate::disk::DiskFile;
use crate::error::LogError;
use crate::files::format::{
    Invalid, Position, RECORD_HEADER_BYTES, RecordHeader, RecordKind, SegmentHeader, VERSION, record_bytes,
};
use crate::files::index_file::Row;
use crate::files::segment::corrupt;

const WINDOW_BYTES: u64 = 1 << 20;
/// A start reads only the header of most segments.
const FIRST_WINDOW_BYTES: u64 = 4 << 10;

/// A valid record, without the body of an entry.
pub(crate) struct ScannedRecord {
    pub(crate) position_bytes: u64,
    pub(crate) header: RecordHeader,
    /// Set only for a vote. Other bodies are read on demand.
    pub(crate) vote: Bytes,
}

/// The result of a scan.
pub(crate) struct Scan {
    /// The records after the segment header.
    pub(crate) records: Vec<ScannedRecord>,
    /// Where the valid prefix ends.
    pub(crate) end_bytes: u64,
    /// CRC of the last valid record.
    pub(crate) last_crc: u32,
    /// Why the bytes after the valid prefix are invalid. `None` if there are none, or only zeros.
    pub(crate) invalid: Option<Invalid>,
    /// Length of the file up to its last byte that is not zero.
    pub(crate) used_bytes: u64,
    /// Whether the bytes after the valid prefix reach the end of a record. An interrupted write stops before it.
    pub(crate) has_corrupt_record: bool,
    /// Greatest flushed position that any record claims, those after the invalid one included.
    pub(crate) flushed: Position,
}

/// Reads and verifies the first record. `Err(None)` when it is invalid.
pub(crate) fn read_segment_header(
    file: &Arc<dyn DiskFile>,
    path: &Path,
) -> Result<(SegmentHeader, RecordHeader), Option<LogError>> {
    let mut window = Window::new(file, path).map_err(Some)?;
    let (record, body) = match window.record(0, 0) {
        Ok(found) => found,
        Err(Stop::Invalid(Invalid::Version(found))) if found > VERSION => {
            return Err(Some(LogError::UnsupportedVersion { file: path.to_owned(), found, supported: VERSION }));
        }
        Err(Stop::Invalid(_)) => return Err(None),
        Err(Stop::Failed(error)) => return Err(Some(error)),
    };
    let segment = SegmentHeader::decode_body(&body).ok_or(None)?;
    if record.kind == RecordKind::SegmentHeader { Ok((segment, record)) } else { Err(None) }
}

/// Scans the records after a valid segment header, up to `limit_bytes` where the segment is known to end there.
pub(crate) fn scan(
    file: &Arc<dyn DiskFile>,
    path: &Path,
    segment: &SegmentHeader,
    first: &RecordHeader,
    limit_bytes: Option<u64>,
) -> Result<Scan, LogError> {
    let mut window = Window::new(file, path)?;
    let mut scan = Scan {
        records: Vec::new(),
        end_bytes: record_bytes(first.body_bytes as usize),
        last_crc: first.crc,
        invalid: None,
        used_bytes: 0,
        has_corrupt_record: false,
        flushed: first.flushed.position,
    };
    while limit_bytes.is_none_or(|limit| scan.end_bytes < limit) {
        let (header, body) = match window.record(scan.end_bytes, segment.salt) {
            Ok(found) => found,
            Err(Stop::Failed(error)) => return Err(error),
            Err(Stop::Invalid(invalid)) => {
                scan.invalid = Some(invalid);
                break;
            }
        };
        if header.previous_crc != scan.last_crc {
            scan.invalid = Some(Invalid::Chain { expected: scan.last_crc, found: header.previous_crc });
            break;
        }
        let vote = if header.kind == RecordKind::Vote { Bytes::copy_from_slice(&body) } else { Bytes::new() };
        scan.flushed = scan.flushed.max(header.flushed.position);
        scan.records.push(ScannedRecord { position_bytes: scan.end_bytes, header, vote });
        scan.end_bytes += record_bytes(header.body_bytes as usize);
        scan.last_crc = header.crc;
    }
    scan.used_bytes = scan.end_bytes;
    if scan.invalid.is_some() {
        scan_after_prefix(&mut window, segment, &mut scan)?;
    }
    Ok(scan)
}

/// Scans the bytes after the valid prefix. A record there that passes its CRC with this file's salt was written to this
/// file, and segments are never overwritten. So its flushed position holds despite the broken chain. This distinguishes
/// corruption from a torn tail.
fn scan_after_prefix(window: &mut Window<'_>, segment: &SegmentHeader, scan: &mut Scan) -> Result<(), LogError> {
    let mut at = scan.end_bytes;
    while at < window.len {
        let chunk = window.bytes(at, WINDOW_BYTES.min(window.len - at))?;
        let length = chunk.len() as u64;
        let mut candidates = Vec::new();
        for (number, word) in chunk.chunks(8).enumerate() {
            if word.iter().any(|byte| *byte != 0) {
                let start = at + number as u64 * 8;
                scan.used_bytes = start + word.len() as u64;
                if word.starts_with(&crate::files::format::MAGIC) {
                    candidates.push(start);
                }
            }
        }
        for candidate in candidates {
            // Client data may imitate the header of a long record. Read only records with a plausible, higher flushed
            // position.
            let claims = window.header(candidate)?.map(|header| header.flushed.position);
            let own = Position { sequence: segment.sequence, bytes: candidate };
            if !claims.is_some_and(|flushed| flushed > scan.flushed && flushed <= own) {
                continue;
            }
            match window.record(candidate, segment.salt) {
                Ok((header, _)) => scan.flushed = scan.flushed.max(header.flushed.position),
                Err(Stop::Invalid(_)) => {}
                Err(Stop::Failed(error)) => return Err(error),
            }
        }
        at += length;
    }
    if scan.used_bytes == scan.end_bytes {
        scan.invalid = None;
    }
    let body_bytes = window.header(scan.end_bytes)?.map_or(0, |header| header.body_bytes);
    scan.has_corrupt_record = scan.used_bytes >= scan.end_bytes + record_bytes(body_bytes as usize);
    Ok(())
}

/// The flushed position that the records of a segment with an invalid header report. If no flush ever reached the
/// segment, none of them reports a position within it. Otherwise the header was corrupted later.
///
/// A record is accepted if its CRC holds with the salt in the corrupt header. If the salt itself is corrupt, no CRC
/// holds; a record is then accepted if it carries the CRC of the record that ends where it starts. Client data may
/// imitate records of this or another file, so only plausible positions are verified, and never with a zero salt.
pub(crate) fn claims_without_header(
    file: &Arc<dyn DiskFile>,
    path: &Path,
    sequence: u64,
) -> Result<Position, LogError> {
    let mut window = Window::new(file, path)?;
    let mut flushed = Position { sequence: 0, bytes: 0 };
    let header_bytes = RECORD_HEADER_BYTES as u64;
    if window.len < header_bytes + 8 {
        return Ok(flushed);
    }
    let salt = window.bytes(header_bytes, 8)?.try_into().expect("8 bytes");
    let salt = u64::from_le_bytes(salt);
    // Recovery stamps rewritten records with the end of the rewrite.
    let own_end = Position { sequence, bytes: window.len };
    let mut ends = BTreeSet::new();
    let mut at = 0;
    while at + header_bytes <= window.len {
        let bytes: [u8; RECORD_HEADER_BYTES] = window.bytes(at, header_bytes)?.try_into().expect("the header's length");
        if let Ok(header) = RecordHeader::decode(&bytes) {
            let claim = header.flushed.position;
            if claim > flushed && claim <= own_end {
                let is_verified = salt != 0
                    && match window.record(at, salt) {
                        Ok(_) => true,
                        Err(Stop::Invalid(_)) => false,
                        Err(Stop::Failed(error)) => return Err(error),
                    };
                if is_verified || ends.contains(&(at, header.previous_crc)) {
                    flushed = claim;
                }
            }
            ends.insert((at + record_bytes(header.body_bytes as usize), header.crc));
        }
        at += 8;
    }
    Ok(flushed)
}

/// Rebuilds the rows of a sealed segment with a full scan.
pub(crate) fn rows_of(file: &Arc<dyn DiskFile>, path: &Path) -> Result<Vec<Row>, LogError> {
    let (segment, first) = read_segment_header(file, path)
        .map_err(|error| error.unwrap_or_else(|| corrupt(path, 0, Invalid::MissingSegment)))?;
    let scan = scan(file, path, &segment, &first, None)?;
    let mut rows: Vec<Row> = Vec::new();
    let mut base = LogIndex(0);
    for record in &scan.records {
        match record.header.kind {
            RecordKind::Entry => {
                if rows.is_empty() {
                    base = record.header.index;
                }
                rows.push(record.row());
            }
            RecordKind::TruncateAfter => {
                let kept = (record.header.index.0 + 1).saturating_sub(base.0);
                rows.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
            }
            RecordKind::TruncateAll => {
                let kept = record.header.index.0.saturating_sub(base.0);
                rows.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
            }
            RecordKind::SegmentHeader | RecordKind::Vote | RecordKind::Purge | RecordKind::Mark => {}
        }
    }
    Ok(rows)
}

impl ScannedRecord {
    pub(crate) fn row(&self) -> Row {
        Row { position_bytes: self.position_bytes, term: self.header.term, body_bytes: self.header.body_bytes }
    }

    /// First index that a truncate record removes.
    pub(crate) fn cut_from(&self) -> Option<LogIndex> {
        match self.header.kind {
            RecordKind::TruncateAfter => Some(LogIndex(self.header.index.0 + 1)),
            RecordKind::TruncateAll => Some(self.header.index),
            _ => None,
        }
    }

    pub(crate) fn log_id(&self) -> (Term, LogIndex) {
        (self.header.term, self.header.index)
    }
}

enum Stop {
    Invalid(Invalid),
    Failed(LogError),
}

/// A buffered window on a file.
struct Window<'a> {
    file: &'a Arc<dyn DiskFile>,
    path: &'a Path,
    len: u64,
    start: u64,
    buffer: Vec<u8>,
}

impl<'a> Window<'a> {
    fn new(file: &'a Arc<dyn DiskFile>, path: &'a Path) -> Result<Self, LogError> {
        let len = file.len().map_err(|e| LogError::io("measure", path, e))?;
        Ok(Self { file, path, len, start: 0, buffer: Vec::new() })
    }

    /// `length` bytes, all within the file.
    fn bytes(&mut self, at: u64, length: u64) -> Result<&[u8], LogError> {
        if at < self.start || at + length > self.start + self.buffer.len() as u64 {
            let read_bytes = length.max(if at == 0 { FIRST_WINDOW_BYTES } else { WINDOW_BYTES }).min(self.len - at);
            self.buffer.resize(usize::try_from(read_bytes).expect("a record fits memory"), 0);
            self.file.read_exact_at(&mut self.buffer, at).map_err(|e| LogError::io("read", self.path, e))?;
            self.start = at;
        }
        let from = usize::try_from(at - self.start).expect("within the buffer");
        Ok(&self.buffer[from..from + usize::try_from(length).expect("within the buffer")])
    }

    /// The unverified header at `at`, if the bytes decode as one.
    fn header(&mut self, at: u64) -> Result<Option<RecordHeader>, LogError> {
        let header_bytes = RECORD_HEADER_BYTES as u64;
        if at + header_bytes > self.len {
            return Ok(None);
        }
        let bytes = self.bytes(at, header_bytes)?.try_into().expect("the header's length");
        Ok(RecordHeader::decode(bytes).ok())
    }

    /// The record at `at`, if its own CRC holds. Use salt 0 for a segment header, which contains the salt.
    fn record(&mut self, at: u64, salt: u64) -> Result<(RecordHeader, Bytes), Stop> {
        let header_bytes = RECORD_HEADER_BYTES as u64;
        if at + header_bytes > self.len {
            return Err(Stop::Invalid(Invalid::EndOfFile));
        }
        let bytes = self.bytes(at, header_bytes).map_err(Stop::Failed)?;
        let bytes: [u8; RECORD_HEADER_BYTES] = bytes.try_into().expect("the header's length");
        let header = RecordHeader::decode(&bytes).map_err(Stop::Invalid)?;
        let body_bytes = u64::from(header.body_bytes);
        if at + record_bytes(header.body_bytes as usize) > self.len {
            return Err(Stop::Invalid(Invalid::EndOfFile));
        }
        let body = self.bytes(at + header_bytes, body_bytes).map_err(Stop::Failed)?;
        header.verify(&bytes, body, salt).map_err(Stop::Invalid)?;
        // Only what is small or needed is copied.
        let keep = matches!(header.kind, RecordKind::Vote | RecordKind::SegmentHeader);
        Ok((header, if keep { Bytes::copy_from_slice(body) } else { Bytes::new() }))
    }
}
