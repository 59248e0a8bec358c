//! Errors from parsing an entry body.

use super::VERSION;
use crate::BatchError;

/// An entry that is corrupt or has an unknown version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The format version is unknown.
    #[error("unknown entry version {found}: expected {VERSION}")]
    Version {
        /// The version byte.
        found: u8,
    },
    /// The body is shorter than its header and table.
    #[error("entry is truncated: expected {expected} bytes, found {found}")]
    Truncated {
        /// Expected bytes.
        expected: u64,
        /// Actual bytes.
        found: usize,
    },
    /// Reserved bytes are set, or bytes follow the last slot.
    #[error("entry is malformed: {what}")]
    Malformed {
        /// The cause.
        what: &'static str,
    },
    /// A table row is invalid or contradicts its slot's content.
    #[error("slot {slot} of the entry is invalid: {what}")]
    Slot {
        /// Position in the table, from 0.
        slot: u32,
        /// The cause.
        what: &'static str,
    },
    /// A slot's batch has invalid framing.
    #[error("batch of slot {slot}: {source}")]
    Batch {
        /// Position in the table, from 0.
        slot: u32,
        /// The cause.
        source: BatchError,
    },
}
