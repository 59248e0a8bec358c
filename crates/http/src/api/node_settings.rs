//! A node's effective config and its log level. They need no quorum.

use std::time::Duration;

use duolog_admin_api::{AlterLogLevel, LogLevel, NodeLogLevel, NodeSettings};
use duolog_broker::{Call, CallResult};
use duolog_types::AclOperation::{Alter, Describe, DescribeConfigs};
use serde::{Deserialize, Serialize};

use super::diagnostics::member;
use crate::NodeHandles;
use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Path};
use crate::routes::{Permission, Routes, route};

const DURATION_MS_DEFAULT: u64 = 600_000;
const DURATION_MS_MAX: u64 = 86_400_000;

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(DescribeConfigs), route!(describe_config));
    routes.api(Permission::Cluster(Describe), route!(describe_log_level));
    routes.api(Permission::Cluster(Alter), route!(alter_log_level));
    routes.call::<ReadSettings>();
    routes.call::<LogLevelCall>();
}

/// Returns a node's effective config, without secrets.
#[utoipa::path(get, path = "/nodes/{node}/config", responses((status = 200, body = NodeSettings)))]
async fn describe_config(node: NodeHandles, Path(id): Path<u64>) -> ApiResult<Json<NodeSettings>> {
    let id = member(&node, id)?;
    node.calls.call(id, ReadSettings).await.map(Json)
}

/// Returns a node's log level.
#[utoipa::path(get, path = "/nodes/{node}/log-level", responses((status = 200, body = NodeLogLevel)))]
async fn describe_log_level(node: NodeHandles, Path(id): Path<u64>) -> ApiResult<Json<NodeLogLevel>> {
    let id = member(&node, id)?;
    node.calls.call(id, LogLevelCall::Read).await.map(Json)
}

/// Changes a node's log level for a limited period. The level `default` ends the period.
#[utoipa::path(
    patch,
    path = "/nodes/{node}/log-level",
    request_body = AlterLogLevel,
    responses((status = 200, body = NodeLogLevel))
)]
async fn alter_log_level(
    node: NodeHandles,
    caller: Caller,
    Path(id): Path<u64>,
    Json(body): Json<AlterLogLevel>,
) -> ApiResult<Json<NodeLogLevel>> {
    let id = member(&node, id)?;
    let duration_ms = body.duration_ms.unwrap_or(DURATION_MS_DEFAULT);
    if !(1..=DURATION_MS_MAX).contains(&duration_ms) {
        return Err(ApiError::invalid("the period must be 1 ms to 24 hours. For a permanent level, set RUST_LOG"));
    }
    let changed = node.calls.call(id, LogLevelCall::Set { level: body.level, duration_ms }).await?;
    caller.changed(format!("set the log level of node {id} to {}", body.level.name()));
    Ok(Json(changed))
}

#[derive(Serialize, Deserialize)]
struct ReadSettings;

impl Call for ReadSettings {
    const NAME: &'static str = "http.node_settings";
    type Service = NodeHandles;
    type Response = NodeSettings;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        let settings = node.config.node_settings.clone();
        let settings = settings.map_err(|error| ApiError::internal(format!("cannot show the config: {error}")))?;
        Ok(NodeSettings { node_id: node.node_id.0, settings })
    }
}

#[derive(Serialize, Deserialize)]
enum LogLevelCall {
    Read,
    Set { level: LogLevel, duration_ms: u64 },
}

impl Call for LogLevelCall {
    const NAME: &'static str = "http.log_level";
    type Service = NodeHandles;
    type Response = NodeLogLevel;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        if let Self::Set { level, duration_ms } = self {
            node.config.log_level.set(level, Duration::from_millis(duration_ms)).await;
        }
        let current = node.config.log_level.get().await;
        Ok(NodeLogLevel {
            node_id: node.node_id.0,
            level: current.map_or(LogLevel::Default, |(level, _)| level),
            remaining_ms: current.map(|(_, left)| left.as_millis() as u64),
        })
    }
}
