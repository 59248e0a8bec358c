//! The series of the lag metrics, for the partitions that this node leads.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use duolog_record::group::GroupId;
use duolog_types::{Offset, TopicId, TopicPartition};

use crate::delivery::share::progress;
use crate::metadata::image::{MetadataImage, Topic};
use crate::node::Broker;
use crate::node::reports::lag::{self, Positions};
use crate::node::reports::lag_time::{LOOKUPS_MAX, waited_ms};
use crate::replica::Replica;

/// Byte limit for the lines of consumer groups, and again for those of share groups. Any offset commit creates a group, and
/// group names may be long.
const BYTES_MAX: usize = 8 << 20;
/// Estimated bytes of a line without the names of its group and topic.
const LINE_BYTES: usize = 70;

type Labels = Vec<(&'static str, String)>;
type Series = BTreeMap<Labels, u64>;
/// The partitions that this node leads, with their topics and high watermarks.
type Led<'a> = HashMap<TopicPartition, (&'a Topic, Offset)>;

/// The lags of all kinds of groups. The times have one series per group and topic.
#[derive(Default)]
pub(crate) struct LagSeries {
    pub(crate) records: Series,
    pub(crate) in_flight: Series,
    pub(crate) seconds: Series,
    /// Seconds since 1970.
    pub(crate) last_commits: Series,
    /// Whether some lags are missing.
    pub(crate) is_cut: bool,
    per_partition: bool,
    bytes: usize,
    lookups: usize,
}

impl LagSeries {
    /// Blocks on the tables.
    pub(crate) fn collect(broker: &Broker, catalog: &MetadataImage, led: &Led<'_>, per_partition: bool) -> Self {
        let mut series = Self { per_partition, ..Self::default() };
        if !led.is_empty() && series.add_groups(broker, catalog, led).is_none() {
            series.is_cut = true;
        }
        let mut shares = Self { per_partition, ..Self::default() };
        if shares.add_shares(broker, catalog).is_none() || shares.is_cut {
            series.is_cut = true;
        }
        // A share fetch may name a consumer group, and a series must not occur twice.
        shares.records.append(&mut series.records);
        shares.seconds.append(&mut series.seconds);
        Self { records: shares.records, seconds: shares.seconds, in_flight: shares.in_flight, ..series }
    }

    /// Like all methods that add, it returns `None` if it stops early.
    fn add_groups(&mut self, broker: &Broker, catalog: &MetadataImage, led: &Led<'_>) -> Option<()> {
        let sources = broker.0.lag_sources.lock().clone();
        let mut subscriptions = sources.subscriptions.clone();
        let local = broker.0.replicas.all().filter(|replica| !sources.remote.contains_key(&replica.id()));
        let local = local.flat_map(|replica| lag::stored_offsets(replica, catalog));
        for (group, positions) in local.chain(sources.remote.values().flat_map(|listed| listed.groups.iter().cloned()))
        {
            let topics = subscriptions.remove(&group).unwrap_or_default();
            self.add_group(broker, led, &group, with_topics(positions, &topics, catalog))?;
        }
        // The remaining groups may have commits that are missing here.
        if sources.remote.values().any(|listed| !listed.is_complete) {
            return None;
        }
        for (group, topics) in subscriptions {
            self.add_group(broker, led, &group, with_topics(Positions::new(), &topics, catalog))?;
        }
        Some(())
    }

    fn add_group(&mut self, broker: &Broker, led: &Led<'_>, group: &GroupId, positions: Positions) -> Option<()> {
        for (at, commit) in positions {
            let Some(&(topic, high_watermark)) = led.get(&at) else { continue };
            let Ok(replica) = broker.0.replicas.get(topic.row.partitions[at.partition as usize]) else { continue };
            let Ok(log_start) = replica.log_start(at) else { continue };
            let from = commit.map_or(log_start, |commit| commit.offset.max(log_start));
            // After an allowed loss, a committed offset may exceed the log end until it is truncated.
            let records = high_watermark.0.saturating_sub(from.0).max(0).unsigned_abs();
            let labels = labels_of(group, topic);
            self.add_lag(&labels, &replica, at, from, records)?;
            if let Some(commit) = commit {
                let newest = value_of(&mut self.last_commits, &labels, &mut self.bytes)?;
                *newest = (*newest).max(commit.time.0.max(0).unsigned_abs() / 1_000);
            }
        }
        Some(())
    }

    fn add_shares(&mut self, broker: &Broker, catalog: &MetadataImage) -> Option<()> {
        for replica in broker.0.replicas.all() {
            for (group, at, share) in progress::led(&replica) {
                let Some(topic) = catalog.by_id(at.topic) else { continue };
                let labels = labels_of(&group, topic);
                self.add_lag(&labels, &replica, at, share.start_offset, share.lag)?;
                let labels = self.with_partition(&labels, at);
                *value_of(&mut self.in_flight, &labels, &mut self.bytes)? += share.in_flight;
            }
        }
        Some(())
    }

    /// Adds the `records` that wait in a partition, the first of them at `from`.
    fn add_lag(
        &mut self,
        labels: &Labels,
        replica: &Replica,
        at: TopicPartition,
        from: Offset,
        records: u64,
    ) -> Option<()> {
        let of_partition = self.with_partition(labels, at);
        let sum = value_of(&mut self.records, &of_partition, &mut self.bytes)?;
        *sum = sum.saturating_add(records);
        let lag_ms = if records == 0 {
            Some(0)
        } else if self.lookups < LOOKUPS_MAX {
            self.lookups += 1;
            waited_ms(replica, at, from)
        } else {
            self.is_cut = true;
            None
        };
        if let Some(lag_ms) = lag_ms {
            let longest = value_of(&mut self.seconds, labels, &mut self.bytes)?;
            *longest = (*longest).max(lag_ms / 1_000);
        }
        Some(())
    }

    fn with_partition(&self, labels: &Labels, at: TopicPartition) -> Labels {
        let partition = self.per_partition.then(|| ("partition", at.partition.to_string()));
        labels.iter().cloned().chain(partition).collect()
    }
}

/// Adds all partitions of the subscribed topics.
fn with_topics(mut positions: Positions, topics: &BTreeSet<TopicId>, catalog: &MetadataImage) -> Positions {
    for topic in topics.iter().filter_map(|id| catalog.by_id(*id)) {
        for partition in 0..topic.row.partitions.len() as u32 {
            positions.entry(TopicPartition { topic: topic.id, partition }).or_default();
        }
    }
    positions
}

fn labels_of(group: &GroupId, topic: &Topic) -> Labels {
    vec![("group", group.0.clone()), ("topic", topic.row.name.clone())]
}

/// The value of a series. A new series adds its line to `bytes`; `None` if that exceeds the limit.
fn value_of<'a>(series: &'a mut Series, labels: &Labels, bytes: &mut usize) -> Option<&'a mut u64> {
    if !series.contains_key(labels) {
        let escaped = labels.iter().map(|(_, value)| value.len() + value.matches(['\\', '"', '\n']).count());
        *bytes += LINE_BYTES + escaped.sum::<usize>();
        if *bytes > BYTES_MAX {
            return None;
        }
        series.insert(labels.clone(), 0);
    }
    series.get_mut(labels)
}
