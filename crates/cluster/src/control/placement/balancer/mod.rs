//! The balancer: pure functions from the topology and the load of the nodes to the next topology.
//!
//! [`plan`] lists all moves up to a balanced cluster. [`advance`] starts the first of them, and is called again as they end.
//!
//! See "Placement" in `docs/design/membership.md`.

mod changes;
mod leaders;
mod plan;
pub(crate) mod splits;
mod status;
#[cfg(test)]
mod tests;
pub(crate) mod traffic;

use std::collections::{BTreeMap, BTreeSet};

use duolog_types::NodeId;
use duolog_types::topology::{Departure, Member, MoveReason, Topology};

pub use self::changes::TopologyChange;
pub(crate) use self::status::ClusterLoad;
use self::status::nodes_of;
pub use self::status::{AlertKind, BalanceAlert, BalanceReport, MoveStatus, NodeLoad};

/// The most replicas that a node receives at the same time.
const INCOMING_MAX: usize = 4;

/// The first topology of a cluster. All members vote in the system group, until the balancer has reduced them.
pub(crate) fn initial_topology(
    members: BTreeMap<NodeId, Member>,
    broker_groups: u32,
    replication_factor: u32,
) -> Topology {
    let mut topology = Topology { version: 1, replication_factor, ..Topology::default() };
    let nodes: Vec<NodeId> = members.keys().copied().collect();
    members.into_iter().for_each(|(id, member)| topology.register(id, member));
    topology.add_group(&nodes);
    changes::add_groups(&mut topology, &nodes, broker_groups);
    leaders::balance(&mut topology, &nodes);
    topology
}

/// Starts the moves that may start now, removes the leaving nodes that are empty, and spreads the preferred leaders. Returns the alerts.
pub(crate) fn advance(topology: &mut Topology, load: &ClusterLoad) -> Vec<BalanceAlert> {
    let plan = plan::plan(topology, load);
    let awaits_split = !splits::status(topology, load).is_at_rest();
    let mut seen = BTreeSet::new();
    let mut has_skipped = awaits_split;
    for step in &plan.moves {
        // A balancing move is an improvement only after all splits and moves before it.
        let is_in_order = seen.insert(step.group) && !(has_skipped && step.reason == MoveReason::Balance);
        if is_in_order && may_start(topology, load, step) {
            topology.set_target(step.group, &step.to, step.reason);
        } else {
            has_skipped = true;
        }
    }
    let hosts: BTreeSet<NodeId> =
        topology.groups.values().flat_map(|placement| placement.all()).map(|id| id.node()).collect();
    for (_, node) in topology.nodes.extract_if(.., |id, node| node.is_leaving && !hosts.contains(id)) {
        topology.departed.entry(node.member.incarnation).or_insert(Departure::Removed);
    }
    let is_moving = topology.groups.values().any(|placement| placement.moving.is_some());
    if !(topology.balancer.is_paused || is_moving || awaits_split) {
        let available = load.available(topology);
        leaders::balance(topology, &available);
        leaders::balance_traffic(topology, &available, &load.traffic);
    }
    plan.alerts
}

fn may_start(topology: &Topology, load: &ClusterLoad, step: &MoveStatus) -> bool {
    let replaces_move = matches!(step.reason, MoveReason::Repair | MoveReason::Cancellation);
    if topology.groups[&step.group].moving.is_some() && !replaces_move
        || topology.balancer.is_paused && step.waits_in_pause()
        || splits::is_splitting(topology, step.group)
    {
        return false;
    }
    // The catalog is on every node already.
    let copying = || topology.data_groups().filter(|group| !load.leaderless.contains(group));
    let incoming = |node: NodeId| {
        let added = copying()
            .flat_map(|group| topology.groups[&group].adding().filter(move |id| !topology.is_lost(group, *id)));
        added.filter(|replica| replica.node() == node).count()
    };
    step.to.iter().all(|node| topology.replica_on(step.group, *node).is_some() || incoming(*node) < INCOMING_MAX)
}

/// The moves in progress.
pub(crate) fn moves(topology: &Topology, load: &ClusterLoad) -> Vec<MoveStatus> {
    let statuses = topology.groups.iter().filter_map(|(group, placement)| {
        let moving = placement.moving.as_ref()?;
        let bytes = load.group_bytes(*group);
        Some(MoveStatus {
            group: *group,
            from: nodes_of(&placement.replicas),
            to: nodes_of(&moving.target),
            reason: moving.reason,
            bytes: bytes * placement.adding().count() as u64,
            copied_bytes: placement.adding().map(|replica| load.replica_bytes(*group, replica.node()).min(bytes)).sum(),
        })
    });
    statuses.collect()
}

/// Describes the moves. Without a measured copy rate, the estimate assumes that of the throttle.
pub(crate) fn report(topology: &Topology, load: ClusterLoad, bytes_per_second: Option<u64>) -> BalanceReport {
    let plan = plan::plan(topology, &load);
    let moves = moves(topology, &load);
    let bytes: u64 = moves.iter().chain(&plan.moves).map(|status| status.bytes - status.copied_bytes).sum();
    let rate = bytes_per_second.unwrap_or(topology.balancer.throttle_bytes_per_second);
    let remaining_ms = bytes.saturating_mul(1_000).checked_div(rate).filter(|_| bytes > 0);
    BalanceReport {
        topology: topology.clone(),
        nodes: load.nodes,
        leaderless: load.leaderless,
        moves,
        planned: plan.moves,
        remaining_ms,
        alerts: plan.alerts,
    }
}
