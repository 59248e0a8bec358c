//! Byte-exact repair of a corrupt entry from another replica's copy.
//!
//! Every replica has the same entry at the same index and term. The file-local header fields have these sources:
//!
//! ```text
//!  CRC of the record        its own header │ the next record, which names it │ the segment's summary, for the last record
//!  CRC of the record before its own header │ that record
//!  flushed position         its own header │ the previous or next record │ its own header with one byte changed
//! ```
//!
//! A combination is accepted only if its checksum equals a candidate CRC. So a repair writes exactly the original
//! bytes, or nothing.
//!
//! An unreadable sector is overwritten like any other corruption, and most disks then remap it. The sector must be
//! entirely within the record, because the kernel reads a page before a partial write.

use std::io::IoSlice;
use std::sync::Arc;

use duolog_types::LogIndex;

use crate::disk::DiskFile;
use crate::entry::LogEntry;
use crate::error::LogError;
use crate::files::format::{RECORD_HEADER_BYTES, RecordHeader, RecordKind, record_bytes};
use crate::files::index_file::Row;
use crate::files::segment::Segment;
use crate::log::CommitLog;
use crate::log::read::if_not_deleted;

/// Header fields from here on are the flushed position.
const FLUSHED_AT: usize = 40;
/// Header offsets of the record's CRC and the previous record's CRC.
const CRC_AT: usize = 4;
const PREVIOUS_CRC_AT: usize = 20;

type HeaderBytes = [u8; RECORD_HEADER_BYTES];

/// The outcome of a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// The entry was corrupt and is durably repaired.
    Repaired,
    /// The entry is intact, or no longer exists.
    NotNeeded,
    /// The record cannot be rebuilt: the given entry differs from it, or too much of it is lost.
    Impossible,
}

/// The location and index data of a stored entry.
struct Location {
    segment: Arc<Segment>,
    index: LogIndex,
    row: Row,
    /// The row before it in the same file.
    before: Option<Row>,
}

impl CommitLog {
    /// Reads and verifies the entry at `index` from its file, even if it is cached. Returns the record size in bytes,
    /// or `None` if no file holds it.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if it is corrupt; [`LogError::Io`].
    pub fn verify_stored(&self, index: LogIndex) -> Result<Option<u64>, LogError> {
        let Some(location) = self.locate_in_file(index)? else { return Ok(None) };
        match location.segment.read_entry(&*self.shared().disk, index, location.row) {
            Ok(entry) => Ok(Some(record_bytes(entry.body.len()))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Repairs a corrupt entry with `good`, another replica's copy. Blocks for a read and a flush.
    ///
    /// # Errors
    /// [`LogError::Io`] if the file cannot be read or written. The state of the entry is then unknown.
    pub fn repair(&self, good: &LogEntry) -> Result<Repair, LogError> {
        let disk = &*self.shared().disk;
        let Some(location) = self.locate_in_file(good.index)? else { return Ok(Repair::NotNeeded) };
        match location.segment.read_entry(disk, good.index, location.row) {
            Ok(_) => return Ok(Repair::NotNeeded),
            Err(LogError::Corrupt { .. }) => {}
            Err(error) if error.is_not_found() => return Ok(Repair::NotNeeded),
            Err(error) => return Err(error),
        }
        if good.term != location.row.term || good.body.len() != location.row.body_bytes as usize {
            return Ok(Repair::Impossible);
        }
        let path = &location.segment.path;
        let io = |action| move |error| LogError::io(action, path, error);
        // Do not share the flusher's handle: the kernel reports a failed write once per handle.
        let file = disk.open(path).map_err(io("open"))?;
        let Some(header) = location.find_header(&file, good) else { return Ok(Repair::Impossible) };
        let slices = [IoSlice::new(&header), IoSlice::new(&good.body)];
        file.write_all_at(&slices, location.row.position_bytes).map_err(io("write"))?;
        file.sync_data().map_err(io("flush")).inspect_err(|error| {
            if self.may_hold_unflushed(&location) {
                // Other unflushed data in this file may be lost too.
                self.shared().fail(error);
            }
        })?;
        location.segment.read_entry(disk, good.index, location.row)?;
        Ok(Repair::Repaired)
    }

    fn may_hold_unflushed(&self, location: &Location) -> bool {
        let shared = self.shared();
        let is_archive = shared.table.read().find(location.index).is_none();
        !is_archive && location.segment.sequence >= shared.flush.lock().flushed.position.sequence
    }

    fn locate_in_file(&self, index: LogIndex) -> Result<Option<Location>, LogError> {
        let shared = self.shared();
        let disk = &*shared.disk;
        let row_of = |at: LogIndex| -> Result<Option<(Arc<Segment>, Row)>, LogError> {
            let found = shared.table.read().find(at);
            if let Some(found) = found {
                return Ok(if_not_deleted(found.row(disk))?.map(|row| (found.segment, row)));
            }
            self.locate_archived(at)
        };
        let Some((segment, row)) = row_of(index)? else { return Ok(None) };
        let before = match index.0.checked_sub(1).map(LogIndex) {
            Some(before) => row_of(before)?.filter(|(file, _)| Arc::ptr_eq(file, &segment)).map(|(_, row)| row),
            None => None,
        };
        Ok(Some(Location { segment, index, row, before }))
    }
}

impl Location {
    /// Rebuilds the record's original header, if possible.
    fn find_header(&self, file: &Arc<dyn DiskFile>, good: &LogEntry) -> Option<HeaderBytes> {
        // A bad sector or a read beyond the end of the file yields no candidate.
        let read = |at: u64| -> Option<HeaderBytes> {
            let mut bytes = [0; RECORD_HEADER_BYTES];
            file.read_exact_at(&mut bytes, at).ok()?;
            Some(bytes)
        };
        let own = read(self.row.position_bytes);
        // Preallocated zeros may follow the last record.
        let next_at = self.row.position_bytes + record_bytes(good.body.len());
        let next = read(next_at).filter(|bytes| RecordHeader::decode(bytes).is_ok());
        let before = self.record_before(read);
        let mut crcs: Vec<u32> = own.iter().map(|bytes| u32_at(bytes, CRC_AT)).collect();
        crcs.extend(next.iter().map(|bytes| u32_at(bytes, PREVIOUS_CRC_AT)));
        let mut previous_crcs: Vec<u32> = own.iter().map(|bytes| u32_at(bytes, PREVIOUS_CRC_AT)).collect();
        previous_crcs.extend(before.iter().map(|bytes| u32_at(bytes, CRC_AT)));
        previous_crcs.dedup();
        let mut flushed: Vec<[u8; 24]> = [own, before, next].iter().flatten().map(flushed_of).collect();
        flushed.dedup();
        flushed.extend(own.iter().flat_map(|bytes| with_one_byte_changed(flushed_of(bytes))));
        for flushed in flushed {
            for previous_crc in &previous_crcs {
                let (header, crc) = self.header(good, flushed, *previous_crc);
                if crcs.contains(&crc) {
                    return Some(header);
                }
            }
        }
        None
    }

    fn header(&self, good: &LogEntry, flushed: [u8; 24], previous_crc: u32) -> (HeaderBytes, u32) {
        let mut raw = [0; RECORD_HEADER_BYTES];
        raw[FLUSHED_AT..].copy_from_slice(&flushed);
        let header = RecordHeader {
            kind: RecordKind::Entry,
            entry_kind: good.kind,
            flush: good.flush,
            index: self.index,
            term: good.term,
            flushed: RecordHeader::flushed_of(&raw),
            body_bytes: 0,
            previous_crc: 0,
            crc: 0,
        };
        header.encode(&good.body, self.segment.salt, previous_crc)
    }

    /// The header of the preceding record, if it is intact. Votes and marks may be stored between two entries.
    fn record_before(&self, read: impl Fn(u64) -> Option<HeaderBytes>) -> Option<HeaderBytes> {
        let mut at = match self.before {
            Some(row) => row.position_bytes,
            None => 0,
        };
        let mut last = None;
        while at < self.row.position_bytes {
            let bytes = read(at)?;
            let header = RecordHeader::decode(&bytes).ok()?;
            at += record_bytes(header.body_bytes as usize);
            last = Some(bytes);
        }
        last.filter(|_| at == self.row.position_bytes)
    }
}

fn u32_at(bytes: &HeaderBytes, at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("4 bytes"))
}

fn flushed_of(bytes: &HeaderBytes) -> [u8; 24] {
    bytes[FLUSHED_AT..].try_into().expect("24 bytes")
}

fn with_one_byte_changed(bytes: [u8; 24]) -> impl Iterator<Item = [u8; 24]> {
    (0..bytes.len()).flat_map(move |at| {
        (1..=u8::MAX).map(move |change| {
            let mut changed = bytes;
            changed[at] ^= change;
            changed
        })
    })
}
