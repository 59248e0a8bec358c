//! Bulk reads for the admin API: the offset ranges of partitions and the progress of consumer groups.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, Offset, TopicPartition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::api::{ItemResult, TopicRef};
use crate::node::broker::Broker;
use crate::pop::committed::MARK;
use crate::replica::{Replica, disk_read, storage};

/// A request for more partitions than this may get log start offsets and sizes that are [`FIGURES_AGE_MAX`] old.
const FRESH_PARTITIONS_MAX: usize = 1_000;
const FIGURES_AGE_MAX: Duration = Duration::from_secs(10);

/// The offsets and the size of a partition, as its leader knows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRange {
    /// Its number.
    pub partition: u32,
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The size of its applied record batches.
    pub bytes: u64,
}

/// The partitions that a node serves.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LedPartitions {
    /// The data groups that the node leads under a valid lease.
    pub broker_groups: Vec<BrokerGroupId>,
    /// By topic name. A partition that cannot be read is left out.
    pub topics: BTreeMap<String, Vec<PartitionRange>>,
}

/// The committed offsets of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupProgress {
    /// Partition numbers and their offsets, by topic name.
    pub committed: BTreeMap<String, Vec<(u32, i64)>>,
    /// Whether a partition leader committed an offset for RocketMQ consumers.
    pub is_rocketmq: bool,
}

/// The log start offsets and sizes that were read since a time. Each costs several reads of the state store.
#[derive(Default)]
pub(crate) struct StoredFigures(Mutex<Option<(Instant, Figures)>>);

type Figures = HashMap<TopicPartition, (Offset, u64)>;

impl Broker {
    /// The data groups, and whether this node leads each under a valid lease. It does not wait for a new leader's barrier.
    #[must_use]
    pub fn served_data_groups(&self) -> BTreeMap<BrokerGroupId, bool> {
        let is_served = |replica: &Replica| {
            let term = *replica.subscribe_serving().borrow();
            term.is_some_and(|term| replica.group().lease_is_valid(term))
        };
        let data = self.0.replicas.all().filter(|replica| self.0.replicas.is_data_group(replica.id()));
        data.map(|replica| (replica.id(), is_served(replica))).collect()
    }

    /// The ranges of the partitions that this node serves, in the named topics or in all.
    ///
    /// High watermarks are always current. Unless `is_exact` is set, a request for more than 1,000 partitions may get log start
    /// offsets and sizes that are ten seconds old.
    pub async fn led_partitions(&self, names: Option<&[String]>, is_exact: bool) -> LedPartitions {
        let catalog = self.0.metadata.catalog();
        let topics: Vec<_> = match names {
            Some(names) => names.iter().filter_map(|name| catalog.find(&TopicRef::Name(name.clone())).ok()).collect(),
            None => catalog.topics().collect(),
        };
        let served = self.served_data_groups().into_iter().filter(|(_, is_served)| *is_served);
        let replicas: BTreeMap<_, _> = served.filter_map(|(id, _)| Some((id, self.0.replicas.get(id).ok()?))).collect();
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

    /// The committed offsets of a consumer group in this node's replica, which is current on the coordinator. Unlike
    /// OffsetFetch, it does not need the leaders of the partitions.
    ///
    /// # Errors
    /// The catalog is not initialized, or the state cannot be read.
    pub fn group_progress(&self, group: &GroupId) -> ItemResult<GroupProgress> {
        let replica = self.0.replicas.get(self.0.metadata.coordinating_group(&group.0)?)?;
        let catalog = self.0.metadata.catalog();
        let mut progress = GroupProgress::default();
        for (at, committed) in reader::committed_offsets(&*replica.tables(), group).map_err(storage)? {
            let Some(topic) = catalog.by_id(at.topic) else { continue };
            progress.is_rocketmq |= committed.metadata == MARK;
            progress.committed.entry(topic.row.name.clone()).or_default().push((at.partition, committed.offset.0));
        }
        Ok(progress)
    }
}

fn range(replica: &Replica, at: TopicPartition, figures: &mut Figures) -> Option<PartitionRange> {
    let (high_watermark, _) = replica.ends(at).ok()??;
    let (start, bytes) = if let Some(known) = figures.get(&at) {
        *known
    } else {
        let tables = replica.tables();
        let read = (reader::log_start(&*tables, at).ok()?, reader::partition_size_bytes(&*tables, at).ok()??);
        figures.insert(at, read);
        read
    };
    Some(PartitionRange { partition: at.partition, start: start.0, end: high_watermark.0.max(start.0), bytes })
}
