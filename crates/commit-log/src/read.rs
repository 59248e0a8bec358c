//! The read path. Raft reads above the purge mark; consumers read every retained entry.

use std::ops::Range;

use bytes::Bytes;
use duolog_types::{LogIndex, Term};

use crate::entry::{LogEntry, LogId};
use crate::error::LogError;
use crate::files::archive::ArchiveWriter;
use crate::files::atomic_file::remove_if_exists;
use crate::files::index_file::{self, Row};
use crate::files::segment::{Segment, check_range};
use crate::log::CommitLog;
use crate::options::{SegmentInfo, SegmentRole};
use crate::shared::{Front, Phase};

enum Location {
    Memory(LogEntry),
    File(std::sync::Arc<Segment>, Row),
}

impl CommitLog {
    /// First entry that Raft may read. `None` means that there is none.
    #[must_use]
    pub fn first_index(&self) -> Option<LogIndex> {
        let front = self.shared().front.lock();
        let first = LogIndex(front.purged.map_or(0, |(_, purged)| purged.0 + 1));
        (first < front.next_index()).then_some(first)
    }

    /// The last entry, or the purge mark if no entry is above it. `None` for an empty log.
    #[must_use]
    pub fn last(&self) -> Option<LogId> {
        self.shared().front.lock().last
    }

    /// The purge mark, inclusive.
    #[must_use]
    pub fn purged(&self) -> Option<LogId> {
        self.shared().front.lock().purged
    }

    /// The term of the entry at `index`, or of the purge mark. `None` where the log has no such entry.
    ///
    /// # Errors
    /// [`LogError::Io`] and [`LogError::Corrupt`] from reading the index of a sealed segment; the log's fatal error.
    pub fn term_of(&self, index: LogIndex) -> Result<Option<Term>, LogError> {
        let front = self.shared().front.lock();
        check_alive(&front)?;
        Ok(self.log_id_of(&front, index)?.map(|(term, _)| term))
    }

    pub(crate) fn log_id_of(&self, front: &Front, index: LogIndex) -> Result<Option<LogId>, LogError> {
        if let Some(mark) = front.purged.filter(|(_, purged)| *purged == index) {
            return Ok(Some(mark));
        }
        if index >= front.next_index() {
            return Ok(None);
        }
        if let Some(log_id) = front.tail.log_id(index) {
            return Ok(Some(log_id));
        }
        let shared = self.shared();
        let found = shared.table.read().find(index);
        found.map(|found| Ok((found.row(&*shared.disk)?.term, index))).transpose()
    }

    /// Reads the entries of `range` for Raft, in order, until their bodies reach `bytes_max`. Returns at least one
    /// entry if the first exists.
    ///
    /// # Errors
    /// [`LogError::Purged`] when the range begins at or below the purge mark; [`LogError::Corrupt`], [`LogError::Io`].
    pub fn read(&self, range: Range<LogIndex>, bytes_max: usize) -> Result<Vec<LogEntry>, LogError> {
        let end = {
            let front = self.shared().front.lock();
            check_alive(&front)?;
            if let Some((_, purged)) =
                front.purged.filter(|(_, purged)| range.start <= *purged && range.start < range.end)
            {
                return Err(LogError::Purged { index: range.start, purged });
            }
            range.end.min(front.next_index())
        };
        let mut entries = Vec::new();
        let mut bytes = 0;
        for index in (range.start.0..end.0).map(LogIndex) {
            // A concurrent truncation ends the range.
            let Some(entry) = self.read_at(index)? else { break };
            if !entries.is_empty() && bytes + entry.body.len() > bytes_max {
                break;
            }
            bytes += entry.body.len();
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Reads an entry for consumers, also at or below the purge mark. `None` if no segment or archive holds it. The
    /// caller must check that it is committed.
    ///
    /// # Errors
    /// [`LogError::Corrupt`], [`LogError::Io`]; the log's fatal error.
    pub fn read_any(&self, index: LogIndex) -> Result<Option<LogEntry>, LogError> {
        match self.read_at(index)? {
            Some(entry) => Ok(Some(entry)),
            None => self.in_archives(index, |segment, row| segment.read_entry(&*self.shared().disk, index, row)),
        }
    }

    /// As [`CommitLog::read_any`], but reads only this range of the body, **unverified**: the CRC covers the entire
    /// record. A read from the tail cache does not copy.
    ///
    /// # Errors
    /// [`LogError::OutOfRange`] if the range exceeds the body; [`LogError::Corrupt`] if the disk has lost the bytes;
    /// [`LogError::Io`]; the log's fatal error.
    pub fn read_slice(&self, index: LogIndex, range: Range<u32>) -> Result<Option<Bytes>, LogError> {
        let disk = &*self.shared().disk;
        match self.locate(index)? {
            Some(Location::Memory(entry)) => {
                let body_bytes = u32::try_from(entry.body.len()).expect("checked against BODY_BYTES_MAX");
                check_range(index, &range, body_bytes)?;
                Ok(Some(entry.body.slice(range.start as usize..range.end as usize)))
            }
            Some(Location::File(segment, row)) => if_not_deleted(segment.read_slice(disk, index, row, range)),
            None => self.in_archives(index, |segment, row| segment.read_slice(disk, index, row, range.clone())),
        }
    }

    /// Whether the tail cache holds an entry, so that reading it needs no disk.
    #[must_use]
    pub fn is_cached(&self, index: LogIndex) -> bool {
        self.shared().front.lock().tail.get(index).is_some()
    }

    fn read_at(&self, index: LogIndex) -> Result<Option<LogEntry>, LogError> {
        match self.locate(index)? {
            Some(Location::Memory(entry)) => Ok(Some(entry)),
            Some(Location::File(segment, row)) => if_not_deleted(segment.read_entry(&*self.shared().disk, index, row)),
            None => Ok(None),
        }
    }

    /// Locates an entry. The tail cache holds every unwritten entry; all others are in the table.
    fn locate(&self, index: LogIndex) -> Result<Option<Location>, LogError> {
        let shared = self.shared();
        let found = {
            let front = shared.front.lock();
            check_alive(&front)?;
            if let Some(entry) = front.tail.get(index) {
                return Ok(Some(Location::Memory(entry.clone())));
            }
            // The purge mark may jump ahead right after a truncation, so checking the last index is not enough.
            if index >= front.next_index() || front.truncations.iter().any(|from| index >= *from) {
                return Ok(None);
            }
            // Hold `front` to exclude a concurrent truncation.
            shared.table.read().find(index)
        };
        let Some(found) = found else { return Ok(None) };
        let row = if_not_deleted(found.row(&*shared.disk))?;
        Ok(row.map(|row| Location::File(found.segment, row)))
    }

    fn in_archives<T>(
        &self,
        index: LogIndex,
        read: impl Fn(&Segment, Row) -> Result<T, LogError>,
    ) -> Result<Option<T>, LogError> {
        let shared = self.shared();
        let Some(archive) = shared.archives.read().find(index) else { return Ok(None) };
        shared.table.read().loaded(&archive.segment, archive.count);
        let read = archive.row(&*shared.disk, index).and_then(|row| read(&archive.segment, row));
        if_not_deleted(read)
    }

    /// All files: archives by first index, then segments in write order. A segment with index gaps is listed once per
    /// run.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let shared = self.shared();
        let mut infos: Vec<SegmentInfo> = shared
            .archives
            .read()
            .iter()
            .map(|archive| SegmentInfo {
                path: archive.segment.path.clone(),
                role: SegmentRole::Archive,
                first: archive.first,
                last_inclusive: archive.end().0.checked_sub(1).filter(|_| archive.count > 0).map(LogIndex),
                size_bytes: archive.size_bytes,
            })
            .collect();
        let table = shared.table.read();
        let written_bytes = shared.flush.lock().written.position.bytes;
        infos.extend(table.slots().iter().map(|slot| SegmentInfo {
            path: slot.segment.path.clone(),
            role: if slot.is_active() { SegmentRole::Active } else { SegmentRole::Sealed },
            first: slot.first,
            last_inclusive: slot.last(),
            size_bytes: if slot.is_active() { written_bytes } else { slot.sealed_bytes },
        }));
        infos
    }

    /// Deletes sealed segments, oldest first, whose last index is below `index` and at or below the purge mark. Also
    /// deletes archives entirely below `index`. Returns the bytes freed. Blocks for a flush and one sync per segment:
    /// each deletion is durable before the next, so that a gap never looks like retention.
    ///
    /// # Errors
    /// [`LogError::Io`]; the log's fatal error.
    pub fn delete_segments_below(&self, index: LogIndex) -> Result<u64, LogError> {
        let shared = self.shared();
        let disk = &*shared.disk;
        let purged = self.purged();
        // Select the segments before the flush. The active segment may be sealed meanwhile, leaving its vote and purge
        // mark only in an unflushed successor. Or a truncation that a power loss reverts may empty a segment.
        let below = purged.map(|(_, purged)| index.min(LogIndex(purged.0 + 1)));
        let kept = below.map(|below| shared.table.read().first_kept(below));
        // The mark must outlive the entries.
        self.flush_and_wait()?;
        let remove = |segment: &Segment| {
            // Delete the sidecar first, so that it is never orphaned.
            remove_if_exists(disk, &index_file::path_of(&segment.path))?;
            remove_if_exists(disk, &segment.path)?;
            disk.sync_dir(&shared.dir).map_err(|e| LogError::io("flush", &shared.dir, e))
        };
        let mut freed_bytes = 0;
        if let Some((below, kept)) = below.zip(kept) {
            loop {
                let Some(taken) = shared.table.write().take_first_below(below, kept) else { break };
                if let Err(error) = remove(taken.segment()) {
                    // It must be deleted before the next one: a gap would look like corruption.
                    shared.table.write().put_back(taken);
                    return Err(error);
                }
                freed_bytes += taken.size_bytes();
            }
        }
        loop {
            // A new archive may get the name of this one meanwhile.
            let _naming = shared.naming_archives.lock();
            let Some(archive) = shared.archives.write().take_below(index) else { break };
            if let Err(error) = remove(&archive.segment) {
                shared.archives.write().put_back(archive);
                return Err(error);
            }
            freed_bytes += archive.size_bytes;
        }
        Ok(freed_bytes)
    }

    /// Starts an archive of entries from `first` on. Only [`CommitLog::read_any`] and [`CommitLog::read_slice`] read
    /// archives, and only for entries that no segment holds.
    #[must_use]
    pub fn archive_writer(&self, first: LogIndex) -> ArchiveWriter {
        ArchiveWriter::new(self.shared().clone(), first)
    }
}

fn check_alive(front: &Front) -> Result<(), LogError> {
    match &front.phase {
        Phase::Stopped(error) => Err(error.clone()),
        Phase::Open | Phase::Closing => Ok(()),
    }
}

/// A segment may be deleted between the look-up and the read.
fn if_not_deleted<T>(result: Result<T, LogError>) -> Result<Option<T>, LogError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}
