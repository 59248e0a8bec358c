//! The record headers of check-back, and the steps that they stand for.

use serde::{Deserialize, Serialize};

/// Header of a record that stays invisible until its id is committed. The value is the id.
pub const PREPARE_HEADER: &str = "duolog.prepare";
/// Header of a record that commits an id.
pub const COMMIT_HEADER: &str = "duolog.commit";
/// Header of a record that rolls an id back.
pub const ROLLBACK_HEADER: &str = "duolog.rollback";
/// The headers that make a record a [`Step`].
pub const STEP_HEADERS: [&str; 3] = [PREPARE_HEADER, COMMIT_HEADER, ROLLBACK_HEADER];
/// Header that replaces [`PREPARE_HEADER`] in the stored record, so that a consumer can forward the record as it is.
pub const ID_HEADER: &str = "duolog.id";
/// Header of a check with the id.
pub const CHECK_ID_HEADER: &str = "duolog.check.id";
/// Header of a check with the topic that the verdict must go to.
pub const CHECK_TOPIC_HEADER: &str = "duolog.check.topic";
/// Header of a check with the partition that the verdict must go to, in decimal digits.
pub const CHECK_PARTITION_HEADER: &str = "duolog.check.partition";
/// Header of a check with its number, from 1, in decimal digits.
pub const CHECK_NUMBER_HEADER: &str = "duolog.check.number";
/// Maximum size of an id in bytes.
pub const ID_BYTES_MAX: usize = 128;

/// An id in the log and in the state: the first half of its SHA-256 hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IdHash(pub [u8; 16]);

/// The outcome of a producer's local transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Verdict {
    /// The record becomes visible.
    Commit,
    /// The record is discarded.
    Rollback,
}

/// What a record does to its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Step {
    /// It is the id's half message.
    Prepare {
        /// CRC-32C of the record's key and value. It tells a retry from another record with the same id.
        checksum: u32,
    },
    /// It decides the id, and is not kept itself.
    Decide(Verdict),
}
