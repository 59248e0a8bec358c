//! Feature levels, and the request that raises them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Raises the cluster's feature level. It cannot be lowered afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Upgrade {
    /// The new level. The default is the highest that any node supports.
    pub level: Option<u8>,
    /// Whether to only check that every node runs and supports it.
    pub dry_run: bool,
}

/// The feature levels of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FeatureLevels {
    /// The cluster's level.
    pub level: u8,
    /// The highest level that all nodes support. Null unless all have responded.
    pub available_level: Option<u8>,
    /// Whether all broker groups have the cluster's level, and no raise was interrupted.
    pub is_complete: bool,
    /// By id.
    pub nodes: Vec<NodeLevels>,
    /// By id.
    pub broker_groups: Vec<BrokerGroupLevel>,
}

/// The feature levels of a node. They are null if it did not respond.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeLevels {
    /// The node.
    pub id: u64,
    /// The version of its build.
    pub version: Option<String>,
    /// The highest level of its build.
    pub highest_level: Option<u8>,
    /// The level that a build needs to start on its data directory.
    pub stored_level: Option<u8>,
}

/// The feature level of a broker group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BrokerGroupLevel {
    /// The broker group.
    pub id: u32,
    /// The level that it has applied. Null if no replica responded.
    pub level: Option<u8>,
}
