//! What the balancer observes, and what it reports.

use std::collections::{BTreeMap, BTreeSet};

use duolog_types::topology::{MoveReason, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, NodeId};
use serde::{Deserialize, Serialize};

use super::traffic::Rates;

/// The last report of a node. The sizes are 0 if there is none.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeLoad {
    /// For how long the balancer has had no response; `None` while the node responds.
    pub silent_ms: Option<u64>,
    /// The size of the file system of its data directory.
    pub disk_total_bytes: u64,
    /// The free part of it.
    pub disk_free_bytes: u64,
    /// The stored bytes of each of its replicas.
    pub replica_bytes: BTreeMap<BrokerGroupId, u64>,
}

/// The balancer's input beside the topology.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterLoad {
    /// Every node of the topology.
    pub(crate) nodes: BTreeMap<NodeId, NodeLoad>,
    /// The groups that cannot move now.
    pub(crate) leaderless: BTreeSet<BrokerGroupId>,
    /// The groups with at least two partitions that can change their group.
    pub(crate) splittable: BTreeSet<BrokerGroupId>,
    /// Why the broker has not split a group that it has measured.
    pub(crate) split_obstacles: BTreeMap<BrokerGroupId, &'static str>,
    /// For how long the same nodes have been available.
    pub(crate) same_nodes_ms: u64,
    /// The most by which available nodes have exceeded the data groups since the members changed.
    pub(crate) surplus_nodes: usize,
    /// The part of `same_nodes_ms` since the last move.
    pub(crate) rest_ms: u64,
    /// A node with less free space rejects records.
    pub(crate) disk_free_bytes_min: u64,
    /// The writes in each recent window; empty if they are unknown.
    pub(crate) traffic: Vec<Rates>,
}

impl ClusterLoad {
    pub(super) fn responds(&self, node: NodeId) -> bool {
        self.nodes[&node].silent_ms.is_none()
    }

    /// The nodes that may get replicas, ascending.
    pub(crate) fn available(&self, topology: &Topology) -> Vec<NodeId> {
        let nodes =
            topology.nodes.iter().filter(|(id, node)| self.responds(**id) && !node.is_leaving && !node.is_drained);
        nodes.map(|(id, _)| *id).collect()
    }

    pub(super) fn replica_bytes(&self, group: BrokerGroupId, node: NodeId) -> u64 {
        self.nodes[&node].replica_bytes.get(&group).copied().unwrap_or(0)
    }

    /// What a new voter must copy: the size of the largest replica. Every node has the system group already.
    pub(super) fn group_bytes(&self, group: BrokerGroupId) -> u64 {
        let nodes = self.nodes.keys().filter(|node| !group.is_system() && self.responds(**node));
        nodes.map(|node| self.replica_bytes(group, *node)).max().unwrap_or(0)
    }
}

pub(super) fn nodes_of(replicas: &[ReplicaId]) -> Vec<NodeId> {
    replicas.iter().map(|replica| replica.node()).collect()
}

/// The number of pairs of these nodes that share a rack.
pub(super) fn shared_racks(topology: &Topology, nodes: &[NodeId]) -> usize {
    let rack = |node: &NodeId| topology.nodes[node].member.rack.as_ref();
    let pairs = nodes.iter().enumerate().flat_map(|(at, node)| nodes[..at].iter().map(move |other| (node, other)));
    pairs.filter(|(node, other)| rack(node).is_some() && rack(node) == rack(other)).count()
}

/// A move of a broker group, in progress or planned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStatus {
    /// The broker group.
    pub group: BrokerGroupId,
    /// The nodes of its voters before the move.
    pub from: Vec<NodeId>,
    /// Those after the move. They are the same if a node is refilled.
    pub to: Vec<NodeId>,
    /// Why it moves.
    pub reason: MoveReason,
    /// An estimate of the bytes to copy.
    pub bytes: u64,
    /// The part of them that has arrived.
    pub copied_bytes: u64,
}

impl MoveStatus {
    pub(super) fn waits_in_pause(&self) -> bool {
        self.from != self.to && self.reason != MoveReason::Cancellation
    }
}

/// What keeps the balancer from a goal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlertKind {
    /// Replicas of a group share a rack, and no move can change that.
    SharedRack,
    /// A replica must move, and no node can take it.
    NoRoom,
    /// A silent node is not replaced, because at least a third of the nodes with replicas are silent.
    TooManySilent,
    /// Moves are due, and the balancer is paused.
    Paused,
}

impl AlertKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::SharedRack, Self::NoRoom, Self::TooManySilent, Self::Paused];

    /// Its name in metrics and in the admin API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::SharedRack => "shared_rack",
            Self::NoRoom => "no_room",
            Self::TooManySilent => "too_many_silent",
            Self::Paused => "paused",
        }
    }
}

/// A goal that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceAlert {
    /// Its kind.
    pub kind: AlertKind,
    /// The cause and the remedy.
    pub message: String,
}

/// The state of the balancer. It is at rest if no move is in progress or planned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceReport {
    /// The topology.
    pub topology: Topology,
    /// Its nodes.
    pub nodes: BTreeMap<NodeId, NodeLoad>,
    /// The groups without a leader. No move is planned for them until they have one.
    pub leaderless: BTreeSet<BrokerGroupId>,
    /// The moves in progress.
    pub moves: Vec<MoveStatus>,
    /// The moves that follow, in order. A group can occur more than once.
    pub planned: Vec<MoveStatus>,
    /// An estimate of the time for all of them; `None` if nothing is left to copy, or the rate is unknown.
    pub remaining_ms: Option<u64>,
    /// What these moves will not solve.
    pub alerts: Vec<BalanceAlert>,
}
