//! The cluster: nodes, broker groups, health and recent activity.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The cluster as the responding node finds it. It needs no quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cluster {
    pub name: String,
    /// Null until the cluster is initialized.
    pub id: Option<String>,
    /// The responding node.
    pub node_id: u64,
    /// Its clock.
    pub now_ms: i64,
    pub health: Health,
    /// The members of any broker group, by id.
    pub nodes: Vec<Node>,
    /// By id. Group 0 stores the catalog.
    pub broker_groups: Vec<BrokerGroup>,
}

/// Where clients reach the members: `HOST:PORT` of the listeners that have the name of the request's listener, or else of the
/// default ones. The responding node is first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Addresses {
    pub http: Vec<String>,
    pub kafka: Vec<String>,
}

/// A verdict and its reasons.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// The worst status of the problems.
    pub status: HealthStatus,
    /// The worst first.
    pub problems: Vec<Problem>,
}

/// How well the cluster serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    Healthy,
    /// All broker groups serve, but a voter is unreachable, not in sync, guarded or unfit to lead.
    Degraded,
    /// A broker group has no leader or no quorum, or is read-only.
    Unavailable,
}

/// Something that an operator must know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// `healthy` is a warning, such as a failing bucket. It does not reduce the fault tolerance.
    pub status: HealthStatus,
    /// For example "broker group 2 has no quorum: nodes 0 and 2 are unreachable".
    pub message: String,
}

/// A member of the cluster. What only the node knows is null if it did not respond.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Node {
    pub id: u64,
    pub reachable: bool,
    /// `HOST:PORT` for other nodes.
    pub address: String,
    /// `HOST:PORT` of its Kafka listener that has the name of the request's HTTP listener, or else of its default one.
    pub kafka_address: Option<String>,
    /// As `kafka_address`.
    pub rocketmq_address: Option<String>,
    /// As `kafka_address`. RocketMQ's classic clients use it as a name server address.
    pub remoting_address: Option<String>,
    /// As `kafka_address`.
    pub http_address: Option<String>,
    pub rack: Option<String>,
    /// Whether it is removed as soon as its replicas have moved away.
    pub leaving: bool,
    pub version: Option<String>,
    pub uptime_ms: Option<u64>,
    pub disk: Option<Disk>,
    /// Whether it leads only when no other node can.
    pub drained: Option<bool>,
    /// Whether it lost power and does not vote in some broker group until it has caught up.
    pub guarded: Option<bool>,
    /// Why it is unfit to lead: a description for each of `disk`, `flush`, `clock`, `network`, `config`, `file_limit` and `bucket` that applies.
    pub unfit: Option<BTreeMap<String, String>>,
    /// The broker groups that it leads.
    pub leads: Vec<u32>,
}

/// The file system of a node's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Disk {
    pub state: DiskState,
    pub total_bytes: u64,
    pub free_bytes: u64,
}

/// The writes that a node accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    Writable,
    /// The node rejects records as a leader.
    NearlyFull,
    /// The node also falls behind on records.
    Full,
}

/// A Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BrokerGroup {
    pub id: u32,
    pub term: u64,
    /// Null unless a reachable node leads the group and a quorum is reachable.
    pub leader: Option<u64>,
    pub status: HealthStatus,
    /// The number of partitions that it stores.
    pub partitions: u32,
    /// By node id. A node that is being refilled occurs twice: as a lost voter and as a learner.
    pub replicas: Vec<Replica>,
}

/// A replica of a broker group. What only its node knows is null if that did not respond.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Replica {
    pub node_id: u64,
    /// False for a learner: a new replica of a data group, or a further copy of the catalog in group 0.
    pub voter: bool,
    pub reachable: bool,
    /// Whether the leader finds it in sync. False for a learner, and null without a leader.
    pub in_sync: Option<bool>,
    pub guarded: Option<bool>,
    /// Also null for an empty log.
    pub last_index: Option<u64>,
    pub flushed_index: Option<u64>,
    pub applied_index: Option<u64>,
    /// The log entries that the leader has and this replica lacks. Also null without a leader.
    pub lag_entries: Option<u64>,
    /// The size of the live batches, as of the cleaner's last pass.
    pub live_bytes: Option<u64>,
    /// What cleaning every file would free.
    pub reclaimable_bytes: Option<u64>,
}

/// Selects samples.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ActivityQuery {
    /// Only samples after this time. Default: the last five minutes.
    pub since_ms: Option<i64>,
}

/// The recent activity of all nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Activity {
    /// The time between two samples.
    pub interval_ms: u64,
    /// By id.
    pub nodes: Vec<NodeActivity>,
}

/// The recent activity of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeActivity {
    pub node_id: u64,
    /// Oldest first. Null if the node did not respond.
    pub samples: Option<Vec<Sample>>,
}

/// What a node did in one interval.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Sample {
    /// The end of the interval by the node's clock, rounded to a multiple of `interval_ms`.
    pub time_ms: i64,
    pub rates: Rates,
    /// From the arrival of a batch to its acknowledgement. Null if there was none.
    pub produce_latency: Option<Latency>,
    /// The same by durability mode, such as `sync/async`. Modes without a batch are omitted.
    pub produce_latency_by_mode: BTreeMap<String, Latency>,
    /// Null if nothing was flushed.
    pub fsync_latency: Option<Latency>,
    pub disk_used_bytes: Option<u64>,
    pub disk_free_bytes: Option<u64>,
}

/// Throughput. In is what producers sent, and out is what consumers received.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct Rates {
    pub records_in_per_second: f64,
    pub bytes_in_per_second: f64,
    pub records_out_per_second: f64,
    pub bytes_out_per_second: f64,
}

impl Rates {
    /// Adds the throughput of other partitions.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            records_in_per_second: self.records_in_per_second + other.records_in_per_second,
            bytes_in_per_second: self.bytes_in_per_second + other.bytes_in_per_second,
            records_out_per_second: self.records_out_per_second + other.records_out_per_second,
            bytes_out_per_second: self.bytes_out_per_second + other.bytes_out_per_second,
        }
    }
}

/// Percentiles of a duration.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Latency {
    /// The number of measurements.
    pub count: u64,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

/// Selects the nodes that hash their states.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct StateHashQuery {
    /// Default: all nodes.
    pub node_id: Option<u64>,
}

/// The hashes of all replicas' states. Two hashes are comparable only at the same applied index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StateHashes {
    /// The nodes that responded, by id.
    pub nodes: Vec<NodeStateHashes>,
    /// Why other nodes are missing.
    pub warnings: Vec<String>,
}

/// The hashes of a node's replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeStateHashes {
    pub node_id: u64,
    pub broker_groups: Vec<StateHash>,
}

/// The hash of a replica's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StateHash {
    pub broker_group: u32,
    /// Null if nothing is applied.
    pub applied_index: Option<u64>,
    /// 16 hexadecimal digits.
    pub hash: String,
}
