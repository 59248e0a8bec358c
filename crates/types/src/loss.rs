//! The names and the states of loss reports.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{BrokerGroupId, Term};

/// The id of a loss report, written as `GROUP-TERM`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LossId {
    /// The broker group that hosted the partitions then. The system group has the reports of promotions.
    pub group: BrokerGroupId,
    /// The term that ended. It is the leader epoch of the lost records. Promotions are numbered from 1 instead.
    pub term: Term,
}

impl fmt::Display for LossId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.group, self.term)
    }
}

/// A text that is no [`LossId`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not the id of a loss report: use one like 2-7 from `duolog loss list`")]
pub struct InvalidLossId(String);

impl FromStr for LossId {
    type Err = InvalidLossId;

    fn from_str(text: &str) -> Result<Self, InvalidLossId> {
        let parse = || {
            let (group, term) = text.split_once('-')?;
            Some(Self { group: BrokerGroupId(group.parse().ok()?), term: Term(term.parse().ok()?) })
        };
        parse().ok_or_else(|| InvalidLossId(text.to_owned()))
    }
}

/// What is known about a loss. A report has the highest status of its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LossStatus {
    /// It is proven that no acknowledged record was lost.
    None,
    /// Acknowledged records may be lost, and no node is known to have saved any.
    Possible,
    /// A node has saved records that the log has lost. They may have been acknowledged.
    Discarded,
}

impl LossStatus {
    /// Its name in the admin API, in metrics and in log lines.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Possible => "possible",
            Self::Discarded => "discarded",
        }
    }
}

/// Which of the entries that a replica once had are certain to be in its log or saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Coverage {
    /// Any may be missing: the disk was replaced or is corrupt, a save has failed, or saved entries have expired.
    Partial,
    /// Those that it had flushed. The machine has lost power since.
    Flushed,
    /// All that it had written.
    Written,
}
