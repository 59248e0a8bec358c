//! Archives: sealed segments below the purge mark that have left the chain. Raft and recovery never read them.
//!
//! A segment becomes `<first index>-<end index>.archive` by a rename, and its sidecar follows it. The name holds the entries that
//! are valid, because a later segment may have truncated the others.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use duolog_types::LogIndex;

use crate::disk::Disk;
use crate::error::LogError;
use crate::files::format::{Invalid, RecordKind};
use crate::files::index_file::{self, Row};
use crate::files::scan;
use crate::files::segment::{Segment, corrupt};

pub(crate) const SUFFIX: &str = ".archive";

/// An open archive with the positions of its entries.
pub(crate) struct Archive {
    pub(crate) segment: Arc<Segment>,
    /// Ascending. A segment that recovery wrote may skip indexes.
    rows: Vec<(LogIndex, Row)>,
}

impl Archive {
    /// Reads the sidecar, or scans the file up to its first corrupt record.
    pub(crate) fn open(disk: &dyn Disk, path: &Path, range: &Range<LogIndex>) -> Result<Self, LogError> {
        let file = disk.open(path).map_err(|error| LogError::io("open", path, error))?;
        let indexed = index_file::read_summary(disk, path)
            .and_then(|summary| Some((summary, index_file::read_rows(disk, path, summary.count)?)));
        let (sequence, salt, mut rows): (_, _, Vec<(LogIndex, Row)>) = match indexed {
            Some((summary, rows)) => {
                (summary.sequence, summary.salt, (summary.first.0..).map(LogIndex).zip(rows).collect())
            }
            None => {
                let (header, first) = scan::read_segment_header(&file, path)
                    .map_err(|error| error.unwrap_or_else(|| corrupt(path, 0, Invalid::MissingSegment)))?;
                let mut rows = Vec::new();
                for record in scan::scan(&file, path, &header, &first, None)?.records {
                    if let Some(from) = record.cut_from() {
                        rows.truncate(rows.partition_point(|(index, _)| *index < from));
                    } else if record.header.kind == RecordKind::Entry {
                        rows.push((record.header.index, record.row()));
                    }
                }
                (header.sequence, header.salt, rows)
            }
        };
        rows.retain(|(index, _)| range.contains(index));
        Ok(Self { segment: Arc::new(Segment::new(path.to_owned(), sequence, salt, Some(file))), rows })
    }

    pub(crate) fn row(&self, index: LogIndex) -> Option<Row> {
        // Only an entry after a gap needs the search.
        let counted = usize::try_from(index.0.checked_sub(self.rows.first()?.0.0)?).ok();
        let counted = counted.filter(|number| self.rows.get(*number).is_some_and(|(found, _)| *found == index));
        counted
            .or_else(|| self.rows.binary_search_by_key(&index, |(index, _)| *index).ok())
            .map(|number| self.rows[number].1)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&self.rows[..])
    }
}
