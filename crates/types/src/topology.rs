//! The topology: the nodes of the cluster, and the replicas of each broker group. It is one row of the catalog.
//!
//! ```text
//!  replicas {a b c} ── set_target ─▶ replicas {a b c}, target {a b d} ── complete ─▶ replicas {a b d}
//!                                       └─ set_target ─▶ target {a b c}, abandoned {d} ── complete ─▶ replicas {a b c}
//! ```
//!
//! Invariants: a replica id is never reused, and a placement names every replica that its group's Raft membership may contain.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::endpoint::Endpoint;
use crate::hash::fnv1a;
use crate::split::Splits;
use crate::{BrokerGroupId, FeatureLevel, NodeId};

/// The replication factors that a cluster can have. The first is the default.
pub const REPLICATION_FACTORS: [u32; 2] = [3, 5];

/// The most broker groups of a cluster, the system group included.
pub const BROKER_GROUPS_MAX: u32 = 64;

/// Raft's id of a replica: a number in the upper 32 bits, and its node in the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct ReplicaId(pub u64);

impl ReplicaId {
    /// A replica of a data group. The number comes from [`Topology::next_replica_number`].
    ///
    /// # Panics
    /// If the node id needs more than 32 bits.
    #[must_use]
    pub fn new(node: NodeId, number: u32) -> Self {
        let node = u32::try_from(node.0).expect("a node id is a Kafka broker id");
        Self(u64::from(number) << 32 | u64::from(node))
    }

    /// A replica of the system group. Its number follows from the data directory, because a node opens it before it joins.
    #[must_use]
    pub fn system(node: NodeId, incarnation: &str) -> Self {
        Self::new(node, fnv1a(incarnation.as_bytes()) as u32)
    }

    /// Its node.
    #[must_use]
    pub fn node(self) -> NodeId {
        NodeId(self.0 & u64::from(u32::MAX))
    }

    /// What distinguishes it from other replicas that its node had in the same group.
    #[must_use]
    pub fn number(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node(), self.number())
    }
}

/// A node as it announces itself, and as a Raft membership records it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Member {
    /// Host for inter-node RPCs.
    pub host: String,
    /// Port for inter-node RPCs.
    pub grpc_port: u16,
    /// The addresses of its client listeners.
    pub endpoints: Vec<Endpoint>,
    /// Incarnation of the node's data directory. A wiped directory is a different member.
    pub incarnation: String,
    /// Its rack. A node without one shares a rack with no other.
    pub rack: Option<String>,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::format_address(&self.host, self.grpc_port))
    }
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its current data directory, addresses and rack.
    pub member: Member,
    /// Its data replicas with lower numbers were lost with an earlier data directory.
    pub first_replica_number: u32,
    /// Whether it was drained when it last responded. The balancer does not replace it.
    pub is_drained: bool,
    /// Whether it is removed as soon as its replicas have moved away.
    pub is_leaving: bool,
}

/// Why a data directory no longer belongs to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Departure {
    /// An operator removed its node.
    Removed,
    /// Its node joined again with another data directory.
    Superseded,
    /// An operator declared it lost, and broker groups were rebuilt without it.
    Lost,
}

/// Why replicas move, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MoveReason {
    /// A replica was lost with its disk or its node.
    Repair,
    /// The group has another number of replicas than the replication factor.
    ReplicationFactor,
    /// A node is being removed.
    Removal,
    /// Replicas share a rack.
    Rack,
    /// A disk is more than 80 % full.
    Disk,
    /// The nodes differ in replicas or bytes.
    Balance,
    /// An operator has chosen the nodes.
    Manual,
    /// The group returns to the replicas that it had before a move.
    Cancellation,
}

impl MoveReason {
    /// Its name in logs and in the admin API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::ReplicationFactor => "replication_factor",
            Self::Removal => "removal",
            Self::Rack => "rack",
            Self::Disk => "disk",
            Self::Balance => "balance",
            Self::Manual => "manual",
            Self::Cancellation => "cancellation",
        }
    }
}

/// A move in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The voters after the move, the preferred leader first.
    pub target: Vec<ReplicaId>,
    /// The new replicas of earlier targets. They may vote until the move is complete.
    pub abandoned: Vec<ReplicaId>,
    /// Why it began.
    pub reason: MoveReason,
}

/// The replicas of a broker group. In the system group, these are the voters, and all other nodes are learners.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Increases with each new target.
    pub epoch: u64,
    /// The voters after the last completed move, the preferred leader first.
    pub replicas: Vec<ReplicaId>,
    /// The move in progress.
    pub moving: Option<Move>,
    /// The first Raft membership of a data group. Empty once the group has had a leader.
    pub founders: BTreeMap<ReplicaId, Member>,
}

impl Placement {
    /// The voters that the group has or moves to, the preferred leader first.
    #[must_use]
    pub fn target(&self) -> &[ReplicaId] {
        self.moving.as_ref().map_or(&self.replicas, |moving| &moving.target)
    }

    /// The node that should lead the group. A move changes it only when it is complete.
    #[must_use]
    pub fn preferred_leader(&self) -> Option<NodeId> {
        self.replicas.first().map(|replica| replica.node())
    }

    /// The replicas that the move adds.
    pub fn adding(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.target().iter().copied().filter(|replica| !self.replicas.contains(replica))
    }

    /// The replicas that the move removes.
    pub fn removing(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        let abandoned = self.moving.iter().flat_map(|moving| &moving.abandoned);
        self.replicas.iter().chain(abandoned).copied().filter(|replica| !self.target().contains(replica))
    }

    /// Every replica that may vote, each once: the target first.
    pub fn all(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.target().iter().copied().chain(self.removing())
    }

    /// Records that the group has committed the target as its membership.
    pub fn complete(&mut self) {
        self.founders.clear();
        if let Some(moving) = self.moving.take() {
            self.replicas = moving.target;
        }
    }
}

/// The settings of the balancer. They can be changed while the cluster runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerSettings {
    /// Whether it starts no moves between nodes. A node that has lost its disk is still refilled.
    pub is_paused: bool,
    /// The rate at which one node copies replicas; 0 is unlimited.
    pub throttle_bytes_per_second: u64,
    /// The replicas of a node that is silent for this long are replaced.
    pub replace_after_ms: u64,
}

impl Default for BalancerSettings {
    fn default() -> Self {
        Self { is_paused: false, throttle_bytes_per_second: 100 << 20, replace_after_ms: 15 * 60_000 }
    }
}

/// The nodes of the cluster and the replicas of its broker groups. The default is that of a cluster that has not formed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Topology {
    /// Increases by one with each change; 0 before the first.
    pub version: u64,
    /// The voters of each broker group, if there are enough nodes.
    pub replication_factor: u32,
    /// The members.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// The incarnations of former data directories.
    pub departed: BTreeMap<String, Departure>,
    /// The broker groups, numbered from 0 without gaps.
    pub groups: BTreeMap<BrokerGroupId, Placement>,
    /// The number of the next replica of a data group.
    pub next_replica_number: u32,
    /// The balancer's settings.
    pub balancer: BalancerSettings,
    /// The cluster's level. Every member supports it.
    pub feature_level: FeatureLevel,
    /// They are a row of their own, which only the commands of a split change. Those raise `version` too.
    #[serde(skip)]
    pub splits: Splits,
}

impl Topology {
    /// The parent and the child of the split in progress. It ends when a quorum of the child has committed an entry.
    #[must_use]
    pub fn running_split(&self) -> Option<(BrokerGroupId, BrokerGroupId)> {
        let is_founding = |child| self.groups.get(child).is_some_and(|placement| !placement.founders.is_empty());
        let founding = self.splits.children.last_key_value().filter(|(child, _)| is_founding(*child));
        let intended = self.splits.intent.as_ref().map(|intent| (intent.parent, intent.child));
        intended.or(founding.map(|(child, point)| (point.parent, *child)))
    }

    /// The groups that hold partitions, ascending.
    pub fn data_groups(&self) -> impl Iterator<Item = BrokerGroupId> + '_ {
        self.groups.keys().copied().filter(|group| !group.is_system())
    }

    /// The replication factor, or the number of staying nodes if that is lower.
    #[must_use]
    pub fn replica_count(&self) -> usize {
        self.nodes.values().filter(|node| !node.is_leaving).count().min(self.replication_factor as usize)
    }

    /// Whether a recovery has ever declared a node lost.
    #[must_use]
    pub fn has_lost_nodes(&self) -> bool {
        self.departed.values().any(|departure| *departure == Departure::Lost)
    }

    /// Whether a node is a member with this data directory.
    #[must_use]
    pub fn is_member(&self, node: NodeId, incarnation: &str) -> bool {
        self.nodes.get(&node).is_some_and(|known| known.member.incarnation == incarnation)
    }

    /// A member's replica of the system group.
    #[must_use]
    pub fn system_replica(&self, node: NodeId) -> Option<ReplicaId> {
        Some(ReplicaId::system(node, &self.nodes.get(&node)?.member.incarnation))
    }

    /// Whether a replica was in a data directory that its node no longer has.
    #[must_use]
    pub fn is_lost(&self, group: BrokerGroupId, replica: ReplicaId) -> bool {
        if group.is_system() {
            return self.system_replica(replica.node()) != Some(replica);
        }
        self.nodes.get(&replica.node()).is_none_or(|node| replica.number() < node.first_replica_number)
    }

    /// Whether a majority of a group's voters is intact and on nodes that respond. It ignores a move in progress.
    #[must_use]
    pub fn has_quorum(&self, group: BrokerGroupId, responds: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.groups.get(&group).map_or(&[][..], |placement| &placement.replicas);
        2 * voters.iter().filter(|id| !self.is_lost(group, **id) && responds(id.node())).count() > voters.len()
    }

    /// The replica of a group that a member's current data directory must hold.
    #[must_use]
    pub fn replica_on(&self, group: BrokerGroupId, node: NodeId) -> Option<ReplicaId> {
        if group.is_system() {
            return self.system_replica(node);
        }
        self.groups.get(&group)?.all().find(|replica| replica.node() == node && !self.is_lost(group, *replica))
    }

    /// Whether a data group has removed a replica for good, so that its files may be deleted. It is false in every version from
    /// before the removal, so a node that replays the catalog deletes nothing.
    #[must_use]
    pub fn has_removed(&self, group: BrokerGroupId, replica: ReplicaId) -> bool {
        !group.is_system()
            && replica.number() < self.next_replica_number
            && self.groups.get(&group).is_some_and(|placement| placement.all().all(|known| known != replica))
    }

    /// Adds a node, or updates its addresses and its rack. With another data directory, its replicas are lost.
    pub fn register(&mut self, id: NodeId, member: Member) {
        let first_replica_number = self.next_replica_number;
        let new = || NodeRecord { member: member.clone(), first_replica_number, is_drained: false, is_leaving: false };
        let node = self.nodes.entry(id).or_insert_with(new);
        if node.member.incarnation != member.incarnation {
            let departure = *self.departed.entry(node.member.incarnation.clone()).or_insert(Departure::Superseded);
            *node = NodeRecord { is_leaving: node.is_leaving && departure != Departure::Lost, ..new() };
        }
        node.member = member;
    }

    /// Adds the next broker group on these members. The first one is the system group.
    pub fn add_group(&mut self, nodes: &[NodeId]) {
        let group = BrokerGroupId(self.groups.len() as u32);
        let replicas = self.replicas_for(group, nodes);
        let founders = replicas.iter().filter(|_| !group.is_system());
        let founders = founders.map(|replica| (*replica, self.nodes[&replica.node()].member.clone())).collect();
        self.groups.insert(group, Placement { epoch: 0, replicas, moving: None, founders });
    }

    /// Moves a group to these members, in place of any move in progress. A node without a replica, or with a lost one, gets a new
    /// one. If only the order differs, the preferred leader changes without a move.
    ///
    /// # Panics
    /// If there is no such group.
    pub fn set_target(&mut self, group: BrokerGroupId, nodes: &[NodeId], reason: MoveReason) {
        let target = self.replicas_for(group, nodes);
        let placement = self.groups.get_mut(&group).expect("the caller has found the group");
        if target.len() == placement.target().len() && target.iter().all(|replica| placement.target().contains(replica))
        {
            *placement.moving.as_mut().map_or(&mut placement.replicas, |moving| &mut moving.target) = target;
            return;
        }
        let is_abandoned = |replica: &ReplicaId| !target.contains(replica) && !placement.replicas.contains(replica);
        let abandoned = placement.all().filter(is_abandoned).collect();
        placement.moving = Some(Move { target, abandoned, reason });
        placement.epoch += 1;
    }

    /// The replica of a group on each of these members. A node without one gets a new id.
    pub fn replicas_for(&mut self, group: BrokerGroupId, nodes: &[NodeId]) -> Vec<ReplicaId> {
        let replica = |node: &NodeId| {
            self.replica_on(group, *node).unwrap_or_else(|| {
                self.next_replica_number += 1;
                ReplicaId::new(*node, self.next_replica_number - 1)
            })
        };
        nodes.iter().map(replica).collect()
    }
}
