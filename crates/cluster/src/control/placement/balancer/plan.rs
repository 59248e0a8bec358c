//! The plan: the moves from the current targets to a balanced cluster. Each move changes one replica.
//!
//! The goals, in order: lost replicas, the replication factor, leaving nodes, distinct racks, full disks, equal weights. No move
//! undoes an earlier goal, and each balancing move lowers the sum of the squared weights of the nodes. So a plan ends.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use duolog_types::topology::{MoveReason, Topology};
use duolog_types::{BrokerGroupId, NodeId, list};

use super::status::{AlertKind, BalanceAlert, ClusterLoad, MoveStatus, NodeLoad, nodes_of, shared_racks};

/// Replicas leave a disk that is fuller.
const DISK_FULL_PERCENT: u64 = 80;
/// Optional moves fill a disk no further. The gap to [`DISK_FULL_PERCENT`] keeps a replica from moving back.
const DISK_TARGET_PERCENT: u64 = 75;
/// Required moves fill a disk no further, unless they take less than half of its free space.
const DISK_PERCENT_MAX: u64 = 90;
/// A replica weighs its bytes plus the mean bytes of a group, and at least this much more. So small replicas are balanced by number.
const BASE_WEIGHT_BYTES_MIN: u64 = 1 << 30;
/// A move is cancelled if its new node is silent for this long. A restart takes less.
const TARGET_SILENCE_MS_MAX: u64 = 60_000;
const MOVES_MAX: usize = 1_000;

/// The moves that are not started yet, and their result.
pub(super) struct Plan {
    pub(super) moves: Vec<MoveStatus>,
    /// The nodes of each group after all moves.
    pub(super) targets: BTreeMap<BrokerGroupId, Vec<NodeId>>,
    pub(super) alerts: Vec<BalanceAlert>,
}

pub(super) fn plan(topology: &Topology, load: &ClusterLoad) -> Plan {
    let mut planner = Planner::new(topology, load);
    planner.cancel_stalled();
    while planner.moves.len() < MOVES_MAX
        && let Some((group, nodes, reason)) = planner.next_move()
    {
        planner.push(group, nodes, reason);
    }
    Plan { alerts: planner.alerts(), moves: planner.moves, targets: planner.targets }
}

/// Whether a node's disk holds a replica of the group, beside those that are on their way to it.
pub(super) fn has_room(topology: &Topology, load: &ClusterLoad, group: BrokerGroupId, node: NodeId) -> bool {
    Planner::new(topology, load).has_room(group, node)
}

/// A group's next nodes for one goal; `None` if the goal is met or cannot be met.
type Goal<'a> = fn(&Planner<'a>, BrokerGroupId) -> Option<Vec<NodeId>>;

/// The cluster as it will be after the moves in progress and those planned so far.
struct Planner<'a> {
    topology: &'a Topology,
    load: &'a ClusterLoad,
    available: Vec<NodeId>,
    group_bytes: BTreeMap<BrokerGroupId, u64>,
    base_weight: u64,
    /// At least a third of the nodes with replicas are silent. That is a partition or an outage, and replacing them would add to it.
    is_outage: bool,
    targets: BTreeMap<BrokerGroupId, Vec<NodeId>>,
    /// The replicas among `targets` that were lost with a disk.
    lost: BTreeSet<(BrokerGroupId, NodeId)>,
    weights: BTreeMap<NodeId, u64>,
    /// The bytes that each node has yet to receive, and those that it will delete.
    incoming_bytes: BTreeMap<NodeId, u64>,
    outgoing_bytes: BTreeMap<NodeId, u64>,
    moves: Vec<MoveStatus>,
}

impl<'a> Planner<'a> {
    fn new(topology: &'a Topology, load: &'a ClusterLoad) -> Self {
        let groups = || topology.groups.iter().map(|(group, placement)| (*group, placement.target()));
        let replicas = || groups().flat_map(|(group, target)| target.iter().map(move |replica| (group, *replica)));
        let group_bytes: BTreeMap<_, _> = groups().map(|(group, _)| (group, load.group_bytes(group))).collect();
        let mean_bytes = group_bytes.values().sum::<u64>() / topology.data_groups().count().max(1) as u64;
        // A node that was replaced long ago is no sign of an outage.
        let silent: BTreeSet<NodeId> =
            replicas().map(|(_, id)| id.node()).filter(|node| !load.responds(*node)).collect();
        let responding = topology.nodes.keys().filter(|node| load.responds(**node)).count();
        let mut planner = Self {
            topology,
            load,
            available: load.available(topology),
            group_bytes,
            base_weight: mean_bytes.max(BASE_WEIGHT_BYTES_MIN),
            is_outage: 2 * silent.len() >= responding,
            targets: groups().map(|(group, target)| (group, nodes_of(target))).collect(),
            lost: replicas()
                .filter(|(group, id)| topology.is_lost(*group, *id))
                .map(|(group, id)| (group, id.node()))
                .collect(),
            weights: BTreeMap::new(),
            incoming_bytes: BTreeMap::new(),
            outgoing_bytes: BTreeMap::new(),
            moves: Vec::new(),
        };
        topology.nodes.keys().for_each(|node| planner.measure(*node));
        planner
    }

    fn measure(&mut self, node: NodeId) {
        let mut weight = 0;
        let mut incoming = 0;
        let mut outgoing = 0;
        for group in self.topology.data_groups() {
            let stored = self.load.replica_bytes(group, node);
            if !self.targets[&group].contains(&node) {
                outgoing += stored;
            } else if !self.lost.contains(&(group, node)) {
                weight += self.weight(group);
                incoming += self.group_bytes[&group].saturating_sub(stored);
            }
        }
        self.weights.insert(node, weight);
        self.incoming_bytes.insert(node, incoming);
        self.outgoing_bytes.insert(node, outgoing);
    }

    fn weight(&self, group: BrokerGroupId) -> u64 {
        self.base_weight + self.group_bytes[&group]
    }

    fn push(&mut self, group: BrokerGroupId, to: Vec<NodeId>, reason: MoveReason) {
        let from = self.targets.insert(group, to.clone()).unwrap_or_default();
        let is_new = |node: &&NodeId| {
            self.lost.contains(&(group, **node))
                || !from.contains(node) && self.topology.replica_on(group, **node).is_none()
        };
        let bytes = self.group_bytes[&group] * to.iter().filter(is_new).count() as u64;
        self.lost.retain(|(lost, _)| *lost != group);
        from.iter().chain(&to).for_each(|node| self.measure(*node));
        self.moves.push(MoveStatus { group, from, to, reason, bytes, copied_bytes: 0 });
    }

    /// Ends the moves whose new node has died, is leaving or has no room left.
    fn cancel_stalled(&mut self) {
        let topology = self.topology;
        let load = self.load;
        let silence_ms_max = TARGET_SILENCE_MS_MAX.min(topology.balancer.replace_after_ms);
        for (group, placement) in &topology.groups {
            let is_stalled = |node: NodeId| {
                let missing_bytes = self.group_bytes[group].saturating_sub(load.replica_bytes(*group, node));
                let NodeLoad { silent_ms, disk_free_bytes, .. } = load.nodes[&node];
                self.is_leaving(node) || silent_ms.map_or(missing_bytes > disk_free_bytes, |ms| ms >= silence_ms_max)
            };
            let before = nodes_of(&placement.replicas);
            if self.targets[group].iter().any(|node| !before.contains(node) && is_stalled(*node)) {
                self.push(*group, before, MoveReason::Cancellation);
            }
        }
    }

    fn next_move(&self) -> Option<(BrokerGroupId, Vec<NodeId>, MoveReason)> {
        let goals: [(Goal<'a>, MoveReason); 5] = [
            (Self::repair, MoveReason::Repair),
            (Self::resize, MoveReason::ReplicationFactor),
            (Self::evacuate, MoveReason::Removal),
            (Self::separate_racks, MoveReason::Rack),
            (Self::relieve_disk, MoveReason::Disk),
        ];
        let first = |(goal, reason): (Goal<'a>, MoveReason)| {
            self.movable().find_map(|group| Some((group, goal(self, group)?, reason)))
        };
        goals.into_iter().find_map(first).or_else(|| self.even_out())
    }

    fn movable(&self) -> impl Iterator<Item = BrokerGroupId> {
        self.targets.keys().copied().filter(|group| !self.load.leaderless.contains(group))
    }

    /// Refills a lost replica on its node if possible. Otherwise replaces it, like that of a node that is gone.
    fn repair(&self, group: BrokerGroupId) -> Option<Vec<NodeId>> {
        let nodes = &self.targets[&group];
        nodes.iter().find_map(|&node| {
            let is_emptied = self.lost.contains(&(group, node)) && self.load.responds(node);
            if is_emptied && !self.is_leaving(node) && self.has_room(group, node) {
                return Some(nodes.clone());
            }
            // An operator who removes a silent node declares it gone.
            let is_abandoned = self.is_leaving(node) && !self.load.responds(node);
            if !(is_emptied || is_abandoned || self.is_gone(node) && !self.is_outage) {
                return None;
            }
            if nodes.len() > self.topology.replica_count() {
                return Some(self.changed(group, Some(node), None));
            }
            self.replace(group, Some(node), &|_| true)
        })
    }

    fn resize(&self, group: BrokerGroupId) -> Option<Vec<NodeId>> {
        let nodes = &self.targets[&group];
        let count = self.topology.replica_count();
        if nodes.len() <= count {
            return if nodes.len() < count { self.replace(group, None, &|_| true) } else { None };
        }
        let rank = |node: &NodeId| {
            let shared = shared_racks(self.topology, &self.changed(group, Some(*node), None));
            let weight = if group.is_system() { 0 } else { self.weights[node] };
            (self.is_leaving(*node), !self.load.responds(*node), Reverse(shared), weight)
        };
        Some(self.changed(group, nodes.iter().copied().max_by_key(rank), None))
    }

    fn evacuate(&self, group: BrokerGroupId) -> Option<Vec<NodeId>> {
        let leaving = self.targets[&group].iter().find(|node| self.is_leaving(**node))?;
        self.replace(group, Some(*leaving), &|_| true)
    }

    fn separate_racks(&self, group: BrokerGroupId) -> Option<Vec<NodeId>> {
        let shared = shared_racks(self.topology, &self.targets[&group]);
        let mut sources: Vec<NodeId> = self.sources(group).filter(|_| shared > 0).collect();
        sources.sort_by_key(|node| Reverse(self.weights[node]));
        let mut options = sources.into_iter().filter_map(|from| self.replace(group, Some(from), &|_| true));
        options.find(|nodes| shared_racks(self.topology, nodes) < shared)
    }

    /// A replica of less than a percent of the disk is not worth a move.
    fn relieve_disk(&self, group: BrokerGroupId) -> Option<Vec<NodeId>> {
        let bytes = self.group_bytes[&group];
        let is_full = |node: &NodeId| {
            self.disk_percent(*node, 0) > DISK_FULL_PERCENT && bytes > self.load.nodes[node].disk_total_bytes / 100
        };
        self.sources(group).filter(is_full).find_map(|from| {
            let accepts = |to| self.disk_percent(to, bytes) <= DISK_TARGET_PERCENT && self.keeps_racks(group, from, to);
            self.replace(group, Some(from), &accepts)
        })
    }

    /// Moves a replica between the nodes that differ most. They must differ by one and a half times its weight, so that growing and
    /// shrinking logs cause no moves back and forth.
    fn even_out(&self) -> Option<(BrokerGroupId, Vec<NodeId>, MoveReason)> {
        let replicas = self
            .movable()
            .filter(|group| !group.is_system())
            .flat_map(|group| self.sources(group).map(move |from| (group, from)));
        let options = replicas.filter_map(|(group, from)| {
            let gap = |to: NodeId| self.weights[&from].saturating_sub(self.weights[&to]);
            let percent_max = DISK_TARGET_PERCENT.max(self.disk_percent(from, 0) + 1);
            let accepts = |to| {
                2 * gap(to) > 3 * self.weight(group)
                    && self.disk_percent(to, self.group_bytes[&group]) <= percent_max
                    && self.keeps_racks(group, from, to)
            };
            let nodes = self.replace(group, Some(from), &accepts)?;
            // Different groups can move at the same time.
            let earlier = self.moves.iter().filter(|planned| planned.group == group).count();
            let earlier = earlier + usize::from(self.topology.groups[&group].moving.is_some());
            let is_leader = self.targets[&group][0] == from;
            Some(((Reverse(gap(*nodes.last()?)), earlier, is_leader), group, nodes))
        });
        options.min().map(|(_, group, nodes)| (group, nodes, MoveReason::Balance))
    }

    /// The nodes from which an optional move may take a replica: none, unless all replicas of the group are well.
    fn sources(&self, group: BrokerGroupId) -> impl Iterator<Item = NodeId> {
        let nodes = &self.targets[&group];
        let is_well = nodes.iter().all(|node| self.load.responds(*node) && !self.lost.contains(&(group, *node)));
        nodes.iter().copied().filter(move |_| is_well)
    }

    /// The group's nodes without `from`, and with the best other node at the end.
    fn replace(
        &self,
        group: BrokerGroupId,
        from: Option<NodeId>,
        accepts: &dyn Fn(NodeId) -> bool,
    ) -> Option<Vec<NodeId>> {
        let others = self.available.iter().copied().filter(|node| !self.targets[&group].contains(node));
        let rank = |to: &NodeId| {
            let is_full = self.disk_percent(*to, self.group_bytes[&group]) > DISK_FULL_PERCENT;
            (shared_racks(self.topology, &self.changed(group, from, Some(*to))), is_full, self.weights[to])
        };
        let to = others.filter(|to| accepts(*to) && self.has_room(group, *to)).min_by_key(rank)?;
        Some(self.changed(group, from, Some(to)))
    }

    fn changed(&self, group: BrokerGroupId, from: Option<NodeId>, to: Option<NodeId>) -> Vec<NodeId> {
        self.targets[&group].iter().copied().filter(|node| Some(*node) != from).chain(to).collect()
    }

    fn keeps_racks(&self, group: BrokerGroupId, from: NodeId, to: NodeId) -> bool {
        shared_racks(self.topology, &self.changed(group, Some(from), Some(to)))
            <= shared_racks(self.topology, &self.targets[&group])
    }

    /// Outgoing replicas do not count, because they may be deleted only after this one has arrived.
    fn has_room(&self, group: BrokerGroupId, node: NodeId) -> bool {
        let bytes = self.group_bytes[&group];
        group.is_system()
            || 2 * (self.incoming_bytes[&node] + bytes) < self.load.nodes[&node].disk_free_bytes
            || self.disk_percent(node, bytes + self.outgoing_bytes[&node]) <= DISK_PERCENT_MAX
    }

    /// How full a node's disk will be after the moves and further bytes.
    fn disk_percent(&self, node: NodeId, bytes: u64) -> u64 {
        let NodeLoad { disk_total_bytes, disk_free_bytes, .. } = self.load.nodes[&node];
        let used = disk_total_bytes.saturating_sub(disk_free_bytes).saturating_add(self.incoming_bytes[&node] + bytes);
        used.saturating_sub(self.outgoing_bytes[&node]).div_ceil((disk_total_bytes / 100).max(1))
    }

    fn is_leaving(&self, node: NodeId) -> bool {
        self.topology.nodes[&node].is_leaving
    }

    fn is_gone(&self, node: NodeId) -> bool {
        !self.topology.nodes[&node].is_drained
            && self.load.nodes[&node].silent_ms >= Some(self.topology.balancer.replace_after_ms)
    }

    fn alerts(&self) -> Vec<BalanceAlert> {
        let mut alerts = Vec::new();
        let mut raise = |kind, message| alerts.push(BalanceAlert { kind, message });
        let groups_with = |condition: &dyn Fn(BrokerGroupId, &[NodeId]) -> bool| {
            let groups: Vec<_> = self.movable().filter(|group| condition(*group, &self.targets[group])).collect();
            (!groups.is_empty()).then(|| list(groups))
        };
        // Five replicas survive the loss of a rack if they lie two, two and one.
        let pairs_max = |nodes: &[NodeId]| if nodes.len() == 5 { 2 } else { 0 };
        if let Some(groups) = groups_with(&|_, nodes| shared_racks(self.topology, nodes) > pairs_max(nodes)) {
            raise(
                AlertKind::SharedRack,
                format!("replicas of broker groups {groups} share a rack: add a node in another rack"),
            );
        }
        let count = self.topology.replica_count().min(self.available.len());
        if let Some(groups) = groups_with(&|_, nodes| nodes.len() < count) {
            raise(
                AlertKind::NoRoom,
                format!("no node has room for a further replica of broker groups {groups}: add disk space"),
            );
        }
        for &node in self.topology.nodes.keys() {
            let must_move = |group| {
                self.is_leaving(node)
                    || self.is_gone(node)
                    || self.load.responds(node) && self.lost.contains(&(group, node))
            };
            let Some(groups) = groups_with(&|group, nodes| nodes.contains(&node) && must_move(group)) else { continue };
            if self.is_outage && self.is_gone(node) && !self.is_leaving(node) {
                let remedy = format!("start it, add a node, or run `duolog cluster remove-node --id {node}`");
                raise(
                    AlertKind::TooManySilent,
                    format!("node {node} is not replaced while a third of the nodes are silent: {remedy}"),
                );
            } else {
                let remedy = "add a node or disk space";
                raise(AlertKind::NoRoom, format!("no node can take broker groups {groups} of node {node}: {remedy}"));
            }
        }
        if self.topology.balancer.is_paused && self.moves.iter().any(MoveStatus::waits_in_pause) {
            raise(AlertKind::Paused, "replicas must move, but the balancer is paused: resume it".to_owned());
        }
        alerts
    }
}
