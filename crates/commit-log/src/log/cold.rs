//! The operations of a log on its cold files and its holes.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use duolog_types::LogIndex;
use duolog_types::blocking::may_block;

use crate::cold::{ColdFile, Content};
use crate::disk::{Disk, lock_slow};
use crate::error::LogError;
use crate::files::archive::{self, Archive};
use crate::files::atomic_file::remove_if_exists;
use crate::files::index_file;
use crate::files::pack::{Copies, Pack, PackScan, PackWriter, WrittenPack};
use crate::files::segment::range_path;
use crate::log::CommitLog;
use crate::recovery::missing::{DETACHED_SUFFIX, Hole, list, name_holes, orphaned, ranges_of_segments, uncovered};
use crate::report::{SegmentInfo, SegmentRole};

/// Limits of the files that stay open with their indexes in memory.
const LOADED_FILES_MAX: usize = 64;
const LOADED_BYTES_MAX: u64 = 64 << 20;

impl CommitLog {
    /// Opens a cold file unless it is open, and closes the least recently used ones beyond the limits.
    pub(crate) fn load(&self, file: &Arc<ColdFile>) -> Result<Content, LogError> {
        let disk = &*self.shared().disk;
        let content = match &mut *lock_slow(&file.content) {
            Some(content) => content.clone(),
            empty if file.role == SegmentRole::Pack => {
                let pack = may_block(|| Pack::open(disk, &file.path, Copies::Any))?;
                empty.insert(Content::Pack(Arc::new(pack))).clone()
            }
            empty => {
                let archive = may_block(|| Archive::open(disk, &file.path, &file.range))?;
                empty.insert(Content::Archive(Arc::new(archive))).clone()
            }
        };
        let bytes = match &content {
            Content::Archive(archive) => archive.memory_bytes(),
            Content::Pack(pack) => pack.memory_bytes(),
        };
        let loaded = self.shared().cold.read().loaded.clone();
        let evicted = loaded.lock().touch(file, bytes as u64, LOADED_FILES_MAX, LOADED_BYTES_MAX);
        for oldest in evicted {
            *lock_slow(&oldest.content) = None;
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
        let mut replaced: Vec<_> = shared.cold.read().in_range(range.clone()).cloned().collect();
        replaced.retain(|file| range.start <= file.range.start && file.range.end <= range.end);
        replaced.retain(|file| packs.iter().all(|pack| pack.path != file.path));
        let mut count = 0;
        let removed = replaced.iter().try_for_each(|file| {
            if packs.iter().all(|pack| pack.range != file.range) {
                self.remove_summary(&file.range)?;
            }
            // The disk frees only a closed file in small steps.
            *file.content.lock() = None;
            remove_with_sidecar(&*shared.disk, &file.path).map(|()| count += 1)
        });
        shared.cold.write().remove(&replaced[..count]);
        removed?;
        self.sync_dir()
    }

    /// The holes in ascending order. They include the ranges without a live batch, whose files the cleaner has deleted.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub fn holes(&self) -> Result<Vec<Hole>, LogError> {
        let shared = self.shared();
        let end = LogIndex(self.purged().map_or(0, |(_, purged)| purged.0 + 1));
        // Read the chain first: an entry moves only from there to a cold file.
        let mut stored: Vec<_> = ranges_of_segments(&shared.table.read()).collect();
        stored.extend(shared.cold.read().infos().map(|file| file.range));
        name_holes(&*shared.disk, &shared.dir, uncovered(stored, end))
    }

    /// Deletes detached segments, and the sidecars and summaries of missing files. Call it when no needed entry is missing any more.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub fn remove_leftovers(&self) -> Result<(), LogError> {
        let shared = self.shared();
        let _naming = shared.naming.lock();
        let names = list(&*shared.disk, &shared.dir)?;
        let detached = names.iter().filter(|name| name.ends_with(DETACHED_SUFFIX)).cloned();
        let sidecars = orphaned(&names).map(|name| format!("{name}.index"));
        detached
            .chain(sidecars)
            .chain(self.orphaned_summaries(&names))
            .try_for_each(|name| remove_if_exists(&*shared.disk, &shared.dir.join(name)))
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
