//! The cluster's own view of its nodes. It decides whether a fault is safe, and whether a command had its effect.

mod admin_api;
mod metadata;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;

pub use admin_api::AdminApi;
pub use metadata::KafkaMetadata;

const QUERY_LIMIT: Duration = Duration::from_secs(10);
/// Covers the drift between a node's clock and the runner's.
const DRIFT_MS: i64 = 250;

/// A node and its advertised Kafka address.
#[derive(Debug, Clone)]
pub struct Node {
    pub id: u32,
    pub host: String,
    pub port: u16,
}

pub trait Monitor {
    fn survey(&self) -> Result<Survey>;

    /// Why the healthy cluster cannot spare `node` now. Empty if it can.
    fn obstacles(&self, node: u32) -> Result<Vec<String>>;

    /// What the failure of one of `nodes` can do to existing topics, as lines of the plan.
    fn risks(&self, nodes: &[Node]) -> Result<Vec<String>>;
}

#[derive(Debug, Default)]
pub struct Survey {
    /// The nodes that the responding node reaches. Each has the bounds of its start time in milliseconds, if the broker reports it.
    pub running: BTreeMap<u32, Option<Range<i64>>>,
    /// Why the cluster is not healthy.
    pub problems: Vec<String>,
}

impl Survey {
    /// Whether `node` has another process than `before`. `None` if that is unknown.
    pub fn has_restarted(&self, node: u32, before: &Survey) -> Option<bool> {
        let started_ms = |survey: &Survey| survey.running.get(&node).cloned().flatten();
        Some(started_ms(self)?.start > started_ms(before)?.end + DRIFT_MS)
    }
}
