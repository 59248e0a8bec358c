//! Errors of the store; each names the directory.

use std::io;
use std::path::{Path, PathBuf};

use duolog_state::StateError;

/// A store failure. The replica stops; the store never guesses at a repair.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The files are corrupt. The replica must be rebuilt from another one.
    #[error("{path}: state store is corrupt ({operation}): {reason}")]
    Corrupt {
        /// The directory.
        path: PathBuf,
        /// The failed operation.
        operation: &'static str,
        /// RocksDB's message: file, position, expected and found checksum.
        reason: String,
    },
    /// Another RocksDB failure: disk full, permission denied, or the directory is open in another process.
    #[error("{path}: state store failed ({operation}): {reason}")]
    Failed {
        /// The directory.
        path: PathBuf,
        /// The failed operation.
        operation: &'static str,
        /// RocksDB's message.
        reason: String,
    },
    /// A file operation outside RocksDB failed.
    #[error("{path}: {operation}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The failed operation.
        operation: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// The files are readable, but their content cannot be decoded.
    #[error("{path}: {source}")]
    State {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: StateError,
    },
}

impl StoreError {
    pub(crate) fn rocks(path: &Path, operation: &'static str, error: rocksdb::Error) -> Self {
        let path = path.to_owned();
        let kind = error.kind();
        let reason = error.into_string();
        if kind == rocksdb::ErrorKind::Corruption || (kind == rocksdb::ErrorKind::IOError && is_unreadable(&reason)) {
            return Self::Corrupt { path, operation, reason };
        }
        Self::Failed { path, operation, reason }
    }

    pub(crate) fn io(path: &Path, operation: &'static str, source: io::Error) -> Self {
        Self::Io { path: path.to_owned(), operation, source }
    }
}

/// Whether the error is a failed disk read, which a restart would hit again. RocksDB reports it only as text (`IOError`
/// in `env/io_posix.cc`). A failed write does not imply that stored data is bad.
pub(crate) fn is_unreadable(reason: &str) -> bool {
    let is_read = reason.contains("While pread") || reason.contains("While reading file");
    is_read && reason.ends_with("Input/output error")
}

impl From<StoreError> for io::Error {
    /// Corruption maps to [`io::ErrorKind::InvalidData`].
    fn from(error: StoreError) -> Self {
        StateError::from(error).into()
    }
}

impl From<StoreError> for StateError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Corrupt { .. } => Self::Corrupted(error.to_string()),
            StoreError::State { ref source, .. } if source.is_corruption() => Self::Corrupted(error.to_string()),
            _ => Self::Storage(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_sector_is_corruption_but_failed_write_is_not() {
        for (reason, expected) in [
            ("IO error: While pread offset 4096 len 100: /d/000012.sst: Input/output error", true),
            ("IO error: While reading file sequentially: /d/MANIFEST-000004: Input/output error", true),
            ("IO error: While fdatasync: /d/000013.sst: Input/output error", false),
            ("IO error: While appending to file: /d/000013.sst: Input/output error", false),
            ("IO error: While pread offset 0 len 53: /d/000012.sst: Permission denied", false),
        ] {
            assert_eq!(is_unreadable(reason), expected, "{reason}");
        }
    }
}
