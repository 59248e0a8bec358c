//! What a bug report needs from a node.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A node's version, host, config, metrics and recent log. It holds no secrets and no message contents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Diagnostics {
    pub node_id: u64,
    pub version: String,
    /// The node's clock.
    pub now_ms: i64,
    pub host: Host,
    /// The effective config as TOML, with defaults and environment overrides. Secrets are replaced by `(hidden)`.
    pub config: String,
    /// This node's own view of each broker group and its replicas. The fields may change between versions.
    pub broker_groups: serde_json::Value,
    /// The text of `/metrics`.
    pub metrics: String,
    /// The last MiB of the log since the node started, oldest line first. It has the levels from INFO up, and no audit events or rejected requests.
    pub log: Vec<String>,
}

/// A node's machine and process. A value is null if the system does not tell it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Host {
    pub name: Option<String>,
    /// The distribution.
    pub operating_system: Option<String>,
    pub kernel: Option<String>,
    pub architecture: String,
    /// The cores that the process may use.
    pub cores: Option<u64>,
    /// Over 1, 5 and 15 minutes.
    pub load_average: Option<String>,
    pub memory_total_bytes: Option<u64>,
    pub memory_available_bytes: Option<u64>,
    /// The limit of the process's cgroup (version 2). Also null if there is none.
    pub memory_limit_bytes: Option<u64>,
    /// The memory of the process.
    pub resident_bytes: Option<u64>,
    pub open_files: Option<u64>,
    /// The soft limit. Also null if there is none.
    pub open_files_max: Option<u64>,
    /// The type and the mount options of the data directory's file system.
    pub file_system: Option<String>,
    pub disk_total_bytes: Option<u64>,
    pub disk_free_bytes: Option<u64>,
}
