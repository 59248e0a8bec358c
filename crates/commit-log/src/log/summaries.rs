//! Summaries: one small file of the caller's per log file, `<first index>-<end index>.summary`.
//!
//! The name holds only the range, so a summary outlasts the change from a segment to an archive and a pack. It is not flushed. It
//! may be missing, torn or stale, so the caller MUST verify it and MUST NOT decide by it which batches to keep.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::ops::Range;

use bytes::Bytes;
use duolog_types::LogIndex;

use crate::error::LogError;
use crate::files::atomic_file::remove_if_exists;
use crate::files::segment::{parse_range_name, range_path};
use crate::log::CommitLog;

const SUFFIX: &str = ".summary";
/// A larger file is corrupt.
const SUMMARY_BYTES_MAX: u64 = 16 << 20;

impl CommitLog {
    /// The summary of the file with this range; `None` if it is missing or unreadable. Blocks.
    #[must_use]
    pub fn read_summary(&self, range: &Range<LogIndex>) -> Option<Bytes> {
        let file = self.shared().disk.open(&range_path(&self.shared().dir, range, SUFFIX)).ok()?;
        let length_bytes = file.len().ok().filter(|bytes| *bytes <= SUMMARY_BYTES_MAX)?;
        file.read_bytes_at(0, length_bytes as usize).ok()
    }

    /// Replaces the summary of the file with this range. Blocks.
    ///
    /// # Errors
    /// [`LogError::NoSpace`], [`LogError::Io`].
    pub fn write_summary(&self, range: &Range<LogIndex>, bytes: &[u8]) -> Result<(), LogError> {
        let path = range_path(&self.shared().dir, range, SUFFIX);
        let written = self.shared().disk.create(&path).and_then(|file| file.write_all_at(&[IoSlice::new(bytes)], 0));
        written.map_err(|error| LogError::io("write", &path, error))
    }

    /// Deletes the summary of the file with this range, if there is one. Blocks.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub fn remove_summary(&self, range: &Range<LogIndex>) -> Result<(), LogError> {
        remove_if_exists(&*self.shared().disk, &range_path(&self.shared().dir, range, SUFFIX))
    }

    /// The summaries among `names` whose range no file has.
    pub(super) fn orphaned_summaries(&self, names: &[String]) -> Vec<String> {
        let ranges: BTreeSet<_> = self.segments().iter().map(|file| (file.range.start, file.range.end)).collect();
        let is_orphan = |range: Range<LogIndex>| !ranges.contains(&(range.start, range.end));
        names.iter().filter(|name| parse_range_name(name, SUFFIX).is_some_and(is_orphan)).cloned().collect()
    }
}
