//! The read path. Raft reads entries above the purge mark; consumers read batches from every file.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use duolog_types::{BatchLocation, LogIndex, Term};

use crate::cold::Content;
use crate::disk::{DiskFile, PinnedPages};
use crate::entry::{LogEntry, LogId};
use crate::error::LogError;
use crate::files::format::{RECORD_HEADER_BYTES, record_bytes};
use crate::files::index_file::Row;
use crate::files::pack::PackRange;
use crate::files::segment::{BatchRead, Segment, body_range};
use crate::log::CommitLog;
use crate::report::{SegmentInfo, SegmentRole};
use crate::table::EntryLocation;
use crate::write::shared::{Front, Phase};

const LOAD_BYTES: usize = 2 << 20;
/// The buffer of a load stays in the CPU cache.
const LOAD_PIECE_BYTES: usize = 64 << 10;

enum Location {
    Memory(LogEntry),
    File(Arc<Segment>, Row),
}

enum LogIdLocation {
    Memory(LogId),
    File(EntryLocation),
}

impl Location {
    fn body_bytes(&self) -> usize {
        match self {
            Self::Memory(entry) => entry.body.len(),
            Self::File(_, row) => row.body_bytes as usize,
        }
    }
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
        let found = self.find_log_id(&front, index);
        // Appends need the lock, so it is not held while a sidecar is read.
        drop(front);
        Ok(self.load_log_id(found, index)?.map(|(term, _)| term))
    }

    pub(crate) fn log_id_of(&self, front: &Front, index: LogIndex) -> Result<Option<LogId>, LogError> {
        self.load_log_id(self.find_log_id(front, index), index)
    }

    fn find_log_id(&self, front: &Front, index: LogIndex) -> Option<LogIdLocation> {
        if let Some(mark) = front.purged.filter(|(_, purged)| *purged == index) {
            return Some(LogIdLocation::Memory(mark));
        }
        if index >= front.next_index() {
            return None;
        }
        let cached = front.tail.log_id(index).map(LogIdLocation::Memory);
        cached.or_else(|| self.shared().table.read().find(index).map(LogIdLocation::File))
    }

    fn load_log_id(&self, location: Option<LogIdLocation>, index: LogIndex) -> Result<Option<LogId>, LogError> {
        Ok(match location {
            None => None,
            Some(LogIdLocation::Memory(log_id)) => Some(log_id),
            Some(LogIdLocation::File(entry)) => Some((entry.row(&*self.shared().disk)?.term, index)),
        })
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
            let Some(location) = self.locate(index)? else { break };
            bytes += location.body_bytes();
            if !entries.is_empty() && bytes > bytes_max {
                break;
            }
            if let Location::File(segment, row) = &location {
                segment.read_ahead(&*self.shared().disk, *row);
            }
            let Some(entry) = self.read_located(index, location)? else { break };
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Reads and verifies an entry, also at or below the purge mark. `None` if no segment or archive holds it; packs hold no
    /// entries. The caller must check that it is committed.
    ///
    /// # Errors
    /// [`LogError::Corrupt`], [`LogError::Io`]; the log's fatal error.
    pub fn read_any(&self, index: LogIndex) -> Result<Option<LogEntry>, LogError> {
        if let Some(location) = self.locate(index)?
            && let Some(entry) = self.read_located(index, location)?
        {
            return Ok(Some(entry));
        }
        let archived = self.locate_archived(index)?;
        archived.map(|(segment, row)| segment.read_entry(&*self.shared().disk, index, row)).transpose()
    }

    /// Reads batches from whichever files hold them, and returns one result per location. Ascending locations of one partition are
    /// the fastest. A read from the tail cache does not copy.
    ///
    /// A result is [`LogError::OutOfRange`] if the location exceeds its entry, [`LogError::Corrupt`] if the disk has lost the bytes,
    /// [`LogError::Io`], or the log's fatal error.
    #[must_use]
    pub fn read_batches(&self, locations: &[BatchLocation]) -> Vec<BatchRead> {
        let generation = || self.shared().cold.read().generation;
        let mut reads = self.read_from_chain(locations);
        while !reads.iter().all(is_found) {
            let before = generation();
            self.read_from_cold(locations, &mut reads);
            if generation() == before {
                break;
            }
        }
        reads
    }

    /// The batches of a partition from `first` on, if a readable pack covers that location. `expected_bytes` sizes the reads, and
    /// is no limit.
    #[must_use]
    pub fn read_pack_range(&self, first: BatchLocation, expected_bytes: u64) -> Option<PackRange> {
        let files = self.shared().cold.read().overlapping(&(first.index..LogIndex(first.index.0.saturating_add(1))));
        let file = files.first().filter(|file| file.role == SegmentRole::Pack)?;
        check_alive(&self.shared().front.lock()).ok()?;
        let Ok(Content::Pack(pack)) = self.load(file) else { return None };
        PackRange::new(pack, first, expected_bytes)
    }

    fn read_from_chain(&self, locations: &[BatchLocation]) -> Vec<BatchRead> {
        // Appends need the locks that each lookup takes.
        if locations.len() > 1
            && let Some(start) = self.chain_start()
            && locations.iter().all(|location| location.index < start)
        {
            return vec![Ok(None); locations.len()];
        }
        let mut reads = Vec::with_capacity(locations.len());
        let mut in_files = Vec::new();
        for (number, location) in locations.iter().enumerate() {
            reads.push(match self.locate(location.index) {
                Ok(Some(Location::Memory(LogEntry { body, .. }))) => {
                    let body_bytes = u32::try_from(body.len()).expect("checked against BODY_BYTES_MAX");
                    body_range(location, body_bytes).map(|range| Some(body.slice(range)))
                }
                Ok(Some(Location::File(segment, row))) => {
                    in_files.push((segment, number, row));
                    Ok(None)
                }
                Ok(None) => Ok(None),
                Err(error) => Err(error),
            });
        }
        for in_file in in_files.chunk_by(|before, next| Arc::ptr_eq(&before.0, &next.0)) {
            let batches: Vec<_> = in_file.iter().map(|(_, number, row)| (locations[*number], *row)).collect();
            let found = in_file[0].0.read_batches(&*self.shared().disk, &batches);
            merge(&mut reads, in_file.iter().map(|(_, number, _)| *number), found);
        }
        reads
    }

    /// An index below which neither a segment nor the tail cache has an entry. `None` if the log has failed.
    fn chain_start(&self) -> Option<LogIndex> {
        let front = self.shared().front.lock();
        check_alive(&front).ok()?;
        Some(
            [front.tail.first(), self.shared().table.read().first()]
                .into_iter()
                .flatten()
                .fold(front.next_index(), Ord::min),
        )
    }

    /// Reads the batches that were not found yet from the cold files that cover them.
    fn read_from_cold(&self, locations: &[BatchLocation], reads: &mut [BatchRead]) {
        let indexes = || locations.iter().map(|location| location.index);
        let Some((first, last)) = indexes().min().zip(indexes().max()) else { return };
        let files = self.shared().cold.read().overlapping(&(first..LogIndex(last.0.saturating_add(1))));
        for file in files {
            let is_candidate =
                |number: &usize| !is_found(&reads[*number]) && file.range.contains(&locations[*number].index);
            let mut numbers: Vec<usize> = (0..locations.len()).filter(is_candidate).collect();
            if numbers.is_empty() {
                continue;
            }
            let found = match self.load(&file) {
                Ok(Content::Pack(pack)) => {
                    pack.read(&numbers.iter().map(|number| locations[*number]).collect::<Vec<_>>())
                }
                Ok(Content::Archive(archive)) => {
                    let with_row =
                        |number: usize| Some((number, (locations[number], archive.row(locations[number].index)?)));
                    let batches: Vec<_>;
                    (numbers, batches) = numbers.into_iter().filter_map(with_row).unzip();
                    archive.segment.read_batches(&*self.shared().disk, &batches)
                }
                Err(error) => vec![Err(error); numbers.len()],
            };
            merge(reads, numbers.into_iter(), found);
        }
    }

    /// Whether the tail cache holds an entry, so that reading it needs no disk.
    #[must_use]
    pub fn is_cached(&self, index: LogIndex) -> bool {
        self.shared().front.lock().tail.get(index).is_some()
    }

    /// Whether a batch would be read from a segment or an archive, and the page cache seems to have its start. This is only a
    /// hint, so a failure gives `false`. It may block.
    #[must_use]
    pub fn is_in_page_cache(&self, location: BatchLocation) -> bool {
        self.locate_batch(&location).is_some_and(|(file, position_bytes)| file.is_cached(position_bytes))
    }

    /// Reads batches that the page cache has in segments or archives, and pins their pages. The caller **must verify** the batches
    /// before it sends the pages. `None` if [`Self::read_batches`] must read them.
    #[must_use]
    pub fn read_pinned(&self, locations: &[BatchLocation]) -> Option<(Vec<Bytes>, PinnedPages)> {
        let locate =
            |location: &BatchLocation| self.locate_batch(location).filter(|(file, _)| file.descriptor().is_some());
        let starts = locations.iter().map(locate).collect::<Option<Vec<_>>>()?;
        let mut pages =
            PinnedPages::with_capacity(locations.iter().map(|location| location.size_bytes as usize).sum())?;
        let mut batches = Vec::with_capacity(locations.len());
        for (location, (file, position_bytes)) in locations.iter().zip(starts) {
            batches.push(pages.read(&*file, position_bytes, location.size_bytes as usize)?);
        }
        Some((batches, pages))
    }

    /// The segment or archive that a batch would be read from, and its position there. `None` also after a failure.
    fn locate_batch(&self, location: &BatchLocation) -> Option<(Arc<dyn DiskFile>, u64)> {
        let (segment, row) = match self.locate(location.index).ok()? {
            Some(Location::File(segment, row)) => (segment, row),
            Some(Location::Memory(_)) => return None,
            None => self.locate_archived(location.index).ok()??,
        };
        let start = RECORD_HEADER_BYTES + body_range(location, row.body_bytes).ok()?.start;
        Some((segment.file(&*self.shared().disk).ok()?, row.position_bytes + start as u64))
    }

    /// Lets the page cache drop these flushed entries. They stay readable. This is only a hint, so it skips entries that it
    /// cannot locate. It may block.
    pub fn evict_pages(&self, range: Range<LogIndex>) {
        let shared = self.shared();
        let locate = |index: u64| {
            let found = shared.table.read().find(LogIndex(index))?;
            let row = found.row(&*shared.disk).ok()?;
            Some((found.segment, row))
        };
        let rows: Vec<(Arc<Segment>, Row)> = (range.start.0..range.end.0).filter_map(locate).collect();
        for in_file in rows.chunk_by(|before, next| Arc::ptr_eq(&before.0, &next.0)) {
            let (segment, first) = &in_file[0];
            let (_, last) = &in_file[in_file.len() - 1];
            if let Ok(file) = segment.file(&*shared.disk) {
                file.evict(first.position_bytes..last.position_bytes + record_bytes(last.body_bytes as usize));
            }
        }
    }

    /// Reads a log file into the page cache, 2 MiB per item. This is only a hint, so it ends at a failure. Each item blocks.
    pub fn load_pages(
        &self,
        SegmentInfo { path, size_bytes, .. }: SegmentInfo,
    ) -> impl Iterator<Item = ()> + Send + use<> {
        // The kernel reads ahead, and into large pages, only through one handle.
        let disk = self.shared().disk.clone();
        let mut file = None;
        let mut buffer = vec![0; LOAD_PIECE_BYTES];
        (0..size_bytes).step_by(LOAD_BYTES).map_while(move |start| {
            let file = file.get_or_insert_with(|| disk.open(&path)).as_ref().ok()?;
            (start..size_bytes).take(LOAD_BYTES).step_by(LOAD_PIECE_BYTES).try_for_each(|at| {
                file.read_exact_at(&mut buffer[..(size_bytes - at).min(LOAD_PIECE_BYTES as u64) as usize], at).ok()
            })
        })
    }

    fn read_located(&self, index: LogIndex, location: Location) -> Result<Option<LogEntry>, LogError> {
        match location {
            Location::Memory(entry) => Ok(Some(entry)),
            Location::File(segment, row) => if_not_deleted(segment.read_entry(&*self.shared().disk, index, row)),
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

    pub(crate) fn locate_archived(&self, index: LogIndex) -> Result<Option<(Arc<Segment>, Row)>, LogError> {
        let files = self.shared().cold.read().overlapping(&(index..LogIndex(index.0.saturating_add(1))));
        let Some(file) = files.iter().find(|file| file.role == SegmentRole::Archive) else { return Ok(None) };
        let Some(Content::Archive(archive)) = if_not_deleted(self.load(file))? else { return Ok(None) };
        Ok(archive.row(index).map(|row| (archive.segment.clone(), row)))
    }

    /// All files: archives and packs by first index, then segments in write order. A segment that is being archived may be listed
    /// in both roles.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        // The chain is read first, because an entry moves only from there to a cold file.
        let chain = self.chain();
        self.shared().cold.read().infos().chain(chain).collect()
    }

    /// The [`Self::segments`] with an entry in `range`. It lists no other cold file.
    #[must_use]
    pub fn files_in(&self, range: Range<LogIndex>) -> Vec<SegmentInfo> {
        let mut chain = self.chain();
        chain.retain(|file| file.range.start.max(range.start) < file.range.end.min(range.end));
        self.shared().cold.read().in_range(range).map(|file| file.info()).chain(chain).collect()
    }

    /// The file with the lowest first index among those that have an entry from `index` on.
    #[must_use]
    pub fn next_file(&self, index: LogIndex) -> Option<SegmentInfo> {
        let segment = self.chain().into_iter().find(|file| file.range.start.max(index) < file.range.end);
        let cold = self.shared().cold.read().in_range(index..LogIndex(u64::MAX)).next().map(|file| file.info());
        cold.into_iter().chain(segment).min_by_key(|file| file.range.start)
    }

    /// The size of the [`Self::segments`], without a list of the cold files.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        let shared = self.shared();
        let sealed_bytes: u64 = shared.table.read().spans().iter().map(|span| span.sealed_bytes).sum();
        let active_bytes = shared.flush.lock().written.position.bytes;
        shared.cold.read().size_bytes + sealed_bytes + active_bytes
    }

    /// The sealed segments and the active one, in write order.
    #[must_use]
    pub fn chain(&self) -> Vec<SegmentInfo> {
        let shared = self.shared();
        let mut chain: Vec<SegmentInfo> = shared.table.read().infos().collect();
        if let Some(active) = chain.last_mut() {
            active.size_bytes = shared.flush.lock().written.position.bytes;
        }
        chain
    }
}

fn is_found(read: &BatchRead) -> bool {
    matches!(read, Ok(Some(_)))
}

/// Records what one file gave for the batches with these numbers. An earlier error is kept unless the batch was found.
fn merge(reads: &mut [BatchRead], numbers: impl Iterator<Item = usize>, found: Vec<BatchRead>) {
    for (number, read) in numbers.zip(found) {
        let read = if_not_deleted(read).map(Option::flatten);
        if is_found(&read) || matches!(reads[number], Ok(None)) {
            reads[number] = read;
        }
    }
}

fn check_alive(front: &Front) -> Result<(), LogError> {
    match &front.phase {
        Phase::Stopped(error) => Err(error.clone()),
        Phase::Open | Phase::Closing => Ok(()),
    }
}

/// A file may be renamed or deleted between the look-up and the read.
pub(crate) fn if_not_deleted<T>(result: Result<T, LogError>) -> Result<Option<T>, LogError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}
