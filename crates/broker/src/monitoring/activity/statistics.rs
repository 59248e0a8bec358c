//! The traffic of the last day on this node, per broker group: in all, per topic and per consumer group.
//!
//! A series sums its traffic in buckets of ten seconds, ten minutes and one hour. A bucket at the start of a window counts
//! in proportion to its part in the window.

use std::collections::{BTreeMap, VecDeque};
use std::ops::AddAssign;
use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, LatencyCounts, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use super::{Unsampled, Volume};

/// The most series of topics and consumer groups. One takes at most 2 KiB.
const SERIES_MAX: usize = 50_000;
const MINUTE_S: u64 = 60;
const DAY_S: u64 = 86_400;
/// The width of the buckets and the time that they cover, in seconds.
const RESOLUTIONS_S: [(u64, u64); 3] = [(10, MINUTE_S), (600, 3_600), (3_600, DAY_S)];

/// What a statistic of a broker group counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// Acknowledged records.
    Produced,
    /// Records that consumers of any protocol have read.
    Consumed,
    /// Pulls and receives that returned nothing.
    EmptyReads,
    /// Acknowledged records of a topic.
    ProducedTo(TopicId),
    /// Records that a RocketMQ consumer group has read. A Kafka fetch names no group.
    ConsumedBy(TopicId, GroupId),
    /// Messages that a consumer group has sent back for a retry, by their original topic.
    SentBackBy(TopicId, GroupId),
}

impl Subject {
    fn topic(&self) -> Option<TopicId> {
        match self {
            Self::Produced | Self::Consumed | Self::EmptyReads => None,
            Self::ProducedTo(topic) | Self::ConsumedBy(topic, _) | Self::SentBackBy(topic, _) => Some(*topic),
        }
    }
}

/// An amount of traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tally {
    /// The writes or reads, each of one partition.
    pub requests: u64,
    /// Their records.
    pub records: u64,
    /// The size of their records.
    pub bytes: u64,
}

impl Tally {
    pub(super) fn of_request(volume: Volume) -> Self {
        Self { requests: 1, records: volume.records, bytes: volume.bytes }
    }

    pub(super) fn volume(self) -> Volume {
        Volume { records: self.records, bytes: self.bytes }
    }

    fn share(self, part: u64, whole: u64) -> Self {
        let share = |count: u64| (count * part + whole / 2) / whole;
        Self { requests: share(self.requests), records: share(self.records), bytes: share(self.bytes) }
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.records += other.records;
        self.bytes += other.bytes;
    }
}

/// A period that ends at the last sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Window {
    /// 10 s.
    TenSeconds,
    /// 60 s.
    Minute,
    /// 600 s.
    TenMinutes,
    /// 3,600 s.
    Hour,
    /// 86,400 s.
    Day,
}

const WINDOWS_S: [u64; 5] = [10, MINUTE_S, 600, 3_600, DAY_S];

/// The traffic of a [`Subject`]. The statistics of all nodes add up to the broker group's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Statistic {
    windows: [Tally; 5],
    /// Since the start of the node.
    pub total: Tally,
    /// The records of `total` before the last midnight, in UTC.
    pub records_before_today: u64,
    /// The same for the midnight before.
    pub records_before_yesterday: u64,
}

impl Statistic {
    /// The traffic in a window.
    #[must_use]
    pub fn within(&self, window: Window) -> Tally {
        self.windows[window as usize]
    }

    /// The mean of a figure in a window, per second.
    #[must_use]
    pub fn rate(&self, window: Window, figure: fn(Tally) -> u64) -> f64 {
        figure(self.within(window)) as f64 / WINDOWS_S[window as usize] as f64
    }
}

impl AddAssign for Statistic {
    fn add_assign(&mut self, other: Self) {
        for (own, other) in self.windows.iter_mut().zip(other.windows) {
            *own += other;
        }
        self.total += other.total;
        self.records_before_today += other.records_before_today;
        self.records_before_yesterday += other.records_before_yesterday;
    }
}

#[derive(Default)]
struct Series {
    /// For each of [`RESOLUTIONS_S`], the buckets with traffic. Each has its exclusive end.
    buckets: [VecDeque<(u64, Tally)>; 3],
    changed_at_s: u64,
    total: Tally,
    records_before_today: u64,
    records_before_yesterday: u64,
}

impl Series {
    /// Adds the traffic of the second before `now_s`.
    fn add(&mut self, now_s: u64, tally: Tally) {
        self.total += tally;
        self.changed_at_s = now_s;
        for (buckets, (width_s, span_s)) in self.buckets.iter_mut().zip(RESOLUTIONS_S) {
            let end_s = now_s.next_multiple_of(width_s);
            match buckets.back_mut() {
                Some((last_s, sum)) if *last_s == end_s => *sum += tally,
                _ => {
                    buckets.retain(|(end_s, _)| end_s + span_s > now_s);
                    buckets.push_back((end_s, tally));
                }
            }
        }
    }

    fn sum(&self, now_s: u64, window_s: u64) -> Tally {
        let finest = RESOLUTIONS_S.partition_point(|(_, span_s)| *span_s < window_s);
        let width_s = RESOLUTIONS_S[finest].0;
        let mut sum = Tally::default();
        for (end_s, tally) in &self.buckets[finest] {
            sum += tally.share((end_s + window_s).saturating_sub(now_s).min(width_s), width_s);
        }
        sum
    }
}

/// All series of a node.
#[derive(Default)]
pub(crate) struct Statistics {
    /// The time of the last sample, since the start of the node.
    now_s: u64,
    /// Days since the Unix epoch.
    day: i64,
    series: BTreeMap<(BrokerGroupId, Subject), Series>,
    latency_this_minute: BTreeMap<BrokerGroupId, LatencyCounts>,
    latency_last_minute: BTreeMap<BrokerGroupId, LatencyCounts>,
}

impl Statistics {
    /// Moves on to the next sample, which is taken at `time`.
    pub(crate) fn advance(&mut self, elapsed: Duration, time: TimestampMs) {
        let minute = self.now_s / MINUTE_S;
        self.now_s += (elapsed + Duration::from_millis(500)).as_secs().max(1);
        if self.now_s / MINUTE_S > minute {
            self.latency_last_minute = std::mem::take(&mut self.latency_this_minute);
            // At the limit, idle series make room for active ones.
            let idle_s_max = if self.series.len() < SERIES_MAX { DAY_S } else { MINUTE_S };
            let oldest_s = self.now_s.saturating_sub(idle_s_max);
            self.series.retain(|(_, subject), series| subject.topic().is_none() || series.changed_at_s >= oldest_s);
        }
        let day = time.0 / 1_000 / DAY_S.cast_signed();
        if day > self.day {
            for series in self.series.values_mut() {
                series.records_before_yesterday = series.records_before_today;
                series.records_before_today = series.total.records;
            }
        }
        self.day = day;
    }

    /// Adds a topic's traffic since the previous sample.
    pub(crate) fn record(&mut self, topic: TopicId, broker_group: BrokerGroupId, traffic: &Unsampled) {
        self.latency_this_minute.entry(broker_group).or_default().merge(&traffic.produce_latency);
        self.add(broker_group, Subject::Produced, traffic.produced);
        self.add(broker_group, Subject::Consumed, traffic.consumed);
        self.add(broker_group, Subject::EmptyReads, traffic.empty_reads);
        self.add(broker_group, Subject::ProducedTo(topic), traffic.produced);
        for (group, tally) in &traffic.consumed_by {
            self.add(broker_group, Subject::ConsumedBy(topic, group.clone()), *tally);
        }
        for (group, tally) in &traffic.sent_back_by {
            self.add(broker_group, Subject::SentBackBy(topic, group.clone()), *tally);
        }
    }

    fn add(&mut self, broker_group: BrokerGroupId, subject: Subject, tally: Tally) {
        let has_room = subject.topic().is_none() || self.series.len() < SERIES_MAX;
        let key = (broker_group, subject);
        if tally.requests > 0 && (has_room || self.series.contains_key(&key)) {
            self.series.entry(key).or_default().add(self.now_s, tally);
        }
    }

    pub(crate) fn get(&self, broker_group: BrokerGroupId, subject: &Subject) -> Option<Statistic> {
        let series = self.series.get(&(broker_group, subject.clone()))?;
        Some(Statistic {
            windows: WINDOWS_S.map(|window_s| series.sum(self.now_s, window_s)),
            total: series.total,
            records_before_today: series.records_before_today,
            records_before_yesterday: series.records_before_yesterday,
        })
    }

    /// The produce latency in the last complete minute.
    pub(crate) fn produce_latency(&self, broker_group: BrokerGroupId) -> LatencyCounts {
        self.latency_last_minute.get(&broker_group).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: BrokerGroupId = BrokerGroupId(1);
    const ONE: Tally = Tally { requests: 1, records: 1, bytes: 1 };

    fn wait(statistics: &mut Statistics, seconds: u64) {
        let time = TimestampMs((statistics.now_s + seconds).cast_signed() * 1_000);
        statistics.advance(Duration::from_secs(seconds), time);
    }

    fn topic(number: usize) -> Subject {
        Subject::ProducedTo(TopicId((number as u128).to_be_bytes()))
    }

    #[test]
    fn windows_slide_and_old_buckets_go() {
        let mut series = Series::default();
        let now_s = DAY_S + 7_777;
        (1..=now_s).for_each(|second| series.add(second, ONE));
        let sums = |at_s| WINDOWS_S.map(|window_s| series.sum(at_s, window_s).records);
        assert_eq!(sums(now_s), WINDOWS_S);
        assert_eq!(sums(now_s + 30), [0, 30, 570, 3_570, DAY_S - 30]);
        assert_eq!(sums(now_s + 2 * DAY_S), [0; 5]);
        assert_eq!(series.buckets.each_ref().map(VecDeque::len), [7, 7, 25]);
    }

    #[test]
    fn totals_are_noted_at_midnight_and_outlast_idle_topics() {
        let mut statistics = Statistics::default();
        for records in [1, 10, 100] {
            wait(&mut statistics, DAY_S);
            let traffic = Unsampled { produced: Tally { records, ..ONE }, ..Unsampled::default() };
            statistics.record(TopicId([0; 16]), BROKER, &traffic);
        }
        let all = statistics.get(BROKER, &Subject::Produced).unwrap();
        assert_eq!((all.records_before_yesterday, all.records_before_today, all.total.records), (1, 11, 111));
        assert_eq!(statistics.get(BROKER, &topic(0)), Some(all));
        wait(&mut statistics, DAY_S + 1);
        assert_eq!(statistics.series.into_keys().collect::<Vec<_>>(), [(BROKER, Subject::Produced)]);
    }

    #[test]
    fn at_the_limit_a_new_series_waits_for_an_idle_one() {
        let mut statistics = Statistics::default();
        statistics.series.extend((0..SERIES_MAX).map(|number| ((BROKER, topic(number)), Series::default())));
        for expected in [[Some(1), Some(1), None], [Some(2), Some(2), Some(1)]] {
            wait(&mut statistics, 40);
            let totals = [Subject::Produced, topic(0), topic(SERIES_MAX)].map(|subject| {
                statistics.add(BROKER, subject.clone(), ONE);
                statistics.get(BROKER, &subject).map(|found| found.total.records)
            });
            assert_eq!(totals, expected);
        }
    }
}
