//! Cold files: the archives and packs outside the segment chain. They hold committed data only.
//!
//! ```text
//!   sealed segment ── rename, oldest first ──▶ archive ── copy of the live batches ──▶ pack ──▶ smaller pack
//!                                                 └────────── deleted, in any order ────┴──────────┘
//! ```
//!
//! The directory is the only record of them: each name holds the file's index range. Invariant: a cold file holds every batch of
//! its range that is live. So files may overlap, as they do after a crash or a snapshot, and any of them can serve a read. The log
//! does not know which batches are live. Its caller does.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use duolog_types::LogIndex;
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::error::LogError;
use crate::files::archive::{self, Archive};
use crate::files::atomic_file::remove_if_exists;
use crate::files::index_file;
use crate::files::pack::{self, Copies, Pack, PackScan, PackWriter, WrittenPack};
use crate::files::segment::{parse_range_name, range_path};
use crate::log::CommitLog;
use crate::options::{SegmentInfo, SegmentRole};

/// Limits of the files that stay open with their indexes in memory.
const LOADED_FILES_MAX: usize = 64;
const LOADED_BYTES_MAX: usize = 64 << 20;
/// This many files always stay loaded, so that a few readers do not evict each other's files.
const LOADED_FILES_MIN: usize = 4;

#[derive(Default)]
pub(crate) struct ColdFiles {
    /// By first index.
    files: Vec<Arc<ColdFile>>,
    /// Rises with each new file. A reader that has missed a batch retries if it rose meanwhile.
    pub(crate) generation: u64,
    loaded: Arc<Mutex<Loaded>>,
}

/// The loaded files and their bytes in memory, most recently used last.
type Loaded = VecDeque<(Weak<ColdFile>, usize)>;

pub(crate) struct ColdFile {
    pub(crate) path: PathBuf,
    pub(crate) role: SegmentRole,
    pub(crate) range: Range<LogIndex>,
    size_bytes: u64,
    content: Mutex<Option<Content>>,
}

#[derive(Clone)]
pub(crate) enum Content {
    Archive(Arc<Archive>),
    Pack(Arc<Pack>),
}

/// The role and the index range in the name of a cold file.
pub(crate) fn parse_name(name: &str) -> Option<(SegmentRole, Range<LogIndex>)> {
    let parse = |role, suffix| Some((role, parse_range_name(name, suffix)?));
    parse(SegmentRole::Archive, archive::SUFFIX).or_else(|| parse(SegmentRole::Pack, pack::SUFFIX))
}

impl ColdFiles {
    /// Lists the cold files of a directory without reading them.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<Self, LogError> {
        let mut cold = Self::default();
        for (name, (role, range)) in names.iter().filter_map(|name| Some((name, parse_name(name)?))) {
            let path = dir.join(name);
            let size_bytes =
                disk.open(&path).and_then(|file| file.len()).map_err(|e| LogError::io("open", &path, e))?;
            cold.files.push(Arc::new(ColdFile { path, role, range, size_bytes, content: Mutex::new(None) }));
        }
        cold.files.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(cold)
    }

    /// Adds a file, or replaces the one with its name.
    fn insert(&mut self, path: PathBuf, role: SegmentRole, range: Range<LogIndex>, size_bytes: u64) {
        let at = self.files.binary_search_by(|file| file.path.cmp(&path));
        let file = Arc::new(ColdFile { path, role, range, size_bytes, content: Mutex::new(None) });
        match at {
            Ok(at) => self.files[at] = file,
            Err(at) => self.files.insert(at, file),
        }
        self.generation += 1;
    }

    /// The files with an entry in `range`, packs first.
    pub(crate) fn overlapping(&self, range: &Range<LogIndex>) -> Vec<Arc<ColdFile>> {
        let before_end = &self.files[..self.files.partition_point(|file| file.range.start < range.end)];
        let mut files: Vec<_> = before_end.iter().filter(|file| file.range.end > range.start).cloned().collect();
        files.sort_by_key(|file| file.role != SegmentRole::Pack);
        files
    }

    pub(crate) fn infos(&self) -> impl Iterator<Item = SegmentInfo> {
        self.files.iter().map(|file| SegmentInfo {
            path: file.path.clone(),
            role: file.role,
            range: file.range.clone(),
            size_bytes: file.size_bytes,
        })
    }
}

impl CommitLog {
    /// Opens a cold file unless it is open, and closes the least recently used ones beyond the limits.
    pub(crate) fn load(&self, file: &Arc<ColdFile>) -> Result<Content, LogError> {
        let disk = &*self.shared().disk;
        let content = match &mut *file.content.lock() {
            Some(content) => content.clone(),
            empty if file.role == SegmentRole::Pack => {
                empty.insert(Content::Pack(Arc::new(Pack::open(disk, &file.path, Copies::Any)?))).clone()
            }
            empty => empty.insert(Content::Archive(Arc::new(Archive::open(disk, &file.path, &file.range)?))).clone(),
        };
        let bytes = match &content {
            Content::Archive(archive) => archive.memory_bytes(),
            Content::Pack(pack) => pack.memory_bytes(),
        };
        let loaded = self.shared().cold.read().loaded.clone();
        let mut evicted = Vec::new();
        {
            let mut loaded = loaded.lock();
            loaded.retain(|(known, _)| known.strong_count() > 0 && known.as_ptr() != Arc::as_ptr(file));
            loaded.push_back((Arc::downgrade(file), bytes));
            while loaded.len() > LOADED_FILES_MAX
                || loaded.len() > LOADED_FILES_MIN
                    && loaded.iter().map(|(_, bytes)| bytes).sum::<usize>() > LOADED_BYTES_MAX
            {
                evicted.extend(loaded.pop_front().and_then(|(oldest, _)| oldest.upgrade()));
            }
        }
        for oldest in evicted {
            *oldest.content.lock() = None;
        }
        Ok(content)
    }

    /// Turns the sealed segments that are entirely below `index` and at or below the purge mark into archives, oldest first. A
    /// segment without entries is deleted. Blocks for two flushes and one sync per segment.
    ///
    /// # Errors
    /// [`LogError::Io`]; the log's fatal error.
    pub fn archive_below(&self, index: LogIndex) -> Result<(), LogError> {
        let shared = self.shared();
        let Some((_, purged)) = self.purged() else { return Ok(()) };
        // Select the segments before the flush. The active segment may be sealed meanwhile, leaving its vote and purge
        // mark only in an unflushed successor. Or a truncation that a power loss reverts may empty a segment.
        let below = index.min(LogIndex(purged.0 + 1));
        let kept = shared.table.read().first_kept(below);
        let oldest = || shared.table.read().oldest_before(kept);
        if oldest().is_none() {
            return Ok(());
        }
        // The first flush makes the purge mark durable. The second one waits for the sidecars that the first one writes.
        self.flush_and_wait()?;
        self.flush_and_wait()?;
        let _naming = shared.naming.lock();
        loop {
            // Each segment leaves durably before the next one, because a gap in the chain is a missing file.
            self.sync_dir()?;
            let Some(segment) = oldest() else { return Ok(()) };
            self.archive(segment)?;
            shared.table.write().remove_oldest();
        }
    }

    fn archive(&self, SegmentInfo { path: from, range, size_bytes, .. }: SegmentInfo) -> Result<(), LogError> {
        let shared = self.shared();
        let disk = &*shared.disk;
        if range.is_empty() {
            return remove_with_sidecar(disk, &from);
        }
        let to = range_path(&shared.dir, &range, archive::SUFFIX);
        // A segment may have no sidecar. A missing segment becomes a hole.
        let rename = |from: &Path, to: &Path| match disk.rename(from, to).map_err(|e| LogError::io("rename", from, e)) {
            Err(error) if error.is_not_found() => Ok(false),
            renamed => renamed.map(|()| true),
        };
        rename(&index_file::path_of(&from), &index_file::path_of(&to))?;
        // A reader that no longer finds the segment must find the archive.
        let mut cold = shared.cold.write();
        if rename(&from, &to)? {
            cold.insert(to, SegmentRole::Archive, range, size_bytes);
        }
        Ok(())
    }

    /// Starts a pack of the entries in `range`, for [`CommitLog::add_packs`] or [`CommitLog::replace_cold`].
    #[must_use]
    pub fn pack_writer(&self, range: Range<LogIndex>) -> PackWriter {
        PackWriter::new(self.shared().disk.clone(), &self.shared().dir, range)
    }

    /// Starts the verification of one of the log's packs.
    ///
    /// # Errors
    /// See [`PackScan::open`].
    pub fn scan_pack(&self, path: &Path) -> Result<PackScan, LogError> {
        PackScan::open(&*self.shared().disk, path)
    }

    /// Makes packs durable and readable. Blocks.
    ///
    /// # Errors
    /// [`LogError::Io`]. Some of the packs may have been added.
    pub fn add_packs(&self, packs: &[WrittenPack]) -> Result<(), LogError> {
        let shared = self.shared();
        let _naming = shared.naming.lock();
        for pack in packs {
            pack.publish()?;
            shared.cold.write().insert(pack.path.clone(), SegmentRole::Pack, pack.range.clone(), pack.size_bytes);
        }
        self.sync_dir()
    }

    /// Adds `packs`, and then deletes the other cold files that are entirely within `range`. Blocks.
    ///
    /// The packs MUST hold every batch of the range that the *durable* state points to.
    ///
    /// # Errors
    /// [`LogError::Io`]. Old files may remain beside the new ones.
    pub fn replace_cold(&self, range: &Range<LogIndex>, packs: &[WrittenPack]) -> Result<(), LogError> {
        let shared = self.shared();
        self.add_packs(packs)?;
        let _naming = shared.naming.lock();
        let mut replaced = shared.cold.read().overlapping(range);
        replaced.retain(|file| range.start <= file.range.start && file.range.end <= range.end);
        replaced.retain(|file| packs.iter().all(|pack| pack.path != file.path));
        for file in replaced {
            remove_with_sidecar(&*shared.disk, &file.path)?;
            shared.cold.write().files.retain(|known| known.path != file.path);
        }
        self.sync_dir()
    }

    fn sync_dir(&self) -> Result<(), LogError> {
        let shared = self.shared();
        shared.disk.sync_dir(&shared.dir).map_err(|error| LogError::io("flush", &shared.dir, error))
    }
}

/// Deletes the sidecar first, so that it is never orphaned.
fn remove_with_sidecar(disk: &dyn Disk, path: &Path) -> Result<(), LogError> {
    remove_if_exists(disk, &index_file::path_of(path))?;
    remove_if_exists(disk, path)
}
