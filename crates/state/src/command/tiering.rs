//! Commands of tiered storage.

use duolog_types::bucket::ObjectId;
use duolog_types::{Offset, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::rows::TieredRunRow;

/// A change to the tiered storage of a data group. Each can be repeated or arrive late without harm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TierCommand {
    /// Raises the group's bucket epoch. It never goes back, and the response is always `Ok`.
    RaiseEpoch {
        /// The group then rejects the objects that are fenced in this epoch.
        epoch: u64,
    },
    /// Adds uploaded and verified runs, in order. The response is `Unchanged` if all are skipped.
    ///
    /// A run is skipped if its object is fenced, if its topic is not tiered, or if it continues neither the remote end nor
    /// the log start.
    CommitUpload {
        /// The runs with their partitions.
        runs: Vec<(TopicPartition, TieredRunRow)>,
    },
    /// Advances a partition's local start, at most to the remote end. It never moves back.
    AdvanceLocalStart {
        /// The partition.
        partition: TopicPartition,
        /// The batch that holds this offset is the first that stays local.
        offset: Offset,
    },
    /// Moves the local batches of a lost object's runs to a new object. The response is `Unchanged`
    /// if all runs are skipped.
    ///
    /// A run is skipped if its object is fenced, or if it is not the last part of a run in the lost object.
    ReplaceRuns {
        /// The missing or corrupt object. It keeps the offsets that the new runs lack.
        lost: ObjectId,
        /// The new runs with their partitions.
        runs: Vec<(TopicPartition, TieredRunRow)>,
    },
}
