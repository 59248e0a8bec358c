//! The traffic of a node and of its topics: counters for the request path, and the samples that are made from them.
//!
//! Both protocols count. A node counts the partitions that it leads, so the rates of all nodes add up to the cluster's.
//!
//! - *In* is what was acknowledged, in bytes of record batches as the producer sent them.
//! - *Out* is what consumers read: record batches for a Kafka fetch, and keys, values and headers for RocketMQ.
//! - *Produce latency* is the time from the arrival of a batch at the broker to its ack point. Failed batches do not count.

mod statistics;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, Durability, LatencyCounts, LatencyHistogram, TimestampMs};
use parking_lot::Mutex;

pub(crate) use self::statistics::Statistics;
pub use self::statistics::{Statistic, Subject, Tally, Window};

/// The time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of samples that a node keeps: five minutes.
pub const HISTORY_SAMPLES: usize = 300;
/// The number of sample intervals that a [`TopicActivity`] covers.
pub const TOPIC_WINDOW_SAMPLES: usize = 5;

/// One second of a node's activity.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    /// The end of the interval, by this node's wall clock. It is normally just after a full second.
    pub time: TimestampMs,
    /// The traffic of all topics.
    pub rates: Rates,
    /// Produce latency in all durability modes; `None` if no batch was acknowledged.
    pub produce_latency: Option<Latency>,
    /// Produce latency in each mode, in the order of [`Durability::ALL`].
    pub produce_latency_by_mode: [(Durability, Option<Latency>); 4],
    /// The duration of the commit logs' flushes; `None` if there was none.
    pub fsync_latency: Option<Latency>,
    /// Free space of the data directory's file system.
    pub disk_free_bytes: u64,
    /// Size of the data directory's file system.
    pub disk_total_bytes: u64,
}

/// A topic's activity on one node in the last [`TOPIC_WINDOW_SAMPLES`] seconds.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct TopicActivity {
    /// The mean traffic.
    pub rates: Rates,
    /// Produce latency; `None` if no batch was acknowledged.
    pub produce_latency: Option<Latency>,
}

/// Traffic per second.
#[derive(Debug, Clone, Copy, PartialEq, Default, serde::Serialize, serde::Deserialize)]
pub struct Rates {
    /// Records acknowledged per second.
    pub records_in: f64,
    /// Bytes acknowledged per second.
    pub bytes_in: f64,
    /// Records read per second.
    pub records_out: f64,
    /// Bytes read per second.
    pub bytes_out: f64,
}

/// The latency percentiles of an interval. They are estimated from a histogram, and are at most 10 s.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Latency {
    /// The number of measurements; at least 1.
    pub count: u64,
    /// The median.
    pub p50: Duration,
    /// The 99th percentile.
    pub p99: Duration,
}

impl Latency {
    pub(crate) fn of(counts: &LatencyCounts) -> Option<Self> {
        Some(Self { count: counts.count(), p50: counts.percentile(50)?, p99: counts.percentile(99)? })
    }
}

/// A number of records and their size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Volume {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

impl Volume {
    /// The volume of an encoded record batch.
    pub(crate) fn of_batch(batch: &[u8]) -> Self {
        let records = duolog_record::BatchView::parse(batch).map_or(0, |view| view.record_count());
        Self { records: u64::try_from(records).unwrap_or(0), bytes: batch.len() as u64 }
    }

    /// The volume of a decoded record: its key, value and headers.
    pub(crate) fn of_record(record: &Record) -> Self {
        let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
        let headers: usize = record.headers.iter().map(|header| header.key.len() + length(&header.value)).sum();
        Self { records: 1, bytes: (length(&record.key) + length(&record.value) + headers) as u64 }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { records: self.records + other.records, bytes: self.bytes + other.bytes }
    }

    fn since(self, earlier: Self) -> Self {
        Self { records: self.records - earlier.records, bytes: self.bytes - earlier.bytes }
    }
}

/// The volumes in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Traffic {
    pub(crate) produced: Volume,
    pub(crate) consumed: Volume,
}

impl Traffic {
    pub(crate) fn plus(self, other: Self) -> Self {
        Self { produced: self.produced.plus(other.produced), consumed: self.consumed.plus(other.consumed) }
    }

    /// The traffic that the same counters counted after `earlier`.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self { produced: self.produced.since(earlier.produced), consumed: self.consumed.since(earlier.consumed) }
    }

    /// The rates of this traffic in a time that is not zero.
    pub(crate) fn rates(self, elapsed: Duration) -> Rates {
        let rate = |count: u64| count as f64 / elapsed.as_secs_f64();
        Rates {
            records_in: rate(self.produced.records),
            bytes_in: rate(self.produced.bytes),
            records_out: rate(self.consumed.records),
            bytes_out: rate(self.consumed.bytes),
        }
    }
}

#[derive(Debug, Default)]
struct VolumeCounter {
    records: AtomicU64,
    bytes: AtomicU64,
}

impl VolumeCounter {
    fn add(&self, volume: Volume) {
        self.records.fetch_add(volume.records, Ordering::Relaxed);
        self.bytes.fetch_add(volume.bytes, Ordering::Relaxed);
    }

    fn get(&self) -> Volume {
        Volume { records: self.records.load(Ordering::Relaxed), bytes: self.bytes.load(Ordering::Relaxed) }
    }
}

/// A topic's traffic in one broker group since the last sample.
#[derive(Debug, Default)]
pub(crate) struct Unsampled {
    produced: Tally,
    consumed: Tally,
    empty_reads: Tally,
    consumed_by: BTreeMap<GroupId, Tally>,
    sent_back_by: BTreeMap<GroupId, Tally>,
    pub(crate) produce_latency: LatencyCounts,
}

impl Unsampled {
    pub(crate) fn traffic(&self) -> Traffic {
        Traffic { produced: self.produced.volume(), consumed: self.consumed.volume() }
    }
}

/// The counters of a topic on this node. The metadata image owns them, so they end with the topic.
#[derive(Debug, Default)]
pub(crate) struct TopicCounters(Mutex<TopicCounts>);

#[derive(Debug, Default)]
struct TopicCounts {
    sampled: Traffic,
    unsampled: Vec<(BrokerGroupId, Unsampled)>,
}

impl TopicCounts {
    fn traffic(&self) -> Traffic {
        self.unsampled.iter().fold(self.sampled, |sum, (_, part)| sum.plus(part.traffic()))
    }
}

impl TopicCounters {
    /// The traffic since the start of the node.
    pub(crate) fn traffic(&self) -> Traffic {
        self.0.lock().traffic()
    }

    /// Returns the traffic since the previous call.
    pub(crate) fn sample(&self) -> Vec<(BrokerGroupId, Unsampled)> {
        let mut counts = self.0.lock();
        counts.sampled = counts.traffic();
        std::mem::take(&mut counts.unsampled)
    }

    /// Whether a consumer group has read records since the last sample.
    pub(crate) fn has_unsampled_reads(&self, broker_group: BrokerGroupId, group: &GroupId) -> bool {
        self.0.lock().unsampled.iter().any(|(id, part)| *id == broker_group && part.consumed_by.contains_key(group))
    }
}

/// The counters of this node.
#[derive(Debug, Default)]
pub(crate) struct NodeCounters {
    produced: VolumeCounter,
    consumed: VolumeCounter,
    /// By [`Durability::to_bits`].
    produce_latency: [LatencyHistogram; 4],
    /// Whether any topic has unsampled traffic.
    has_news: AtomicBool,
}

impl NodeCounters {
    /// Counts an acknowledged batch.
    pub(crate) fn count_produced(
        &self,
        topic: &TopicCounters,
        broker_group: BrokerGroupId,
        volume: Volume,
        mode: Durability,
        took: Duration,
    ) {
        self.update(topic, broker_group, |part| {
            part.produced += Tally::of_request(volume);
            part.produce_latency.observe(took);
        });
        self.produced.add(volume);
        self.produce_latency[usize::from(mode.to_bits())].observe(took);
    }

    /// Counts one read. `group` is `None` for a Kafka fetch, whose idle partitions do not count as empty reads.
    pub(crate) fn count_consumed(
        &self,
        topic: &TopicCounters,
        broker_group: BrokerGroupId,
        group: Option<&GroupId>,
        volumes: impl IntoIterator<Item = Volume>,
    ) {
        let Some(volume) = volumes.into_iter().reduce(Volume::plus) else {
            if group.is_some() {
                self.update(topic, broker_group, |part| part.empty_reads.requests += 1);
            }
            return;
        };
        self.update(topic, broker_group, |part| {
            part.consumed += Tally::of_request(volume);
            if let Some(group) = group {
                count_request(&mut part.consumed_by, group, volume);
            }
        });
        self.consumed.add(volume);
    }

    /// Counts a message of `topic` that a consumer has sent back.
    pub(crate) fn count_sent_back(
        &self,
        topic: &TopicCounters,
        broker_group: BrokerGroupId,
        group: &GroupId,
        volume: Volume,
    ) {
        self.update(topic, broker_group, |part| count_request(&mut part.sent_back_by, group, volume));
    }

    fn update(&self, topic: &TopicCounters, broker_group: BrokerGroupId, change: impl FnOnce(&mut Unsampled)) {
        let mut counts = topic.0.lock();
        let parts = &mut counts.unsampled;
        let at = parts.iter().position(|(id, _)| *id == broker_group).unwrap_or(parts.len());
        if at == parts.len() {
            parts.push((broker_group, Unsampled::default()));
            self.has_news.store(true, Ordering::Release);
        }
        change(&mut parts[at].1);
    }

    /// Whether a topic has unsampled traffic. If so, the caller must sample all topics.
    pub(crate) fn take_news(&self) -> bool {
        self.has_news.swap(false, Ordering::AcqRel)
    }

    pub(crate) fn traffic(&self) -> Traffic {
        Traffic { produced: self.produced.get(), consumed: self.consumed.get() }
    }

    pub(crate) fn produce_latency(&self, mode: Durability) -> LatencyCounts {
        self.produce_latency[usize::from(mode.to_bits())].counts()
    }
}

/// Copies the group's name only for its first request.
fn count_request(tallies: &mut BTreeMap<GroupId, Tally>, group: &GroupId, volume: Volume) {
    if let Some(tally) = tallies.get_mut(group) {
        *tally += Tally::of_request(volume);
    } else {
        tallies.insert(group.clone(), Tally::of_request(volume));
    }
}
