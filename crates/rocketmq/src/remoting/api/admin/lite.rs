//! The requests of `mqadmin` about lite topics.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use duolog_broker::api::lite::{LightQueue, LightQueueView};
use duolog_broker::api::{TopicRef, TopicView};
use duolog_record::group::GroupId;
use duolog_types::{AclOperation, BrokerGroupId, MessageType, TopicPartition};
use serde_json::{Value, json};

use super::data_group;
use super::progress::{offset_wrapper, topic_offset};
use crate::common::lite;
use crate::remoting::access;
use crate::remoting::api::light::Light;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;

/// The lite topics that are read at a time, and the most in a ranking.
const PAGE: usize = 1_000;

/// The sizes of RocketMQ's internal tables are −1, because there are no such tables. So is the limit on queues.
pub(in crate::remoting) async fn broker_info(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::Describe)?;
    let broker = data_group(server, request)?;
    let serve_locally = || async {
        let mut expirations = BTreeMap::new();
        let mut groups = BTreeMap::new();
        for parent in parents(server).await {
            if access::is_topic_allowed(server, &request.origin.session, AclOperation::Describe, &parent.name) {
                expirations.insert(parent.name.clone(), expiration_minutes(&parent));
                groups.insert(parent.name.clone(), bound_groups(server, request, &parent));
            }
        }
        let queues = count_all(server, broker).await?;
        Ok(Command::success().with_json(&json!({
            "storeType": "duolog",
            "currentLmqNum": queues,
            "liteSubscriptionCount": server.broker.pop().lite_subscription_count(),
            "topicMeta": expirations,
            "groupMeta": groups,
            "maxLmqNum": -1, "orderInfoCount": -1, "cqTableSize": -1, "offsetTableSize": -1, "eventMapSize": -1,
        })))
    };
    at_leader(server, request, broker, serve_locally).await
}

pub(in crate::remoting) async fn parent_info(server: &Server, request: &Request) -> Result<Command> {
    let parent = parent(server, request, request.command.text("topic")?)?;
    let broker = data_group(server, request)?;
    let serve_locally = || async {
        let own = count(server, broker, Some(&parent)).await?;
        let all = count_all(server, broker).await?;
        Ok(Command::success().with_json(&json!({
            "topic": parent.name,
            "ttl": expiration_minutes(&parent),
            "groups": bound_groups(server, request, &parent),
            "liteTopicCount": own,
            "lmqNum": all,
        })))
    };
    at_leader(server, request, broker, serve_locally).await
}

pub(in crate::remoting) async fn topic_info(server: &Server, request: &Request) -> Result<Command> {
    let parent = parent(server, request, request.command.text("parentTopic")?)?;
    let name = request.command.text("liteTopic")?;
    let broker = data_group(server, request)?;
    let light = Light::lite(server, &parent.name, name, broker)?;
    let serve_locally = || async {
        let offsets = light.offsets(server).await?;
        let time_ms = light.time_before(server, offsets.end).await?;
        let is_here = is_at(server, &parent, name, broker);
        let mut subscribers = server.broker.pop().lite_subscribers(parent.id, name);
        subscribers.retain(|(group, _)| is_here && may_describe(server, request, group));
        let subscribers: Vec<Value> =
            subscribers.iter().map(|(group, id)| json!({ "clientId": id, "group": group })).collect();
        Ok(Command::success().with_json(&json!({
            "parentTopic": parent.name,
            "liteTopic": name,
            "subscriber": subscribers,
            "topicOffset": topic_offset(offsets.start, offsets.end, time_ms),
            "shardingToBroker": is_here,
        })))
    };
    at_leader(server, request, broker, serve_locally).await
}

pub(in crate::remoting) async fn client_info(server: &Server, request: &Request) -> Result<Command> {
    let (group, parent) = binding(server, request)?;
    let client_id = request.command.text("clientId")?;
    let broker = data_group(server, request)?;
    let limit = request.command.optional::<usize>("maxCount")?.unwrap_or(PAGE);
    let serve_locally = || async {
        let mut names = server.broker.pop().lite_subscription(parent.id, &group, client_id);
        if let Some(names) = &mut names {
            names.retain(|name| is_at(server, &parent, name, broker));
        }
        let listed: Vec<String> =
            names.iter().flatten().take(limit).map(|name| lite::queue_name(&parent.name, name)).collect();
        Ok(Command::success().with_json(&json!({
            "parentTopic": parent.name,
            "group": group,
            "clientId": client_id,
            "liteTopicCount": names.map_or(-1, |names| names.len().cast_signed()),
            "liteTopicSet": listed,
        })))
    };
    at_leader(server, request, broker, serve_locally).await
}

/// A group's lag in one lite topic, or in all.
pub(in crate::remoting) async fn group_info(server: &Server, request: &Request) -> Result<Command> {
    let (group, parent) = binding(server, request)?;
    let broker = data_group(server, request)?;
    let name = request.command.optional_text("liteTopic");
    let limit = request.command.optional::<usize>("topK")?.unwrap_or(0).min(PAGE);
    let serve_locally = || async {
        let mut body = match name {
            Some(name) => progress(server, &Light::lite(server, &parent.name, name, broker)?, &group).await?,
            None => ranking(server, broker, &parent, &group, limit).await?,
        };
        body["group"] = json!(group);
        body["parentTopic"] = json!(parent.name);
        body["liteTopic"] = json!(name);
        Ok(Command::success().with_json(&body))
    };
    at_leader(server, request, broker, serve_locally).await
}

/// RocketMQ may drop the events that announce messages, and this request repeats them. Here a receive misses none.
pub(in crate::remoting) async fn trigger_dispatch(server: &Server, request: &Request) -> Result<Command> {
    binding(server, request).map(|_| Command::success())
}

async fn progress(server: &Server, light: &Light, group: &GroupId) -> Result<Value> {
    let found = light.list(server, 1, Some(group)).await?.pop();
    let Some(view) = found.filter(|view| view.name == light.queue.name) else {
        return Ok(json!({ "totalLagCount": -1 }));
    };
    let consumed = view.consumed.unwrap_or(view.offsets.start);
    let end = view.offsets.end;
    let last_ms = light.time_before(server, consumed).await?;
    let next_ms = light.time_at(server, consumed).await?;
    Ok(json!({
        "totalLagCount": end.0 - consumed.0,
        "earliestUnconsumedTimestamp": next_ms.unwrap_or(-1),
        "liteTopicOffsetWrapper": offset_wrapper(consumed, end, last_ms),
    }))
}

/// The total lag, and the lite topics with the most. As with RocketMQ's defaults, there is no ranking by time.
async fn ranking(
    server: &Server,
    broker: BrokerGroupId,
    parent: &TopicView,
    group: &GroupId,
    limit: usize,
) -> Result<Value> {
    let mut total = 0;
    let mut top = BTreeSet::new();
    let rank = |parent: Option<TopicPartition>, view: LightQueueView| {
        let Some(consumed) = view.consumed.filter(|consumed| *consumed < view.offsets.end) else { return };
        let lag = view.offsets.end.0 - consumed.0;
        total += lag;
        top.insert((Reverse(lag), LightQueue { parent, name: view.name }, consumed));
        if top.len() > limit {
            top.pop_last();
        }
    };
    scan(server, broker, Some(parent), Some(group), rank).await?;
    let mut rows = Vec::new();
    for (Reverse(lag), queue, consumed) in top {
        let light = Light { broker_group: broker, queue };
        let time_ms = light.time_at(server, consumed).await?.unwrap_or(-1);
        rows.push(json!({ "liteTopic": light.queue.name, "lagCount": lag, "earliestUnconsumedTimestamp": time_ms }));
    }
    Ok(json!({ "totalLagCount": total, "lagCountTopK": rows }))
}

/// Visits a broker's lite topics of a parent, or without one its light message queues.
async fn scan(
    server: &Server,
    broker: BrokerGroupId,
    parent: Option<&TopicView>,
    group: Option<&GroupId>,
    mut visit: impl FnMut(Option<TopicPartition>, LightQueueView),
) -> Result<()> {
    let partitions = parent.map_or(vec![None], |parent| {
        let hosted = parent.partitions.iter().filter(|view| view.broker == broker);
        hosted.map(|view| Some(TopicPartition { topic: parent.id, partition: view.partition })).collect()
    });
    for partition in partitions {
        let mut next = Some(String::new());
        while let Some(from) = next {
            let first = Light { broker_group: broker, queue: LightQueue { parent: partition, name: from } };
            let mut views = first.list(server, PAGE + 1, group).await?;
            next = views.get(PAGE).map(|view| view.name.clone());
            views.truncate(PAGE);
            views.into_iter().for_each(|view| visit(partition, view));
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

async fn count(server: &Server, broker: BrokerGroupId, parent: Option<&TopicView>) -> Result<usize> {
    let mut count = 0;
    scan(server, broker, parent, None, |_, _| count += 1).await?;
    Ok(count)
}

/// Counts a broker's light message queues and lite topics.
async fn count_all(server: &Server, broker: BrokerGroupId) -> Result<usize> {
    let mut all = count(server, broker, None).await?;
    for parent in parents(server).await {
        all += count(server, broker, Some(&parent)).await?;
    }
    Ok(all)
}

async fn parents(server: &Server) -> Vec<TopicView> {
    let mut topics = server.broker.metadata().topics().await;
    topics.retain(|topic| topic.config.message_type() == MessageType::Lite);
    topics
}

/// A parent topic that the client may describe.
fn parent(server: &Server, request: &Request, name: &str) -> Result<TopicView> {
    access::require_topic(server, request, AclOperation::Describe, name)?;
    let topic = server.broker.metadata().topic(&TopicRef::Name(name.to_owned()))?;
    if topic.config.message_type() != MessageType::Lite {
        return Err(RemotingError::invalid(format!("topic {name} has no lite topics: its message.type is not LITE")));
    }
    Ok(topic)
}

/// The group of a request and its parent topic, if the client may describe both.
fn binding(server: &Server, request: &Request) -> Result<(GroupId, TopicView)> {
    let group = request.group("group")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    match server.broker.metadata().group_config(&group).lite_parent() {
        Some(name) => Ok((group, parent(server, request, name)?)),
        None => Err(RemotingError::invalid(format!("group {group} consumes no lite topics: set its lite.bind.topic"))),
    }
}

fn bound_groups(server: &Server, request: &Request, parent: &TopicView) -> Vec<GroupId> {
    let mut groups = server.broker.metadata().configured_groups();
    groups.retain(|group| {
        server.broker.metadata().group_config(group).lite_parent() == Some(parent.name.as_str())
            && may_describe(server, request, group)
    });
    groups
}

fn may_describe(server: &Server, request: &Request, group: &GroupId) -> bool {
    access::is_group_allowed(server, &request.origin.session, AclOperation::Describe, group)
}

/// Whether the name of a lite topic selects this broker.
fn is_at(server: &Server, parent: &TopicView, name: &str, broker: BrokerGroupId) -> bool {
    server.broker.metadata().topic_head(&TopicRef::Id(parent.id)).is_ok_and(|head| {
        let partition = lite::partition_of(&server.broker, &head, name);
        parent.partitions.get(partition as usize).is_some_and(|view| view.broker == broker)
    })
}

fn expiration_minutes(parent: &TopicView) -> i64 {
    parent.config.lite_expiration_ms().map_or(-1, |ms| ms / 60_000)
}
