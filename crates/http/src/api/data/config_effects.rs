//! The effects of a change of configs that a person should confirm: weaker durability, deleted records and moved consumers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use duolog_admin_api::units::{format_duration, format_size};
use duolog_broker::api::{GroupId, TopicRef, TopicView};
use duolog_types::{
    AclOperation, Action, ConfigError, ConfigSource, ConsumptionMode, Durability, FlushPolicy, TopicConfig,
};

use super::configs::Owner;
use super::reset::at_timestamp;
use super::{Context, now};
use crate::error::{ApiError, ApiResult};

/// The number of topics that the effect of a default names.
const NAMES_MAX: usize = 10;

/// Keys with their new values. `None` resets a key.
pub(super) type Changes<'a> = [(&'a str, Option<&'a str>)];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    WeakerMode { from: Durability, to: Durability },
    FewerReplicas { from: usize, to: usize },
    LaterFlush { from_ms: u32, to_ms: u32 },
    ShorterRetention { ms: u64 },
    SmallerRetention { bytes: u64 },
    Compaction,
    EarlierCompaction,
    LiteExpiration { ms: u64 },
    TieringOff,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |ms: u64| format_duration(Duration::from_millis(ms));
        match *self {
            Self::WeakerMode { from, to } => {
                write!(f, "the durability changes from {from} to {to}, so a failure can lose more acknowledged records")
            }
            Self::FewerReplicas { from, to } => write!(f, "min.insync.replicas falls from {from} to {to}"),
            Self::LaterFlush { from_ms, to_ms } => {
                write!(f, "records stay unflushed for up to {} instead of {}", time(to_ms.into()), time(from_ms.into()))
            }
            Self::ShorterRetention { ms } => write!(f, "records older than {} are deleted", time(ms)),
            Self::SmallerRetention { bytes } => {
                write!(f, "the oldest records beyond {} per partition are deleted", format_size(bytes))
            }
            Self::Compaction => f.write_str("compaction deletes all records except the last of each key"),
            Self::EarlierCompaction => f.write_str("compaction deletes superseded records or tombstones earlier"),
            Self::LiteExpiration { ms } => write!(f, "lite topics without a message for {} are deleted", time(ms)),
            Self::TieringOff => f.write_str("the records that are only in the bucket are deleted"),
        }
    }
}

/// The effects of valid changes, as sentences. With `count`, those of one topic say how much retention deletes at once.
pub(super) async fn describe(
    context: &Context,
    owner: Owner<'_>,
    changes: &Changes<'_>,
    count: bool,
) -> ApiResult<Vec<String>> {
    match owner {
        Owner::Topic(name) => of_topic(context, name, changes, count).await,
        Owner::Defaults => of_defaults(context, changes).await,
        Owner::Group(name) => of_group(context, name, changes).await,
    }
}

async fn of_topic(context: &Context, name: &str, changes: &Changes<'_>, count: bool) -> ApiResult<Vec<String>> {
    let view = context.node.broker.metadata().topic(&TopicRef::Name(name.to_owned()))?;
    let after = view.config.altered(changes.iter().copied()).map_err(invalid)?;
    let after = after.inheriting(&defaults(context)?).map_err(invalid)?;
    let count = count && context.caller.may(Action::on_topic(AclOperation::Describe, name));
    let mut sentences = Vec::new();
    for effect in effects(&view.config, &after) {
        let amount = if count { amount_due(context, &view, effect).await } else { None };
        let amount = amount.map(|amount| format!(" (now up to {amount})")).unwrap_or_default();
        sentences.push(format!("topic {name}: {effect}{amount}"));
    }
    Ok(sentences)
}

/// What a lower retention deletes at once; `None` for another effect, or if a leader is missing.
async fn amount_due(context: &Context, view: &TopicView, effect: Effect) -> Option<String> {
    let ranges = context.node.broker.operations().ranges_of(std::slice::from_ref(view), false).await;
    let partitions: BTreeSet<u32> = view.partitions.iter().map(|partition| partition.partition).collect();
    let ranges: Vec<_> =
        partitions.iter().map(|partition| ranges.get(&view.name, *partition)).collect::<Option<_>>()?;
    match effect {
        Effect::ShorterRetention { ms } => {
            let first_kept =
                at_timestamp(context, view, &partitions, now(context).0.saturating_sub_unsigned(ms)).await.ok()?;
            let due: i64 = first_kept.values().zip(&ranges).map(|(kept, range)| (kept - range.start).max(0)).sum();
            let all: i64 = ranges.iter().map(|range| range.end - range.start).sum();
            Some(format!("{} of {all} records", due.min(all)))
        }
        Effect::SmallerRetention { bytes } => {
            let due = ranges.iter().map(|range| range.bytes.saturating_sub(bytes)).sum();
            Some(format!("{} of {}", format_size(due), format_size(ranges.iter().map(|range| range.bytes).sum())))
        }
        _ => None,
    }
}

async fn of_defaults(context: &Context, changes: &Changes<'_>) -> ApiResult<Vec<String>> {
    let before = defaults(context)?;
    let after = before.altered(changes.iter().copied()).map_err(invalid)?;
    let mut affected: BTreeMap<Effect, Vec<String>> = BTreeMap::new();
    for view in context.node.broker.metadata().topics().await {
        for effect in effects(&view.config, &view.config.inheriting(&after).map_err(invalid)?) {
            affected.entry(effect).or_default().push(view.name.clone());
        }
    }
    let existing = affected.into_iter().map(|(effect, topics)| {
        let visible = topics.iter().filter(|name| context.caller.may(Action::on_topic(AclOperation::Describe, name)));
        let mut names: Vec<String> = visible.take(NAMES_MAX).cloned().collect();
        if names.len() < topics.len() {
            names.push(format!("{} not shown", topics.len() - names.len()));
        }
        let noun = if topics.len() == 1 { "topic" } else { "topics" };
        format!("{} existing {noun} ({}): {effect}", topics.len(), names.join(", "))
    });
    Ok(existing.chain(effects(&before, &after).into_iter().map(|effect| format!("new topics: {effect}"))).collect())
}

/// The two consumption modes keep separate offsets.
async fn of_group(context: &Context, name: &str, changes: &Changes<'_>) -> ApiResult<Vec<String>> {
    let broker = &context.node.broker;
    let group = GroupId(name.to_owned());
    let before = broker.metadata().group_config(&group);
    if before.altered(changes.iter().copied()).map_err(invalid)?.mode() == before.mode() {
        return Ok(Vec::new());
    }
    let has_offsets =
        broker.operations().group_overview(&group).await?.is_some_and(|found| !found.progress.commits.is_empty());
    let may_have_offsets = has_offsets || before.mode() == ConsumptionMode::Broadcasting;
    let effect = format!(
        "consumer group {name}: its consumers do not continue from their committed offsets in the other mode, so they skip or repeat records"
    );
    Ok(may_have_offsets.then_some(effect).into_iter().collect())
}

/// The cluster defaults, as the explicit configs of a topic.
fn defaults(context: &Context) -> ApiResult<TopicConfig> {
    let set = context.node.broker.metadata().topic_defaults().into_iter();
    let set = set.filter(|config| config.source == ConfigSource::ClusterDefault);
    TopicConfig::new(set.map(|config| (config.key.name, config.value))).map_err(invalid)
}

fn invalid(error: ConfigError) -> ApiError {
    ApiError::invalid(error.to_string())
}

fn effects(before: &TopicConfig, after: &TopicConfig) -> Vec<Effect> {
    // `None` is no limit.
    let lowered = |limit: fn(&TopicConfig) -> Option<i64>| {
        limit(after).filter(|new| limit(before).is_none_or(|old| *new < old)).map(i64::unsigned_abs)
    };
    // The modes are ordered from strong to weak.
    let weakened = |mode: fn(&TopicConfig) -> Durability| {
        let (from, to) = (mode(before), mode(after));
        (to.replication > from.replication || to.flush > from.flush).then_some(Effect::WeakerMode { from, to })
    };
    let weaker_mode = weakened(TopicConfig::weakest_durability).or_else(|| weakened(TopicConfig::durability));
    // Up to two, the mode says it all.
    let replicas = |config: &TopicConfig| config.min_insync_replicas().unwrap_or(2);
    let (from, to) = (replicas(before), replicas(after));
    let later_flush = match (before.flush_policy(), after.flush_policy()) {
        (FlushPolicy::WithinMs(from_ms), FlushPolicy::WithinMs(to_ms)) if to_ms > from_ms => {
            Some(Effect::LaterFlush { from_ms, to_ms })
        }
        _ => None,
    };
    let compaction = match (before.compaction(), after.compaction()) {
        (None, Some(_)) => Some(Effect::Compaction),
        (Some(old), Some(new))
            if new.lag_ms_min < old.lag_ms_min || new.delete_retention_ms < old.delete_retention_ms =>
        {
            Some(Effect::EarlierCompaction)
        }
        _ => None,
    };
    let effects = [
        weaker_mode,
        (from > 2 && to < from).then_some(Effect::FewerReplicas { from, to }),
        later_flush,
        lowered(TopicConfig::retention_ms).map(|ms| Effect::ShorterRetention { ms }),
        lowered(TopicConfig::retention_bytes).map(|bytes| Effect::SmallerRetention { bytes }),
        compaction,
        lowered(TopicConfig::lite_expiration_ms).map(|ms| Effect::LiteExpiration { ms }),
        (before.is_tiered() && !after.is_tiered()).then_some(Effect::TieringOff),
    ];
    effects.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_that_weaken_or_delete_have_an_effect() {
        let config = |text: &str| {
            TopicConfig::new(text.split_whitespace().map(|pair| pair.split_once('=').expect("a pair"))).expect("valid")
        };
        for (before, after, expected) in [
            ("", "duolog.flush=async", "from sync/sync to sync/async"),
            ("duolog.flush=async", "duolog.replication=async", "from sync/async to async/sync"),
            ("duolog.flush=async", "", ""),
            ("", "min.insync.replicas=1", "from sync/sync to async/sync"),
            ("min.insync.replicas=1", "min.insync.replicas=1 duolog.replication=async", "from sync/sync to async/sync"),
            ("min.insync.replicas=3", "", "from 3 to 2"),
            ("duolog.flush=async", "duolog.flush=async flush.ms=200", "200ms instead of 100ms"),
            ("", "flush.ms=200", ""),
            ("", "retention.ms=3600000", "older than 1h"),
            ("retention.ms=-1", "", "older than 7d"),
            ("", "retention.ms=-1", ""),
            ("cleanup.policy=compact", "cleanup.policy=compact,delete", "older than 7d"),
            ("cleanup.policy=compact", "cleanup.policy=compact retention.ms=1", ""),
            ("", "retention.bytes=1048576", "beyond 1.0 MiB"),
            ("", "cleanup.policy=compact", "the last of each key"),
            ("cleanup.policy=compact", "cleanup.policy=compact delete.retention.ms=1", "earlier"),
            ("message.type=LITE", "message.type=LITE lite.topic.expiration=5", "for 5m"),
            ("remote.storage.enable=true", "", "only in the bucket"),
        ] {
            let found: Vec<String> = effects(&config(before), &config(after)).iter().map(Effect::to_string).collect();
            let is_expected = found.len() == usize::from(!expected.is_empty()) && found.concat().contains(expected);
            assert!(is_expected, "{before} -> {after}: {found:?}");
        }
    }
}
