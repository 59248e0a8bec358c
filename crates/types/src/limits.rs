//! Fixed limits. Configurable limits are in the node config.

/// Size in bytes up to which the sequencer coalesces batches into one Raft entry. A larger batch gets its own entry.
pub const ENTRY_BYTES_TARGET: usize = 1 << 20;
/// Bytes proposed and not yet applied, per broker group. Small topics and one huge batch may exceed it.
pub const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// Largest Kafka request frame, in bytes (`socket.request.max.bytes`).
pub const KAFKA_FRAME_BYTES_MAX: usize = 100 << 20;
/// Largest record that every protocol delivers, in bytes. A frame of RocketMQ's classic clients has at most 16 MiB.
pub const PORTABLE_RECORD_BYTES_MAX: usize = 15 << 20;
/// Maximum partitions per topic.
pub const PARTITIONS_PER_TOPIC_MAX: u32 = 10_000;
/// Batches retained per producer and partition for deduplication, as in Kafka.
pub const PRODUCER_BATCHES_REMEMBERED: usize = 5;
/// Producer ids in one block of the catalog.
pub const PRODUCER_ID_BLOCK: i64 = 1_000;
/// Coordinator slots that consumer groups hash to.
pub const COORDINATOR_SLOTS: u32 = 64;
/// The topic that shows committed offsets to lag monitors.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The names of Kafka's internal topics. No client's topic may have one, because tools would take it for Kafka's.
pub const RESERVED_TOPIC_NAMES: [&str; 4] =
    ["__cluster_metadata", OFFSETS_TOPIC, "__share_group_state", "__transaction_state"];
/// RocketMQ's prefix of a dead-letter topic; the consumer group's name follows.
pub const DEAD_LETTER_TOPIC_PREFIX: &str = "%DLQ%";
/// RocketMQ's prefix of a retry topic; the consumer group's name follows.
pub const RETRY_TOPIC_PREFIX: &str = "%RETRY%";
/// The count of cluster-wide partition numbers, and so the maximum partitions of a cluster. A number has 20 bits.
pub const PARTITION_NUMBERS: u32 = 1 << 20;
/// The message trace topic, with RocketMQ's name.
pub const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
/// The configs of the trace topic. Three days of retention, as in RocketMQ. Losing traces in a power loss is acceptable.
pub const TRACE_TOPIC_CONFIGS: &[(&str, &str)] = &[
    ("retention.ms", "259200000"),
    ("duolog.flush", "async"),
    // These override cluster defaults that would reject the topic or compact its events.
    ("flush.messages", "9223372036854775807"),
    ("cleanup.policy", "delete"),
];
/// Maximum length of a topic name (Kafka's limit).
pub const TOPIC_NAME_BYTES_MAX: usize = 249;
/// Characters that RocketMQ allows in a topic name and Kafka does not.
pub const ROCKETMQ_NAME_CHARACTERS: [char; 2] = ['%', '|'];
/// Maximum consumer groups with explicit configs. Every node keeps them all in memory.
pub const GROUP_CONFIGS_MAX: usize = 10_000;
/// Maximum message delay in milliseconds (RocketMQ's `timerMaxDelaySec`). The message pins its log entry that long.
pub const DELAY_MS_MAX: i64 = 40 * 24 * 3_600_000;
/// Maximum length of a user name.
pub const USER_NAME_BYTES_MAX: usize = 255;
/// Maximum length of a password.
pub const PASSWORD_BYTES_MAX: usize = 1_024;
/// Minimum length of a secret.
pub const SECRET_BYTES_MIN: usize = 6;
/// Maximum length of a secret.
pub const SECRET_BYTES_MAX: usize = 256;
/// Maximum users. Every node keeps them all in memory.
pub const USERS_MAX: usize = 10_000;
/// Maximum ACLs. Every node keeps them all in memory.
pub const ACLS_MAX: usize = 100_000;
/// Maximum ACLs in one command.
pub const ACLS_PER_COMMAND_MAX: usize = 1_000;
/// Maximum length of an ACL's resource name or principal.
pub const ACL_TEXT_BYTES_MAX: usize = 249 + 5;

/// Maximum consumer groups whose offsets one Kafka transaction commits. Each is stored in the transaction's row.
pub const TRANSACTION_GROUPS_MAX: usize = 64;

/// Whether the name of some topic may have this character.
#[must_use]
pub fn is_topic_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '%' | '|')
}
