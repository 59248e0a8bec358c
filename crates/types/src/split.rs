//! Splits of broker groups. The catalog stores these types.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::topology::Placement;
use crate::{BrokerGroupId, LogIndex, TopicPartition};

/// The splits of a cluster. One runs at a time, and none is undone.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Splits {
    /// The split that is decided, and whose child is not in the topology yet.
    pub intent: Option<SplitIntent>,
    /// The origin of each broker group that a split has created.
    pub children: BTreeMap<BrokerGroupId, SplitPoint>,
    /// Whether the balancer starts none.
    pub is_manual: bool,
}

/// A decided split.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitIntent {
    /// The data group that splits.
    pub parent: BrokerGroupId,
    /// The next free id.
    pub child: BrokerGroupId,
    /// The child's first placement: a new replica on each node of the parent, all of them founders.
    pub placement: Placement,
    /// The partitions that the child takes, ascending.
    pub partitions: Vec<TopicPartition>,
    /// Why it began.
    pub reason: SplitReason,
}

/// Where a child's log leaves that of its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitPoint {
    /// The parent.
    pub parent: BrokerGroupId,
    /// The parent's entry with the split.
    pub index: LogIndex,
}

/// Why a broker group splits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SplitReason {
    /// A node would otherwise lead nothing.
    Nodes,
    /// The group is too large to move or repair in reasonable time.
    Size,
    /// An operator has requested it.
    Manual,
}

impl Splits {
    /// The ancestor that no split has created, or the group itself. Classic RocketMQ clients know a partition by that broker.
    #[must_use]
    pub fn root(&self, mut group: BrokerGroupId) -> BrokerGroupId {
        while let Some(point) = self.children.get(&group) {
            group = point.parent;
        }
        group
    }
}
