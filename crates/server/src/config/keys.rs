//! The table of config keys. It is the source of `docs/reference/config.md`, the unknown-key check and the environment
//! variable names.

/// A key's value type, used to parse its environment variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A string.
    Text,
    /// A non-negative integer.
    Integer,
    /// `true` or `false`.
    Boolean,
    /// A string that is never printed.
    Secret,
}

/// One key of the config file.
pub struct Key {
    /// Table and key name, joined by a dot.
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub doc: &'static str,
}

/// The prefix of all environment variables.
pub const VARIABLE_PREFIX: &str = "DUOLOG_";
/// The table whose keys occur once per node.
pub const NODES: &str = "nodes";

impl Key {
    /// The environment variable that overrides the key. For `[[nodes]]` keys, `place` is the zero-based list index.
    pub fn variable(&self, place: usize) -> String {
        self.variable_with(&place.to_string())
    }

    /// The variable name with `<N>` as the index.
    fn variable_shown(&self) -> String {
        self.variable_with("<N>")
    }

    fn variable_with(&self, place: &str) -> String {
        let path: Vec<String> = match self.name.split_once('.') {
            Some((NODES, key)) => vec![NODES.to_uppercase(), place.to_owned(), key.to_uppercase()],
            _ => self.name.split('.').map(str::to_uppercase).collect(),
        };
        format!("{VARIABLE_PREFIX}{}", path.join("_"))
    }

    /// Whether it occurs once per node.
    pub fn is_of_nodes(&self) -> bool {
        self.name.split_once('.').is_some_and(|(table, _)| table == NODES)
    }
}

/// Every key, in the order of the file.
pub const KEYS: &[Key] = &[
    Key {
        name: "cluster_name",
        kind: Kind::Text,
        default: "required",
        doc: "Name of the cluster. Nodes with different cluster names never form a cluster.",
    },
    Key {
        name: "node_id",
        kind: Kind::Integer,
        default: "required",
        doc: "This node's id; Kafka's broker id. Never reused in a cluster.",
    },
    Key {
        name: "data_dir",
        kind: Kind::Text,
        default: "required",
        doc: "Directory for all of the node's data. Used by one process at a time.",
    },
    Key {
        name: "broker_groups",
        kind: Kind::Integer,
        default: "4",
        doc: "Number of broker groups, including the system group. With 1, the system group holds all data. Must be the same on every node and cannot be changed.",
    },
    Key {
        name: "boot_id_path",
        kind: Kind::Text,
        default: "/proc/sys/kernel/random/boot_id",
        doc: "File whose content changes with every boot of the machine. The power-loss guard uses it to detect reboots.",
    },
    Key {
        name: "listen.kafka",
        kind: Kind::Text,
        default: "required",
        doc: "IP address and port for Kafka clients, such as `0.0.0.0:9092`.",
    },
    Key {
        name: "listen.rocketmq",
        kind: Kind::Text,
        default: "none",
        doc: "IP address and port for RocketMQ 5 clients (gRPC), TLS or plaintext. If unset, the RocketMQ listener is disabled.",
    },
    Key {
        name: "listen.rocketmq_certificate_path",
        kind: Kind::Text,
        default: "none",
        doc: "PEM file with the certificate of the RocketMQ listener, followed by any intermediate certificates. If unset, each start generates a self-signed certificate.",
    },
    Key {
        name: "listen.rocketmq_key_path",
        kind: Kind::Text,
        default: "none",
        doc: "PEM file with the private key for `listen.rocketmq_certificate_path`.",
    },
    Key {
        name: "listen.http",
        kind: Kind::Text,
        default: "required",
        doc: "IP address and port for `/health`, `/live`, `/metrics`, `/durability`, `/transactions`, `/users` and `/debug/state-hash`. Unauthenticated: restrict access to operators.",
    },
    Key {
        name: "listen.grpc",
        kind: Kind::Text,
        default: "required",
        doc: "IP address and port for inter-node RPCs and for `duolog cluster …`.",
    },
    Key {
        name: "nodes.id",
        kind: Kind::Integer,
        default: "required",
        doc: "In each `[[nodes]]`: a node's id. Each initial node lists all initial nodes, including itself. A node that joins later lists itself and one member.",
    },
    Key {
        name: "nodes.host",
        kind: Kind::Text,
        default: "required",
        doc: "In each `[[nodes]]`: the host name or address advertised to other nodes and clients, without a port. A node keeps the value that it joined with.",
    },
    Key {
        name: "nodes.kafka_port",
        kind: Kind::Integer,
        default: "required",
        doc: "In each `[[nodes]]`: its port for Kafka clients.",
    },
    Key {
        name: "nodes.rocketmq_port",
        kind: Kind::Integer,
        default: "0",
        doc: "In each `[[nodes]]`: its port for RocketMQ clients and for requests forwarded by other nodes; 0 if it has none.",
    },
    Key {
        name: "nodes.http_port",
        kind: Kind::Integer,
        default: "0",
        doc: "In each `[[nodes]]`: its HTTP port. Only `duolog durability`, `duolog transaction` and `duolog verify --http` use it, to find the nodes.",
    },
    Key {
        name: "nodes.grpc_port",
        kind: Kind::Integer,
        default: "required",
        doc: "In each `[[nodes]]`: its port for inter-node RPCs.",
    },
    Key {
        name: "log.segment_size_bytes",
        kind: Kind::Integer,
        default: "1073741824",
        doc: "Size of a commit log segment, in bytes.",
    },
    Key {
        name: "log.flush_bytes",
        kind: Kind::Integer,
        default: "8388608",
        doc: "The log is flushed when this many bytes are unflushed, regardless of the topics' flush modes.",
    },
    Key {
        name: "log.disk_free_bytes_min",
        kind: Kind::Integer,
        default: "1073741824",
        doc: "Minimum free disk space, in bytes. Below it, the node rejects new records but serves reads. Below half of it, the node also stops replicating from other leaders. It accepts records again at 125% of this value.",
    },
    Key {
        name: "log.scrub_bytes_per_second",
        kind: Kind::Integer,
        default: "4194304",
        doc: "Scrubber read rate, applied separately to sealed segments and to the state. A corrupt entry is repaired from another node. A node with a corrupt state exits and copies the state on restart. 0 disables scrubbing; corruption that readers find is still repaired.",
    },
    Key {
        name: "log.scrub_interval_ms",
        kind: Kind::Integer,
        default: "86400000",
        doc: "Milliseconds from the end of one scrubber pass to the start of the next.",
    },
    Key {
        name: "raft.heartbeat_interval_ms",
        kind: Kind::Integer,
        default: "50",
        doc: "Milliseconds between leader heartbeats.",
    },
    Key {
        name: "raft.election_timeout_min_ms",
        kind: Kind::Integer,
        default: "250",
        doc: "Minimum election timeout, in milliseconds. A leader stops serving requests if no quorum has confirmed it for this long. Allow at least four round trips between the most distant nodes. Must be the same on every node. To raise it, first raise the maximum on all nodes.",
    },
    Key {
        name: "raft.election_timeout_max_ms",
        kind: Kind::Integer,
        default: "400",
        doc: "Maximum election timeout, in milliseconds. A node rejects vote requests for this long after contact with a leader. Must be the same on every node.",
    },
    Key {
        name: "broker.num_partitions",
        kind: Kind::Integer,
        default: "4",
        doc: "Default number of partitions per topic (Kafka's `num.partitions`).",
    },
    Key {
        name: "broker.auto_create_topics_enable",
        kind: Kind::Boolean,
        default: "true",
        doc: "Whether topics are created on first use (Kafka's `auto.create.topics.enable`).",
    },
    Key {
        name: "broker.group_initial_rebalance_delay_ms",
        kind: Kind::Integer,
        default: "3000",
        doc: "How long the first rebalance of an empty consumer group waits for more members, in milliseconds (Kafka's `group.initial.rebalance.delay.ms`).",
    },
    Key {
        name: "broker.retention_check_interval_ms",
        kind: Kind::Integer,
        default: "300000",
        doc: "Milliseconds between retention checks (Kafka's `log.retention.check.interval.ms`).",
    },
    Key {
        name: "broker.offsets_retention_ms",
        kind: Kind::Integer,
        default: "604800000",
        doc: "How long committed offsets are kept after their consumer group becomes empty (for standalone consumers, after the last commit), in milliseconds (Kafka's `offsets.retention.minutes`). Offsets of deleted topics expire immediately.",
    },
    Key {
        name: "broker.offsets_retention_check_interval_ms",
        kind: Kind::Integer,
        default: "600000",
        doc: "Milliseconds between checks for expired offsets (Kafka's `offsets.retention.check.interval.ms`).",
    },
    Key {
        name: "broker.producer_id_expiration_ms",
        kind: Kind::Integer,
        default: "86400000",
        doc: "How long the state of an idle idempotent producer is kept, in milliseconds (Kafka's `producer.id.expiration.ms`).",
    },
    Key {
        name: "broker.producer_id_expiration_check_interval_ms",
        kind: Kind::Integer,
        default: "600000",
        doc: "Milliseconds between checks for expired producer ids (Kafka's `producer.id.expiration.check.interval.ms`).",
    },
    Key {
        name: "broker.consumer_offset_interval_ms",
        kind: Kind::Integer,
        default: "5000",
        doc: "Milliseconds between commits of the progress of RocketMQ consumer groups as Kafka consumer offsets (RocketMQ's `flushConsumerOffsetInterval`).",
    },
    Key {
        name: "broker.renew_max_ms",
        kind: Kind::Integer,
        default: "10800000",
        doc: "Maximum time that automatic renewal keeps a message invisible while its consumer is alive, in milliseconds (RocketMQ's `renewMaxTimeMillis`).",
    },
    Key {
        name: "memory.write_buffer_bytes",
        kind: Kind::Integer,
        default: "50331648",
        doc: "Total write buffer size of all state stores, in bytes.",
    },
    Key {
        name: "memory.block_cache_bytes",
        kind: Kind::Integer,
        default: "33554432",
        doc: "Total block cache size of all state stores, in bytes.",
    },
    Key {
        name: "memory.log_tail_bytes",
        kind: Kind::Integer,
        default: "50331648",
        doc: "Recent log entries kept in memory for consumers and followers, across all broker groups, in bytes.",
    },
    Key {
        name: "memory.connection_bytes",
        kind: Kind::Integer,
        default: "33554432",
        doc: "Memory for in-flight Kafka requests across all connections, in bytes.",
    },
    Key {
        name: "memory.rocketmq_request_bytes",
        kind: Kind::Integer,
        default: "67108864",
        doc: "Memory for in-flight RocketMQ requests across all connections, in bytes. Requests forwarded by other nodes have a separate pool of the same size.",
    },
    Key {
        name: "auth.authentication_enabled",
        kind: Kind::Boolean,
        default: "false",
        doc: "Whether RocketMQ clients must sign every request with a user's credentials (RocketMQ's `authenticationEnabled`). Should be the same on every node.",
    },
    Key {
        name: "auth.authorization_enabled",
        kind: Kind::Boolean,
        default: "false",
        doc: "Whether ACLs are enforced for RocketMQ clients (RocketMQ's `authorizationEnabled`). If false, every user has all permissions. Requires `auth.authentication_enabled`.",
    },
    Key {
        name: "auth.init_user",
        kind: Kind::Text,
        default: "none",
        doc: "Name of a super user that is created when the cluster has no users (RocketMQ's `initAuthenticationUser`).",
    },
    Key {
        name: "auth.init_user_secret",
        kind: Kind::Secret,
        default: "none",
        doc: "Secret of `auth.init_user`, used only to create that user. Prefer the environment variable to the file.",
    },
    Key {
        name: "auth.signature_max_age_ms",
        kind: Kind::Integer,
        default: "900000",
        doc: "Maximum difference between a RocketMQ client's signed timestamp and this node's clock, in milliseconds. 0 disables the check.",
    },
    Key {
        name: "auth.signature_any_time_zone",
        kind: Kind::Boolean,
        default: "true",
        doc: "Whether to accept a signed timestamp that is valid in any time zone. RocketMQ's Java and Python clients sign their local time as if it were UTC. If false, their machines must run in UTC, and a captured signature expires after `auth.signature_max_age_ms`.",
    },
    Key {
        name: "logging.format",
        kind: Kind::Text,
        default: "text",
        doc: "Log format on standard output: `text`, or `json` for one JSON object per line. `RUST_LOG` sets the log level.",
    },
    Key {
        name: "testing.flush_delay_ms",
        kind: Kind::Integer,
        default: "0",
        doc: "Test only: every fdatasync of the commit log takes this much longer, in milliseconds.",
    },
    Key {
        name: "testing.drop_received_marks",
        kind: Kind::Boolean,
        default: "false",
        doc: "Test only: this node acknowledges entries to leaders only after flushing them.",
    },
    Key {
        name: "testing.skip_flush",
        kind: Kind::Boolean,
        default: "false",
        doc: "Test only: fdatasync does nothing. A power loss will lose acknowledged records.",
    },
    Key {
        name: "testing.disk_free_bytes_path",
        kind: Kind::Text,
        default: "none",
        doc: "Test only: a file with a number that overrides the disk's free bytes.",
    },
];

/// The documentation of the config file, in Markdown.
pub fn markdown() -> String {
    let mut text = String::from(
        "# Configuration\n\nGenerated by `cargo xtask docs`; do not edit.\n\nKeys of `node.toml`. Unknown keys are rejected.\n\n\
         Every key has an environment variable, which overrides the file. In the variables of `[[nodes]]`, `<N>` is the \
         zero-based list index; the next unused index adds a node. `duolog config check FILE` shows the values set by \
         the environment.\n\n\
         | key | variable | default | meaning |\n|---|---|---|---|\n",
    );
    for key in KEYS {
        text += &format!("| `{}` | `{}` | {} | {} |\n", key.name, key.variable_shown(), key.default, key.doc);
    }
    text += "\n## Topic configs\n\nSet with `duolog topic create|alter --config`, any AdminClient, or `kafka-configs`. Changes apply without a restart. `kafka-topics \
             --config` accepts only Kafka's own keys.\n\n";
    text += &client_configs(duolog_types::TOPIC_CONFIG_KEYS);
    text += "\n## Group configs\n\nFor RocketMQ consumer groups. Set with `duolog group alter --config`, any AdminClient, or `kafka-configs \
             --entity-type groups`. Changes apply without a restart. [Details](rocketmq.md#consumer-groups).\n\n";
    text + &client_configs(duolog_types::GROUP_CONFIG_KEYS)
}

fn client_configs(keys: &[duolog_types::ConfigKey]) -> String {
    let rows = keys.iter().map(|key| format!("| `{}` | {} | {} |\n", key.name, key.default, key.doc));
    "| key | default | meaning |\n|---|---|---|\n".to_owned() + &rows.collect::<String>()
}
