//! Tests of durability mode selection and config validation.

use super::*;

fn config(pairs: &[(&str, &str)]) -> Result<TopicConfig, ConfigError> {
    TopicConfig::new(pairs.iter().copied())
}

#[test]
fn every_mode_spelling_selects_its_mode() {
    for (pairs, expected) in [
        (&[][..], "sync/sync"),
        (&[("duolog.flush", "async")][..], "sync/async"),
        (&[("duolog.replication", "async")][..], "async/sync"),
        (&[("flush.messages", "1")][..], "sync/sync"),
        (&[("flush.messages", "1000")][..], "sync/async"),
        (&[("min.insync.replicas", "1")][..], "sync/sync"),
        (&[("min.insync.replicas", "3")][..], "sync/sync"),
        (&[("min.insync.replicas", "1"), ("flush.messages", "9223372036854775807")][..], "sync/async"),
        (&[("flush.messages", "+01")][..], "sync/sync"),
        (&[("duolog.flush", "sync"), ("flush.messages", "1000")][..], "sync/sync"),
        (&[("min.insync.replicas", "1"), ("duolog.replication", "async")][..], "async/sync"),
    ] {
        assert_eq!(config(pairs).unwrap().durability().to_string(), expected, "{pairs:?}");
    }
}

#[test]
fn conflict_error_names_both_configs() {
    let error = config(&[("duolog.flush", "async"), ("flush.messages", "1")]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "duolog.flush=async contradicts flush.messages=1: asynchronous flush does not wait for the disk; delete one of the two"
    );
    config(&[("duolog.replication", "async"), ("min.insync.replicas", "2")]).unwrap_err();
    config(&[("min.compaction.lag.ms", "2"), ("max.compaction.lag.ms", "1")]).unwrap_err();
}

#[test]
fn invalid_keys_and_values_report_expected() {
    assert_eq!(
        config(&[("retention.mss", "1")]).unwrap_err().to_string(),
        "unknown topic config retention.mss; did you mean retention.ms?"
    );
    assert_eq!(
        config(&[("retention.ms", "abc")]).unwrap_err().to_string(),
        "invalid value \"abc\" for retention.ms: expected an integer of at least -1"
    );
    config(&[("cleanup.policy", "compacted")]).unwrap_err();
    config(&[("duolog.flush", "maybe")]).unwrap_err();
}

#[test]
fn an_alteration_sets_and_deletes() {
    let before = config(&[("duolog.flush", "async"), ("retention.ms", "5")]).unwrap();
    let after = before.altered([("duolog.flush", None), ("flush.ms", Some("7"))]).unwrap();
    assert_eq!(after.durability().to_string(), "sync/sync");
    assert_eq!(after.retention_ms(), Some(5));
    assert_eq!(after.flush_policy(), FlushPolicy::Now);
    before.altered([("no.such.key", None)]).unwrap_err();
}

#[test]
fn every_default_is_accepted_by_its_own_key() {
    for key in TOPIC_CONFIG_KEYS {
        assert_eq!(KEYS.normalize(key.name, key.default).unwrap(), key.default);
    }
}

fn shown(pairs: &[(&str, &str)], replicas: usize, key: &str) -> String {
    let described = config(pairs).unwrap().describe(TopicEnvironment { replicas, flush_ms_max: 62 });
    described.into_iter().find(|value| value.key.name == key).unwrap().value
}

#[test]
fn topic_shows_effective_values() {
    let quorums = [1, 3, 5].map(|replicas| shown(&[], replicas, "min.insync.replicas"));
    assert_eq!(quorums, ["1", "2", "3"]);
    assert_eq!(shown(&[("duolog.replication", "async")], 3, "min.insync.replicas"), "1");
    assert_eq!(shown(&[], 3, "flush.messages"), "1");
    assert_eq!(shown(&[("flush.messages", "9")], 3, "duolog.flush"), "async");
    for (set, applies) in [("1000", "62"), ("10", "10")] {
        assert_eq!(shown(&[("duolog.flush", "async"), ("flush.ms", set)], 3, "flush.ms"), applies);
    }
}

#[test]
fn acks_select_the_replication_only_with_min_insync_replicas_1() {
    let selects = |pairs: &[(&str, &str)]| config(pairs).unwrap().acks_select_replication();
    assert!(selects(&[("min.insync.replicas", "1")]));
    assert!(!selects(&[]) && !selects(&[("min.insync.replicas", "2")]));
    assert!(!selects(&[("min.insync.replicas", "1"), ("duolog.replication", "sync")]));
}

#[test]
fn weakest_durability_is_that_of_acks_1() {
    let weakest = |pairs: &[(&str, &str)]| config(pairs).unwrap().weakest_durability().to_string();
    assert_eq!(weakest(&[]), "sync/sync");
    assert_eq!(weakest(&[("min.insync.replicas", "1")]), "async/sync");
    assert_eq!(weakest(&[("min.insync.replicas", "1"), ("flush.messages", "9")]), "async/async");
    assert_eq!(weakest(&[("min.insync.replicas", "1"), ("duolog.replication", "sync")]), "sync/sync");
}

/// What Kafka 4.4.0 describes after each value was set; `None` where it responds with INVALID_CONFIG.
#[test]
fn values_have_kafkas_syntax() {
    for (key, value, expected) in [
        ("retention.ms", " +3600000 ", Some("3600000")),
        ("retention.ms", "-2", None),
        ("retention.bytes", "-2", Some("-2")),
        ("preallocate", "TRUE", Some("true")),
        ("unclean.leader.election.enable", "true", Some("true")),
        ("remote.storage.enable", "False", Some("false")),
        ("remote.storage.enable", "true", Some("true")),
        ("min.cleanable.dirty.ratio", "1", Some("1.0")),
        ("min.cleanable.dirty.ratio", "0.5d", Some("0.5")),
        ("compression.type", "zstd", Some("zstd")),
        ("compression.type", "none", None),
        ("compression.gzip.level", "0", None),
        ("leader.replication.throttled.replicas", "0:1, 1:2", Some("0:1,1:2")),
        ("leader.replication.throttled.replicas", "*", Some("*")),
        ("leader.replication.throttled.replicas", "0", None),
        ("segment.bytes", "1048575", None),
        ("segment.bytes", "2147483648", None),
        ("max.message.bytes", "2147483647", Some("2147483647")),
        ("cleanup.policy", "", Some("")),
    ] {
        let found = config(&[(key, value)]).ok().map(|_| shown(&[(key, value)], 1, key));
        assert_eq!(found.as_deref(), expected, "{key}={value}");
    }
}

/// Kafka 4.4.0: "An empty list means infinite retention".
#[test]
fn the_empty_cleanup_policy_keeps_all_records() {
    let config = config(&[("cleanup.policy", ""), ("retention.bytes", "1")]).unwrap();
    assert_eq!((config.retention_ms(), config.retention_bytes()), (None, None));
}

#[test]
fn retention_applies_to_a_compacted_topic_only_with_delete() {
    for (policy, compacts, retention_ms) in
        [("compact", true, None), ("compact, delete", true, Some(5)), ("delete", false, Some(5))]
    {
        let config =
            config(&[("cleanup.policy", policy), ("retention.ms", "5"), ("min.cleanable.dirty.ratio", "1e-4")])
                .unwrap();
        let ratio = config.compaction().map(|compaction| compaction.dirty_ratio_min);
        assert_eq!((ratio, config.retention_ms()), (compacts.then_some(0.0001), retention_ms), "{policy}");
    }
}

/// The cluster's default retention is 1,000 ms.
#[test]
fn tiering_has_kafkas_rules() {
    let defaults = config(&[("retention.ms", "1000")]).unwrap();
    let local = |local_retention_ms, local_retention_bytes| {
        Ok(Some(TieringConfig { local_retention_ms, local_retention_bytes }))
    };
    for (pairs, expected) in [
        (&[][..], local(None, None)),
        (&[("local.retention.ms", "0"), ("local.retention.bytes", "5")], local(Some(0), Some(5))),
        (&[("local.retention.ms", "1000"), ("local.retention.bytes", "-1")], local(None, None)),
        (&[("cleanup.policy", "")], local(Some(1_000), None)),
        (&[("remote.log.copy.disable", "true")], Ok(None)),
        (&[("remote.log.copy.disable", "true"), ("local.retention.ms", "5")], Err(())),
        (&[("cleanup.policy", "compact,delete")], Err(())),
        (&[("local.retention.ms", "1001")], Err(())),
        (&[("local.retention.ms", "-1")], Err(())),
        (&[("local.retention.bytes", "6"), ("retention.bytes", "5")], Err(())),
        (&[("remote.copy.lag.ms", "1001")], Err(())),
    ] {
        let plain = config(pairs).unwrap().inheriting(&defaults).unwrap();
        let tiered = plain.altered([("remote.storage.enable", Some("true"))]).unwrap().inheriting(&defaults);
        assert_eq!(
            (plain.tiering(), tiered.map(|config| config.tiering()).map_err(drop)),
            (None, expected),
            "{pairs:?}"
        );
    }
}

#[test]
fn explicit_configs_override_cluster_defaults() {
    let defaults = config(&[("retention.ms", "5"), ("retention.bytes", "6"), ("duolog.flush", "async")]).unwrap();
    let topic = config(&[("retention.ms", "7")]).unwrap().inheriting(&defaults).unwrap();
    assert_eq!((topic.retention_ms(), topic.retention_bytes()), (Some(7), Some(6)));
    assert_eq!(topic.durability().to_string(), "sync/async");
    let described = topic.describe(TopicEnvironment { replicas: 3, flush_ms_max: 62 });
    let source = |key: &str| described.iter().find(|value| value.key.name == key).unwrap().source;
    let sources = ["retention.ms", "retention.bytes", "segment.ms"].map(source);
    assert_eq!(sources, [ConfigSource::Explicit, ConfigSource::ClusterDefault, ConfigSource::Default]);
    let error = config(&[("flush.messages", "1")]).unwrap().inheriting(&defaults).unwrap_err().to_string();
    assert!(
        error.starts_with("duolog.flush=async (cluster default) contradicts flush.messages=1: set both"),
        "{error}"
    );
}
