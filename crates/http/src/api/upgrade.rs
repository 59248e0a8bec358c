//! The feature level of the cluster.

use duolog_admin_api::{BrokerGroupLevel, FeatureLevels, NodeLevels, Upgrade};
use duolog_cluster::admin::{DescribeLevels, Levels, RaiseLevel};
use duolog_types::AclOperation::{Alter, Describe};
use duolog_types::FeatureLevel;

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::ApiResult;
use crate::extract::Json;
use crate::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(describe_levels));
    routes.api(Permission::Cluster(Alter), route!(raise_level));
}

/// The feature levels of the cluster, its nodes and its broker groups.
#[utoipa::path(get, path = "/cluster/upgrade", responses((status = 200, body = FeatureLevels)))]
async fn describe_levels(node: NodeHandles) -> ApiResult<Json<FeatureLevels>> {
    Ok(Json(describe(&node.calls.call(node.node_id, DescribeLevels).await?)))
}

/// Raises the feature level, and waits for all broker groups. Every node must run and support it. It is idempotent.
#[utoipa::path(post, path = "/cluster/upgrade", request_body = Upgrade, responses((status = 200, body = FeatureLevels)))]
async fn raise_level(node: NodeHandles, caller: Caller, Json(body): Json<Upgrade>) -> ApiResult<Json<FeatureLevels>> {
    caller.set_preview(body.dry_run);
    let call = RaiseLevel { level: body.level.map(FeatureLevel), dry_run: body.dry_run };
    let levels = node.calls.call(node.node_id, call).await?;
    if !body.dry_run {
        caller.changed(format!("set the feature level to {}", levels.level));
    }
    Ok(Json(describe(&levels)))
}

fn describe(levels: &Levels) -> FeatureLevels {
    let nodes = levels.nodes.iter().map(|(id, node)| NodeLevels {
        id: id.0,
        version: node.as_ref().map(|node| node.version.clone()),
        highest_level: node.as_ref().map(|node| node.highest.0),
        stored_level: node.as_ref().map(|node| node.stored.0),
    });
    let groups =
        levels.groups.iter().map(|(id, level)| BrokerGroupLevel { id: id.0, level: level.map(|level| level.0) });
    FeatureLevels {
        level: levels.level.0,
        available_level: levels.available().map(|level| level.0),
        is_complete: levels.is_complete(),
        nodes: nodes.collect(),
        broker_groups: groups.collect(),
    }
}
