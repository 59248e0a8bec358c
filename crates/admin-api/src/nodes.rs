//! Node administration: draining, cleaning and recovery.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What an operation did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Outcome {
    /// One sentence per step.
    pub lines: Vec<String>,
}

/// Starts or stops draining.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    /// Whether the node leads a broker group only if no other node can.
    pub drained: bool,
    /// Whether to drain a node that cannot stop now. Otherwise that is a conflict.
    #[serde(default)]
    pub force: bool,
}

/// Whether every broker group keeps accepting writes if a node stops now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopCheck {
    pub node_id: u64,
    pub can_stop: bool,
    /// Why it cannot stop.
    pub reasons: Vec<String>,
    /// What a stop interrupts even in a healthy cluster.
    pub warnings: Vec<String>,
    /// The time until RocketMQ clients have routes without the node; 0 without such clients. It decreases once the node is drained.
    pub route_refresh_wait_ms: u64,
}

/// The log cleaners of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cleaning {
    pub broker_groups: Vec<Cleaner>,
}

/// The log cleaner of a replica. A full cleaning has ended when `completed` reaches the `requested` of the response that started it.
/// A restart resets both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cleaner {
    pub broker_group: u32,
    /// The size of the log's files.
    pub file_bytes: u64,
    /// Null until the cleaner has measured the log.
    pub live_bytes: Option<u64>,
    /// What cleaning every file would free. Null as `live_bytes`.
    pub reclaimable_bytes: Option<u64>,
    /// The size of the files that the current pass has yet to replace.
    pub pending_bytes: u64,
    /// Since the node started.
    pub freed_bytes: u64,
    /// The number of the last request for a full cleaning.
    pub requested: u64,
    /// The number of the last request that has ended.
    pub completed: u64,
    /// Why the last pass left a file, or which file is missing.
    pub problem: Option<String>,
}

/// Rebuilds the broker groups that have lost their quorum for good.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecoverCluster {
    /// The nodes that are stopped for good, or whose disks are lost.
    pub lost_nodes: Vec<u64>,
    /// Without it, the request changes nothing.
    pub accept_loss: bool,
}

/// The plan of a recovery. With `accept_loss`, it was carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Recovery {
    /// Whether a broker group has no quorum, or an earlier recovery was interrupted.
    pub is_needed: bool,
    /// The members that respond with their data. They include those that the node of the request does not know.
    pub surviving_nodes: Vec<u64>,
    /// The members that do not respond with their data.
    pub lost_nodes: Vec<u64>,
    /// Those of them that run with an empty disk. They are refilled, and the others are removed.
    pub emptied_nodes: Vec<u64>,
    /// The inter-node address of each lost node.
    pub lost_addresses: BTreeMap<u64, String>,
    /// The survivors that have set aside an outdated data directory. It is not used, and is kept until expiry is resumed.
    pub set_aside_nodes: Vec<u64>,
    /// Whether the cluster has a bucket. Its objects are kept until expiry is resumed.
    pub has_bucket: bool,
    /// The changes of topics that the rebuilt catalog lacked, one sentence each. Empty in a dry run.
    pub repaired_topics: Vec<String>,
    /// Whether one of those changes could not be repeated.
    pub has_unrepaired_topics: bool,
    /// The broker groups without a quorum.
    pub broker_groups: Vec<LostQuorum>,
}

/// A broker group without a quorum. It loses what its best survivor lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LostQuorum {
    pub broker_group: u32,
    /// Null if no replica with data is left. The group then starts empty, unless its parent has data from before the split.
    pub survivor: Option<SurvivingReplica>,
    /// The group from which it was split.
    pub parent: Option<u32>,
    /// Its partitions, by the topics that the caller may describe. A catalog without a quorum may lack the newest ones.
    pub partitions: BTreeMap<String, Vec<u32>>,
}

/// The replica with the newest log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SurvivingReplica {
    pub node_id: u64,
    /// The index of its last log entry.
    pub last_index: u64,
    /// Whether it is the last leader that it knows.
    pub was_leader: bool,
    /// The time since it heard from another leader. Null if it has not since its node started.
    pub leader_silence_ms: Option<u64>,
}
