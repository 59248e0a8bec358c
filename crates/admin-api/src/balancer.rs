//! The balancer: where the replicas are, which of them move, and the requests that steer it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The balancer's settings and work. No replica needs to move when `moves` and `planned` are empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Balance {
    /// Whether it starts no moves between nodes. A node that has lost its disk is still refilled.
    pub paused: bool,
    /// The rate at which one node copies replicas; 0 is unlimited.
    pub throttle_bytes_per_second: u64,
    /// The replicas of a node that is silent for this long are replaced, unless it is drained.
    pub replace_after_ms: u64,
    /// The voters of each broker group, if there are enough nodes.
    pub replication_factor: u32,
    /// By id.
    pub nodes: Vec<NodeLoad>,
    /// By broker group.
    pub placements: Vec<Placement>,
    /// The moves in progress.
    pub moves: Vec<ReplicaMove>,
    /// The moves that follow. They are also listed while the balancer is paused.
    pub planned: Vec<ReplicaMove>,
    /// The estimated time until all moves have ended. Null if there is no estimate.
    pub remaining_ms: Option<u64>,
    /// What the balancer cannot put right.
    pub alerts: Vec<BalanceAlert>,
    /// Whether broker groups split by themselves.
    #[serde(default)]
    pub auto_split: bool,
    /// The split in progress.
    pub split: Option<RunningSplit>,
    /// Whether a split for new nodes may be about to begin. The planned moves wait for it, and then change.
    #[serde(default)]
    pub split_due: bool,
    /// Why no group splits for now, although a node leads none or a group is too large.
    pub split_deferred: Option<String>,
}

impl Balance {
    /// Whether no replica moves or will move, no split runs or is due, no node is leaving, and every broker group has a leader.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.moves.is_empty()
            && self.planned.is_empty()
            && self.split.is_none()
            && !self.split_due
            && self.nodes.iter().all(|node| !node.leaving)
            && self.placements.iter().all(|placement| !placement.forming && !placement.leaderless)
    }

    /// A member.
    #[must_use]
    pub fn node(&self, id: u64) -> Option<&NodeLoad> {
        self.nodes.iter().find(|node| node.id == id)
    }
}

/// What a member stores. The sizes are those of its last response, and null before the first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct NodeLoad {
    pub id: u64,
    pub rack: Option<String>,
    /// Whether it is removed as soon as its replicas have moved away.
    pub leaving: bool,
    pub drained: bool,
    /// How long it has not responded. Null if it responds.
    pub silent_ms: Option<u64>,
    /// The data groups of which it has or receives a replica.
    pub broker_groups: Vec<u32>,
    pub stored_bytes: Option<u64>,
    pub disk_total_bytes: Option<u64>,
    pub disk_free_bytes: Option<u64>,
}

/// The voters of a broker group after its last completed move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Placement {
    pub broker_group: u32,
    /// The preferred leader first.
    pub nodes: Vec<u64>,
    /// Whether the group is new and has not had a leader.
    pub forming: bool,
    /// Whether the group has no leader. Its moves are planned only when it has one.
    pub leaderless: bool,
}

/// A change of a broker group's voters.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ReplicaMove {
    pub broker_group: u32,
    /// The nodes of its voters before the move.
    pub from: Vec<u64>,
    /// Those after the move. They are the same if a node is refilled.
    pub to: Vec<u64>,
    /// `repair`, `replication_factor`, `removal`, `rack`, `disk`, `balance`, `manual` or `cancellation`.
    pub reason: String,
    /// The bytes to copy. They change with the broker group's size.
    pub bytes: u64,
    pub copied_bytes: u64,
}

/// A problem that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalanceAlert {
    /// `shared_rack`, `no_room`, `too_many_silent` or `paused`.
    pub kind: String,
    pub message: String,
}

/// Changes the settings of the balancer that are not null. The throttle also applies to moves in progress.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlterBalancer {
    pub paused: Option<bool>,
    /// 0 is unlimited.
    pub throttle_bytes_per_second: Option<u64>,
    pub replace_after_ms: Option<u64>,
    /// Whether broker groups split by themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_split: Option<bool>,
}

/// Returns moving broker groups to the replicas that they had.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelMoves {
    /// Null cancels all moves, and pauses the balancer.
    pub broker_group: Option<u32>,
}

/// Moves a broker group to chosen nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveBrokerGroup {
    /// All its voters, the preferred leader first.
    pub nodes: Vec<u64>,
    /// Whether only to report the result.
    #[serde(default)]
    pub dry_run: bool,
}

/// Gives half of a broker group's partitions to a new group. It cannot be undone.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SplitBrokerGroup {
    /// Whether only to report the result.
    #[serde(default)]
    pub dry_run: bool,
}

/// How a broker group is divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SplitPlan {
    pub parent: u32,
    /// The new broker group.
    pub child: u32,
    /// What the parent keeps, without the partitions of `__consumer_offsets`.
    pub kept: SplitHalf,
    /// What the child takes.
    pub moved: SplitHalf,
}

/// The partitions on one side of a split.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SplitHalf {
    pub partitions: u64,
    /// The size of their local records.
    pub bytes: u64,
    /// Their writes, measured for one second.
    pub bytes_per_second: u64,
}

/// A split in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunningSplit {
    pub parent: u32,
    /// The new broker group. It is among the placements once it has its partitions.
    pub child: u32,
}

/// Moves the replicas of a node away, and then removes it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveNode {
    /// Whether to accept fewer replicas than the replication factor, or replicas that share a rack.
    #[serde(default)]
    pub force: bool,
    /// Whether only to report the result.
    #[serde(default)]
    pub dry_run: bool,
}

/// Changes either the number of broker groups or the replication factor.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlterCluster {
    /// The new total, the system group included. It can only rise.
    pub broker_groups: Option<u32>,
    /// 3 or 5.
    pub replication_factor: Option<u32>,
    /// Whether only to report the result.
    #[serde(default)]
    pub dry_run: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn balancer_is_not_at_rest_while_a_group_has_no_leader() {
        for leaderless in [false, true] {
            let placement = Placement { broker_group: 1, nodes: vec![0, 1], forming: false, leaderless };
            assert_eq!(Balance { placements: vec![placement], ..Balance::default() }.is_at_rest(), !leaderless);
        }
    }
}
