//! Fatal errors of a replica. An error that a client can cause is a [`crate::Response`] instead.

use std::io;

use duolog_types::feature_level::UnsupportedLevel;
use duolog_types::{LogIndex, Term, TopicPartition};

/// The log or the tables are unusable and the replica must stop. Only `Moved` is not fatal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// A value has a level that this build does not read.
    #[error(transparent)]
    TooOld(#[from] UnsupportedLevel),
    /// A value cannot be decoded.
    #[error("{what}: cannot be decoded: {reason}")]
    Undecodable {
        /// The type of the value.
        what: &'static str,
        /// The codec's error message.
        reason: String,
    },
    /// A row's key does not match its table's key layout.
    #[error("table {table}: key of {found} bytes, expected {expected}")]
    BadKey {
        /// The table's name.
        table: &'static str,
        /// Length that was found.
        found: usize,
        /// The expected layout.
        expected: &'static str,
    },
    /// An entry does not follow the last applied one.
    #[error("log index {found} does not follow the applied state, expected {expected}")]
    Gap {
        /// Index that was found.
        found: LogIndex,
        /// Index that was expected.
        expected: LogIndex,
    },
    /// An entry's term is older than that of the last applied one.
    #[error("term {found} at log index {index} is older than the applied term {applied}")]
    TermWentBack {
        /// Index of the entry.
        index: LogIndex,
        /// Its term.
        found: Term,
        /// Term of the last applied entry.
        applied: Term,
    },
    /// An entry cannot be decoded.
    #[error("entry at log index {index}: {reason}")]
    BadEntry {
        /// Index of the entry.
        index: LogIndex,
        /// The cause.
        reason: String,
    },
    /// The tables failed; the text names the path.
    #[error("state tables: {0}")]
    Storage(String),
    /// The tables are corrupt; the text names the path.
    #[error("state tables are corrupt: {0}")]
    Corrupted(String),
    /// An earlier apply failed. The replica applies nothing until it is reopened.
    #[error("this replica's state machine stopped after an earlier error")]
    Stopped,
    /// A request has looked up a partition that a split has moved. Apply never returns it.
    #[error("a split has moved partition {0} to another broker group")]
    Moved(TopicPartition),
}

impl StateError {
    /// Whether stored data is corrupt. A higher level, a full disk and a bad entry are not corruption.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        matches!(self, Self::Corrupted(_) | Self::Undecodable { .. } | Self::BadKey { .. })
    }
}

impl From<StateError> for io::Error {
    /// Corruption maps to [`io::ErrorKind::InvalidData`].
    fn from(error: StateError) -> Self {
        let kind = if error.is_corruption() { io::ErrorKind::InvalidData } else { io::ErrorKind::Other };
        Self::new(kind, error)
    }
}
