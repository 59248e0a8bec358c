//! A node's effective config and its log level.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The config with which a node has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeSettings {
    pub node_id: u64,
    /// The keys that have a value.
    pub settings: Vec<NodeSetting>,
}

/// One key of a node's config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeSetting {
    pub key: String,
    /// A secret is replaced by `(hidden)`.
    pub value: String,
    /// The name of an environment variable, `default` if the value equals the default, or `file`.
    pub source: String,
}

/// The lowest level that a node writes to standard output. It does not apply to the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    /// The filter with which the node has started.
    Default,
    Debug,
    Info,
    Warn,
    Error,
}

impl LogLevel {
    pub const ALL: [Self; 5] = [Self::Default, Self::Debug, Self::Info, Self::Warn, Self::Error];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }
}

/// The present log level of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeLogLevel {
    pub node_id: u64,
    pub level: LogLevel,
    /// The time until the default returns. Null at the default.
    pub remaining_ms: Option<u64>,
}

/// Changes a node's log level for a limited period, or until its restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlterLogLevel {
    pub level: LogLevel,
    /// At most a day. The default is ten minutes.
    pub duration_ms: Option<u64>,
}
