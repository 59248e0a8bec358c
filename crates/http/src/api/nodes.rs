//! Node administration. The replication layer of the named node does the work.

use std::time::Duration;

use duolog_admin_api::{
    Cleaner, Cleaning, Drain, NodeStateHashes, Outcome, StateHash, StateHashQuery, StateHashes, StopCheck,
};
use duolog_broker::admin::stop_check;
use duolog_broker::{Call, CallOptions, CallResult};
use duolog_cluster::admin::{self, AdminService};
use duolog_raft::storage::cleaning::CleanerStatus;
use duolog_types::AclOperation::{Alter, Describe};
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Path, Query};
use crate::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(can_stop));
    routes.api(Permission::Cluster(Alter), route!(drain));
    routes.api(Permission::Cluster(Describe), route!(cleaning));
    routes.api(Permission::Cluster(Alter), route!(clean));
    routes.api(Permission::Cluster(Describe), route!(preview_recovery));
    routes.api(Permission::Cluster(Alter), route!(recover));
    routes.api(Permission::Cluster(Alter), route!(admit));
    routes.api(Permission::Cluster(Describe), route!(state_hashes));
    routes.call::<Ping>();
    routes.call::<HashStates>();
}

/// Precedes a long call, so that a node that hangs is noticed within a second.
#[derive(Clone, Serialize, Deserialize)]
struct Ping;

impl Call for Ping {
    const NAME: &'static str = "http.nodes_ping";
    type Service = NodeHandles;
    type Response = ();

    async fn serve(self, _: &NodeHandles) -> CallResult<Self> {
        Ok(())
    }
}

/// Fails unless a node is a member.
fn member(node: &NodeHandles, id: u64) -> ApiResult<NodeId> {
    let id = NodeId(id);
    if id != node.node_id && !node.broker.replication().members().contains_key(&id) {
        return Err(ApiError::not_found(format!("node {id} is not a member: `duolog cluster status` lists the nodes")));
    }
    Ok(id)
}

/// Fails unless a node is a member and responds.
async fn reach(node: &NodeHandles, id: u64) -> ApiResult<NodeId> {
    let id = member(node, id)?;
    node.calls.call(id, Ping).await.map(|()| id)
}

async fn administer<C: Call<Service = AdminService>>(node: &NodeHandles, id: u64, call: C) -> ApiResult<C::Response> {
    Ok(node.calls.call(reach(node, id).await?, call).await?)
}

/// Writes the outcome of a change on a node to the audit log.
fn audited(caller: &Caller, id: u64, lines: Vec<String>) -> Json<Outcome> {
    if !lines.is_empty() {
        caller.changed(format_args!("on node {id}: {}", lines.join("; ")));
    }
    Json(Outcome { lines })
}

fn cleaners(groups: Vec<(BrokerGroupId, CleanerStatus)>) -> Json<Cleaning> {
    let cleaner = |(broker_group, status): (BrokerGroupId, CleanerStatus)| Cleaner {
        broker_group: broker_group.0,
        file_bytes: status.file_bytes,
        live_bytes: status.is_measured.then_some(status.live_bytes),
        reclaimable_bytes: status.is_measured.then_some(status.reclaimable_bytes),
        pending_bytes: status.pending_bytes,
        freed_bytes: status.freed_bytes,
        requested: status.requested,
        completed: status.completed,
        problem: status.problem,
    };
    Json(Cleaning { broker_groups: groups.into_iter().map(cleaner).collect() })
}

/// Whether every broker group keeps accepting writes if a node stops now. It needs no quorum.
#[utoipa::path(get, path = "/nodes/{node}/can-stop", responses((status = 200, body = StopCheck)))]
async fn can_stop(node: NodeHandles, Path(id): Path<u64>) -> ApiResult<Json<StopCheck>> {
    member(&node, id)?;
    Ok(Json(check_node(&node, id).await))
}

/// Starts or stops draining a node. A drained node leads a broker group only if no other node can.
#[utoipa::path(post, path = "/nodes/{node}/drain", request_body = Drain, responses((status = 200, body = Outcome)))]
async fn drain(
    node: NodeHandles,
    caller: Caller,
    Path(id): Path<u64>,
    Json(body): Json<Drain>,
) -> ApiResult<Json<Outcome>> {
    if body.drained && !body.force {
        member(&node, id)?;
        let check = check_node(&node, id).await;
        if !check.can_stop {
            return Err(ApiError::conflict(format!(
                "node {id} was not drained, because it cannot stop now: {}. Wait with `duolog cluster can-stop`, or use --force",
                check.reasons.join("; ")
            )));
        }
    }
    Ok(audited(&caller, id, administer(&node, id, admin::Drain { on: body.drained }).await?))
}

/// The log cleaners of a node.
#[utoipa::path(get, path = "/nodes/{node}/cleaning", responses((status = 200, body = Cleaning)))]
async fn cleaning(node: NodeHandles, Path(id): Path<u64>) -> ApiResult<Json<Cleaning>> {
    Ok(cleaners(administer(&node, id, admin::DescribeCleaners).await?))
}

/// Starts a full cleaning of a node's logs.
#[utoipa::path(post, path = "/nodes/{node}/cleaning", responses((status = 200, body = Cleaning)))]
async fn clean(node: NodeHandles, Path(id): Path<u64>) -> ApiResult<Json<Cleaning>> {
    Ok(cleaners(administer(&node, id, admin::Clean).await?))
}

/// What may be lost if a guarded node votes again. Empty if the node is not guarded.
#[utoipa::path(get, path = "/nodes/{node}/recovery", responses((status = 200, body = Outcome)))]
async fn preview_recovery(node: NodeHandles, Path(id): Path<u64>) -> ApiResult<Json<Outcome>> {
    Ok(Json(Outcome { lines: administer(&node, id, admin::Recover { accept_loss: false }).await? }))
}

/// Releases the power-loss guard of a node, and accepts the loss.
#[utoipa::path(post, path = "/nodes/{node}/recovery", responses((status = 200, body = Outcome)))]
async fn recover(node: NodeHandles, caller: Caller, Path(id): Path<u64>) -> ApiResult<Json<Outcome>> {
    Ok(audited(&caller, id, administer(&node, id, admin::Recover { accept_loss: true }).await?))
}

/// Admits a node that waits to join. The balancer then moves replicas to it. It can be repeated.
#[utoipa::path(post, path = "/nodes/{node}/admission", responses((status = 200, body = Outcome)))]
async fn admit(node: NodeHandles, caller: Caller, Path(id): Path<u64>) -> ApiResult<Json<Outcome>> {
    Ok(audited(&caller, node.node_id.0, node.calls.call(node.node_id, admin::AddNode(NodeId(id))).await?))
}

#[derive(Serialize, Deserialize)]
struct HashStates;

impl Call for HashStates {
    const NAME: &'static str = "http.nodes_hash_states";
    type Service = NodeHandles;
    type Response = Vec<StateHash>;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(600))
    }

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        let node = node.clone();
        let hashes = tokio::task::spawn_blocking(move || node.broker.operations().state_hashes())
            .await?
            .map_err(ApiError::internal)?;
        let row = |(group, applied, hash): (BrokerGroupId, u64, u64)| StateHash {
            broker_group: group.0,
            applied_index: Some(applied).filter(|index| *index > 0),
            hash: format!("{hash:016x}"),
        };
        Ok(hashes.into_iter().map(row).collect())
    }
}

/// The hashes of the replicas' states. Each node reads its whole state.
#[utoipa::path(get, path = "/cluster/state-hashes", params(StateHashQuery), responses((status = 200, body = StateHashes)))]
async fn state_hashes(
    node: NodeHandles,
    caller: Caller,
    Query(query): Query<StateHashQuery>,
) -> ApiResult<Json<StateHashes>> {
    let _open = caller.keep_open();
    let (ids, mut warnings): (Vec<NodeId>, _) = match query.node_id {
        Some(id) => (vec![reach(&node, id).await?], Vec::new()),
        None => {
            let gathered = node.calls.call_all(Ping).await;
            (gathered.responses.into_keys().collect(), gathered.warnings)
        }
    };
    let mut nodes = Vec::new();
    let responses = join_all(ids.iter().map(|id| node.calls.call(*id, HashStates))).await;
    for (id, reply) in ids.iter().zip(responses) {
        match reply {
            Ok(broker_groups) => nodes.push(NodeStateHashes { node_id: id.0, broker_groups }),
            Err(error) => warnings.push(format!("failed to hash the state of node {id}: {error}")),
        }
    }
    Ok(Json(StateHashes { nodes, warnings }))
}

async fn check_node(node: &NodeHandles, node_id: u64) -> StopCheck {
    let stop_check::StopCheck { can_stop, reasons, warnings, route_refresh_wait } =
        stop_check::check(node.broker.operations(), node_id, node.config.route_refresh_interval).await;
    StopCheck {
        node_id,
        can_stop,
        reasons,
        warnings,
        route_refresh_wait_ms: duolog_types::millis(route_refresh_wait).cast_unsigned(),
    }
}
