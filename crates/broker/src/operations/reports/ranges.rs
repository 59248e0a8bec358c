//! The offset ranges and the traffic of partitions, gathered with one call per node.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use duolog_cluster::{Call, CallResult};
use duolog_state::reader;
use duolog_types::{BrokerGroupId, NodeId, Offset, TopicPartition};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::metadata::describe::TopicView;
use crate::metadata::image::TopicRef;
use crate::monitoring::activity::Rates;
use crate::operations::Operations;
use crate::replica::{Replica, disk_read};

/// A request for more partitions than this may get log start offsets and sizes that are [`FIGURES_AGE_MAX`] old.
const FRESH_PARTITIONS_MAX: usize = 1_000;
const FIGURES_AGE_MAX: Duration = Duration::from_secs(10);
/// How long and how often the leaders are called again for a partition that this node already knows.
const NEW_PARTITION_WAIT: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The offsets and the size of a partition, as its leader knows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRange {
    /// Its number.
    pub partition: u32,
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The size of its applied record batches, local or not.
    pub bytes: u64,
    /// The first offset that the replicas hold. Earlier records are only in the bucket.
    pub local_start: i64,
    /// The part of `bytes` that each replica holds.
    pub local_bytes: u64,
    /// The part of `bytes` that the bucket holds.
    pub remote_bytes: u64,
}

/// The ranges of partitions, from all leaders.
#[derive(Default)]
pub struct Ranges {
    /// The node that serves each data group.
    pub leaders: BTreeMap<BrokerGroupId, NodeId>,
    partitions: BTreeMap<String, BTreeMap<u32, PartitionRange>>,
    rates: BTreeMap<NodeId, Option<BTreeMap<String, Rates>>>,
    /// Why ranges are missing.
    pub warnings: Vec<String>,
}

impl Ranges {
    /// The range of a partition; `None` if it is unknown.
    #[must_use]
    pub fn get(&self, topic: &str, partition: u32) -> Option<PartitionRange> {
        self.partitions.get(topic)?.get(&partition).copied()
    }

    /// The sum of a figure over a topic's partitions; `None` if one is unknown.
    #[must_use]
    pub fn sum(&self, topic: &TopicView, figure: impl Fn(PartitionRange) -> u64) -> Option<u64> {
        let known = self.partitions.get(&topic.name)?;
        topic.partitions.iter().map(|view| known.get(&view.partition).map(|range| figure(*range))).sum()
    }

    /// The offsets that a topic retains.
    #[must_use]
    pub fn offsets(&self, topic: &TopicView) -> Option<u64> {
        self.sum(topic, |range| range.end.abs_diff(range.start))
    }

    /// The traffic of a topic; `None` unless all its leaders have measured it.
    #[must_use]
    pub fn rates(&self, topic: &TopicView) -> Option<Rates> {
        for view in &topic.partitions {
            self.rates.get(self.leaders.get(&view.broker_group)?)?.as_ref()?;
        }
        let parts: Vec<&Rates> = self.rates.values().flatten().filter_map(|rates| rates.get(&topic.name)).collect();
        let sum = |rate: fn(&Rates) -> f64| parts.iter().fold(0.0, |sum, part| sum + rate(part));
        Some(Rates {
            records_in: sum(|rates| rates.records_in),
            bytes_in: sum(|rates| rates.bytes_in),
            records_out: sum(|rates| rates.records_out),
            bytes_out: sum(|rates| rates.bytes_out),
        })
    }
}

/// The partitions that a node serves.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct LedPartitions {
    /// The data groups that the node leads under a valid lease.
    broker_groups: Vec<BrokerGroupId>,
    /// By topic name. A partition that cannot be read is left out.
    topics: BTreeMap<String, Vec<PartitionRange>>,
}

/// Returns the ranges that a node leads, and its traffic by topic if it has measured that.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListRanges {
    topics: Option<Vec<String>>,
    is_exact: bool,
}

impl Call for ListRanges {
    const NAME: &'static str = "partitions.list_ranges";
    type Service = Operations;
    type Response = (LedPartitions, Option<BTreeMap<String, Rates>>);

    async fn serve(self, operations: &Operations) -> CallResult<Self> {
        let led = operations.led_partitions(self.topics.as_deref(), self.is_exact).await;
        let rates = operations.topic_activity().map(|topics| {
            topics
                .iter()
                .filter_map(|(id, activity)| Some((operations.metadata().topic_name(*id).ok()?, activity.rates)))
                .collect()
        });
        Ok((led, rates))
    }
}

/// The log start offsets and sizes that were read since a time. Each costs several reads of the state store.
#[derive(Default)]
pub(crate) struct StoredFigures(Mutex<Option<(Instant, Figures)>>);

type Figures = HashMap<TopicPartition, (Offset, reader::TierSizes)>;

impl Operations {
    /// The ranges of the named topics or of all, from all nodes.
    ///
    /// High watermarks are always current. Unless `is_exact` is set, a request for more than 1,000 partitions may get log start
    /// offsets and sizes that are ten seconds old.
    pub fn ranges(&self, topics: Option<Vec<String>>, is_exact: bool) -> BoxFuture<'_, Ranges> {
        Box::pin(async move {
            let mut ranges = Ranges::default();
            let gathered = self.calls().call_all(ListRanges { topics, is_exact }).await;
            for (node, (led, rates)) in gathered.responses {
                ranges.leaders.extend(led.broker_groups.iter().map(|group| (*group, node)));
                ranges.rates.insert(node, rates);
                for (topic, led) in led.topics {
                    let partitions = ranges.partitions.entry(topic).or_default();
                    partitions.extend(led.into_iter().map(|range| (range.partition, range)));
                }
            }
            let is_served = |group: &_| ranges.leaders.contains_key(group);
            ranges.warnings = self.missing_leaders(is_served, "its partitions are unknown", gathered.warnings);
            ranges
        })
    }

    /// As [`Self::ranges`], but retries while a leader lacks a partition that was just created.
    pub fn ranges_of<'a>(&'a self, topics: &'a [TopicView], is_exact: bool) -> BoxFuture<'a, Ranges> {
        let deadline = Instant::now() + NEW_PARTITION_WAIT;
        Box::pin(async move {
            loop {
                let names = topics.iter().map(|topic| topic.name.clone()).collect();
                let ranges = self.ranges(Some(names), is_exact).await;
                let is_complete = |topic: &TopicView| {
                    ranges.partitions.get(&topic.name).is_some_and(|known| known.len() >= topic.partitions.len())
                };
                if !ranges.warnings.is_empty() || topics.iter().all(is_complete) || Instant::now() >= deadline {
                    return ranges;
                }
                sleep(RETRY_INTERVAL).await;
            }
        })
    }

    /// A warning for each data group that no node serves. If there is one, the `causes` follow.
    pub(crate) fn missing_leaders(
        &self,
        is_served: impl Fn(&BrokerGroupId) -> bool,
        effect: &str,
        causes: Vec<String>,
    ) -> Vec<String> {
        let missing = self.served_data_groups().into_keys().filter(|group| !is_served(group));
        let mut warnings: Vec<_> =
            missing.map(|group| format!("broker group {group} has no reachable leader: {effect}")).collect();
        // After a restart, this node may not know all groups and coordinators yet.
        if self.metadata.is_behind(&self.metadata.catalog()) {
            warnings
                .push(format!("node {} is still loading the catalog: the result may be incomplete", self.node_id()));
        }
        if warnings.is_empty() { warnings } else { [warnings, causes].concat() }
    }

    /// The data groups, and whether this node leads each under a valid lease. It does not wait for a new leader's barrier.
    pub(crate) fn served_data_groups(&self) -> BTreeMap<BrokerGroupId, bool> {
        let is_served = |replica: &Replica| replica.term().is_some_and(|term| term.has_lease());
        let data = self.replicas.cluster.group_ids().into_iter().filter(|id| !id.is_system());
        data.map(|id| (id, self.replicas.local(id).is_some_and(|replica| is_served(&replica)))).collect()
    }

    /// The ranges of the partitions that this node serves, in the named topics or in all.
    async fn led_partitions(&self, names: Option<&[String]>, is_exact: bool) -> LedPartitions {
        let catalog = self.metadata.catalog();
        let topics: Vec<_> = match names {
            Some(names) => names.iter().filter_map(|name| catalog.find(&TopicRef::Name(name.clone())).ok()).collect(),
            None => catalog.topics().collect(),
        };
        let served = self.served_data_groups().into_iter().filter(|(_, is_served)| *is_served);
        let replicas: BTreeMap<_, _> = served.filter_map(|(id, _)| Some((id, self.replicas.local(id)?))).collect();
        let is_fresh =
            is_exact || topics.iter().map(|topic| topic.row.partitions.len()).sum::<usize>() <= FRESH_PARTITIONS_MAX;
        disk_read::cold(|| {
            let mut cache = (!is_fresh).then(|| self.0.stored_figures.0.lock());
            let mut uncached = Figures::new();
            let figures = match cache.as_deref_mut() {
                Some(cache) => {
                    cache.take_if(|(since, _)| since.elapsed() > FIGURES_AGE_MAX);
                    &mut cache.get_or_insert_with(|| (Instant::now(), Figures::new())).1
                }
                None => &mut uncached,
            };
            let mut led = LedPartitions { broker_groups: replicas.keys().copied().collect(), topics: BTreeMap::new() };
            for topic in topics {
                let hosts = topic.row.partitions.iter().zip(0_u32..);
                let ranges = hosts.filter_map(|(group, partition)| {
                    range(replicas.get(group)?, TopicPartition { topic: topic.id, partition }, figures)
                });
                let ranges: Vec<PartitionRange> = ranges.collect();
                if !ranges.is_empty() {
                    led.topics.insert(topic.row.name.clone(), ranges);
                }
            }
            led
        })
        .await
    }
}

fn range(replica: &Replica, at: TopicPartition, figures: &mut Figures) -> Option<PartitionRange> {
    let (high_watermark, _) = replica.ends(at).ok()??;
    let (start, sizes) = if let Some(known) = figures.get(&at) {
        *known
    } else {
        let tables = replica.tables();
        let read = (reader::log_start(&*tables, at).ok()?, reader::tier_sizes(&*tables, at).ok()??);
        figures.insert(at, read);
        read
    };
    Some(PartitionRange {
        partition: at.partition,
        start: start.0,
        end: high_watermark.0.max(sizes.local_start.0),
        bytes: sizes.remote_bytes + sizes.pending_bytes,
        local_start: sizes.local_start.0,
        local_bytes: sizes.local_bytes,
        remote_bytes: sizes.remote_bytes,
    })
}
