//! Resetting the committed offsets of a consumer group. Running RocketMQ consumers move to the new offsets within seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_admin_api::{ErrorCode, GroupProtocol, OffsetChange, OffsetReset, ResetOffsets, ResetTarget};
use duolog_broker::admin::scan::{Goal, Position};
use duolog_broker::api::progress::{CommitSource, Detail, TopicUse};
use duolog_broker::api::{GroupError, GroupId, RunningConsumers, TopicView};
use duolog_broker::clients::ConnectedClient;
use duolog_broker::{Boundary, BrokerError, Ranges};
use duolog_types::{AclOperation, Action, Offset, Protocol, TimestampMs, TopicPartition};

use super::group_state::{GroupState, load_progress};
use super::partitions::no_leader;
use super::read::Reader;
use super::{Context, check_partition, clients, topic};
use crate::error::{ApiError, ApiResult};

/// How long a leader may look up times.
const TIME_MAX: Duration = Duration::from_secs(10);

/// The offsets of a partition.
#[derive(Debug, Clone, Copy)]
struct PartitionOffsets {
    committed: Option<i64>,
    earliest: i64,
    latest: i64,
    /// The first offset at or after the target time, if any.
    at_time: Option<i64>,
}

pub(super) async fn reset(context: &Context, id: &str, request: ResetOffsets) -> ApiResult<OffsetReset> {
    context.caller.set_preview(!request.execute);
    // A preview needs the permissions of OffsetFetch and ListOffsets, and a change those of OffsetCommit.
    let operation = if request.execute { AclOperation::Read } else { AclOperation::Describe };
    context.caller.authorize(Action::on_group(operation, id))?;
    if !request.partitions.is_empty() && request.topics.len() != 1 {
        return Err(ApiError::invalid(format!(
            "a list of partitions needs exactly one topic, found {}",
            request.topics.len()
        )));
    }
    if let ResetTarget::Offset(offset @ ..0) = request.to {
        return Err(ApiError::invalid(format!("offset {offset}: expected 0 or more")));
    }
    let group = GroupId(id.to_owned());
    let stored = context.node.broker.operations().group_overview(&group).await?.map(GroupState::from);
    let is_stored = stored.is_some();
    let mut state = stored.unwrap_or_else(|| GroupState::empty(group.clone()));
    state.add_rocketmq(clients::consumers(context, Some(id)).await);
    let is_unknown =
        !is_stored && state.members.is_empty() && context.node.broker.metadata().group_config(&group).is_empty();
    if is_unknown && !request.create && !request.topics.is_empty() {
        let message = format!(
            "consumer group {id:?} does not exist: check its id with `duolog group list`, or prepare a new group with --create"
        );
        return Err(ApiError::new(ErrorCode::NotFound, message));
    }
    state.hide_topics(context);
    load_progress(&context.node.broker, &mut [&mut state], &|_| true, Detail::None).await;
    let views = selected_topics(context, &state, &request, operation)?;
    let is_share = state.protocol == GroupProtocol::Share;
    check_kafka_members(&state, &views)?;
    if views.is_empty() {
        return Err(ApiError::invalid(format!("consumer group {id:?} has no committed offsets: specify a topic")));
    }
    let is_rocketmq = views.iter().any(|view| is_of_rocketmq(&state, view));
    let ranges = context.node.broker.operations().ranges_of(&views, true).await;
    let mut offsets = Vec::new();
    let mut commits = Vec::new();
    for view in &views {
        for change in changes(context, view, &request, &state, &ranges, is_rocketmq).await? {
            commits.push((TopicPartition { topic: view.id, partition: change.partition }, Offset(change.new)));
            offsets.push(change);
        }
    }
    if request.execute {
        let groups = context.node.broker.groups();
        let reset = match is_rocketmq {
            true => groups.reset_consumers(&group, commits, &running(&state.clients, &views)),
            false if is_share => groups.alter_share_offsets_at_coordinator(&group, commits),
            false => groups.reset_at_coordinator(&group, commits),
        };
        reset.await.map_err(|error| reset_error(id, error))?;
    }
    Ok(OffsetReset { executed: request.execute, offsets })
}

/// The topics of the request, or else those of the group.
fn selected_topics(
    context: &Context,
    state: &GroupState,
    request: &ResetOffsets,
    operation: AclOperation,
) -> ApiResult<Vec<TopicView>> {
    let mut names: BTreeSet<String> = request.topics.iter().cloned().collect();
    if names.is_empty() {
        names.extend(state.topic_names(&context.node.broker).into_values());
    }
    names.iter().map(|name| topic(context, operation, name)).collect()
}

/// Whether a group's progress in a topic is that of RocketMQ consumers. Without Kafka members, any sign of those counts.
fn is_of_rocketmq(state: &GroupState, view: &TopicView) -> bool {
    let has_kafka_members = state.members.len() > state.clients.len();
    let mut commits = state.stored.commits.iter().filter(|(at, _)| at.topic == view.id);
    let is_rocketmq = if has_kafka_members {
        state.clients.iter().any(|client| client.topics.contains_key(&view.name))
            || commits.any(|(_, commit)| commit.source != CommitSource::Kafka)
    } else {
        !state.clients.is_empty() || state.stored.commits.values().any(|commit| commit.source != CommitSource::Kafka)
    };
    is_rocketmq
        && state.protocol != GroupProtocol::Share
        && state.stored.topics.get(&view.id) != Some(&TopicUse::Members)
}

/// The offsets that a reset replaces, by partition.
fn positions(state: &GroupState, view: &TopicView) -> ApiResult<BTreeMap<u32, i64>> {
    let mut positions = BTreeMap::new();
    for (at, progress) in state.progress.iter().filter(|(at, _)| at.topic == view.id) {
        let first_offset = progress.and_then(|progress| progress.backlog).map(|backlog| backlog.first_offset);
        let position = match state.stored.commits.get(at) {
            // The commit is seconds behind the queue.
            Some(commit) if commit.source == CommitSource::Pop => first_offset.or(Some(commit.offset)),
            Some(commit) => Some(commit.offset),
            None if state.protocol != GroupProtocol::Share => None,
            None if progress.is_none() => return Err(no_leader(&view.name, at.partition)),
            None => first_offset,
        };
        positions.extend(position.map(|offset| (at.partition, offset.0)));
    }
    Ok(positions)
}

/// The classic RocketMQ consumers that a reset of these topics moves.
fn running(clients: &[ConnectedClient], views: &[TopicView]) -> RunningConsumers {
    let mut running = RunningConsumers::default();
    for client in clients.iter().filter(|client| client.protocol == Protocol::Remoting) {
        if !client.is_broadcasting {
            running.has_clustering = true;
        } else if client.topics.is_empty() || views.iter().any(|view| client.topics.contains_key(&view.name)) {
            running.broadcasting.push(client.client_id.clone());
        }
    }
    running
}

fn reset_error(group: &str, error: BrokerError) -> ApiError {
    let error = match error {
        BrokerError::Group(
            GroupError::UnknownMemberId | GroupError::RebalanceInProgress | GroupError::NonEmptyGroup,
        ) => ApiError::conflict(format!("a member has joined consumer group {group:?}")),
        error => error.into(),
    };
    let effect =
        if error.code == ErrorCode::TimedOut { "offsets may have been changed" } else { "no offset was changed" };
    ApiError::new(error.code, format!("{effect}: {error}"))
}

/// Beside Kafka members, only the topics of RocketMQ consumers can be reset.
fn check_kafka_members(state: &GroupState, views: &[TopicView]) -> ApiResult<()> {
    let count = state.members.len() - state.clients.len();
    let others: Vec<&TopicView> = views.iter().filter(|view| is_of_rocketmq(state, view)).collect();
    if count == 0 || (!views.is_empty() && others.len() == views.len()) {
        return Ok(());
    }
    let members = if count == 1 { "1 member".to_owned() } else { format!("{count} members") };
    let names = duolog_types::list(others.iter().map(|view| &view.name));
    let hint = if others.is_empty() {
        String::new()
    } else {
        format!(". The topics of its RocketMQ consumers can be reset alone: {names}")
    };
    Err(ApiError::conflict(format!(
        "consumer group {:?} has {members} (state {}): stop them first, or their commits would overwrite the new offsets{hint}",
        state.id.0, state.state
    )))
}

async fn changes(
    context: &Context,
    view: &TopicView,
    request: &ResetOffsets,
    state: &GroupState,
    ranges: &Ranges,
    is_rocketmq: bool,
) -> ApiResult<Vec<OffsetChange>> {
    let committed = positions(state, view)?;
    let partitions: BTreeSet<u32> = match (request.topics.is_empty(), request.partitions.is_empty()) {
        // A shift needs an offset to start from.
        (true, _) if matches!(request.to, ResetTarget::By(_)) => committed.keys().copied().collect(),
        (_, true) => view.partitions.iter().map(|partition| partition.partition).collect(),
        (_, false) => request.partitions.iter().copied().collect(),
    };
    partitions.iter().try_for_each(|partition| check_partition(view, *partition))?;
    let at_time = match request.to {
        ResetTarget::TimeMs(time_ms) if is_rocketmq => at_store_time(context, view, &partitions, time_ms).await?,
        ResetTarget::TimeMs(time_ms) => at_timestamp(context, view, &partitions, time_ms).await?,
        _ => BTreeMap::new(),
    };
    let change = |partition: u32| -> ApiResult<OffsetChange> {
        let range = ranges.get(&view.name, partition).ok_or_else(|| no_leader(&view.name, partition))?;
        let old = committed.get(&partition).copied();
        let at_time = at_time.get(&partition).copied();
        let known = PartitionOffsets { committed: old, earliest: range.start, latest: range.end, at_time };
        let new = new_offset(request.to, known).ok_or_else(|| {
            ApiError::invalid(format!(
                "partition {partition} of topic {:?}: a shift moves committed offsets, and nothing is committed here; reset to \
                 the earliest or the latest offset",
                view.name
            ))
        })?;
        let progress = state.progress.get(&TopicPartition { topic: view.id, partition }).copied().flatten();
        let lag_change = progress.and_then(|of| Some((of.end_offset.0 - new).max(0) - of.backlog?.lag.cast_signed()));
        Ok(OffsetChange { topic: view.name.clone(), partition, old, new, lag_change })
    };
    partitions.into_iter().map(change).collect()
}

/// The first offset of each partition whose record has this timestamp or a later one.
pub(super) async fn at_timestamp(
    context: &Context,
    view: &TopicView,
    partitions: &BTreeSet<u32>,
    time_ms: i64,
) -> ApiResult<BTreeMap<u32, i64>> {
    let mut positions = vec![Position::Skipped; view.partitions.len()];
    for partition in partitions {
        positions[*partition as usize] = Position::Time(time_ms.max(0));
    }
    let found =
        Reader { context, view, positions, read_committed: false, time_max: TIME_MAX }.scan(&Goal::Resolve).await?;
    match partitions.iter().find(|partition| !found.next.contains_key(partition)) {
        Some(missing) => Err(no_leader(&view.name, *missing)),
        None => Ok(found.next),
    }
}

/// The first offset of each partition whose record arrived at this time or later.
async fn at_store_time(
    context: &Context,
    view: &TopicView,
    partitions: &BTreeSet<u32>,
    time_ms: i64,
) -> ApiResult<BTreeMap<u32, i64>> {
    let broker = &context.node.broker;
    let mut offsets = BTreeMap::new();
    for &partition in partitions {
        let queue = broker.metadata().queue_of(TopicPartition { topic: view.id, partition });
        let queue = queue.ok_or_else(|| no_leader(&view.name, partition))?;
        let offset = broker.partitions().boundary(&queue, Boundary::AtOrAfter(TimestampMs(time_ms))).await?;
        offsets.insert(partition, offset.0);
    }
    Ok(offsets)
}

/// The offset to commit, clamped to the partition's range; `None` for a shift without a committed offset.
fn new_offset(target: ResetTarget, known: PartitionOffsets) -> Option<i64> {
    let unclamped = match target {
        ResetTarget::Earliest => known.earliest,
        ResetTarget::Latest => known.latest,
        ResetTarget::Offset(offset) => offset,
        ResetTarget::TimeMs(_) => known.at_time.unwrap_or(known.latest),
        ResetTarget::By(by) => known.committed?.saturating_add(by),
    };
    Some(unclamped.min(known.latest).max(known.earliest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: PartitionOffsets =
        PartitionOffsets { committed: Some(50), earliest: 10, latest: 100, at_time: Some(70) };

    #[test]
    fn resolves_every_target_within_log_bounds() {
        for (target, known, expected) in [
            (ResetTarget::Earliest, KNOWN, Some(10)),
            (ResetTarget::Latest, KNOWN, Some(100)),
            (ResetTarget::Offset(42), KNOWN, Some(42)),
            (ResetTarget::Offset(0), KNOWN, Some(10)),
            (ResetTarget::Offset(i64::MAX), KNOWN, Some(100)),
            (ResetTarget::TimeMs(1), KNOWN, Some(70)),
            (ResetTarget::TimeMs(1), PartitionOffsets { at_time: None, ..KNOWN }, Some(100)),
            (ResetTarget::By(7), KNOWN, Some(57)),
            (ResetTarget::By(-7), KNOWN, Some(43)),
            (ResetTarget::By(i64::MAX), KNOWN, Some(100)),
            (ResetTarget::By(i64::MIN), KNOWN, Some(10)),
            (ResetTarget::By(1), PartitionOffsets { committed: None, ..KNOWN }, None),
        ] {
            assert_eq!(new_offset(target, known), expected, "{target:?} {known:?}");
        }
    }
}
