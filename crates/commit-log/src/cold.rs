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
    pub(crate) files: Vec<Arc<ColdFile>>,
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
        cold.files.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(cold)
    }

    /// Adds a file, or replaces the one with its name.
    pub(crate) fn insert(&mut self, path: PathBuf, role: SegmentRole, range: Range<LogIndex>, size_bytes: u64) {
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
