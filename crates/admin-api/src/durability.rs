//! What an acknowledgement survives, and what is acknowledged and could still be lost.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Latency, Rates};

/// The durability of topics.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DurabilityReport {
    /// The responding node's clock.
    pub now_ms: i64,
    /// The four modes, the safest first, with their guarantees on three or more replicas.
    pub modes: Vec<DurabilityMode>,
    /// By name.
    pub topics: Vec<TopicDurability>,
    /// Why exposures are unknown.
    pub warnings: Vec<String>,
}

/// A durability mode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DurabilityMode {
    /// `REPLICATION/FLUSH`, each `sync` or `async`: the topic configs `duolog.replication` and `duolog.flush`.
    pub durability: String,
    /// `committed`, `received`, `flushed` or `appended`.
    pub ack_point: String,
    /// Where a record is when it is acknowledged, such as "on the disks of a quorum".
    pub acknowledged_when: String,
    pub survives: Survival,
}

/// What happens to acknowledged records in each failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Survival {
    /// `kill -9` of any minority of the nodes.
    pub kill_of_minority: Guarantee,
    pub power_loss_of_one_machine: Guarantee,
    pub power_loss_of_all_machines: Guarantee,
}

/// What happens to acknowledged records in one failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Guarantee {
    /// Whether all are kept, without a condition.
    pub kept: bool,
    /// For example "kept" or "unreplicated records may be lost".
    pub text: String,
}

/// The durability of a topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopicDurability {
    pub topic: String,
    /// The weakest mode that a producer can get, with its guarantees on this topic's number of replicas.
    #[serde(flatten)]
    pub mode: DurabilityMode,
    /// How long a record may wait for its flush. Null with synchronous flush.
    pub flush_ms: Option<u32>,
    /// The voters of its broker groups.
    pub replicas: u32,
    pub partitions: u32,
    /// The partitions whose leader is missing or did not respond.
    pub partitions_unknown: u32,
    /// What weakens the guarantees: few replicas, or `min.insync.replicas=1`.
    pub note: Option<String>,
    /// The sum over `leaders`. Null unless `partitions_unknown` is 0.
    pub exposure: Option<Exposures>,
    /// Over the last seconds. Null unless `partitions_unknown` is 0.
    pub rates: Option<Rates>,
    /// Over the last seconds: the highest percentiles of `leaders`. Null if no batch was acknowledged.
    pub produce_latency: Option<Latency>,
    /// The leaders that responded.
    pub leaders: Vec<LeaderExposure>,
    /// The failures that are known to lose records right now, such as "node 1".
    pub lost_with: Vec<String>,
}

/// The exposure of the partitions of a topic that one node leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeaderExposure {
    pub node_id: u64,
    pub partitions: u32,
    pub exposure: Exposures,
}

/// Acknowledged records that could still be lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Exposures {
    /// Lost with the leader: no quorum has received them.
    pub leader_loss: Exposure,
    /// Lost if all machines lose power: no quorum has flushed them. An upper bound.
    pub power_loss: Exposure,
}

/// An amount of acknowledged records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Exposure {
    pub records: u64,
    pub bytes: u64,
    /// The time since the oldest was appended.
    pub age_ms: u64,
}

impl Exposure {
    /// Adds the exposure of other partitions.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_add(other.records),
            bytes: self.bytes.saturating_add(other.bytes),
            age_ms: self.age_ms.max(other.age_ms),
        }
    }
}
