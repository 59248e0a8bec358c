//! Node configuration. `load.rs` reads it from `node.toml` and the environment, and `validate.rs` validates it.
//! `keys.rs` turns the doc comments of the fields into `docs/reference/config.md`.

mod bucket;
mod dev;
mod effective;
mod foreign_variables;
mod keys;
mod listeners;
mod load;
mod memory;
mod own_id;
mod redact;
mod remoting;
mod security;
mod validate;
mod values;

use std::path::PathBuf;

use duolog_types::topology::REPLICATION_FACTORS;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use bucket::BucketConfig;
pub use keys::markdown;
pub use listeners::{Authentication, Listen, Listener, ResolvedListener};
pub use load::{FromEnvironment, Loaded};
pub use memory::Memory;
pub use security::{Auth, Tls};

/// A configuration error, which a restart cannot fix.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
pub struct Invalid(pub anyhow::Error);

/// A node's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// Name of the cluster. Nodes with different cluster names never form a cluster.
    pub cluster_name: String,
    /// This node's id; Kafka's broker id. It may be omitted if exactly one `nodes.host` is
    /// this machine's host name, with or without a domain: the node then takes that entry's id.
    pub node_id: u64,
    /// Directory for all of the node's data. Used by one process at a time.
    pub data_dir: PathBuf,
    /// Number of broker groups of a new cluster, including the system group: 2 to 64. Must be the same on all initial nodes.
    /// If unset, it is 4. Without a remoting listener, nodes with 16, 24 or 32 cores get 7, 10 or 13. Groups split when the cluster grows.
    pub broker_groups: Option<u32>,
    /// Replicas per broker group in a new cluster: 3 or 5. With fewer nodes, every node has one. Must be the same on all initial
    /// nodes. Later, `duolog cluster alter` changes it.
    #[serde(default = "default_replication_factor")]
    pub replication_factor: u32,
    /// This node's rack or availability zone (Kafka's `broker.rack`). The replicas of a broker group are placed in distinct racks.
    /// An empty name means none.
    #[serde(default)]
    pub rack: Option<String>,
    /// Members through which this node joins a running cluster, as `["HOST:GRPC_PORT"]`. In the variable, commas separate them.
    /// A node with this key never founds a cluster.
    #[serde(default)]
    pub join: Vec<String>,
    /// File whose content changes with every boot of the machine. The power-loss guard uses it to detect reboots.
    #[serde(default = "default_boot_id_path")]
    pub boot_id_path: PathBuf,
    /// Whether `duolog start --dev` runs the node.
    #[serde(skip)]
    pub is_development: bool,
    pub listen: Listen,
    #[serde(default)]
    pub listeners: Vec<Listener>,
    pub nodes: Vec<Node>,
    #[serde(default)]
    pub log: Log,
    #[serde(default)]
    pub raft: Raft,
    #[serde(default)]
    pub broker: Broker,
    #[serde(default)]
    pub bucket: BucketConfig,
    #[serde(default)]
    pub memory: Memory,
    #[serde(default)]
    pub tls: Tls,
    #[serde(default)]
    pub auth: Auth,
    #[serde(default)]
    pub logging: Logging,
    #[serde(default)]
    pub metrics: Metrics,
    #[serde(default)]
    pub schema_registry: SchemaRegistry,
    #[serde(default)]
    pub testing: Testing,
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// In each `[[nodes]]`: a node's id. Each initial node lists all initial nodes, including itself. A node that joins
    /// later lists itself, and names a member here or in `join`.
    pub id: u64,
    /// In each `[[nodes]]`: the host name or address advertised to other nodes and clients, without a port. A node
    /// changes its host and ports by restarting with new values in its own entry.
    pub host: String,
    /// In each `[[nodes]]`: its port for Kafka clients.
    pub kafka_port: u16,
    /// In each `[[nodes]]`: its port for RocketMQ clients; 0 if it has none.
    #[serde(default)]
    pub rocketmq_port: u16,
    /// In each `[[nodes]]`: its first port for RocketMQ's classic clients, as in `listen.remoting`; 0 if it has none.
    #[serde(default)]
    pub remoting_port: u16,
    /// In each `[[nodes]]`: its HTTP port; if 0, the port of its `listen.http`. The command line uses it to
    /// find the nodes.
    #[serde(default)]
    pub http_port: u16,
    /// In each `[[nodes]]`: its port for inter-node RPCs.
    pub grpc_port: u16,
}

/// The commit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// Size of a commit log segment, and the largest size of a pack, in bytes.
    pub segment_size_bytes: u64,
    /// The log is flushed when this many bytes are unflushed, regardless of the topics' flush modes.
    pub flush_bytes: u64,
    /// Minimum free disk space, in bytes. Below it, the node transfers its leaderships and rejects new records. Below half
    /// of it, the node also falls behind on the records of other leaders. It recovers at 125% of this value. 1/8 to 1/4 of it is
    /// allocated as a reserve file.
    pub disk_free_bytes_min: u64,
    /// Milliseconds between two passes of the log cleaner, which frees the disk space of deleted records. With 0, it runs only on
    /// `duolog cluster clean`.
    pub cleaner_interval_ms: u64,
    /// The rate at which the log cleaner copies retained records, for all broker groups together. 0 means no limit.
    pub cleaner_bytes_per_second: u64,
    /// Age in milliseconds at which a sealed segment of small batches is sorted by partition, which speeds up catch-up reads.
    pub pack_after_ms: u64,
    /// Milliseconds for which a log must be nearly idle before its small batches are sorted ahead of `log.pack_after_ms`.
    /// A segment waits at most five minutes for that. 0 disables early sorting.
    pub pack_idle_ms: u64,
    /// Maximum read rate of the scrubber, for log files and the state together. A corrupt entry is repaired from
    /// another node. A node with a corrupt state exits and copies the state on restart. 0 disables scrubbing;
    /// corruption that readers find is still repaired.
    pub scrub_bytes_per_second: u64,
    /// The period in milliseconds within which all sealed log files and the state are verified, across restarts.
    /// The read rate follows from it: a pass is spread over two fifths of the period.
    pub scrub_interval_ms: u64,
}

/// Raft timeouts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Raft {
    /// Milliseconds between leader heartbeats.
    pub heartbeat_interval_ms: u64,
    /// Minimum election timeout, in milliseconds. A leader stops serving requests if no quorum has confirmed it for
    /// this long. Allow at least four round trips between the most distant nodes. Must be the same on every node. A
    /// killed leader is replaced after a tenth more. A node counts as unreachable if it responds to no probe within half of
    /// this time, or 500 ms if that is longer. To raise it, first raise the maximum on all nodes, and the heartbeat interval last.
    pub election_timeout_min_ms: u64,
    /// Maximum election timeout, in milliseconds. A leader that is silent, but keeps its connections open, is replaced
    /// after this time plus a random time between the minimum and the maximum. Must be the same on every node.
    pub election_timeout_max_ms: u64,
}

/// Broker settings and topic defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Broker {
    /// Default number of partitions per topic (Kafka's `num.partitions`).
    pub num_partitions: u32,
    /// Whether topics are created on first use (Kafka's `auto.create.topics.enable`).
    pub auto_create_topics_enable: bool,
    /// Whether topics can be deleted through this node, in any protocol (Kafka's `delete.topic.enable`). Set it on all nodes.
    pub delete_topic_enable: bool,
    /// The delays of the levels 1, 2, … for classic RocketMQ producers and retries, in s, m, h or d (RocketMQ's
    /// `messageDelayLevel`). Set it on all nodes. A change does not affect stored messages.
    pub message_delay_level: String,
    /// How long the first rebalance of an empty consumer group waits for more members, in milliseconds (Kafka's
    /// `group.initial.rebalance.delay.ms`).
    pub group_initial_rebalance_delay_ms: u64,
    /// Most members of a group of the consumer protocol (Kafka's `group.consumer.max.size`).
    pub group_consumer_max_size: u32,
    /// Longest session timeout of a classic group member, in milliseconds (Kafka's `group.max.session.timeout.ms`).
    pub group_max_session_timeout_ms: u32,
    /// Most members of a classic group (Kafka's `group.max.size`).
    pub group_max_size: u32,
    /// Shortest session timeout of a classic group member, in milliseconds (Kafka's `group.min.session.timeout.ms`).
    pub group_min_session_timeout_ms: u32,
    /// Most members of a share group (Kafka's `group.share.max.size`).
    pub group_share_max_size: u32,
    /// Milliseconds between retention checks (Kafka's `log.retention.check.interval.ms`).
    pub retention_check_interval_ms: u64,
    /// Milliseconds between checks for partitions to compact (Kafka's `log.cleaner.backoff.ms`).
    pub compaction_check_interval_ms: u64,
    /// Bytes per second that compaction reads at most, per node (Kafka's `log.cleaner.io.max.bytes.per.second`).
    pub compaction_bytes_per_second: u64,
    /// How long Kafka's committed offsets are kept after their consumer group becomes empty (for standalone consumers, after
    /// the last commit), in milliseconds (Kafka's `offsets.retention.minutes`). Offsets of deleted topics expire
    /// immediately.
    pub offsets_retention_ms: u64,
    /// Milliseconds between checks for expired offsets (Kafka's `offsets.retention.check.interval.ms`).
    pub offsets_retention_check_interval_ms: u64,
    /// How long the state of an idle idempotent producer is kept, in milliseconds (Kafka's
    /// `producer.id.expiration.ms`).
    pub producer_id_expiration_ms: u64,
    /// Milliseconds between checks for expired producer ids and transactional ids (Kafka's
    /// `producer.id.expiration.check.interval.ms`).
    pub producer_id_expiration_check_interval_ms: u64,
    /// The longest `transaction.timeout.ms` that a Kafka producer may request, in milliseconds (Kafka's
    /// `transaction.max.timeout.ms`).
    pub transaction_max_timeout_ms: u64,
    /// How long a transactional id is kept after its last transaction, in milliseconds (Kafka's
    /// `transactional.id.expiration.ms`).
    pub transactional_id_expiration_ms: u64,
    /// Milliseconds between commits of the progress of RocketMQ consumer groups as Kafka consumer offsets (RocketMQ's
    /// `flushConsumerOffsetInterval`).
    pub consumer_offset_interval_ms: u64,
    /// Maximum time that automatic renewal keeps a message invisible while its consumer is alive, in milliseconds
    /// (RocketMQ's `renewMaxTimeMillis`).
    pub renew_max_ms: u64,
    /// Maximum time that a leader waits for further producers to share a write, in milliseconds. It waits only while the CPU is contended
    /// and at least four connections or gRPC calls send at once. 0 disables this wait. Values above 20 count as 20.
    pub produce_linger_max_ms: u64,
    /// How often RocketMQ clients refresh their routes, in milliseconds (their `pollNameServerInterval`). If the cluster has such
    /// clients, a drain and a shutdown wait for this time plus a sixth.
    pub route_refresh_interval_ms: u64,
    /// Maximum time that a node keeps serving after SIGTERM until RocketMQ clients have refreshed their routes, in milliseconds.
    /// `duolog dev` sets 0. The stop timeout of the service manager must be longer.
    pub shutdown_wait_max_ms: u64,
    /// The most connections of one address to this node, in each protocol (Kafka's `max.connections.per.ip`). Super users are exempt.
    pub max_connections_per_ip: u32,
    /// The most connections of one user to this node, in each protocol. Super users are exempt.
    pub max_connections_per_user: u32,
}

/// Logging settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Logging {
    /// Log format on standard output: `text`, or `json` for one JSON object per line. `RUST_LOG` sets the log level.
    pub format: LogFormat,
    /// File to which the audit log is appended, one JSON object per line. If unset, audit events go to standard output,
    /// and `data_dir` keeps the latest in `audit.log`. `RUST_LOG` does not affect them.
    pub audit_path: Option<PathBuf>,
    /// A request that takes this long is logged, with a rate limit. The time that a long poll is held does not count. 0 logs none.
    pub slow_request_ms: u64,
}

impl Default for Logging {
    fn default() -> Self {
        Self { format: LogFormat::default(), audit_path: None, slow_request_ms: 500 }
    }
}

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    #[default]
    Text,
    /// A JSON object per line.
    Json,
}

/// Prometheus metrics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Metrics {
    /// Whether `/metrics` has series per partition. If false, the offsets of partitions are omitted, and consumer lag is
    /// summed per group and topic.
    pub per_partition: bool,
}

impl Default for Metrics {
    fn default() -> Self {
        Self { per_partition: true }
    }
}

/// The registry with which the console and the admin API show records as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SchemaRegistry {
    /// The URL of a Confluent-compatible schema registry, as its serializers take it. The console and the admin API then show and search
    /// Avro, Protobuf and JSON Schema records as JSON. A login goes before the host, percent-encoded: `https://USER:PASSWORD@HOST`.
    pub url: Option<String>,
}

impl SchemaRegistry {
    /// The parsed URL.
    ///
    /// # Errors
    /// It is invalid. The error does not quote it.
    pub fn url(&self) -> Result<Option<duolog_schemas::RegistryUrl>, String> {
        self.url.as_deref().map(str::parse).transpose().map_err(|error| format!("schema_registry.url: {error}"))
    }
}

/// For tests only.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Testing {
    /// Test only, and not in a release: every fdatasync of the commit log takes this much longer, in milliseconds.
    #[cfg(feature = "test-util")]
    pub flush_delay_ms: u64,
    /// Test only, and not in a release: every fdatasync of the commit log waits while this file exists.
    #[cfg(feature = "test-util")]
    pub flush_hold_path: Option<PathBuf>,
    /// Test only, and not in a release: the commit log does not flush its appends, so a power loss takes acknowledged records.
    #[cfg(feature = "test-util")]
    pub omit_flush: bool,
    /// Test only, and not in a release: this node acknowledges entries to leaders only after flushing them.
    #[cfg(feature = "test-util")]
    pub drop_received_marks: bool,
    /// Test only, and not in a release: this node supports one more feature level, with an encoding that no release reads.
    #[cfg(feature = "test-util")]
    pub rehearsal_level: bool,
    /// Test only: a file with a number that overrides the disk's free bytes.
    pub disk_free_bytes_path: Option<PathBuf>,
    /// Test only: the most shard threads, instead of half of the cores.
    pub shards_max: Option<usize>,
    /// Test only: the bytes in 250 ms at which a lane leaves its shard, instead of 4 MiB.
    pub busy_lane_bytes: Option<usize>,
}

fn default_replication_factor() -> u32 {
    REPLICATION_FACTORS[0]
}

fn default_boot_id_path() -> PathBuf {
    "/proc/sys/kernel/random/boot_id".into()
}

impl Default for Log {
    fn default() -> Self {
        Self {
            segment_size_bytes: 256 << 20,
            flush_bytes: 8 << 20,
            disk_free_bytes_min: 1 << 30,
            cleaner_interval_ms: 15_000,
            cleaner_bytes_per_second: 256 << 20,
            pack_after_ms: 3_600_000,
            pack_idle_ms: 10_000,
            scrub_bytes_per_second: 128 << 20,
            scrub_interval_ms: 604_800_000,
        }
    }
}

impl Default for Raft {
    fn default() -> Self {
        Self { heartbeat_interval_ms: 50, election_timeout_min_ms: 250, election_timeout_max_ms: 400 }
    }
}

impl Default for Broker {
    fn default() -> Self {
        Self {
            num_partitions: 4,
            auto_create_topics_enable: true,
            delete_topic_enable: true,
            message_delay_level: duolog_broker::api::DelayLevels::DEFAULT.to_owned(),
            group_initial_rebalance_delay_ms: 3_000,
            group_consumer_max_size: 2_147_483_647,
            group_max_session_timeout_ms: 1_800_000,
            group_max_size: 2_147_483_647,
            group_min_session_timeout_ms: 6_000,
            group_share_max_size: 200,
            retention_check_interval_ms: 300_000,
            compaction_check_interval_ms: 15_000,
            compaction_bytes_per_second: 64 << 20,
            offsets_retention_ms: 604_800_000,
            offsets_retention_check_interval_ms: 600_000,
            producer_id_expiration_ms: 86_400_000,
            producer_id_expiration_check_interval_ms: 600_000,
            transaction_max_timeout_ms: 900_000,
            transactional_id_expiration_ms: 604_800_000,
            consumer_offset_interval_ms: 5_000,
            renew_max_ms: 10_800_000,
            produce_linger_max_ms: 5,
            route_refresh_interval_ms: 30_000,
            shutdown_wait_max_ms: 60_000,
            max_connections_per_ip: i32::MAX as u32,
            max_connections_per_user: i32::MAX as u32,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(super) const GOOD: &str = r#"
cluster_name = "c"
node_id = 0
data_dir = "/tmp/x"
[listen]
kafka = "127.0.0.1:9092"
http = "127.0.0.1:8090"
grpc = "127.0.0.1:7070"
[[nodes]]
id = 0
host = "127.0.0.1"
kafka_port = 9092
grpc_port = 7070
"#;

    #[test]
    fn join_is_a_list_in_the_file_and_in_the_environment() {
        let expected = [("b1".to_owned(), 7070), ("::1".to_owned(), 7170)];
        let text = format!("join = ['b1:7070', '[::1]:7170']\n{GOOD}");
        assert_eq!(load::parse(&text, &[]).unwrap().config.join_addresses(), expected);
        for (value, count) in [("b1:7070, [::1]:7170", 2), ("", 0)] {
            let config = load::parse(GOOD, &[("DUOLOG_JOIN".to_owned(), value.to_owned())]).unwrap().config;
            assert_eq!(config.join_addresses(), expected[..count]);
        }
    }

    #[test]
    fn an_exposed_port_without_certificates_admits_no_new_nodes() {
        let exposed = GOOD.replace("\"127.0.0.1:7070\"", "'0.0.0.0:7070'\nallow_insecure = true");
        let secured = format!("{exposed}[tls]\ncertificate_path = 'c'\nkey_path = 'k'\nca_path = 'a'");
        let admits = |text: &str| load::parse(text, &[]).unwrap().config.admits_new_nodes();
        assert_eq!([GOOD, &exposed, &secured].map(admits), [true, false, true]);
    }

    #[test]
    fn minimal_file_is_valid() {
        let config = load::parse(GOOD, &[]).unwrap().config;
        assert_eq!((config.least_broker_groups(), config.scales_broker_groups()), (4, true));
        assert_eq!((config.listen.rocketmq, config.nodes[0].rocketmq_port), (None, 0));
        assert_eq!((config.listen.remoting, config.nodes[0].remoting_port), (None, 0));
        assert_eq!(config.log.segment_size_bytes, 256 << 20);
    }
}
