//! The translation of a source topic's configs.
//!
//! A mirror follows the configs that decide what a topic accepts and keeps. Durability, tiering and queues belong to this
//! cluster: Kafka's defaults for `min.insync.replicas` and `flush.messages` would select the asynchronous modes here.

use std::collections::BTreeMap;

use duolog_admin_api::AssessmentSeverity::{self, Note, Warning};
use duolog_broker::api::{ConfigChange, NewTopic};
use duolog_kafka_client::{DescribedConfig, DescribedConfigs, TopicInfo};
use duolog_types::{ConfigValue, TOPIC_CONFIG_KEYS, TopicConfig};

/// The configs that a mirror follows.
pub(super) const COPIED: &[&str] = &[
    "cleanup.policy",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "delete.retention.ms",
    "duolog.check.interval.ms",
    "duolog.check.park.ms",
    "duolog.check.topic",
    "duolog.message.group.hash",
    "errors.deadletterqueue.group.enable",
    "lite.topic.expiration",
    "max.compaction.lag.ms",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "message.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
/// Older versions of Kafka accept less.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

/// The configs that a mirror should have.
#[derive(Default)]
pub(crate) struct Translation {
    /// `None` if this cluster's default has the source's value.
    values: BTreeMap<&'static str, Option<String>>,
    /// A message for each value that this cluster does not accept.
    pub(crate) rejected: Vec<String>,
}

impl Translation {
    /// `defaults` are this cluster's.
    pub(crate) fn new(source: &DescribedConfigs, defaults: &[ConfigValue]) -> Self {
        let mut translation = Self::default();
        for key in TOPIC_CONFIG_KEYS.iter().filter(|key| COPIED.contains(&key.name)) {
            let Some(DescribedConfig { value, is_explicit }) = source.get(key.name) else { continue };
            let default = defaults.iter().find(|default| default.key.name == key.name);
            if !is_explicit && value == default.map_or(key.default, |default| default.value.as_str()) {
                translation.values.insert(key.name, None);
                continue;
            }
            let value = match (key.name, value.parse::<i64>()) {
                ("segment.bytes", Ok(bytes)) => bytes.max(SEGMENT_BYTES_MIN).to_string(),
                _ => value.clone(),
            };
            match TopicConfig::new([(key.name, value)]) {
                Ok(config) => {
                    let normalized = config.explicit().next().map(|(_, value)| value.to_owned());
                    translation.values.insert(key.name, normalized);
                }
                Err(error) => {
                    translation.rejected.push(format!("a config is not copied: {error}; change it at the source"))
                }
            }
        }
        translation
    }

    pub(crate) fn new_topic(&self, topic: &TopicInfo) -> NewTopic {
        let explicit = self.values.iter().filter(|(_, value)| value.is_some());
        NewTopic {
            name: topic.name.clone(),
            partitions: Some(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)),
            configs: explicit.map(|(key, value)| ((*key).to_owned(), value.clone())).collect(),
            ..NewTopic::default()
        }
    }

    /// What a mirror with this config lacks.
    pub(super) fn changes(&self, config: &TopicConfig) -> Vec<ConfigChange> {
        let explicit: BTreeMap<&str, &str> = config.explicit().collect();
        let mut changes = Vec::new();
        for (&key, value) in &self.values {
            if explicit.get(key).copied() != value.as_deref() {
                changes.push(match value {
                    Some(value) => ConfigChange::Set(key.to_owned(), value.clone()),
                    None => ConfigChange::Delete(key.to_owned()),
                });
            }
        }
        changes
    }
}

/// What an operator should know about a config of the source.
pub(crate) fn difference(key: &str, config: &DescribedConfig) -> Option<(AssessmentSeverity, String)> {
    let value = config.value.as_str();
    let (severity, text) = match key {
        "remote.storage.enable" if value == "true" => (
            Warning,
            "is not copied, and the sizes leave out the tiered records: the mirror keeps all records on its disks until you set it here",
        ),
        "min.insync.replicas" if value.parse::<u32>().is_ok_and(|count| count > 2) => {
            (Warning, "is not copied: acks=all waits for a quorum here; set it on the mirror to wait for more replicas")
        }
        "unclean.leader.election.enable" if value == "true" => (
            Warning,
            "has no effect here; an unclean election at the source can delete copied records, which stops the partition's mirror",
        ),
        _ if !config.is_explicit => return None,
        "segment.bytes" | "segment.ms" => (Note, "only delays compaction here, because topics share their segments"),
        _ if COPIED.contains(&key) => return None,
        "min.insync.replicas" | "flush.messages" | "flush.ms" | "duolog.flush" | "duolog.replication" => {
            (Note, "is not copied: the mirror has this cluster's default durability until you set another")
        }
        _ if key.starts_with("duolog.") => (Warning, "is not copied: set it on the mirror if you need it"),
        _ if key.starts_with("remote.") || key.starts_with("local.") => {
            (Note, "is not copied: configure tiered storage on the mirror")
        }
        _ if TOPIC_CONFIG_KEYS.iter().any(|known| known.name == key) => {
            (Note, "is not copied, because it has no effect here")
        }
        _ => (Warning, "is not copied, because Duolog has no such config"),
    };
    Some((severity, format!("{key} {text}")))
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicEnvironment;

    use super::*;

    fn described(value: &str, is_explicit: bool) -> DescribedConfig {
        DescribedConfig { value: value.to_owned(), is_explicit }
    }

    /// This cluster's default retention is 1000 ms.
    fn translate(key: &str, value: &str, is_explicit: bool) -> Translation {
        let defaults = TopicConfig::new([("retention.ms", "1000")]).unwrap();
        let defaults = defaults.describe_as_defaults(TopicEnvironment { replicas: 3, flush_ms_max: 100 });
        Translation::new(&[(key.to_owned(), described(value, is_explicit))].into(), &defaults)
    }

    #[test]
    fn effective_values_are_copied_once_and_durability_never() {
        for (key, value, is_explicit, expected) in [
            ("retention.ms", "604800000", false, Some("604800000")),
            ("retention.ms", "1000", false, None),
            ("retention.ms", "1000", true, Some("1000")),
            ("cleanup.policy", "compact, delete", true, Some("compact,delete")),
            ("segment.bytes", "100", true, Some("1048576")),
            ("duolog.message.group.hash", "siphash", false, Some("siphash")),
            ("min.insync.replicas", "1", true, None),
            ("flush.messages", "9223372036854775807", false, None),
            ("duolog.permission", "1:none", true, None),
            ("remote.storage.enable", "true", true, None),
        ] {
            let translation = translate(key, value, is_explicit);
            let change = expected.map(|value| ConfigChange::Set(key.to_owned(), value.to_owned()));
            assert_eq!(translation.changes(&TopicConfig::default()), Vec::from_iter(change), "{key}={value}");
            let copied = TopicConfig::new(expected.map(|value| (key, value))).unwrap();
            assert!(translation.changes(&copied).is_empty(), "{key}={value}");
        }
    }

    #[test]
    fn only_a_reset_at_the_source_deletes_a_config() {
        let local = TopicConfig::new([("retention.ms", "5"), ("duolog.flush", "async")]).unwrap();
        let reset = translate("retention.ms", "1000", false);
        assert_eq!(reset.changes(&local), [ConfigChange::Delete("retention.ms".to_owned())]);
        let invalid = translate("retention.ms", "long", true);
        assert_eq!((invalid.changes(&local).len(), invalid.rejected.len()), (0, 1));
    }

    #[test]
    fn every_explicit_config_is_copied_or_reported() {
        assert_eq!(TOPIC_CONFIG_KEYS.iter().filter(|key| COPIED.contains(&key.name)).count(), COPIED.len());
        for key in TOPIC_CONFIG_KEYS {
            assert!(COPIED.contains(&key.name) || difference(key.name, &described(key.default, true)).is_some());
            assert_eq!(difference(key.name, &described(key.default, false)), None);
        }
    }
}
