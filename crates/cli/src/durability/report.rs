//! The response to `GET /durability`, shared by the server and the command.

use serde::{Deserialize, Serialize};

/// One node's view of the topics, with the exposure of the partitions it leads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// The responding node.
    pub node_id: u64,
    /// The members of the cluster whose HTTP port is known.
    pub nodes: Vec<NodeHttp>,
    /// Every topic, by name.
    pub topics: Vec<TopicReport>,
}

/// A node's HTTP address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHttp {
    /// Its id.
    pub node_id: u64,
    /// HOST:PORT.
    pub http: String,
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicReport {
    /// Its name.
    pub topic: String,
    /// `sync/sync`, `sync/async`, `async/sync` or `async/async`.
    pub durability: String,
    /// Whether batches with `acks=0` or `acks=1` are replicated asynchronously nevertheless.
    pub acks_select_replication: bool,
    /// How long a record may wait for its flush; null with synchronous flush.
    pub flush_ms: Option<u32>,
    /// Voters of its broker groups.
    pub replicas: usize,
    /// Its partitions.
    pub partitions: usize,
    /// The partitions that the node leads. The exposures cover only these.
    pub partitions_led: usize,
    /// Acknowledged data that is lost if the node is lost.
    pub leader_loss: Exposure,
    /// Acknowledged data that is lost if all machines lose power.
    pub power_loss: Exposure,
}

/// Records that were acknowledged and would be lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Exposure {
    /// The record count.
    pub records: u64,
    /// Bytes of their record batches.
    pub bytes: u64,
    /// Milliseconds since the oldest was appended.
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
