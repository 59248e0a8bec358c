//! Consumer groups: listing, describing, deleting, and their dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use duolog_admin_api::{DeadLetters, Group, GroupDetails, GroupList, GroupOffset, Page, ReadQuery, Records};
use duolog_broker::BrokerError;
use duolog_broker::api::messages::dead_letter_topic;
use duolog_broker::api::progress::Detail;
use duolog_broker::api::{ConfigChange, ConfigEdit, GroupError, GroupId, TopicRef};
use duolog_types::{AclOperation, Action, ConfigSource, GroupConfig, NodeId};
use futures_util::future::join;
use tokio::time::sleep;

use super::group_state::{GroupState, load_progress, non_empty_group, unknown_group};
use super::{Context, PAUSE, clients, group_lag, page_of, read};
use crate::error::ApiResult;
use crate::extract::Json;

/// The groups that the caller may describe, by id and with their coordinators, and why some may be missing.
pub(super) async fn visible(context: &Context) -> (Vec<(NodeId, GroupState)>, Vec<String>) {
    let (mut states, warnings) = gather(context).await;
    states.retain(|(_, state)| may_describe(context, &state.id.0));
    (states, warnings)
}

async fn gather(context: &Context) -> (Vec<(NodeId, GroupState)>, Vec<String>) {
    let ((groups, warnings), members) =
        join(context.node.broker.operations().group_overviews(), clients::consumers_by_group(context)).await;
    let mut states: BTreeMap<_, _> =
        groups.into_iter().map(|group| (group.id.0.clone(), (group.coordinator, GroupState::from(group)))).collect();
    for (id, members) in members {
        // A group is unknown to its coordinator until it commits an offset.
        let Ok(node) = coordinator(context, &id) else { continue };
        states.entry(id.clone()).or_insert_with(|| (node, GroupState::empty(GroupId(id)))).1.add_rocketmq(members);
    }
    let metadata = context.node.broker.metadata();
    for group in metadata.configured_groups() {
        let config = metadata.group_config(&group);
        // With a warning, the group may have members and offsets that are missing.
        if warnings.is_empty()
            && (config.created().is_on_anywhere() || config.paused().is_on_anywhere())
            && let Ok(node) = coordinator(context, &group.0)
        {
            states.entry(group.0.clone()).or_insert_with(|| (node, GroupState::empty(group)));
        }
    }
    (states.into_values().collect(), warnings)
}

fn may_describe(context: &Context, group: &str) -> bool {
    context.caller.may(Action::on_group(AclOperation::Describe, group))
}

fn topics_of(context: &Context, state: &GroupState) -> BTreeSet<String> {
    let assigned = state.members.iter().flat_map(|member| member.assignment.keys());
    let subscribed = state.clients.iter().flat_map(|client| client.topics.keys());
    assigned.chain(subscribed).cloned().chain(state.topic_names(&context.node.broker).into_values()).collect()
}

pub(super) async fn list(context: &Context) -> GroupList {
    let (mut states, mut warnings) = gather(context).await;
    // As in Kafka, DESCRIBE on the cluster lists every group, but shows neither members nor offsets.
    let sees_all = context.caller.may(Action::on_cluster(AclOperation::Describe));
    states.retain(|(_, state)| sees_all || may_describe(context, &state.id.0));
    let broker = &context.node.broker;
    let mut described: Vec<&mut GroupState> =
        states.iter_mut().map(|(_, state)| state).filter(|state| may_describe(context, &state.id.0)).collect();
    described.iter_mut().for_each(|state| state.hide_topics(context));
    let unknown = load_progress(broker, &mut described, &|_| true, Detail::Time).await;
    let groups = states.iter().map(|(node, state)| {
        let group = summary(context, *node, state, &group_lag::offsets(broker, state));
        if may_describe(context, &state.id.0) { group } else { Group { members: None, topics: Vec::new(), ..group } }
    });
    let groups = groups.collect();
    if warnings.is_empty() {
        warnings = unknown;
    }
    GroupList { groups, warnings }
}

fn summary(context: &Context, coordinator: NodeId, state: &GroupState, offsets: &[GroupOffset]) -> Group {
    let lag = group_lag::sum(offsets, |row| row.lag);
    // A share group has no lag where it has not fetched.
    let mut with_lag = offsets.iter().filter(|row| row.lag.is_some());
    let lag_ms = with_lag.try_fold(0_u64, |longest, row| row.lag_ms.map(|lag_ms| longest.max(lag_ms)));
    Group {
        id: state.id.0.clone(),
        protocol: state.protocol,
        state: state.state.clone(),
        paused: context.node.broker.metadata().group_config(&state.id).paused().is_on_anywhere(),
        members: Some(state.members.len() as u32),
        topics: topics_of(context, state).into_iter().collect(),
        lag,
        lag_ms: lag.and(lag_ms),
        last_commit_ms: offsets.iter().filter_map(|row| row.last_commit_ms).max(),
        in_flight: group_lag::sum(offsets, |row| row.in_flight),
        unread_deleted: group_lag::sum(offsets, |row| row.unread_deleted),
        coordinator: Some(coordinator.0),
    }
}

/// The node that coordinates a group.
fn coordinator(context: &Context, group: &str) -> ApiResult<NodeId> {
    Ok(context.node.broker.metadata().find_group_coordinator(group)?.id)
}

pub(super) async fn describe(context: &Context, id: &str, page: &Page) -> ApiResult<GroupDetails> {
    let node = coordinator(context, id)?;
    let group = GroupId(id.to_owned());
    let (state, members) =
        join(context.node.broker.operations().group_overview(&group), clients::consumers(context, Some(id))).await;
    let state = state?.map(GroupState::from);
    let config = context.node.broker.metadata().group_config(&group);
    if state.is_none() && members.is_empty() && config.is_empty() {
        return Err(unknown_group(id));
    }
    let mut state = state.unwrap_or_else(|| GroupState::empty(group.clone()));
    state.add_rocketmq(members);
    state.hide_topics(context);
    let mut warnings = load_progress(&context.node.broker, &mut [&mut state], &|_| true, Detail::Time).await;
    let dead_letters = count_letters(context, &group, &mut warnings).await;
    let offsets = group_lag::offsets(&context.node.broker, &state);
    let offsets_total = offsets.len() as u32;
    let may_see_configs = context.caller.may(Action::on_group(AclOperation::DescribeConfigs, id));
    let configs =
        config.describe().into_iter().filter(|value| may_see_configs && value.source == ConfigSource::Explicit);
    Ok(GroupDetails {
        group: summary(context, node, &state, &offsets),
        strategy: state.strategy,
        configs: configs.map(|value| (value.key.name.to_owned(), value.value)).collect(),
        members: state.members,
        offsets: page_of(offsets.into_iter(), page).collect(),
        offsets_total,
        dead_letters,
        warnings,
    })
}

/// `None` if the group has no dead-letter topic, or with a warning.
async fn count_letters(context: &Context, group: &GroupId, warnings: &mut Vec<String>) -> Option<DeadLetters> {
    let view = context.node.broker.metadata().topic(&TopicRef::Name(letter_topic(context, group))).ok()?;
    if !context.caller.may(Action::on_topic(AclOperation::Describe, &view.name)) {
        warnings.push(format!("dead letters are not shown: they need DESCRIBE on topic {}", view.name));
        return None;
    }
    let ranges = context.node.broker.operations().ranges(Some(vec![view.name.clone()]), false).await;
    let records = ranges.offsets(&view);
    if records.is_none() && warnings.is_empty() {
        *warnings = ranges.warnings;
    }
    Some(DeadLetters { records, topic: view.name })
}

pub(super) async fn delete(context: &Context, id: &str) -> ApiResult<()> {
    if !clients::consumers(context, Some(id)).await.is_empty() {
        return Err(non_empty_group(id));
    }
    let broker = &context.node.broker;
    let group = GroupId(id.to_owned());
    let is_created = broker.metadata().group_config(&group).created().is_on_anywhere();
    let mut is_known = match broker.groups().delete_at_coordinator(&group).await {
        Err(BrokerError::Group(GroupError::GroupIdNotFound)) => is_created,
        Err(BrokerError::Group(GroupError::NonEmptyGroup)) => return Err(non_empty_group(id)),
        result => result.map(|()| true)?,
    };
    for root in broker.metadata().brokers()? {
        is_known |= broker.pop().delete_light_commits(&group, root).await?;
    }
    if !is_known {
        return Err(unknown_group(id));
    }
    if is_created {
        let edit = ConfigEdit::Changes(vec![ConfigChange::Delete(GroupConfig::CREATED.to_owned())]);
        broker.controller().alter_group_config(group, edit, false).await?;
    }
    Ok(())
}

/// The dead-letter topic that the config of a share group names, if the caller may describe the group. Otherwise RocketMQ's.
fn letter_topic(context: &Context, group: &GroupId) -> String {
    let configured = context.node.broker.metadata().share_config(group).dead_letter_topic;
    configured.filter(|_| may_describe(context, &group.0)).unwrap_or_else(|| dead_letter_topic(group))
}

pub(super) async fn dead_letters(context: &Context, id: &str, query: &ReadQuery) -> ApiResult<Response> {
    let topic = letter_topic(context, &GroupId(id.to_owned()));
    if matches!(context.node.broker.metadata().topic(&TopicRef::Name(topic.clone())), Err(BrokerError::UnknownTopic(_)))
    {
        context.caller.authorize(Action::on_topic(AclOperation::Read, &topic))?;
        // A client that tails must not spin.
        sleep(PAUSE.min(Duration::from_millis(query.wait_ms.unwrap_or(0).into()))).await;
        return Ok(
            Json(Records { topic, records: Vec::new(), cursor: String::new(), warnings: Vec::new() }).into_response()
        );
    }
    read::read(context, &topic, query).await
}
