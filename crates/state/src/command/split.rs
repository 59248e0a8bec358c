//! The catalog's commands for splits of broker groups.

use duolog_types::split::SplitIntent;
use duolog_types::{BrokerGroupId, LogIndex};
use serde::{Deserialize, Serialize};

/// A change of the cluster's splits. Each raises the topology's version, and can be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SplitCommand {
    /// Decides a split, and reserves the ids of the child's replicas.
    Begin {
        /// The split.
        intent: Box<SplitIntent>,
        /// The version of the topology that it is based on.
        expected_version: u64,
    },
    /// Adds the child of the decided split to the topology, and assigns its partitions to it.
    Switch {
        /// The child.
        child: BrokerGroupId,
        /// The parent's entry with the split.
        index: LogIndex,
    },
    /// Sets whether only an operator starts splits.
    SetManual(bool),
    /// Both steps at once, for a split that has happened and that a rebuilt catalog has lost. That catalog may also lack the
    /// changes that allowed the split, so they are not checked.
    Restore {
        /// The split.
        intent: Box<SplitIntent>,
        /// The parent's entry with the split.
        index: LogIndex,
    },
}
