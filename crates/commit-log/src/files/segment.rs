//! One segment file: its names, its lazily opened handle and row table, and reading entries and batches from it.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use duolog_types::blocking::may_block;
use duolog_types::{BatchLocation, LogIndex};
use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile, lock_slow};
use crate::entry::LogEntry;
use crate::error::LogError;
use crate::files::format::{Invalid, RECORD_HEADER_BYTES, RecordHeader, RecordKind};
use crate::files::index_file::{self, Row};
use crate::files::scan;

pub(crate) type Rows = Arc<Vec<Row>>;

/// The bytes of a batch, which the caller **must verify**. `None` if no file holds it.
pub type BatchRead = Result<Option<Bytes>, LogError>;

/// Batches that are at most this far apart are read together.
const GAP_BYTES_MAX: u64 = 4 << 10;
/// Reads of at most this average size share a buffer.
const GATHERED_SPAN_BYTES: u64 = 8 << 10;
/// How far the disk reads ahead of a replica that catches up.
const AHEAD_BYTES: u64 = 4 << 20;
/// Linux shortens a longer prefetch to the device's request size.
const AHEAD_STEP_BYTES: u64 = 512 << 10;

/// A file of records: a segment or an archive. Its records never change once they are written.
pub(crate) struct Segment {
    pub(crate) path: PathBuf,
    pub(crate) sequence: u64,
    pub(crate) salt: u64,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    file: Option<Arc<dyn DiskFile>>,
    rows: Option<Rows>,
}

impl Segment {
    pub(crate) fn new(path: PathBuf, sequence: u64, salt: u64, file: Option<Arc<dyn DiskFile>>) -> Self {
        Self { path, sequence, salt, cache: Mutex::new(Cache { file, rows: None }) }
    }

    /// Closes the file and drops the rows. Both are reloaded on demand.
    pub(crate) fn unload(&self) {
        *lock_slow(&self.cache) = Cache::default();
    }

    /// The handle, opened on first use.
    pub(crate) fn file(&self, disk: &dyn Disk) -> Result<Arc<dyn DiskFile>, LogError> {
        let mut cache = lock_slow(&self.cache);
        if let Some(file) = &cache.file {
            return Ok(file.clone());
        }
        let file = may_block(|| disk.open(&self.path)).map_err(|e| LogError::io("open", &self.path, e))?;
        cache.file = Some(file.clone());
        Ok(file)
    }

    /// The rows of a sealed segment, from its sidecar, or from a scan if the sidecar is corrupt.
    pub(crate) fn rows(&self, disk: &dyn Disk, count: u64) -> Result<Rows, LogError> {
        if let Some(rows) = &lock_slow(&self.cache).rows {
            return Ok(rows.clone());
        }
        let rows = match may_block(|| index_file::read_rows(disk, &self.path, count)) {
            Some(rows) => rows,
            None => may_block(|| scan::rows_of(&self.file(disk)?, &self.path))?,
        };
        let rows = Arc::new(rows);
        lock_slow(&self.cache).rows = Some(rows.clone());
        Ok(rows)
    }

    pub(crate) fn remember_file(&self, file: Arc<dyn DiskFile>) {
        self.cache.lock().file = Some(file);
    }

    pub(crate) fn remember_rows(&self, rows: Rows) {
        self.cache.lock().rows = Some(rows);
    }

    /// Reads and verifies an entry.
    pub(crate) fn read_entry(&self, disk: &dyn Disk, index: LogIndex, row: Row) -> Result<LogEntry, LogError> {
        let end = row.position_bytes + RECORD_HEADER_BYTES as u64 + u64::from(row.body_bytes);
        let bytes = self.read_bytes(disk, &(row.position_bytes..end), row)?;
        let header: &[u8; RECORD_HEADER_BYTES] = bytes[..RECORD_HEADER_BYTES].try_into().expect("the header's length");
        let body = bytes.slice(RECORD_HEADER_BYTES..);
        let corrupt = |invalid: Invalid| corrupt(&self.path, row.position_bytes, invalid);
        let record = RecordHeader::decode(header).map_err(corrupt)?;
        record.verify(header, &body, self.salt).map_err(corrupt)?;
        if record.kind != RecordKind::Entry || record.index != index || record.body_bytes != row.body_bytes {
            return Err(corrupt(Invalid::Field));
        }
        Ok(LogEntry { index, term: record.term, kind: record.entry_kind, flush: record.flush, body })
    }

    /// Prefetches for a sequential reader that has reached `row`. The kernel's own window is smaller than a large entry.
    pub(crate) fn read_ahead(&self, disk: &dyn Disk, row: Row) {
        let step_at = |position_bytes: u64| (position_bytes + AHEAD_BYTES) / AHEAD_STEP_BYTES;
        let steps = step_at(row.position_bytes)..step_at(row.position_bytes + u64::from(row.body_bytes));
        let ranges: Vec<_> = steps.map(|step| step * AHEAD_STEP_BYTES..(step + 1) * AHEAD_STEP_BYTES).collect();
        if !ranges.is_empty()
            && let Ok(file) = self.file(disk)
        {
            file.prefetch(&ranges);
        }
    }

    /// Reads batches, each from the entry with its row. Neighbours take one read, and the disk gets all reads at once.
    pub(crate) fn read_batches(&self, disk: &dyn Disk, batches: &[(BatchLocation, Row)]) -> Vec<BatchRead> {
        let extent = |(location, row): &(BatchLocation, Row)| {
            let start = row.position_bytes + RECORD_HEADER_BYTES as u64 + u64::from(location.start);
            start..start + u64::from(location.size_bytes)
        };
        let is_within = |(location, row): &(BatchLocation, Row)| body_range(location, row.body_bytes).is_ok();
        let chunks: Vec<_> = batches
            .chunk_by(|before, next| {
                let gap = extent(next).start.checked_sub(extent(before).end);
                gap.is_some_and(|gap| gap <= GAP_BYTES_MAX) && is_within(before) && is_within(next)
            })
            .collect();
        let spans: Vec<_> =
            chunks.iter().map(|chunk| extent(&chunk[0]).start..extent(&chunk[chunk.len() - 1]).end).collect();
        let has_misses = spans.len() > 1 && self.file(disk).is_ok_and(|file| !file.prefetch(&spans));
        let read = || {
            let mut reads = Vec::with_capacity(batches.len());
            let mut gathered = self.gather(disk, &spans);
            for (chunk, span) in chunks.into_iter().zip(spans) {
                let together = match &mut gathered {
                    Some(rest) => Some(Ok(rest.split_to((span.end - span.start) as usize))),
                    None => (chunk.len() > 1).then(|| self.read_bytes(disk, &span, chunk[0].1)),
                };
                reads.extend(chunk.iter().map(|batch| {
                    let own = extent(batch);
                    body_range(&batch.0, batch.1.body_bytes)?;
                    match &together {
                        Some(Ok(bytes)) => {
                            Ok(Some(bytes.slice((own.start - span.start) as usize..(own.end - span.start) as usize)))
                        }
                        // An unreadable sector must not hide the other batches.
                        Some(Err(_)) | None => self.read_bytes(disk, &own, batch.1).map(Some),
                    }
                }));
            }
            reads
        };
        // The worker is given up once, and not for each span.
        if has_misses { may_block(read) } else { read() }
    }

    /// Reads small spans into one buffer, because an allocation costs as much as their read. `None` for large spans or on a failure.
    fn gather(&self, disk: &dyn Disk, spans: &[Range<u64>]) -> Option<Bytes> {
        let total_bytes: u64 = spans.iter().map(|span| span.end - span.start).sum();
        if spans.len() < 2 || total_bytes > spans.len() as u64 * GATHERED_SPAN_BYTES {
            return None;
        }
        let file = self.file(disk).ok()?;
        let mut buffer = Vec::with_capacity(total_bytes as usize);
        for span in spans {
            let at = buffer.len();
            buffer.resize(at + (span.end - span.start) as usize, 0);
            file.read_exact_at(&mut buffer[at..], span.start).ok()?;
        }
        Some(buffer.into())
    }

    /// Reads bytes from the record of `row` on.
    fn read_bytes(&self, disk: &dyn Disk, range: &Range<u64>, row: Row) -> Result<Bytes, LogError> {
        let length_bytes = usize::try_from(range.end - range.start).expect("a read fits the memory");
        let read = self.file(disk)?.read_bytes_at(range.start, length_bytes);
        read.map_err(|error| read_error(&self.path, row.position_bytes, error))
    }
}

/// Classifies a failed read. Permanent data loss counts as corruption at that position only: it can be repaired, and the rest of the
/// file stays readable.
pub(crate) fn read_error(path: &Path, position_bytes: u64, error: io::Error) -> LogError {
    match (error.kind(), error.raw_os_error()) {
        (io::ErrorKind::UnexpectedEof, _) => corrupt(path, position_bytes, Invalid::EndOfFile),
        // A bad sector, or a file system whose own checksum does not match.
        (_, Some(libc::EIO)) => corrupt(path, position_bytes, Invalid::Unreadable),
        _ => LogError::io("read", path, error),
    }
}

/// The range of a batch within the body of its entry.
pub(crate) fn body_range(location: &BatchLocation, body_bytes: u32) -> Result<Range<usize>, LogError> {
    let start = location.start;
    let end = location.start.saturating_add(location.size_bytes);
    if end <= body_bytes {
        Ok(start as usize..end as usize)
    } else {
        Err(LogError::OutOfRange { index: location.index, start, end, body_bytes })
    }
}

pub(crate) fn corrupt(file: &Path, position_bytes: u64, invalid: Invalid) -> LogError {
    let (expected_crc, found_crc) = invalid.crcs();
    LogError::Corrupt { file: file.to_owned(), position_bytes, expected_crc, found_crc, reason: invalid.reason() }
}

pub(crate) const SEGMENT_SUFFIX: &str = ".segment";

/// `<first log index, 20 digits>-<sequence, 10 digits>.segment`. The sequence number keeps names unique: after a
/// truncation, two segments can start at the same log index.
pub(crate) fn segment_path(dir: &Path, first: LogIndex, sequence: u64) -> PathBuf {
    dir.join(format!("{:020}-{sequence:010}{SEGMENT_SUFFIX}", first.0))
}

/// (first log index, sequence) of a segment's file name.
pub(crate) fn parse_segment_name(name: &str) -> Option<(LogIndex, u64)> {
    let (first, sequence) = name.strip_suffix(SEGMENT_SUFFIX)?.split_once('-')?;
    Some((LogIndex(first.parse().ok()?), sequence.parse().ok()?))
}

/// `<first log index>-<end log index><suffix>`, with 20 digits each: the path of an archive or a pack.
pub(crate) fn range_path(dir: &Path, range: &Range<LogIndex>, suffix: &str) -> PathBuf {
    dir.join(format!("{:020}-{:020}{suffix}", range.start.0, range.end.0))
}

/// The index range in a name from [`range_path`].
pub(crate) fn parse_range_name(name: &str, suffix: &str) -> Option<Range<LogIndex>> {
    let (first, end) = name.strip_suffix(suffix)?.split_once('-')?;
    Some(LogIndex(first.parse().ok()?)..LogIndex(end.parse().ok()?)).filter(|range| !range.is_empty())
}
