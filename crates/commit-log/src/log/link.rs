//! Hard links of a log's files, which become the cold files of another log.
//!
//! Neither log can harm the other. Recovery shortens a segment only beyond its recorded flushed position, a repair writes the
//! original bytes, and a removal shrinks only a file without a name. Summaries are rewritten in place, so they are not shared.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use duolog_types::LogIndex;

use crate::error::LogError;
use crate::files::atomic_file::remove_if_exists;
use crate::files::segment::range_path;
use crate::files::{archive, index_file, pack};
use crate::log::CommitLog;
use crate::recovery::missing::list;
use crate::report::{SegmentInfo, SegmentRole};
use crate::write::shared::{Command, FlushDeadline};

impl CommitLog {
    /// Durably makes `dir` hold the files with the entries below `end`, and nothing else. Those entries MUST be committed. A
    /// second call links only what has changed. Blocks.
    ///
    /// # Errors
    /// [`LogError::NoSpace`], [`LogError::Io`]; the log's fatal error.
    pub fn link_into(&self, dir: &Path, end: LogIndex) -> Result<(), LogError> {
        let disk = &*self.shared().disk;
        // On a full disk the segment stays active. The name of its link excludes the later entries.
        self.seal()?;
        // Otherwise recovery could move the last entries to a fresh segment, and cut them off the shared file.
        self.wait_for(|callback| self.command(0, FlushDeadline::Now, Some(callback), |_| Command::Mark))?;
        disk.create_dir_all(dir).map_err(|error| LogError::io("create", dir, error))?;

        let naming = self.shared().naming.lock();
        let mut links = self.links(dir, end);
        let mut stale: Vec<PathBuf> = list(disk, dir)?.iter().map(|name| dir.join(name)).collect();
        stale.retain(|path| links.remove(path).is_none());
        for (to, from) in links {
            match disk.link(&from, &to) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(LogError::io("link", &from, error)),
                // A segment may have no sidecar. A missing file is a hole in both logs.
                Ok(()) | Err(_) => {}
            }
        }
        drop(naming);
        stale.iter().try_for_each(|path| remove_if_exists(disk, path))?;
        disk.sync_dir(dir).map_err(|error| LogError::io("flush", dir, error))
    }

    /// The source of each file that `dir` needs.
    fn links(&self, dir: &Path, end: LogIndex) -> BTreeMap<PathBuf, PathBuf> {
        let mut links = BTreeMap::new();
        let purged = self.purged().map(|(_, index)| index);
        for SegmentInfo { path, role, range, .. } in self.files_in(LogIndex(0)..end) {
            if role != SegmentRole::Pack {
                let to = range_path(dir, &(range.start..range.end.min(end)), archive::SUFFIX);
                links.insert(index_file::path_of(&to), index_file::path_of(&path));
                links.insert(to, path);
            } else if range.end <= end && Some(range.start) <= purged {
                // Other packs are left from an interrupted snapshot, and a later state has chosen their batches.
                links.insert(range_path(dir, &range, pack::SUFFIX), path);
            }
        }
        links
    }
}
