//! The settings of a broker.

use std::time::Duration;

use duolog_leader::groups::CoordinatorConfig;
use duolog_resources::Limits;
use duolog_security::secrets::SecretsKey;
use duolog_types::User;

use crate::message::delay_levels::DelayLevels;

/// A config of this node as DescribeConfigs shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerConfigValue {
    /// Kafka's name.
    pub name: &'static str,
    /// The effective value.
    pub value: String,
    /// The default value; `None` if the setting is required.
    pub default: Option<String>,
}

/// Settings of a node's broker. Every interval must be above zero.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Default number of partitions (`num.partitions`).
    pub num_partitions: u32,
    /// Whether topics are created on first use (`auto.create.topics.enable`).
    pub auto_create_topics: bool,
    /// Whether topics can be deleted through this node (`delete.topic.enable`).
    pub delete_topics: bool,
    /// Interval of the retention check.
    pub retention_check_interval: Duration,
    /// Interval of the check for partitions to compact (`log.cleaner.backoff.ms`).
    pub compaction_check_interval: Duration,
    /// Bytes per second that compaction reads at most; at least 1.
    pub compaction_bytes_per_second: u64,
    /// Bytes of all key maps of compaction.
    pub key_maps_bytes: usize,
    /// The pairs of producer and partition that a broker group caches.
    pub cached_producers_max: usize,
    /// The largest window of a broker group, in bytes that are proposed and not applied. Only tests change it.
    pub in_flight_bytes_max: usize,
    /// The longest time that a broker group waits for further senders while the cores are contended.
    pub produce_linger_max: Duration,
    /// How long committed offsets of empty groups are kept (`offsets.retention.minutes`).
    pub offsets_retention: Duration,
    /// Interval of the offset expiry check (`offsets.retention.check.interval.ms`).
    pub offsets_retention_check_interval: Duration,
    /// Idle time after which an idempotent producer expires (`producer.id.expiration.ms`).
    pub producer_id_expiration: Duration,
    /// Interval of the producer expiry check (`producer.id.expiration.check.interval.ms`).
    pub producer_id_expiration_check_interval: Duration,
    /// Longest timeout that a producer may set for its transactions (`transaction.max.timeout.ms`).
    pub transaction_max_timeout: Duration,
    /// Idle time after which a transactional id expires (`transactional.id.expiration.ms`).
    pub transactional_id_expiration: Duration,
    /// Interval at which pop progress is synced to committed offsets.
    pub consumer_offset_interval: Duration,
    /// The deliveries of all pop queues at which the largest queues get no new messages; at least 1.
    pub deliveries_max: usize,
    /// How long a delivery is renewed for a live consumer, at most.
    pub renew_max: Duration,
    /// The delay levels of classic clients (`messageDelayLevel`).
    pub delay_levels: DelayLevels,
    /// The memory pools and the connection limits of clients.
    pub limits: Limits,
    /// Bytes of all RocksDB write buffers.
    pub write_buffer_bytes: usize,
    /// Bytes of all RocksDB block caches.
    pub block_cache_bytes: usize,
    /// Bytes of the cache for records that are read from the bucket.
    pub bucket_cache_bytes: usize,
    /// Interval of the garbage collection in the bucket.
    pub bucket_collect_interval: Duration,
    /// The limits and timeouts of consumer groups and share groups.
    pub groups: CoordinatorConfig,
    /// The node's configs by Kafka's names.
    pub broker_configs: Vec<BrokerConfigValue>,
    /// Whether ACLs are enforced.
    pub authorization_enabled: bool,
    /// The super user that is created when there are no users.
    pub bootstrap_user: Option<BootstrapUser>,
    /// The key of the signing secrets.
    pub secrets_key: Option<SecretsKey>,
}

/// The user that is created when the cluster has no users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapUser {
    /// Its name.
    pub name: String,
    /// Its credentials and type.
    pub user: User,
}
