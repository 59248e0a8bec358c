//! The changes that an operator makes to the topology, and their checks.

use duolog_types::topology::{BROKER_GROUPS_MAX, MoveReason, NodeRecord, REPLICATION_FACTORS, Topology};
use duolog_types::{BrokerGroupId, NodeId, list};
use serde::{Deserialize, Serialize};

use super::status::{ClusterLoad, nodes_of, shared_racks};
use super::{plan, splits};

const REPLACE_AFTER_MS_MIN: u64 = 1_000;

/// A change of the topology. Each is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopologyChange {
    /// Moves a node's replicas away, and then removes it.
    RemoveNode {
        /// The node.
        node: NodeId,
        /// Whether to accept fewer replicas, or replicas that share a rack.
        force: bool,
    },
    /// Cancels the removal of a node, and the moves that it has caused.
    KeepNode(NodeId),
    /// Adds empty broker groups up to this number, which includes the system group.
    SetBrokerGroups(u32),
    /// Sets the replication factor of all broker groups.
    SetReplicationFactor(u32),
    /// Changes the [`duolog_types::topology::BalancerSettings`] that are given.
    Configure {
        /// Pauses or resumes the balancer. Moves in progress continue.
        is_paused: Option<bool>,
        /// The copy rate per node; 0 is unlimited.
        throttle_bytes_per_second: Option<u64>,
        /// The silence after which a node is replaced.
        replace_after_ms: Option<u64>,
    },
    /// Returns a moving group to its previous nodes. `None` returns all groups, and pauses the balancer.
    CancelMoves(Option<BrokerGroupId>),
    /// Moves a group. The balancer may move it again unless it is paused.
    Move {
        /// The broker group.
        group: BrokerGroupId,
        /// The nodes of its voters, the preferred leader first.
        nodes: Vec<NodeId>,
    },
    /// Turns automatic splits on or off. A split in progress continues.
    SetAutoSplit(bool),
}

impl TopologyChange {
    /// After an error, which has the cause and the remedy, the caller must discard `topology`.
    pub(crate) fn apply(&self, topology: &mut Topology, load: &ClusterLoad) -> Result<(), String> {
        match *self {
            Self::RemoveNode { node, force } => remove_node(topology, load, node, force),
            Self::KeepNode(node) => keep_node(topology, node),
            Self::SetBrokerGroups(count) => set_broker_groups(topology, load, count),
            Self::SetReplicationFactor(factor) => {
                if !REPLICATION_FACTORS.contains(&factor) {
                    return Err(format!("replication factor {factor}: expected 3 or 5"));
                }
                topology.replication_factor = factor;
                Ok(())
            }
            Self::Configure { is_paused, throttle_bytes_per_second, replace_after_ms } => {
                if let Some(ms @ ..REPLACE_AFTER_MS_MIN) = replace_after_ms {
                    return Err(format!("a node cannot be replaced after {ms} ms: expected at least one second"));
                }
                let settings = &mut topology.balancer;
                settings.is_paused = is_paused.unwrap_or(settings.is_paused);
                settings.throttle_bytes_per_second =
                    throttle_bytes_per_second.unwrap_or(settings.throttle_bytes_per_second);
                settings.replace_after_ms = replace_after_ms.unwrap_or(settings.replace_after_ms);
                Ok(())
            }
            Self::CancelMoves(only) => cancel_moves(topology, only),
            Self::Move { group, ref nodes } => move_group(topology, load, group, nodes),
            Self::SetAutoSplit(is_on) => {
                topology.splits.is_manual = !is_on;
                Ok(())
            }
        }
    }
}

fn member(topology: &mut Topology, node: NodeId) -> Result<&mut NodeRecord, String> {
    let members = list(topology.nodes.keys());
    topology.nodes.get_mut(&node).ok_or_else(|| format!("node {node} is not a member: the members are {members}"))
}

fn check_group(topology: &Topology, group: BrokerGroupId) -> Result<(), String> {
    let last = topology.groups.len() - 1;
    topology
        .groups
        .get(&group)
        .map(drop)
        .ok_or_else(|| format!("there is no broker group {group}: expected 0 to {last}"))
}

/// Only its leader can move a group.
fn check_quorum(topology: &Topology, load: &ClusterLoad, group: BrokerGroupId) -> Result<(), String> {
    // A moving group may already have other voters.
    let has_moved = topology.groups[&group].moving.is_some() && !load.leaderless.contains(&group);
    if has_moved || topology.has_quorum(group, |node| load.responds(node)) {
        return Ok(());
    }
    Err(format!(
        "broker group {group} has no quorum, so it cannot move. Start its nodes {}. If they are lost, run `duolog cluster recover`",
        list(nodes_of(&topology.groups[&group].replicas).into_iter().filter(|node| !load.responds(*node)))
    ))
}

fn remove_node(topology: &mut Topology, load: &ClusterLoad, node: NodeId, force: bool) -> Result<(), String> {
    let count_before = topology.replica_count();
    let before = plan::plan(topology, load).targets;
    let reject = |reason: String| Err(format!("cannot remove node {node}: {reason}. Nothing was changed"));
    let mut own = topology.groups.iter().filter(|(_, placement)| placement.all().any(|id| id.node() == node));
    own.try_for_each(|(group, _)| check_quorum(topology, load, *group)).or_else(reject)?;
    if std::mem::replace(&mut member(topology, node)?.is_leaving, true) {
        return Ok(());
    }
    let count = topology.replica_count();
    if count == 0 {
        return reject("it is the last node".to_owned());
    }
    if count < count_before && !force {
        return reject(format!(
            "each broker group would have {count} replicas instead of {count_before}. Add a node first, or use --force"
        ));
    }
    // A group without a leader moves after its election.
    let load = &ClusterLoad { nodes: load.nodes.clone(), ..ClusterLoad::default() };
    for (group, nodes) in plan::plan(topology, load).targets {
        if nodes.iter().any(|node| topology.nodes[node].is_leaving) {
            let mib = load.group_bytes(group).div_ceil(1 << 20);
            return reject(format!(
                "no other node that responds and is not drained has room for broker group {group} ({mib} MiB). Add a node or disk space"
            ));
        }
        let silent: Vec<&NodeId> = nodes.iter().filter(|node| !load.responds(**node)).collect();
        if before[&group].contains(&node) && 2 * silent.len() >= nodes.len() {
            return reject(format!(
                "broker group {group} would have no quorum without the silent nodes {}. Start them first",
                list(silent)
            ));
        }
        if shared_racks(topology, &nodes) > shared_racks(topology, &before[&group]) && !force {
            return reject(format!(
                "replicas of broker group {group} would share a rack. Add a node in its rack first, or use --force"
            ));
        }
    }
    Ok(())
}

fn keep_node(topology: &mut Topology, node: NodeId) -> Result<(), String> {
    member(topology, node)?.is_leaving = false;
    for (group, placement) in topology.groups.clone() {
        let is_removal = placement.moving.as_ref().is_some_and(|moving| moving.reason == MoveReason::Removal);
        if is_removal && placement.removing().any(|replica| replica.node() == node) {
            cancel_moves(topology, Some(group))?;
        }
    }
    Ok(())
}

fn set_broker_groups(topology: &mut Topology, load: &ClusterLoad, count: u32) -> Result<(), String> {
    let current = topology.groups.len() as u32;
    if !(current..=BROKER_GROUPS_MAX).contains(&count) {
        return Err(format!(
            "{count} broker groups: expected {current} to {BROKER_GROUPS_MAX}, because groups cannot be removed"
        ));
    }
    if count > current {
        splits::check_none_runs(topology).map_err(|reason| format!("cannot add broker groups: {reason}"))?;
    }
    let available = load.available(topology);
    let needed = topology.replica_count();
    if count > current && available.len() < needed {
        let found = available.len();
        return Err(format!(
            "a new broker group needs {needed} nodes that respond and are not drained, found {found}: start the others"
        ));
    }
    add_groups(topology, &available, count);
    Ok(())
}

/// Adds groups up to `count`, each in distinct racks and on the nodes with the fewest replicas. Equal nodes take turns.
pub(super) fn add_groups(topology: &mut Topology, available: &[NodeId], count: u32) {
    for turn in topology.groups.len()..count as usize {
        let mut nodes = Vec::new();
        for _ in 0..topology.replica_count() {
            let rank = |node: &NodeId| {
                let replicas = topology.data_groups().flat_map(|group| topology.groups[&group].target());
                (
                    shared_racks(topology, &[&nodes[..], &[*node]].concat()),
                    replicas.filter(|id| id.node() == *node).count(),
                )
            };
            let in_turn = available.iter().copied().cycle().skip(turn).take(available.len());
            let best = in_turn.filter(|node| !nodes.contains(node)).min_by_key(rank);
            nodes.extend(best);
        }
        topology.add_group(&nodes);
    }
}

fn cancel_moves(topology: &mut Topology, only: Option<BrokerGroupId>) -> Result<(), String> {
    match only {
        Some(group) => check_group(topology, group)?,
        None => topology.balancer.is_paused = true,
    }
    for (group, placement) in topology.groups.clone() {
        if placement.moving.is_some() && only.is_none_or(|only| only == group) {
            topology.set_target(group, &nodes_of(&placement.replicas), MoveReason::Cancellation);
        }
    }
    Ok(())
}

fn move_group(
    topology: &mut Topology,
    load: &ClusterLoad,
    group: BrokerGroupId,
    nodes: &[NodeId],
) -> Result<(), String> {
    check_group(topology, group)?;
    for node in nodes {
        member(topology, *node)?;
    }
    let reject = |reason: String| Err(format!("cannot move broker group {group} to nodes {}: {reason}", list(nodes)));
    if splits::is_splitting(topology, group) {
        splits::check_none_runs(topology).or_else(reject)?;
    }
    check_quorum(topology, load, group).or_else(reject)?;
    let count = topology.replica_count();
    let current = nodes_of(topology.groups[&group].target());
    if nodes.len() != count || nodes.iter().enumerate().any(|(at, node)| nodes[..at].contains(node)) {
        return reject(format!("expected {count} different nodes, which is the replication factor of the cluster"));
    }
    for node in nodes.iter().filter(|node| !current.contains(node)) {
        if !load.available(topology).contains(node) {
            return reject(format!("node {node} is silent, drained or leaving. Choose another node"));
        }
        if !plan::has_room(topology, load, group, *node) {
            return reject(format!("the disk of node {node} has no room for it. Choose another node"));
        }
    }
    if shared_racks(topology, nodes) > shared_racks(topology, &current) {
        return reject("replicas would share a rack. Choose nodes in distinct racks".to_owned());
    }
    topology.set_target(group, nodes, MoveReason::Manual);
    Ok(())
}
