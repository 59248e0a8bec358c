//! The sampler: once per second, it turns the counters of [`crate::monitoring::activity`] into the node's recent history.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use duolog_types::{BrokerGroupId, Durability, LatencyCounts, TimestampMs, TopicId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::metadata::image::MetadataImage;
use crate::monitoring::activity::{
    HISTORY_SAMPLES, Latency, SAMPLE_INTERVAL, Sample, Statistic, Statistics, Subject, TOPIC_WINDOW_SAMPLES,
    TopicActivity, Traffic,
};
use crate::operations::Operations;
use crate::partition::PartitionService;

/// The results of the sampler.
#[derive(Default)]
pub(crate) struct History {
    samples: VecDeque<Sample>,
    topics: Option<Arc<BTreeMap<TopicId, TopicActivity>>>,
    pub(crate) statistics: Statistics,
    /// The start of this node.
    pub(crate) started_at: TimestampMs,
}

impl Operations {
    /// This node's samples of the last five minutes, oldest first. With `after`, only those with a later time. A node
    /// has no samples from before its start.
    #[must_use]
    pub fn activity_history(&self, after: Option<TimestampMs>) -> Vec<Sample> {
        let history = self.0.history.lock();
        history.samples.iter().filter(|sample| after.is_none_or(|after| sample.time > after)).copied().collect()
    }

    /// The recent activity of the topics on this node. A topic without an entry had no traffic here. `None` until the
    /// first sample.
    #[must_use]
    pub fn topic_activity(&self) -> Option<Arc<BTreeMap<TopicId, TopicActivity>>> {
        self.0.history.lock().topics.clone()
    }

    /// This node's part of a broker group's statistic, up to the last sample. `None` if the subject had no traffic here,
    /// or is a topic or a consumer group that has been idle for a day.
    #[must_use]
    pub fn statistic(&self, broker_group: BrokerGroupId, subject: &Subject) -> Option<Statistic> {
        // The lock keeps the sampler from moving a group's first reads between the two lookups.
        let history = self.0.history.lock();
        history.statistics.get(broker_group, subject).or_else(|| {
            let Subject::ConsumedBy(topic, group) = subject else { return None };
            let catalog = self.metadata.catalog();
            catalog.by_id(*topic)?.counters.has_unsampled_reads(broker_group, group).then(Statistic::default)
        })
    }

    /// Starts the sampler. The simulation runs without it, because it depends on the wall clock.
    pub(crate) fn start_sampler(&self) {
        self.0.history.lock().started_at = self.clock().now();
        let sampler = run(self.partitions.clone(), self.0.history.clone());
        self.replicas.cluster.tasks().spawn_optional("activity-sampler", None, sampler);
    }
}

async fn run(service: PartitionService, history: Arc<Mutex<History>>) {
    let mut before = Totals::read(&service);
    let mut window = TopicWindow::default();
    loop {
        tokio::time::sleep(until_next_sample(service.replicas.clock().now())).await;
        // A timer of its own would wake an idle node more often.
        service.read_ahead.expire();
        let totals = Totals::read(&service);
        let elapsed = totals.at - before.at;
        let traffic = totals.traffic.since(before.traffic);
        let by_mode: [LatencyCounts; 4] = std::array::from_fn(|at| totals.produce[at].since(&before.produce[at]));
        let disk = service.replicas.cluster.disk_space().usage;
        let sample = Sample {
            time: service.replicas.clock().now(),
            rates: traffic.rates(elapsed),
            produce_latency: Latency::of(&merged(&by_mode)),
            produce_latency_by_mode: std::array::from_fn(|at| (Durability::ALL[at], Latency::of(&by_mode[at]))),
            fsync_latency: Latency::of(&totals.fsync.since(&before.fsync)),
            disk_free_bytes: disk.free_bytes,
            disk_total_bytes: disk.total_bytes,
        };
        before = totals;

        let mut history = history.lock();
        history.statistics.advance(elapsed, sample.time);
        // An idle node does not look at its topics.
        let catalog = service.counters.take_news().then(|| service.metadata.catalog());
        let interval = catalog.map(|catalog| sample_topics(&catalog, &mut history.statistics));
        window.advance(elapsed, interval.unwrap_or_default());
        if history.samples.len() == HISTORY_SAMPLES {
            history.samples.pop_front();
        }
        history.samples.push_back(sample);
        history.topics = Some(Arc::new(window.activity()));
    }
}

/// Adds the topics' traffic since the last sample to the statistics, and returns it.
fn sample_topics(catalog: &MetadataImage, statistics: &mut Statistics) -> TopicCounts {
    let mut interval = TopicCounts::new();
    for topic in catalog.topics() {
        for (broker_group, part) in topic.counters.sample() {
            statistics.record(topic.id, broker_group, &part);
            if part.traffic() != Traffic::default() {
                let sum = interval.entry(topic.id).or_default();
                sum.0 = sum.0.plus(part.traffic());
                sum.1.merge(&part.produce_latency);
            }
        }
    }
    interval
}

/// The time to the next full second that is at least half a second away. The samples of all nodes then line up.
fn until_next_sample(now: TimestampMs) -> Duration {
    let rest = SAMPLE_INTERVAL - Duration::from_millis(now.0.rem_euclid(1_000).unsigned_abs());
    if rest < SAMPLE_INTERVAL / 2 { rest + SAMPLE_INTERVAL } else { rest }
}

fn merged<'a>(parts: impl IntoIterator<Item = &'a LatencyCounts>) -> LatencyCounts {
    let mut all = LatencyCounts::default();
    for part in parts {
        all.merge(part);
    }
    all
}

/// The node's counters at one time.
struct Totals {
    at: Instant,
    traffic: Traffic,
    /// In the order of [`Durability::ALL`].
    produce: [LatencyCounts; 4],
    fsync: LatencyCounts,
}

impl Totals {
    fn read(service: &PartitionService) -> Self {
        let flushes: Vec<_> = service.replicas.all().map(|replica| replica.group().log().flush_latency()).collect();
        Self {
            at: Instant::now(),
            traffic: service.counters.traffic(),
            produce: Durability::ALL.map(|mode| service.counters.produce_latency(mode)),
            fsync: merged(&flushes),
        }
    }
}

/// The traffic and produce latency of the topics that have any.
type TopicCounts = BTreeMap<TopicId, (Traffic, LatencyCounts)>;

/// The topics' traffic in the last intervals.
#[derive(Default)]
struct TopicWindow {
    /// The length and the traffic of each interval.
    intervals: VecDeque<(Duration, TopicCounts)>,
}

impl TopicWindow {
    fn advance(&mut self, elapsed: Duration, interval: TopicCounts) {
        if self.intervals.len() == TOPIC_WINDOW_SAMPLES {
            self.intervals.pop_front();
        }
        self.intervals.push_back((elapsed, interval));
    }

    fn activity(&self) -> BTreeMap<TopicId, TopicActivity> {
        let elapsed: Duration = self.intervals.iter().map(|(elapsed, _)| *elapsed).sum();
        let mut sums = TopicCounts::new();
        for (id, (traffic, latency)) in self.intervals.iter().flat_map(|(_, topics)| topics) {
            let sum = sums.entry(*id).or_default();
            sum.0 = sum.0.plus(*traffic);
            sum.1.merge(latency);
        }
        let activity = |(traffic, latency): &(Traffic, LatencyCounts)| TopicActivity {
            rates: traffic.rates(elapsed),
            produce_latency: Latency::of(latency),
        };
        sums.iter().map(|(id, sum)| (*id, activity(sum))).collect()
    }
}
