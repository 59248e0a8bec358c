//! Errors of the commit log. Corruption, a full disk and I/O failure are separate variants, because their remedies
//! differ.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use duolog_types::LogIndex;

use crate::report::ChainGap;

/// An error of the commit log. Cheap to clone, because every waiter receives the same failure.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// An I/O error. A failed write or flush is fatal: every later call returns this error.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The failed operation, as a verb: "write", "flush".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// The disk is full. The rejected append had no effect and may be retried.
    #[error("no space left on the disk of {}", path.display())]
    NoSpace {
        /// The file or directory that could not grow.
        path: PathBuf,
    },
    /// A record below the last known flushed position is corrupt. Nothing was changed.
    #[error(
        "{} is corrupt at byte {position_bytes}: {reason}{}",
        file.display(),
        checksums(*expected_crc, *found_crc)
    )]
    Corrupt {
        /// The file.
        file: PathBuf,
        /// The start of the corrupt record, in bytes from the start of the file.
        position_bytes: u64,
        /// The CRC-32C stored in the record or required by the chain; 0 if there is none.
        expected_crc: u32,
        /// The CRC-32C of the bytes read; 0 if there is none.
        found_crc: u32,
        /// A description of the corruption.
        reason: &'static str,
    },
    /// A segment that recovery needs does not exist. Nothing was changed. See [`crate::CommitLog::resume`].
    #[error("{} is missing: the log has a gap before log index {}", .0.file.display(), .0.first_index)]
    SegmentMissing(Arc<ChainGap>),
    /// The segment that was written last does not exist. Nothing was changed.
    #[error(
        "the newest segment in {} is missing. It holds this replica's vote, which no other node has. Restore the file, empty the \
         data directory so that the node refills from the others, or restore a backup (duolog backup restore)",
        dir.display()
    )]
    NewestSegmentMissing {
        /// The directory of the log.
        dir: PathBuf,
    },
    /// The file was written by a newer Duolog.
    #[error("{} has format version {found}, expected at most {supported}: use a newer duolog", file.display())]
    UnsupportedVersion {
        /// The file.
        file: PathBuf,
        /// The version found.
        found: u8,
        /// The newest version this program reads.
        supported: u8,
    },
    /// Entries must follow the last one without a gap.
    #[error("expected an entry with log index {expected}, found {found}")]
    OutOfOrder {
        /// The next log index.
        expected: LogIndex,
        /// The log index that was given.
        found: LogIndex,
    },
    /// Raft may neither read nor truncate at or below the purge mark.
    #[error("log index {index} is not above the purge mark {purged}")]
    Purged {
        /// The requested index.
        index: LogIndex,
        /// The purge mark, inclusive.
        purged: LogIndex,
    },
    /// A byte range exceeds the body.
    #[error("expected a range within {body_bytes} bytes at log index {index}, found {start}..{end}")]
    OutOfRange {
        /// The entry.
        index: LogIndex,
        /// Start of the range.
        start: u32,
        /// End of the range, exclusive.
        end: u32,
        /// Length of the body.
        body_bytes: u32,
    },
    /// The batches of a pack must be within its range, in ascending order of their locations.
    #[error("the batch at log index {index} is out of order in {}", file.display())]
    Unsorted {
        /// The pack.
        file: PathBuf,
        /// The log index of the batch.
        index: LogIndex,
    },
    /// A body or a vote over its limit.
    #[error("expected a {what} of at most {bytes_max} bytes, found {bytes}")]
    TooLarge {
        /// "vote" or "body".
        what: &'static str,
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The log was closed, or its last handle dropped, before the operation completed.
    #[error("the commit log is closed")]
    Closed,
}

/// Empty unless the corruption is a checksum mismatch.
fn checksums(expected: u32, found: u32) -> String {
    if expected == found { String::new() } else { format!(" (expected CRC {expected:#010x}, found {found:#010x})") }
}

impl LogError {
    /// Wraps an error of the disk; a full disk gets its own variant.
    pub(crate) fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        if source.kind() == io::ErrorKind::StorageFull {
            Self::NoSpace { path: path.to_owned() }
        } else {
            Self::Io { action, path: path.to_owned(), source: Arc::new(source) }
        }
    }

    pub(crate) fn is_no_space(&self) -> bool {
        matches!(self, Self::NoSpace { .. })
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}
