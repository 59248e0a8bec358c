//! A node's part of `duolog debug bundle`.

use std::time::Duration;

use duolog_admin_api::Diagnostics;
use duolog_broker::admin::survey::local_view;
use duolog_broker::{Call, CallOptions, CallResult, prometheus};
use duolog_cluster::admin::GroupStatus;
use duolog_types::{AclOperation, NodeId};
use serde::{Deserialize, Serialize};

use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Path};
use crate::routes::{Permission, Routes, route};
use crate::{NodeHandles, host, now_ms};

pub(super) fn add(routes: &mut Routes) {
    // The log names topics, users and clients regardless of ACLs, so DESCRIBE is not enough.
    routes.api(Permission::Cluster(AclOperation::Alter), route!(describe));
    routes.call::<Diagnose>();
}

/// Returns a node's version, host, config without secrets, metrics and recent log.
#[utoipa::path(get, path = "/nodes/{node}/diagnostics", responses((status = 200, body = Diagnostics)))]
async fn describe(node: NodeHandles, Path(id): Path<u64>) -> ApiResult<Json<Diagnostics>> {
    let id = member(&node, id)?;
    node.calls.call(id, Diagnose).await.map(Json)
}

/// Checks that the id is that of a member, or of this node.
pub(super) fn member(node: &NodeHandles, id: u64) -> ApiResult<NodeId> {
    let id = NodeId(id);
    if id != node.node_id && !node.broker.replication().members().contains_key(&id) {
        return Err(ApiError::not_found(format!("node {id} is not a member: `duolog cluster status` lists all")));
    }
    Ok(id)
}

#[derive(Serialize, Deserialize)]
struct Diagnose;

impl Call for Diagnose {
    const NAME: &'static str = "http.diagnostics";
    type Service = NodeHandles;
    type Response = Diagnostics;

    /// The reply is large, and that of a slow node matters most.
    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(5))
    }

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        let view = local_view(node.broker.operations(), node.broker.replication().group_ids());
        let (broker_groups, ()) = tokio::join!(view, node.broker.operations().prepare_metrics());
        let node = node.clone();
        // Disk I/O must not block client tasks.
        tokio::task::spawn_blocking(move || collect(&node, &broker_groups)).await?
    }
}

fn collect(node: &NodeHandles, broker_groups: &[GroupStatus]) -> ApiResult<Diagnostics> {
    let config = &node.config;
    Ok(Diagnostics {
        node_id: node.node_id.0,
        version: duolog_types::VERSION.to_owned(),
        now_ms: now_ms(),
        host: host::describe(&config.data_dir),
        config: config
            .node_config
            .clone()
            .map_err(|error| ApiError::internal(format!("cannot show the config: {error}")))?,
        broker_groups: serde_json::to_value(broker_groups).map_err(ApiError::internal)?,
        metrics: prometheus::encode(&node.registry),
        log: (config.recent_log)(),
    })
}
