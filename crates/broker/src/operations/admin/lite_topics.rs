//! The lite topics of a topic, a page at a time, from any node.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use duolog_cluster::{Call, CallResult};
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, Offset, TimestampMs, TopicId, TopicPartition};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::Admin;
use crate::error::BrokerError;
use crate::metadata::describe::TopicView;
use crate::metadata::image::TopicRef;
use crate::operations::Operations;

/// A lite topic in one partition.
#[derive(Serialize, Deserialize)]
pub struct LiteTopic {
    /// Its name.
    pub name: String,
    /// The partition.
    pub partition: u32,
    /// Its own offsets.
    pub offsets: Range<Offset>,
    /// When its last message arrived.
    pub last_arrival: TimestampMs,
    /// Its subscribers, in the selected group or in all.
    pub subscribers: u32,
    /// The messages that the selected group has not consumed.
    pub lag: Option<i64>,
}

/// The result of [`list`].
pub struct Page {
    /// By name.
    pub lite_topics: Vec<LiteTopic>,
    /// The first name of the next page.
    pub next: Option<String>,
    /// The broker groups whose lite topics are missing.
    pub failures: Vec<(BrokerGroupId, BrokerError)>,
}

/// Lists up to `limit` names, starting at `from`.
pub async fn list(
    operations: &Operations,
    topic: &TopicView,
    from: String,
    limit: usize,
    group: Option<GroupId>,
) -> Page {
    // One more name shows where the next page starts.
    let limit = limit + 1;
    let hosts: BTreeSet<BrokerGroupId> = topic.partitions.iter().map(|partition| partition.broker_group).collect();
    let mut calls = Vec::new();
    for &broker_group in &hosts {
        let call = ListLiteTopics { topic: topic.id, broker_group, from: from.clone(), limit, group: group.clone() };
        calls.push(operations.calls().call_leader(broker_group, call));
    }
    let mut rows = Rows::new();
    let mut failures = Vec::new();
    for (result, host) in join_all(calls).await.into_iter().zip(hosts) {
        match result {
            Ok(found) => found.into_iter().for_each(|row| keep_first(&mut rows, row, limit)),
            Err(error) => failures.push((host, error)),
        }
    }
    let next = if rows.len() == limit { rows.pop_last().map(|(name, _)| name) } else { None };
    Page { lite_topics: rows.into_values().flatten().collect(), next, failures }
}

/// A lite topic has a row for each partition that holds messages of it.
type Rows = BTreeMap<String, Vec<LiteTopic>>;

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
    const NAME: &'static str = "admin.list_lite_topics";
    type Service = Admin;
    type Response = Vec<LiteTopic>;

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        let Self { topic, broker_group, from, limit, group } = self;
        let pop = operations.pop();
        let mut rows = Rows::new();
        let mut hosted = operations.metadata().topic(&TopicRef::Id(topic))?.partitions;
        hosted.retain(|view| view.broker_group == broker_group);
        for view in hosted {
            let parent = TopicPartition { topic, partition: view.partition };
            for queue in pop.light_queues(broker_group, Some(parent), &from, limit, group.as_ref()).await? {
                let mut subscribers = pop.lite_subscribers(topic, &queue.name);
                subscribers.retain(|(id, _)| group.as_ref().is_none_or(|group| group == id));
                let first = queue.offsets.start;
                let end = queue.offsets.end;
                let row = LiteTopic {
                    name: queue.name,
                    partition: parent.partition,
                    offsets: queue.offsets,
                    last_arrival: queue.last_arrival,
                    subscribers: subscribers.len() as u32,
                    lag: group.is_some().then(|| end.0 - queue.consumed.unwrap_or(first).max(first).0),
                };
                keep_first(&mut rows, row, limit);
            }
        }
        Ok(rows.into_values().flatten().collect())
    }
}
