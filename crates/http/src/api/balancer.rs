//! The balancer, and the changes of the topology. The leader of the system group decides them, so they need its quorum.

use axum::http::StatusCode;
use duolog_admin_api::{
    AlterBalancer, AlterCluster, Balance, BalanceAlert, CancelMoves, MoveBrokerGroup, NodeLoad, Placement, RemoveNode,
    ReplicaMove, RunningSplit, SplitBrokerGroup, SplitHalf, SplitPlan,
};
use duolog_broker::admin::health::named;
use duolog_broker::admin::split::Load;
use duolog_cluster::admin::{
    BalanceReport, ChangeTopology, DescribeBalance, DescribeSplits, MoveStatus, SplitNeed, SplitStatus, TopologyChange,
};
use duolog_types::AclOperation::{Alter, Describe};
use duolog_types::{BrokerGroupId, NodeId};
use serde_json::json;

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Path};
use crate::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(describe));
    routes.api(Permission::Cluster(Alter), route!(alter));
    routes.api(Permission::Cluster(Alter), route!(cancel));
    routes.api(Permission::Cluster(Alter), route!(move_group));
    routes.api(Permission::Cluster(Alter), route!(split_group));
    routes.api(Permission::Cluster(Alter), route!(remove_node));
    routes.api(Permission::Cluster(Alter), route!(keep_node));
    routes.api(Permission::Cluster(Alter), route!(alter_cluster));
}

/// Where the replicas are, and the moves that are in progress or planned.
#[utoipa::path(get, path = "/balancer", responses((status = 200, body = Balance)))]
async fn describe(node: NodeHandles) -> ApiResult<Json<Balance>> {
    // Moves follow a split. In the other order, both responses could be at rest while the cluster is not.
    let splits = node.calls.call_leader(BrokerGroupId::SYSTEM, DescribeSplits).await?;
    Ok(Json(balance(&node.calls.call_leader(BrokerGroupId::SYSTEM, DescribeBalance).await?, splits)))
}

/// Pauses or resumes the balancer, or changes its settings.
#[utoipa::path(patch, path = "/balancer", request_body = AlterBalancer, responses((status = 200, body = Balance)))]
async fn alter(node: NodeHandles, caller: Caller, Json(body): Json<AlterBalancer>) -> ApiResult<Json<Balance>> {
    let AlterBalancer { paused: is_paused, throttle_bytes_per_second, replace_after_ms, auto_split } = body;
    let change = TopologyChange::Configure { is_paused, throttle_bytes_per_second, replace_after_ms };
    if let Some(is_on) = auto_split {
        // The dry run keeps a rejected request from changing anything.
        for (change, dry_run) in [(change.clone(), true), (TopologyChange::SetAutoSplit(is_on), false)] {
            node.calls.call_leader(BrokerGroupId::SYSTEM, ChangeTopology { change, dry_run }).await?;
        }
    }
    submit(&node, &caller, change, false, format!("altered the balancer: {}", json!(body))).await
}

/// Cancels the move of a broker group, or all moves.
#[utoipa::path(post, path = "/balancer/cancel", request_body = CancelMoves, responses((status = 200, body = Balance)))]
async fn cancel(node: NodeHandles, caller: Caller, Json(body): Json<CancelMoves>) -> ApiResult<Json<Balance>> {
    let event = match body.broker_group {
        Some(group) => format!("cancelled the move of broker group {group}"),
        None => "cancelled all moves and paused the balancer".to_owned(),
    };
    submit(&node, &caller, TopologyChange::CancelMoves(body.broker_group.map(BrokerGroupId)), false, event).await
}

/// Starts to move a broker group to chosen nodes.
#[utoipa::path(
    post,
    path = "/broker-groups/{broker_group}/move",
    request_body = MoveBrokerGroup,
    responses((status = 200, body = Balance))
)]
async fn move_group(
    node: NodeHandles,
    caller: Caller,
    Path(group): Path<u32>,
    Json(body): Json<MoveBrokerGroup>,
) -> ApiResult<Json<Balance>> {
    let event = format!("started to move broker group {group} to {}", named("node", &body.nodes));
    let nodes = body.nodes.into_iter().map(NodeId).collect();
    submit(&node, &caller, TopologyChange::Move { group: BrokerGroupId(group), nodes }, body.dry_run, event).await
}

/// Starts to split a broker group. A repeated request splits it again. It is a conflict if the group cannot split now.
#[utoipa::path(
    post,
    path = "/broker-groups/{broker_group}/split",
    request_body = SplitBrokerGroup,
    responses((status = 200, body = SplitPlan))
)]
async fn split_group(
    node: NodeHandles,
    caller: Caller,
    Path(parent): Path<u32>,
    Json(SplitBrokerGroup { dry_run }): Json<SplitBrokerGroup>,
) -> ApiResult<Json<SplitPlan>> {
    caller.set_preview(dry_run);
    let plan = node.broker.operations().split(BrokerGroupId(parent), dry_run).await?;
    if !dry_run {
        caller.changed(format!("started to split broker group {} off broker group {parent}", plan.child));
    }
    let half = |Load { partitions, bytes, bytes_per_second }| SplitHalf { partitions, bytes, bytes_per_second };
    Ok(Json(SplitPlan { parent, child: plan.child.0, kept: half(plan.kept), moved: half(plan.moved) }))
}

/// Starts to remove a node, which may be down. It is a conflict if the other nodes cannot take its replicas.
#[utoipa::path(post, path = "/nodes/{node}/removal", request_body = RemoveNode, responses((status = 200, body = Balance)))]
async fn remove_node(
    node: NodeHandles,
    caller: Caller,
    Path(id): Path<u64>,
    Json(RemoveNode { force, dry_run }): Json<RemoveNode>,
) -> ApiResult<Json<Balance>> {
    let event = format!("started to remove node {id}{}", if force { " by force" } else { "" });
    submit(&node, &caller, TopologyChange::RemoveNode { node: NodeId(id), force }, dry_run, event).await
}

/// Cancels the removal of a node that is still a member.
#[utoipa::path(delete, path = "/nodes/{node}/removal", responses((status = 204)))]
async fn keep_node(node: NodeHandles, caller: Caller, Path(id): Path<u64>) -> ApiResult<StatusCode> {
    let event = format!("cancelled the removal of node {id}");
    submit(&node, &caller, TopologyChange::KeepNode(NodeId(id)), false, event).await.map(|_| StatusCode::NO_CONTENT)
}

/// Adds broker groups, or changes the replication factor.
#[utoipa::path(patch, path = "/cluster", request_body = AlterCluster, responses((status = 200, body = Balance)))]
async fn alter_cluster(node: NodeHandles, caller: Caller, Json(body): Json<AlterCluster>) -> ApiResult<Json<Balance>> {
    let (change, event) = match (body.broker_groups, body.replication_factor) {
        (Some(count), None) => (TopologyChange::SetBrokerGroups(count), format!("set broker_groups to {count}")),
        (None, Some(factor)) => {
            (TopologyChange::SetReplicationFactor(factor), format!("set replication_factor to {factor}"))
        }
        _ => return Err(ApiError::invalid("set exactly one of broker_groups and replication_factor")),
    };
    submit(&node, &caller, change, body.dry_run, event).await
}

/// Sends a change to the leader of the system group, and writes `event` to the audit log if it was made.
async fn submit(
    node: &NodeHandles,
    caller: &Caller,
    change: TopologyChange,
    dry_run: bool,
    event: String,
) -> ApiResult<Json<Balance>> {
    caller.set_preview(dry_run);
    // This comes first, so that nothing fails after the change. A node that has removed itself can make no further call.
    let splits = node.calls.call_leader(BrokerGroupId::SYSTEM, DescribeSplits).await?;
    let report = node.calls.call_leader(BrokerGroupId::SYSTEM, ChangeTopology { change, dry_run }).await?;
    if !dry_run {
        caller.changed(event);
    }
    Ok(Json(balance(&report, splits)))
}

fn balance(report: &BalanceReport, splits: SplitStatus) -> Balance {
    let topology = &report.topology;
    let nodes = topology.nodes.iter().map(|(id, record)| {
        let load = report.nodes.get(id);
        let measured = load.filter(|load| load.disk_total_bytes > 0);
        let groups = topology.data_groups().filter(|group| topology.replica_on(*group, *id).is_some());
        NodeLoad {
            id: id.0,
            rack: record.member.rack.clone(),
            leaving: record.is_leaving,
            drained: record.is_drained,
            silent_ms: load.and_then(|load| load.silent_ms),
            broker_groups: groups.map(|group| group.0).collect(),
            stored_bytes: measured.map(|load| load.replica_bytes.values().sum()),
            disk_total_bytes: measured.map(|load| load.disk_total_bytes),
            disk_free_bytes: measured.map(|load| load.disk_free_bytes),
        }
    });
    let placements = topology.groups.iter().map(|(group, placement)| Placement {
        broker_group: group.0,
        nodes: placement.replicas.iter().map(|replica| replica.node().0).collect(),
        forming: !placement.founders.is_empty(),
        leaderless: report.leaderless.contains(group),
    });
    let alerts = report.alerts.iter();
    let alerts =
        alerts.map(|alert| BalanceAlert { kind: alert.kind.name().to_owned(), message: alert.message.clone() });
    Balance {
        paused: topology.balancer.is_paused,
        throttle_bytes_per_second: topology.balancer.throttle_bytes_per_second,
        replace_after_ms: topology.balancer.replace_after_ms,
        replication_factor: topology.replication_factor,
        nodes: nodes.collect(),
        placements: placements.collect(),
        moves: report.moves.iter().map(replica_move).collect(),
        planned: report.planned.iter().map(replica_move).collect(),
        remaining_ms: report.remaining_ms,
        alerts: alerts.collect(),
        auto_split: !splits.is_manual,
        split: splits.running.map(|(parent, child)| RunningSplit { parent: parent.0, child: child.0 }),
        split_due: splits.is_due(),
        split_deferred: match splits.need {
            SplitNeed::Deferred(reason) => Some(reason),
            SplitNeed::None | SplitNeed::Soon | SplitNeed::Now => None,
        },
    }
}

fn replica_move(status: &MoveStatus) -> ReplicaMove {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    ReplicaMove {
        broker_group: status.group.0,
        from: ids(&status.from),
        to: ids(&status.to),
        reason: status.reason.name().to_owned(),
        bytes: status.bytes,
        copied_bytes: status.copied_bytes,
    }
}
