//! The configs of a restored topic.

use std::collections::BTreeMap;

use duolog_types::{ConfigSource, TopicConfig, TopicEnvironment};

use crate::controller::configs::invalid;
use crate::error::ItemResult;

/// The first four may name broker groups, and the new partitions may be in others. The last would keep tiered records on the disks.
const DROPPED: [&str; 5] = [
    "duolog.deleted.broker.groups",
    "duolog.permission",
    "duolog.read.queues",
    "duolog.write.queues",
    "remote.log.copy.disable",
];
const WHILE_CLOSED: [(&str, &str); 5] = [
    ("duolog.permission", "none"),
    ("duolog.deletion.protection", "false"),
    ("duolog.flush", "sync"),
    ("duolog.replication", "sync"),
    ("message.timestamp.type", "CreateTime"),
];
/// A tiered topic may be larger than the disks.
const WHILE_CLOSED_IF_TIERED: [(&str, &str); 2] = [("local.retention.ms", "0"), ("remote.copy.lag.ms", "0")];

pub(super) struct Configs {
    /// While the records are copied.
    pub(super) closed: TopicConfig,
    /// Afterwards.
    pub(super) open: TopicConfig,
    /// How `open` differs from the configs in the backup.
    pub(super) notes: Vec<String>,
}

impl Configs {
    /// `defaults` are this cluster's. Where the backup's cluster had others, the topic gets an explicit config.
    pub(super) fn new(source: &TopicConfig, defaults: &TopicConfig, environment: TopicEnvironment) -> ItemResult<Self> {
        let described = source.describe(TopicEnvironment { flush_ms_max: u32::MAX, ..environment });
        let default_values: BTreeMap<&str, &str> = defaults.explicit().collect();
        let mut values: BTreeMap<&str, &str> = source.explicit().collect();
        for config in &described {
            let inherited = (config.source == ConfigSource::ClusterDefault).then_some(config.value.as_str());
            // This cluster's default protection applies to every new topic.
            let is_unprotected = config.key.name == "duolog.deletion.protection" && !source.is_protected();
            if !is_unprotected && inherited != default_values.get(config.key.name).copied() {
                values.entry(config.key.name).or_insert(config.value.as_str());
            }
        }
        let mut notes = Vec::new();
        for (key, limit) in [("retention.ms", source.retention_ms()), ("retention.bytes", source.retention_bytes())] {
            if let Some(limit) = limit {
                values.insert(key, "-1");
                notes.push(format!(
                    "{key} is -1 instead of {limit}, so that the restored records do not expire; set it with `duolog topic alter`"
                ));
            }
        }
        for key in DROPPED {
            notes.extend(values.remove(key).map(|value| format!("the config {key}={value} was left out")));
        }
        let open = TopicConfig::new(values.clone()).map_err(invalid)?;
        // A conflict must show before the copy.
        open.inheriting(defaults).map_err(invalid)?;
        values.extend(WHILE_CLOSED);
        if source.is_tiered() {
            values.extend(WHILE_CLOSED_IF_TIERED);
        }
        Ok(Self { closed: TopicConfig::new(values).map_err(invalid)?, open, notes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_of_this_cluster_do_not_change_the_topic() {
        let config = |values: &[(&str, &str)]| TopicConfig::new(values.iter().copied()).unwrap();
        let source = config(&[("duolog.permission", "1:none"), ("duolog.message.group.hash", "siphash")]);
        let source = source.inheriting(&config(&[("max.message.bytes", "7"), ("segment.ms", "9")])).unwrap();
        let defaults =
            config(&[("cleanup.policy", "compact"), ("duolog.deletion.protection", "true"), ("segment.ms", "9")]);
        let configs = Configs::new(&source, &defaults, TopicEnvironment { replicas: 3, flush_ms_max: 100 }).unwrap();
        let expected = [
            ("cleanup.policy", "delete"),
            ("duolog.message.group.hash", "siphash"),
            ("max.message.bytes", "7"),
            ("retention.ms", "-1"),
        ];
        assert_eq!(configs.open, config(&expected));
        assert_eq!(configs.notes[1], "the config duolog.permission=1:none was left out");
    }
}
