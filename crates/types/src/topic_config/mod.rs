//! Topic configs: Kafka's keys plus `duolog.*`, their defaults and the settings derived from them.
//!
//! Invariant: a [`TopicConfig`] holds only validated keys and values, so its accessors cannot fail. The change history
//! is not kept here; it is in the catalog's log.

mod broker_names;
mod check_back;
mod group_hash;
mod keys;
mod mirror;
mod queues;
mod restoring;
mod tiering;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::broker_names::{broker_config_name, topic_config_name};
pub use self::keys::TOPIC_CONFIG_KEYS;
pub use self::queues::{PartitionAccess, QueueSettings, TopicPermission};
pub use self::tiering::TieringConfig;
use crate::config::{ConfigError, ConfigKey, ConfigKeys, ConfigSource, ConfigValue};
use crate::{Durability, FlushMode, FlushPolicy, ReplicationMode};

const KEYS: ConfigKeys = ConfigKeys { what: "topic", keys: TOPIC_CONFIG_KEYS };

/// The source of record timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer's clock.
    CreateTime,
    /// The leader's clock at the time of sequencing.
    LogAppendTime,
}

/// The message type that RocketMQ clients may send to a topic (`message.type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageType {
    /// Visible as soon as they are stored.
    Normal,
    /// With a message group, delivered in order.
    Fifo,
    /// Visible at a time that the producer chooses.
    Delay,
    /// Half messages.
    Transaction,
    /// With a priority, which is also the partition. Higher priorities are delivered first.
    Priority,
    /// With the name of a lite topic, in which they are delivered in order.
    Lite,
    /// All types except `Priority` and `Lite`.
    Mixed,
}

/// Cluster settings that affect the effective configs of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicEnvironment {
    /// Voters of the topic's broker groups.
    pub replicas: usize,
    /// The commit log's maximum flush delay, in milliseconds.
    pub flush_ms_max: u32,
}

/// The configs of a compacted topic.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CompactionConfig {
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`.
    pub lag_ms_min: i64,
    /// `max.compaction.lag.ms`.
    pub lag_ms_max: i64,
    /// `min.cleanable.dirty.ratio`.
    pub dirty_ratio_min: f64,
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.ms`.
    pub segment_ms: i64,
}

/// The validated configs of a topic: its explicit configs, and the cluster defaults that it inherits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TopicConfig {
    explicit: BTreeMap<String, String>,
    /// The cluster defaults of the keys that are not in `explicit`.
    inherited: BTreeMap<String, String>,
}

impl TopicConfig {
    /// Validates explicit configs.
    ///
    /// # Errors
    /// An unknown key, an invalid value or two conflicting configs.
    pub fn new<I, K, V>(configs: I) -> Result<Self, ConfigError>
    where
        I: IntoIterator<Item = (K, V)>,
        K: Into<String>,
        V: Into<String>,
    {
        let config = Self { explicit: KEYS.normalize_all(configs)?, inherited: BTreeMap::new() };
        config.check_contradiction()?;
        Ok(config)
    }

    /// This config with some keys set (`Some`) or reset to their default (`None`), as in IncrementalAlterConfigs. The
    /// result inherits nothing. A mirror keeps its mark.
    ///
    /// # Errors
    /// As [`TopicConfig::new`]; a key to delete must be known too.
    pub fn altered<'a, I>(&self, changes: I) -> Result<Self, ConfigError>
    where
        I: IntoIterator<Item = (&'a str, Option<&'a str>)>,
    {
        let unmarked = self.clone().with_mirror(None).with_restoring(false);
        Ok(Self::new(KEYS.alter(unmarked.explicit, changes)?)?.with_mirror(self.mirror()))
    }

    /// The same explicit configs, with the explicit configs of `defaults` as the cluster defaults.
    ///
    /// # Errors
    /// An explicit config conflicts with a cluster default, or the configs of tiered storage conflict.
    pub fn inheriting(&self, defaults: &Self) -> Result<Self, ConfigError> {
        let mut inherited = defaults.explicit.clone();
        inherited.retain(|key, _| !self.explicit.contains_key(key));
        let config =
            Self { explicit: self.explicit.clone(), inherited }.with_siphash_default(self.has_siphash_default());
        config.check_contradiction()?;
        // The retention that these configs must fit is known only now.
        if let Some((first, second, remedy)) = config.tiering_conflict() {
            return Err(config.conflict(first, second, remedy));
        }
        Ok(config)
    }

    /// Treats the explicit configs as the cluster defaults, and describes every config that can have one.
    #[must_use]
    pub fn describe_as_defaults(&self, environment: TopicEnvironment) -> Vec<ConfigValue> {
        let described = self.describe(environment).into_iter();
        let as_default = |config: ConfigValue| match self.explicit.get(config.key.name) {
            Some(value) => ConfigValue { value: value.clone(), source: ConfigSource::ClusterDefault, ..config },
            None => config,
        };
        described.filter(|config| broker_config_name(config.key.name).is_some()).map(as_default).collect()
    }

    /// The configs that were set on the topic.
    pub fn explicit(&self) -> impl Iterator<Item = (&str, &str)> {
        self.explicit
            .iter()
            .map(|(k, v)| (k.as_str(), v.as_str()))
            .filter(|(key, _)| ![Self::MIRROR, Self::RESTORING].contains(key))
    }

    /// Every config with its effective value.
    #[must_use]
    pub fn describe(&self, environment: TopicEnvironment) -> Vec<ConfigValue> {
        let described = |key: &'static ConfigKey| {
            let source = match (self.explicit.contains_key(key.name), self.inherited.contains_key(key.name)) {
                (true, _) => ConfigSource::Explicit,
                (false, true) => ConfigSource::ClusterDefault,
                (false, false) => ConfigSource::Default,
            };
            ConfigValue { key, value: self.effective(key.name, source != ConfigSource::Default, environment), source }
        };
        TOPIC_CONFIG_KEYS.iter().map(described).collect()
    }

    /// The durability of a batch with `acks=all`, and of a RocketMQ message. The default is `sync/sync`.
    ///
    /// Only `duolog.replication=async` makes its replication asynchronous: in Kafka `acks=all` waits for the replicas whatever
    /// `min.insync.replicas` is.
    #[must_use]
    pub fn durability(&self) -> Durability {
        let replication = match self.value("duolog.replication") {
            "async" => ReplicationMode::Async,
            _ => ReplicationMode::Sync,
        };
        let flush = match (self.set_value("duolog.flush"), self.set_integer("flush.messages")) {
            (Some("async"), _) | (None, Some(2..)) => FlushMode::Async,
            _ => FlushMode::Sync,
        };
        Durability { replication, flush }
    }

    /// The weakest durability that a producer can get. Operators see this mode.
    #[must_use]
    pub fn weakest_durability(&self) -> Durability {
        match self.acks_select_replication() {
            true => Durability { replication: ReplicationMode::Async, ..self.durability() },
            false => self.durability(),
        }
    }

    /// Whether `acks=0` and `acks=1` select asynchronous replication for their batch: with `min.insync.replicas=1`, unless
    /// `duolog.replication` is set.
    #[must_use]
    pub fn acks_select_replication(&self) -> bool {
        self.min_insync_replicas() == Some(1) && self.set_value("duolog.replication").is_none()
    }

    /// `min.insync.replicas`, if it is set.
    #[must_use]
    pub fn min_insync_replicas(&self) -> Option<usize> {
        self.set_value("min.insync.replicas")?.parse().ok()
    }

    /// The flush policy for this topic's batches. The sequencer applies `flush.messages`.
    #[must_use]
    pub fn flush_policy(&self) -> FlushPolicy {
        match self.durability().flush {
            FlushMode::Sync => FlushPolicy::Now,
            FlushMode::Async => FlushPolicy::WithinMs(u32::try_from(self.integer("flush.ms")).unwrap_or(u32::MAX)),
        }
    }

    /// With asynchronous flush: the number of unflushed records in a partition that forces a flush.
    #[must_use]
    pub fn flush_messages(&self) -> Option<i64> {
        match self.durability().flush {
            FlushMode::Sync => None,
            FlushMode::Async => self.set_integer("flush.messages"),
        }
    }

    /// Largest record batch, in bytes.
    #[must_use]
    pub fn max_message_bytes(&self) -> usize {
        usize::try_from(self.integer("max.message.bytes")).expect("checked not to be negative")
    }

    /// Largest record of a compressed batch, in bytes after decompression.
    #[must_use]
    pub fn max_decompressed_message_bytes(&self) -> usize {
        usize::try_from(self.integer("max.decompressed.message.bytes")).expect("checked to be positive")
    }

    /// The codec that batches are stored with, as `compression.type` names it, and its level if one is set. `None` keeps the
    /// producer's codec.
    #[must_use]
    pub fn compression(&self) -> Option<(&str, Option<i32>)> {
        let codec = self.set_value("compression.type").filter(|codec| *codec != "producer")?;
        Some((codec, self.set_value(&format!("compression.{codec}.level")).and_then(|level| level.parse().ok())))
    }

    /// Retention time in milliseconds; `None` means forever.
    #[must_use]
    pub fn retention_ms(&self) -> Option<i64> {
        Some(self.integer("retention.ms")).filter(|ms| *ms >= 0 && self.deletes())
    }

    /// Retention size per partition in bytes; `None` means unlimited.
    #[must_use]
    pub fn retention_bytes(&self) -> Option<i64> {
        Some(self.integer("retention.bytes")).filter(|bytes| *bytes >= 0 && self.deletes())
    }

    /// The source of record timestamps.
    #[must_use]
    pub fn timestamp_type(&self) -> TimestampType {
        match self.set_value("message.timestamp.type") {
            Some("LogAppendTime") => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        }
    }

    /// The message type that RocketMQ clients may send.
    #[must_use]
    pub fn message_type(&self) -> MessageType {
        match self.set_value("message.type") {
            Some("FIFO") => MessageType::Fifo,
            Some("DELAY") => MessageType::Delay,
            Some("TRANSACTION") => MessageType::Transaction,
            Some("PRIORITY") => MessageType::Priority,
            Some("LITE") => MessageType::Lite,
            Some("MIXED") => MessageType::Mixed,
            _ => MessageType::Normal,
        }
    }

    /// How long a lite topic lives without a new message, in milliseconds; `None` if only retention applies.
    #[must_use]
    pub fn lite_expiration_ms(&self) -> Option<i64> {
        self.set_integer("lite.topic.expiration").filter(|minutes| *minutes > 0).map(|minutes| minutes * 60_000)
    }

    /// Whether the topic is protected from deletion.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.value("duolog.deletion.protection") == "true"
    }

    /// Whether share groups may write their dead letters to the topic.
    #[must_use]
    pub fn accepts_dead_letters(&self) -> bool {
        self.value("errors.deadletterqueue.group.enable") == "true"
    }

    /// Whether message tracing is enabled.
    #[must_use]
    pub fn is_traced(&self) -> bool {
        self.explicit.get("duolog.trace").is_some_and(|value| value == "true")
    }

    /// How far a record's timestamp may be behind and ahead of the leader's clock, in milliseconds.
    #[must_use]
    pub fn timestamp_window_ms(&self) -> (i64, i64) {
        (self.integer("message.timestamp.before.max.ms"), self.integer("message.timestamp.after.max.ms"))
    }

    /// Whether `cleanup.policy` includes `compact`.
    #[must_use]
    pub fn compacts(&self) -> bool {
        self.set_value("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }

    /// The configs of compaction; `None` if the topic is not compacted.
    #[must_use]
    pub fn compaction(&self) -> Option<CompactionConfig> {
        self.compacts().then(|| CompactionConfig {
            delete_retention_ms: self.integer("delete.retention.ms"),
            lag_ms_min: self.integer("min.compaction.lag.ms"),
            lag_ms_max: self.integer("max.compaction.lag.ms"),
            dirty_ratio_min: self.value("min.cleanable.dirty.ratio").parse().expect("checked to be a number"),
            segment_bytes: self.integer("segment.bytes").unsigned_abs(),
            segment_ms: self.integer("segment.ms"),
        })
    }

    /// Whether `cleanup.policy` includes `delete`.
    #[must_use]
    pub fn deletes(&self) -> bool {
        self.value("cleanup.policy").contains("delete")
    }

    /// The explicit value, or else the cluster default.
    fn set_value(&self, key: &str) -> Option<&str> {
        self.explicit.get(key).or_else(|| self.inherited.get(key)).map(String::as_str)
    }

    fn set_integer(&self, key: &str) -> Option<i64> {
        self.set_value(key)?.parse().ok()
    }

    fn value(&self, key: &str) -> &str {
        self.set_value(key).unwrap_or_else(|| KEYS.find(key).expect("a known key").default)
    }

    fn integer(&self, key: &str) -> i64 {
        self.value(key).parse().expect("explicit values were checked and defaults are integers")
    }

    fn effective(&self, key: &str, is_set: bool, environment: TopicEnvironment) -> String {
        let Durability { replication, flush } = self.durability();
        match (key, is_set, replication, flush) {
            ("duolog.flush", ..) => flush.to_string(),
            ("flush.messages", false, _, FlushMode::Sync)
            | ("min.insync.replicas", false, ReplicationMode::Async, _) => "1".to_owned(),
            ("min.insync.replicas", false, ReplicationMode::Sync, _) => (environment.replicas / 2 + 1).to_string(),
            ("flush.ms", _, _, FlushMode::Async) => self.integer(key).min(environment.flush_ms_max.into()).to_string(),
            _ => self.value(key).to_owned(),
        }
    }

    fn conflict(&self, first: &str, second: &str, remedy: &'static str) -> ConfigError {
        let is_inherited = |key: &str| self.inherited.contains_key(key);
        let remedy = match is_inherited(first) || is_inherited(second) {
            true => "set both configs on the topic, or change the cluster default",
            false => remedy,
        };
        let origin = |key: &str| if is_inherited(key) { " (cluster default)" } else { "" };
        let [first, second] = [first, second].map(|key| format!("{key}={}{}", self.value(key), origin(key)));
        ConfigError::Contradiction { first, second, remedy }
    }

    /// An asynchronous mode cannot meet the guarantee of a stricter Kafka config. A synchronous mode meets them all.
    fn check_contradiction(&self) -> Result<(), ConfigError> {
        let conflict = |first: &str, second: &str, remedy: &'static str| Err(self.conflict(first, second, remedy));
        if self.value("duolog.replication") == "async" && self.min_insync_replicas() > Some(1) {
            let remedy = "asynchronous replication waits for no follower; delete one of the two";
            return conflict("duolog.replication", "min.insync.replicas", remedy);
        }
        if self.value("duolog.flush") == "async" && self.set_integer("flush.messages") == Some(1) {
            let remedy = "asynchronous flush does not wait for the disk; delete one of the two";
            return conflict("duolog.flush", "flush.messages", remedy);
        }
        if self.message_type() == MessageType::Lite && self.compacts() {
            return conflict(
                "message.type",
                "cleanup.policy",
                "lite topics are not compacted; set cleanup.policy=delete",
            );
        }
        if self.message_type() == MessageType::Lite && self.check_topic().is_some() {
            return conflict("message.type", Self::CHECK_TOPIC, "lite topics have no check-back; use another topic");
        }
        if self.integer("min.compaction.lag.ms") > self.integer("max.compaction.lag.ms") {
            return conflict("min.compaction.lag.ms", "max.compaction.lag.ms", "lower the first or raise the second");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
