//! The lite topics of a topic, a page at a time.

use std::collections::{BTreeMap, BTreeSet};

use duolog_admin_api::{LiteTopic, LiteTopicQuery, LiteTopics};
use duolog_broker::api::{GroupId, TopicRef};
use duolog_broker::{Call, CallResult};
use duolog_types::{AclOperation, Action, BrokerGroupId, MessageType, TopicId, TopicPartition};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::{Context, at_most, topic};
use crate::NodeHandles;
use crate::error::{ApiError, ApiResult};

const LIMIT_DEFAULT: u32 = 100;
const LIMIT_MAX: u32 = 1_000;

/// A lite topic has a row for each partition that holds messages of it.
type Rows = BTreeMap<String, Vec<LiteTopic>>;

pub(super) async fn list(context: &Context, name: &str, query: LiteTopicQuery) -> ApiResult<LiteTopics> {
    let view = topic(context, AclOperation::Describe, name)?;
    if let Some(group) = &query.group {
        context.caller.authorize(Action::on_group(AclOperation::Describe, group))?;
    }
    if view.config.message_type() != MessageType::Lite {
        return Err(ApiError::invalid(format!("topic {name:?} has no lite topics: its message.type is not LITE")));
    }
    // One more name shows where the next page starts.
    let limit = at_most("limit", query.limit.unwrap_or(LIMIT_DEFAULT), LIMIT_MAX)? as usize + 1;
    let hosts: BTreeSet<BrokerGroupId> = view.partitions.iter().map(|partition| partition.broker_group).collect();
    let mut calls = Vec::new();
    for &broker_group in &hosts {
        let (from, group) = (query.from.clone().unwrap_or_default(), query.group.clone().map(GroupId));
        let call = ListLiteTopics { topic: view.id, broker_group, from, limit, group };
        calls.push(context.node.broker.calls().call_leader(broker_group, call));
    }
    let (mut rows, mut warnings) = (Rows::new(), Vec::new());
    for (result, host) in join_all(calls).await.into_iter().zip(hosts) {
        match result {
            Ok(found) => found.into_iter().for_each(|row| keep_first(&mut rows, row, limit)),
            Err(error) => warnings.push(format!("the lite topics of broker group {host} are missing: {error}")),
        }
    }
    let next = if rows.len() == limit { rows.pop_last().map(|(name, _)| name) } else { None };
    Ok(LiteTopics { lite_topics: rows.into_values().flatten().collect(), next, warnings })
}

/// Adds a row, and keeps the first `limit` names.
fn keep_first(rows: &mut Rows, row: LiteTopic, limit: usize) {
    rows.entry(row.name.clone()).or_default().push(row);
    if rows.len() > limit {
        rows.pop_last();
    }
}

/// Lists the first lite topics in one broker group.
#[derive(Serialize, Deserialize)]
pub(super) struct ListLiteTopics {
    topic: TopicId,
    broker_group: BrokerGroupId,
    from: String,
    limit: usize,
    group: Option<GroupId>,
}

impl Call for ListLiteTopics {
    const NAME: &'static str = "http.list_lite_topics";
    type Service = NodeHandles;
    type Response = Vec<LiteTopic>;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        let Self { topic, broker_group, from, limit, group } = self;
        let (pop, mut rows) = (node.broker.pop(), Rows::new());
        let mut hosted = node.broker.metadata().topic(&TopicRef::Id(topic))?.partitions;
        hosted.retain(|view| view.broker_group == broker_group);
        for view in hosted {
            let parent = TopicPartition { topic, partition: view.partition };
            for queue in pop.light_queues(broker_group, Some(parent), &from, limit, group.as_ref()).await? {
                let mut subscribers = pop.lite_subscribers(topic, &queue.name);
                subscribers.retain(|(id, _)| group.as_ref().is_none_or(|group| group == id));
                let (first, end) = (queue.offsets.start, queue.offsets.end);
                let row = LiteTopic {
                    name: queue.name,
                    partition: parent.partition,
                    first_offset: first.0,
                    end_offset: end.0,
                    last_message_ms: queue.last_arrival.0,
                    subscribers: subscribers.len() as u32,
                    lag: group.is_some().then(|| end.0 - queue.consumed.unwrap_or(first).max(first).0),
                };
                keep_first(&mut rows, row, limit);
            }
        }
        Ok(rows.into_values().flatten().collect())
    }
}
