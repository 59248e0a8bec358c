//! The status of a broker group's replicas.

use std::time::Duration;

use duolog_node::Backoff;
use duolog_node::disk_space::DiskState;
use duolog_node::fitness::UnfitReasons;
use duolog_raft::group::membership::MemberView;
use duolog_raft::transport::codec;
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::control::Shared;
use crate::control::peers::leader_table::GroupRoute;

/// How long a status waits for the child of a split to start. Its callers wait for one second.
const CHILD_WAIT: Duration = Duration::from_millis(500);

/// A broker group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// Its id.
    pub id: u32,
    /// Its term.
    pub term: u64,
    /// Its leader, if known.
    pub leader: Option<u64>,
    /// Its replicas.
    pub replicas: Vec<ReplicaStatus>,
}

/// A replica of a broker group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// Its node.
    pub node_id: u64,
    /// Address for inter-node RPCs.
    pub address: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it responded.
    pub reachable: bool,
    /// Whether it is among [`GroupRoute::in_sync`].
    pub in_sync: bool,
    /// Whether its node is shutting down.
    pub stopping: bool,
    /// Whether the power-loss guard is active.
    pub guarded: bool,
    /// Whether the node is drained.
    pub drained: bool,
    /// Why the node is unfit to lead. Also empty if it did not respond.
    pub unfit: UnfitReasons,
    /// State of its disk.
    pub disk: DiskState,
    /// Its last log index, if it responded.
    pub last_index: Option<u64>,
    /// Its last flushed log index.
    pub flushed_index: Option<u64>,
    /// Next log index that it will apply.
    pub applied_next: u64,
    /// Its [`duolog_raft::storage::cleaning::CleanerStatus::live_bytes`], if it responded and has measured them.
    pub live_bytes: Option<u64>,
    /// Its [`duolog_raft::storage::cleaning::CleanerStatus::reclaimable_bytes`], if it responded and has measured them.
    pub reclaimable_bytes: Option<u64>,
    /// Its [`duolog_raft::storage::maintenance::Maintenance::log_corruption`]. Also `None` if it did not respond.
    pub log_corruption: Option<String>,
    /// Whether one of its scrubbers has missed its period.
    pub scrub_overdue: bool,
}

/// Queries the members of a broker group concurrently. `None` if there is no such group.
pub(crate) async fn group_status(shared: &Shared, group: BrokerGroupId) -> Option<GroupStatus> {
    let is_starting = shared.topology().running_split().is_some_and(|(_, child)| child == group);
    let mut backoff = Backoff::until(Instant::now() + CHILD_WAIT);
    loop {
        let status = query_members(shared, group).await;
        let is_complete = status.as_ref().is_some_and(|status| {
            status.leader.is_some() && status.replicas.iter().all(|replica| replica.reachable && replica.in_sync)
        });
        if !is_starting || is_complete || !backoff.wait().await {
            return status;
        }
    }
}

async fn query_members(shared: &Shared, group: BrokerGroupId) -> Option<GroupStatus> {
    let route = shared.route(group);
    let topology = shared.topology();
    // The placement of the system group lacks its learners.
    let local = if group.is_system() { shared.group(group) } else { shared.current_voter(group) };
    let mut members = match local {
        Some(local) => local.members(),
        None => placed_members(&topology, group, &route.replicas)?,
    };
    members.sort_by_key(|view| (view.node_id, !view.voter));
    let requested = members.iter().map(|view| replica_status(shared, &topology, group, &route, view));
    let replicas = futures_util::future::join_all(requested).await;
    Some(GroupStatus { id: group.0, term: route.term.0, leader: route.leader.map(|id| id.0), replicas })
}

/// The members of a data group as its placement names them. The leader has announced the nodes of the voters.
fn placed_members(topology: &Topology, group: BrokerGroupId, voters: &[NodeId]) -> Option<Vec<MemberView>> {
    let placement = topology.groups.get(&group)?;
    let members = placement.all().map(|replica| {
        let node_id = replica.node();
        let is_refill = placement.replicas.iter().any(|old| old.node() == node_id && *old != replica);
        let member = topology.nodes.get(&node_id).map(|node| node.member.clone()).unwrap_or_default();
        MemberView { node_id, replica, member, voter: voters.contains(&node_id) && !is_refill }
    });
    Some(members.collect())
}

async fn replica_status(
    shared: &Shared,
    topology: &Topology,
    group: BrokerGroupId,
    route: &GroupRoute,
    view: &MemberView,
) -> ReplicaStatus {
    // An old topology knows neither a new node nor a new incarnation. Their replicas are not lost.
    let is_placed = topology.groups.get(&group).is_some_and(|placement| placement.all().any(|id| id == view.replica));
    let is_lost = is_placed && topology.is_lost(group, view.replica);
    let status = if is_lost { None } else { shared.query_status(group, view.node_id, &view.member).await };
    ReplicaStatus {
        node_id: view.node_id.0,
        address: view.member.to_string(),
        voter: view.voter,
        reachable: status.is_some(),
        in_sync: view.voter && !is_lost && route.in_sync.contains(&view.node_id),
        stopping: status.as_ref().is_some_and(|status| status.stopping),
        guarded: status.as_ref().is_some_and(|status| status.guarded),
        drained: status.as_ref().is_some_and(|status| status.drained),
        unfit: status.as_ref().map(|status| codec::unfit_from_wire(&status.unfit)).unwrap_or_default(),
        disk: status.as_ref().map_or(DiskState::Writable, |status| codec::disk_from_wire(status.disk())),
        last_index: status.as_ref().and_then(|status| status.last).map(|id| id.index),
        flushed_index: status.as_ref().and_then(|status| status.flushed).map(|id| id.index),
        applied_next: status.as_ref().map_or(0, |status| status.applied_next),
        live_bytes: status.as_ref().and_then(|status| status.live_bytes),
        reclaimable_bytes: status.as_ref().and_then(|status| status.reclaimable_bytes),
        scrub_overdue: status.as_ref().is_some_and(|status| status.scrub_overdue),
        log_corruption: status.and_then(|status| status.log_corruption),
    }
}
