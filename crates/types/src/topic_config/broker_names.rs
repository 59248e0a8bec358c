//! The topic configs that have a cluster default, and the broker config that sets each default.

/// Pairs of a topic config and its broker config. Apart from `duolog.*`, the names are Kafka's.
const NAMES: &[(&str, &str)] = &[
    ("cleanup.policy", "log.cleanup.policy"),
    ("compression.gzip.level", "compression.gzip.level"),
    ("compression.lz4.level", "compression.lz4.level"),
    ("compression.type", "compression.type"),
    ("compression.zstd.level", "compression.zstd.level"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("duolog.check.park.ms", "duolog.check.park.ms"),
    ("duolog.deletion.protection", "duolog.deletion.protection"),
    ("duolog.flush", "duolog.flush"),
    ("duolog.replication", "duolog.replication"),
    ("duolog.transaction.check.interval.ms", "duolog.transaction.check.interval.ms"),
    ("duolog.transaction.check.max", "duolog.transaction.check.max"),
    ("file.delete.delay.ms", "log.segment.delete.delay.ms"),
    ("flush.messages", "log.flush.interval.messages"),
    ("flush.ms", "log.flush.interval.ms"),
    ("index.interval.bytes", "log.index.interval.bytes"),
    ("local.retention.bytes", "log.local.retention.bytes"),
    ("local.retention.ms", "log.local.retention.ms"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("max.decompressed.message.bytes", "max.decompressed.message.bytes"),
    ("max.message.bytes", "message.max.bytes"),
    ("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms"),
    ("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms"),
    ("message.timestamp.type", "log.message.timestamp.type"),
    ("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("min.insync.replicas", "min.insync.replicas"),
    ("preallocate", "log.preallocate"),
    ("remote.copy.lag.bytes", "log.remote.copy.lag.bytes"),
    ("remote.copy.lag.ms", "log.remote.copy.lag.ms"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
    ("segment.bytes", "log.segment.bytes"),
    ("segment.index.bytes", "log.index.size.max.bytes"),
    ("segment.jitter.ms", "log.roll.jitter.ms"),
    ("segment.ms", "log.roll.ms"),
    ("unclean.leader.election.enable", "unclean.leader.election.enable"),
];

/// The broker config that sets the cluster default of a topic config; `None` if it has no cluster default.
#[must_use]
pub fn broker_config_name(topic_config: &str) -> Option<&'static str> {
    NAMES.iter().find(|(topic, _)| *topic == topic_config).map(|(_, broker)| *broker)
}

/// The topic config whose cluster default a broker config sets.
#[must_use]
pub fn topic_config_name(broker_config: &str) -> Option<&'static str> {
    NAMES.iter().find(|(_, broker)| *broker == broker_config).map(|(topic, _)| *topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_belong_to_known_configs() {
        for &(topic, broker) in NAMES {
            crate::topic_config::KEYS.find(topic).unwrap();
            assert_eq!((broker_config_name(topic), topic_config_name(broker)), (Some(broker), Some(topic)));
        }
    }
}
