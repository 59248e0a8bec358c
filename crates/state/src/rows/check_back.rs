//! Values of the table `prepared_ids`.

use duolog_record::check_back::{IdHash, Verdict};
use duolog_record::entry::Address;
use duolog_types::TopicPartition;
use serde::{Deserialize, Serialize};

use crate::codec::versioned;

/// An id in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PreparedIdRow {
    /// It has no verdict. The row never expires.
    InDoubt {
        /// Its half message.
        address: Address,
        /// The checksum of that record.
        checksum: u32,
    },
    /// It has this verdict. The row has an [`ExpiringIdRow`].
    Decided(Verdict),
}

/// A decided id, by the time at which it is forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiringIdRow(pub TopicPartition, pub IdHash);

/// The check-back counts of a broker group. All but the first two are totals since its creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CheckBackCounts {
    /// Records without a verdict that are not parked.
    pub in_doubt: u64,
    /// Records without a verdict, and half messages, whose checks have stopped.
    pub parked: u64,
    /// Committed records.
    pub committed: u64,
    /// Rolled-back records.
    pub rolled_back: u64,
    /// Verdicts for an id that the partition does not have.
    pub unknown_verdicts: u64,
    /// Verdicts that differ from the first one of their id.
    pub contradicting_verdicts: u64,
    /// Checks that were written to a check topic.
    pub checks: u64,
    /// Checks that could not be written.
    pub failed_checks: u64,
}

versioned!(PreparedIdRow, ExpiringIdRow, CheckBackCounts);
