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

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use duolog_types::LogIndex;
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::error::LogError;
use crate::files::archive::{self, Archive};
use crate::files::pack::{self, Pack};
use crate::files::segment::parse_range_name;
use crate::loaded::LoadedFiles;
use crate::report::{SegmentInfo, SegmentRole};

#[derive(Default)]
pub(crate) struct ColdFiles {
    /// By first index.
    files: Vec<Arc<ColdFile>>,
    /// For each file, the greatest end index up to it. Unlike the ends of overlapping files, these ascend.
    ends_max: Vec<LogIndex>,
    /// The size of all files.
    pub(crate) size_bytes: u64,
    /// Rises with each new file. A reader that has missed a batch retries if it rose meanwhile.
    pub(crate) generation: u64,
    /// Their sizes are bytes in memory.
    pub(crate) loaded: Arc<Mutex<LoadedFiles<ColdFile>>>,
}

pub(crate) struct ColdFile {
    pub(crate) path: PathBuf,
    pub(crate) role: SegmentRole,
    pub(crate) range: Range<LogIndex>,
    size_bytes: u64,
    pub(crate) content: Mutex<Option<Content>>,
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
        cold.files.sort_by(|a, b| a.path.as_os_str().cmp(b.path.as_os_str()));
        cold.update_totals();
        Ok(cold)
    }

    /// Adds a file, or replaces the one with its name.
    pub(crate) fn insert(&mut self, path: PathBuf, role: SegmentRole, range: Range<LogIndex>, size_bytes: u64) {
        let at = self.files.binary_search_by(|file| file.path.as_os_str().cmp(path.as_os_str()));
        let file = Arc::new(ColdFile { path, role, range, size_bytes, content: Mutex::new(None) });
        match at {
            Ok(at) => self.files[at] = file,
            Err(at) => self.files.insert(at, file),
        }
        self.generation += 1;
        self.update_totals();
    }

    /// Removes files, which are in the order of [`Self::in_range`].
    pub(crate) fn remove(&mut self, removed: &[Arc<ColdFile>]) {
        let mut removed = removed.iter().peekable();
        self.files.retain(|file| removed.next_if(|next| Arc::ptr_eq(next, file)).is_none());
        self.update_totals();
    }

    fn update_totals(&mut self) {
        let mut end_max = LogIndex(0);
        self.ends_max.clear();
        self.size_bytes = 0;
        for file in &self.files {
            end_max = end_max.max(file.range.end);
            self.ends_max.push(end_max);
            self.size_bytes += file.size_bytes;
        }
    }

    /// The files with an entry in `range`, by first index.
    pub(crate) fn in_range(&self, Range { start, end }: Range<LogIndex>) -> impl Iterator<Item = &Arc<ColdFile>> {
        let candidates = self.files[self.ends_max.partition_point(|end_max| *end_max <= start)..].iter();
        candidates.take_while(move |file| file.range.start < end).filter(move |file| file.range.end > start)
    }

    /// The files with an entry in `range`, packs first.
    pub(crate) fn overlapping(&self, range: &Range<LogIndex>) -> Vec<Arc<ColdFile>> {
        let mut files: Vec<_> = self.in_range(range.clone()).cloned().collect();
        files.sort_by_key(|file| file.role != SegmentRole::Pack);
        files
    }

    pub(crate) fn infos(&self) -> impl Iterator<Item = SegmentInfo> {
        self.files.iter().map(|file| file.info())
    }
}

impl ColdFile {
    pub(crate) fn info(&self) -> SegmentInfo {
        SegmentInfo { path: self.path.clone(), role: self.role, range: self.range.clone(), size_bytes: self.size_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::segment::range_path;

    #[test]
    fn the_search_finds_a_long_file_behind_shorter_ones() {
        let mut cold = ColdFiles::default();
        for (start, end) in [(0, 2), (2, 9), (3, 4), (4, 5), (11, 12)] {
            let range = LogIndex(start)..LogIndex(end);
            cold.insert(range_path(Path::new("log"), &range, pack::SUFFIX), SegmentRole::Pack, range, end - start);
        }
        let at = |cold: &ColdFiles, index: u64| cold.overlapping(&(LogIndex(index)..LogIndex(index + 1)));
        let starts =
            |cold: &ColdFiles, index| at(cold, index).iter().map(|file| file.range.start.0).collect::<Vec<_>>();
        assert_eq!([1, 4, 8, 9].map(|index| starts(&cold, index)), [vec![0], vec![2, 4], vec![2], vec![]]);
        cold.remove(&at(&cold, 4));
        assert_eq!(([3, 8].map(|index| starts(&cold, index)), cold.size_bytes), ([vec![3], vec![]], 4));
    }
}
