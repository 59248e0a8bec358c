//! The offset ranges of partitions, gathered with one call per node.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_admin_api::Rates;
use duolog_broker::api::{EpochCheck, OffsetQuery, TopicRef, TopicView};
use duolog_broker::{Broker, BrokerError, Call, CallResult, LedPartitions, PartitionRange};
use duolog_types::{BrokerGroupId, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Context, RETRY_INTERVAL};
use crate::http::NodeHandles;
use crate::http::error::{ApiError, ApiResult};

/// How long a leader waits for a topic or a partition that the calling node already has.
const CATALOG_LIMIT: Duration = Duration::from_millis(500);

/// Waits briefly until this node serves a partition that may be new.
pub(super) async fn wait_for_partition(broker: &Broker, topic: TopicRef, partition: u32) -> Result<(), BrokerError> {
    let deadline = Instant::now() + CATALOG_LIMIT;
    loop {
        let number = partition.cast_signed();
        match broker.partitions().list_offset(topic.clone(), number, OffsetQuery::Latest, EpochCheck::default()).await {
            Err(
                BrokerError::UnknownTopic(_)
                | BrokerError::UnknownTopicId(_)
                | BrokerError::UnknownPartition { .. }
                | BrokerError::LeaderNotAvailable,
            ) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
            result => return result.map(drop),
        }
    }
}

/// Asks a node for the ranges that it leads, in the named topics or in all.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListRanges {
    topics: Option<Vec<String>>,
    is_exact: bool,
}

impl Call for ListRanges {
    const NAME: &'static str = "http.partition_ranges";
    type Service = NodeHandles;
    type Response = NodeRanges;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        Ok(node_ranges(&node.broker, self.topics, self.is_exact).await)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct NodeRanges {
    led: LedPartitions,
    /// The topics with traffic; `None` if the node has not measured yet.
    rates: Option<BTreeMap<String, Rates>>,
}

async fn node_ranges(broker: &Broker, topics: Option<Vec<String>>, is_exact: bool) -> NodeRanges {
    let led = broker.led_partitions(topics.as_deref(), is_exact).await;
    let rates = broker.topic_activity().map(|activity| {
        let named = activity.iter().filter_map(|(id, activity)| {
            let rates = Rates {
                records_in_per_second: activity.rates.records_in,
                bytes_in_per_second: activity.rates.bytes_in,
                records_out_per_second: activity.rates.records_out,
                bytes_out_per_second: activity.rates.bytes_out,
            };
            Some((broker.metadata().topic_name(*id).ok()?, rates))
        });
        named.collect()
    });
    NodeRanges { led, rates }
}

/// The ranges of partitions, from all leaders.
#[derive(Default)]
pub(super) struct Ranges {
    /// The node that serves each data group.
    pub(super) leaders: BTreeMap<BrokerGroupId, NodeId>,
    partitions: BTreeMap<String, BTreeMap<u32, PartitionRange>>,
    rates: BTreeMap<NodeId, Option<BTreeMap<String, Rates>>>,
    /// Why ranges are missing.
    pub(super) warnings: Vec<String>,
}

impl Ranges {
    /// Asks every node once, for the named topics or for all. [`Broker::led_partitions`] explains `is_exact`.
    pub(super) async fn gather(context: &Context, topics: Option<Vec<String>>, is_exact: bool) -> Self {
        let mut ranges = Self::default();
        let gathered = context.node.calls.call_all(ListRanges { topics, is_exact }).await;
        for (node, reply) in gathered.responses {
            ranges.leaders.extend(reply.led.broker_groups.iter().map(|group| (*group, node)));
            ranges.rates.insert(node, reply.rates);
            for (topic, led) in reply.led.topics {
                ranges
                    .partitions
                    .entry(topic)
                    .or_default()
                    .extend(led.into_iter().map(|range| (range.partition, range)));
            }
        }
        let missing =
            missing_leaders(context, |group| ranges.leaders.contains_key(group), "its partitions are unknown");
        if !missing.is_empty() {
            ranges.warnings = [missing, gathered.warnings].concat();
        }
        ranges
    }

    /// Like [`Ranges::gather`], but asks again while a leader lacks a partition that was just created.
    pub(super) async fn of_topics(context: &Context, topics: &[TopicView], is_exact: bool) -> Self {
        let deadline = Instant::now() + CATALOG_LIMIT;
        loop {
            let names = topics.iter().map(|topic| topic.name.clone()).collect();
            let ranges = Self::gather(context, Some(names), is_exact).await;
            let is_whole = |topic: &TopicView| {
                ranges.partitions.get(&topic.name).is_some_and(|known| known.len() >= topic.partitions.len())
            };
            if !ranges.warnings.is_empty() || topics.iter().all(is_whole) || Instant::now() >= deadline {
                return ranges;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    pub(super) fn get(&self, topic: &str, partition: u32) -> Option<PartitionRange> {
        self.partitions.get(topic)?.get(&partition).copied()
    }

    /// The range of a partition, or an error if it is unknown.
    pub(super) fn require(&self, topic: &str, partition: u32) -> ApiResult<PartitionRange> {
        self.get(topic, partition).ok_or_else(|| no_leader(topic, partition))
    }

    /// The sum of a figure over a topic's partitions; `None` if one is unknown.
    pub(super) fn sum(&self, topic: &TopicView, figure: impl Fn(PartitionRange) -> u64) -> Option<u64> {
        let known = self.partitions.get(&topic.name)?;
        topic.partitions.iter().map(|view| known.get(&view.partition).map(|range| figure(*range))).sum()
    }

    /// The offsets that a topic retains.
    pub(super) fn offsets(&self, topic: &TopicView) -> Option<u64> {
        self.sum(topic, |range| range.end.abs_diff(range.start))
    }

    /// The traffic of a topic; `None` unless all its leaders have measured it.
    pub(super) fn rates(&self, topic: &TopicView) -> Option<Rates> {
        for view in &topic.partitions {
            self.rates.get(self.leaders.get(&view.broker_group)?)?.as_ref()?;
        }
        let parts: Vec<&Rates> = self.rates.values().flatten().filter_map(|rates| rates.get(&topic.name)).collect();
        let sum = |rate: fn(&Rates) -> f64| parts.iter().fold(0.0, |sum, part| sum + rate(part));
        Some(Rates {
            records_in_per_second: sum(|rates| rates.records_in_per_second),
            bytes_in_per_second: sum(|rates| rates.bytes_in_per_second),
            records_out_per_second: sum(|rates| rates.records_out_per_second),
            bytes_out_per_second: sum(|rates| rates.bytes_out_per_second),
        })
    }
}

/// A warning for each data group that no node serves.
pub(super) fn missing_leaders(
    context: &Context,
    is_served: impl Fn(&BrokerGroupId) -> bool,
    effect: &str,
) -> Vec<String> {
    let missing = context.node.broker.served_data_groups().into_keys().filter(|group| !is_served(group));
    missing.map(|group| format!("broker group {group} has no reachable leader: {effect}")).collect()
}

/// The error for a partition without a reachable leader.
pub(super) fn no_leader(topic: &str, partition: u32) -> ApiError {
    ApiError::unavailable(format!("partition {partition} of topic {topic:?} has no reachable leader"))
}
