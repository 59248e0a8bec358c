//! Archives: committed entries received with a snapshot, for consumers only. Raft never reads them.
//!
//! `<first index, 20 digits>.archive` has the format of a segment, and a sidecar. It is created atomically: written
//! under a temporary name, synced and renamed, then the directory is synced. The entries of one snapshot are split into
//! segment-sized archives, so that retention can delete the oldest. All of them are renamed together at the end.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use duolog_types::LogIndex;

use crate::disk::{Disk, DiskFile};
use crate::entry::{BODY_BYTES_MAX, LogEntry};
use crate::error::LogError;
use crate::files::atomic_file::{TEMPORARY_SUFFIX, remove_if_exists};
use crate::files::format::{Extent, Invalid, Position, RecordHeader, RecordKind, SegmentHeader, record_bytes};
use crate::files::index_file::{self, Row, SegmentSummary};
use crate::files::scan;
use crate::files::segment::{Segment, corrupt};
use crate::shared::Shared;
use crate::write::staged::{EncodedRecord, RecordChain, slices};

pub(crate) const SUFFIX: &str = ".archive";
const BUFFER_BYTES: u64 = 1 << 20;

/// All archives, by first log index. They may overlap.
#[derive(Default)]
pub(crate) struct Archives {
    files: BTreeMap<LogIndex, Archive>,
}

#[derive(Clone)]
pub(crate) struct Archive {
    pub(crate) segment: Arc<Segment>,
    pub(crate) first: LogIndex,
    pub(crate) count: u64,
    pub(crate) size_bytes: u64,
}

impl Archive {
    pub(crate) fn end(&self) -> LogIndex {
        LogIndex(self.first.0 + self.count)
    }

    pub(crate) fn row(&self, disk: &dyn Disk, index: LogIndex) -> Result<Row, LogError> {
        let number = usize::try_from(index.0 - self.first.0).expect("rows fit memory");
        let rows = self.segment.rows(disk, self.count)?;
        rows.get(number).copied().ok_or_else(|| corrupt(&self.segment.path, 0, Invalid::EndOfFile))
    }
}

/// A missing or corrupt sidecar. It is written only after all other checks of the log have passed.
pub(crate) struct MissingSidecar {
    path: PathBuf,
    summary: SegmentSummary,
    rows: Vec<Row>,
}

impl MissingSidecar {
    pub(crate) fn write(&self, disk: &dyn Disk) -> Result<(), LogError> {
        index_file::write(disk, &self.path, &self.summary, &self.rows)
    }
}

impl Archives {
    /// Finds the archives of a directory. Read-only.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<(Self, Vec<MissingSidecar>), LogError> {
        let mut archives = Self::default();
        let mut missing = Vec::new();
        for name in names.iter().filter(|name| name.ends_with(SUFFIX)) {
            let path = dir.join(name);
            let summary = match index_file::read_summary(disk, &path) {
                Some(summary) => summary,
                None => {
                    let sidecar = scan_archive(disk, &path)?;
                    let summary = sidecar.summary;
                    missing.push(sidecar);
                    summary
                }
            };
            archives.add(path, &summary);
        }
        Ok((archives, missing))
    }

    fn add(&mut self, path: PathBuf, summary: &SegmentSummary) {
        let segment = Arc::new(Segment::new(path, summary.sequence, summary.salt, None));
        let archive = Archive { segment, first: summary.first, count: summary.count, size_bytes: summary.end_bytes };
        self.files.insert(summary.first, archive);
    }

    pub(crate) fn find(&self, index: LogIndex) -> Option<Archive> {
        self.files.range(..=index).rev().map(|(_, archive)| archive).find(|archive| archive.end() > index).cloned()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Archive> {
        self.files.values()
    }

    /// Reinserts an archive whose deletion failed.
    pub(crate) fn put_back(&mut self, archive: Archive) {
        self.files.insert(archive.first, archive);
    }

    /// Removes one archive that is entirely below `index`.
    pub(crate) fn take_below(&mut self, index: LogIndex) -> Option<Archive> {
        let first = self.files.values().find(|archive| archive.end() <= index)?.first;
        self.files.remove(&first)
    }
}

/// Scans an archive. It was synced before its rename, so all of it must be valid.
fn scan_archive(disk: &dyn Disk, path: &Path) -> Result<MissingSidecar, LogError> {
    let file = disk.open(path).map_err(|e| LogError::io("open", path, e))?;
    let (segment, first) = scan::read_segment_header(&file, path)
        .map_err(|error| error.unwrap_or_else(|| corrupt(path, 0, Invalid::MissingSegment)))?;
    let scan = scan::scan(&file, path, &segment, &first, None)?;
    if let Some(invalid) = scan.invalid {
        return Err(corrupt(path, scan.end_bytes, invalid));
    }
    let rows: Vec<Row> = scan.records.iter().map(scan::ScannedRecord::row).collect();
    let summary = SegmentSummary {
        salt: segment.salt,
        sequence: segment.sequence,
        end_bytes: scan.end_bytes,
        last_crc: scan.last_crc,
        first: first.index,
        count: rows.len() as u64,
        cut_from: None,
    };
    Ok(MissingSidecar { path: path.to_owned(), summary, rows })
}

/// Writes entries into segment-sized archives. If dropped before [`ArchiveWriter::finish`], it leaves nothing readable.
pub struct ArchiveWriter {
    shared: Arc<Shared>,
    /// Index of the next entry.
    next: LogIndex,
    complete: Vec<Complete>,
    writing: Option<Writing>,
}

impl ArchiveWriter {
    pub(crate) fn new(shared: Arc<Shared>, first: LogIndex) -> Self {
        Self { shared, next: first, complete: Vec::new(), writing: None }
    }

    /// Adds the next entry.
    ///
    /// # Errors
    /// [`LogError::OutOfOrder`] unless it follows the last one, [`LogError::TooLarge`], [`LogError::NoSpace`],
    /// [`LogError::Io`].
    pub fn append(&mut self, entry: &LogEntry) -> Result<(), LogError> {
        if entry.index != self.next {
            return Err(LogError::OutOfOrder { expected: self.next, found: entry.index });
        }
        if entry.body.len() > BODY_BYTES_MAX {
            return Err(LogError::TooLarge { what: "body", bytes: entry.body.len(), bytes_max: BODY_BYTES_MAX });
        }
        let size_max = self.shared.options.segment_size_bytes;
        let is_full = |archive: &Writing| archive.size_bytes() + record_bytes(entry.body.len()) > size_max;
        if self.writing.as_ref().is_some_and(is_full) {
            self.complete_file()?;
        }
        self.writing
            .get_or_insert_with(|| Writing::new(&self.shared, entry.index))
            .append(&*self.shared.disk, entry)?;
        self.next = LogIndex(entry.index.0 + 1);
        Ok(())
    }

    fn complete_file(&mut self) -> Result<(), LogError> {
        if let Some(writing) = &mut self.writing {
            let complete = writing.complete(&*self.shared.disk)?;
            self.complete.push(complete);
            self.writing = None;
        }
        Ok(())
    }

    /// Makes the archives durable and readable. Blocks for several syncs.
    ///
    /// # Errors
    /// [`LogError::NoSpace`], [`LogError::Io`]; the archives are then not available. Some may exist after a crash.
    /// Their entries are committed, and another writer of the same entries replaces them.
    pub fn finish(mut self) -> Result<(), LogError> {
        self.complete_file()?;
        let shared = self.shared.clone();
        let (disk, dir) = (&*shared.disk, &shared.dir);
        for path in self.complete.iter().flat_map(|archive| [&archive.file, &archive.sidecar]) {
            let flushed = disk.open(path).and_then(|file| file.sync_data());
            flushed.map_err(|e| LogError::io("flush", path, e))?;
        }
        let sync_dir = || disk.sync_dir(dir).map_err(|e| LogError::io("flush", dir, e));
        let path_of = |archive: &Complete| dir.join(format!("{:020}{SUFFIX}", archive.summary.first.0));
        let _naming = shared.naming_archives.lock();
        self.drop_shorter()?;
        // Delete the sidecar of an older archive of this name first, also one from another writer: it must never
        // describe the new archive.
        for archive in &self.complete {
            remove_if_exists(disk, &index_file::path_of(&path_of(archive)))?;
        }
        sync_dir()?;
        for archive in &self.complete {
            disk.rename(&archive.file, &path_of(archive)).map_err(|e| LogError::io("rename", &archive.file, e))?;
        }
        sync_dir()?;
        for archive in std::mem::take(&mut self.complete) {
            let path = path_of(&archive);
            if let Err(error) = disk.rename(&archive.sidecar, &index_file::path_of(&path)) {
                tracing::warn!(%error, "failed to install the archive index; the next start scans the archive");
            }
            shared.archives.write().add(path, &archive.summary);
        }
        Ok(())
    }
}

impl ArchiveWriter {
    /// Discards archives for which a longer one already exists. A slow snapshot may finish after a later one.
    fn drop_shorter(&mut self) -> Result<(), LogError> {
        let there = self.shared.archives.read();
        let is_longer_there = |archive: &mut Complete| {
            let there = there.files.get(&archive.summary.first);
            there.is_some_and(|there| there.count > archive.summary.count)
        };
        let shorter: Vec<Complete> = self.complete.extract_if(.., is_longer_there).collect();
        drop(there);
        for path in shorter.iter().flat_map(|archive| [&archive.file, &archive.sidecar]) {
            remove_if_exists(&*self.shared.disk, path)?;
        }
        Ok(())
    }
}

impl Drop for ArchiveWriter {
    fn drop(&mut self) {
        let complete = self.complete.iter().flat_map(|archive| [&archive.file, &archive.sidecar]);
        for path in complete.chain(self.writing.iter().map(|archive| &archive.path)) {
            if let Err(error) = remove_if_exists(&*self.shared.disk, path) {
                tracing::debug!(%error, "failed to delete an unfinished archive; the next start deletes it");
            }
        }
    }
}

/// A fully written archive that still has temporary file names.
struct Complete {
    summary: SegmentSummary,
    file: PathBuf,
    sidecar: PathBuf,
}

/// The archive being written.
struct Writing {
    first: LogIndex,
    salt: u64,
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    chain: RecordChain,
    written_bytes: u64,
    buffer: Vec<EncodedRecord>,
    buffer_bytes: u64,
    rows: Vec<Row>,
}

impl Writing {
    /// Starts an archive with its header.
    fn new(shared: &Shared, first: LogIndex) -> Self {
        let salt = shared.disk.random_salt();
        let mut writing = Self {
            first,
            salt,
            // Two writers of the same archive must not share a file.
            path: shared.dir.join(format!("{:020}-{salt:016x}{SUFFIX}{TEMPORARY_SUFFIX}", first.0)),
            file: None,
            chain: RecordChain { salt: 0, last_crc: 0 },
            written_bytes: 0,
            buffer: Vec::new(),
            buffer_bytes: 0,
            rows: Vec::new(),
        };
        let header = SegmentHeader { salt, sequence: 0, previous_end: None, purged: None, vote: None };
        let record = RecordHeader { index: first, ..RecordHeader::plain(RecordKind::SegmentHeader, NOTHING_FLUSHED) };
        writing.push(record, header.encode_body().into());
        writing.chain.salt = salt;
        writing
    }

    fn size_bytes(&self) -> u64 {
        self.written_bytes + self.buffer_bytes
    }

    fn append(&mut self, disk: &dyn Disk, entry: &LogEntry) -> Result<(), LogError> {
        let position_bytes = self.size_bytes();
        let body_bytes = u32::try_from(entry.body.len()).expect("checked against BODY_BYTES_MAX");
        let header = RecordHeader {
            entry_kind: entry.kind,
            flush: entry.flush,
            index: entry.index,
            term: entry.term,
            ..RecordHeader::plain(RecordKind::Entry, NOTHING_FLUSHED)
        };
        self.push(header, entry.body.clone());
        self.rows.push(Row { position_bytes, term: entry.term, body_bytes });
        if self.buffer_bytes >= BUFFER_BYTES { self.write_buffer(disk) } else { Ok(()) }
    }

    fn push(&mut self, header: RecordHeader, body: bytes::Bytes) {
        let record = self.chain.encode(header, body);
        self.buffer_bytes += record.bytes();
        self.buffer.push(record);
    }

    fn write_buffer(&mut self, disk: &dyn Disk) -> Result<(), LogError> {
        let path = &self.path;
        let file = match &self.file {
            Some(file) => file.clone(),
            None => disk.create(path).map_err(|e| LogError::io("create", path, e))?,
        };
        file.write_all_at(&slices(&self.buffer), self.written_bytes).map_err(|e| LogError::io("write", path, e))?;
        self.file = Some(file);
        self.written_bytes += std::mem::take(&mut self.buffer_bytes);
        self.buffer.clear();
        Ok(())
    }

    /// Writes the remaining records and the sidecar, without flushing.
    fn complete(&mut self, disk: &dyn Disk) -> Result<Complete, LogError> {
        self.write_buffer(disk)?;
        let summary = SegmentSummary {
            salt: self.salt,
            sequence: 0,
            end_bytes: self.written_bytes,
            last_crc: self.chain.last_crc,
            first: self.first,
            count: self.rows.len() as u64,
            cut_from: None,
        };
        let name = format!("{:020}-{:016x}{SUFFIX}.index{TEMPORARY_SUFFIX}", self.first.0, self.salt);
        let sidecar = self.path.with_file_name(name);
        let parts = index_file::encode(&summary, &self.rows);
        let written = disk
            .create(&sidecar)
            .and_then(|file| file.write_all_at(&parts.each_ref().map(|part| IoSlice::new(part)), 0));
        written.map_err(|e| LogError::io("write", &sidecar, e))?;
        Ok(Complete { summary, file: self.path.clone(), sidecar })
    }
}

/// Archives do not use the flushed position.
const NOTHING_FLUSHED: Extent = Extent { position: Position { sequence: 0, bytes: 0 }, index: None };
