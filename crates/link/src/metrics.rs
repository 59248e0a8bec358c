//! The metrics of links. A node reports the partitions that it leads, and the leader of the system group reports the rest.

use std::collections::BTreeMap;
use std::fmt;

use duolog_admin_api::{MirrorPartitionStatus, MirrorState};
use duolog_types::TopicId;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::copy::status;
use crate::links::Links;

const LAG_OFFSETS: &str = "duolog_link_lag_offsets";
const LAG_SECONDS: &str = "duolog_link_lag_seconds";
const UNKNOWN_LAG: &str = "duolog_link_unknown_lag_partitions";
const COMMIT_AGE: &str = "duolog_link_commit_age_seconds";
const STOPPED: &str = "duolog_link_stopped_partitions";
const FAILING: &str = "duolog_link_failing_partitions";
const SKIPPED: &str = "duolog_link_skipped_offsets";
const LATE: &str = "duolog_link_late_offsets";
const PROBLEMS: &str = "duolog_link_problems";
const PAUSED: &str = "duolog_link_paused";
const GAUGES: [(&str, &str); 10] = [
    (LAG_OFFSETS, "Offsets of the source that are not copied yet."),
    (LAG_SECONDS, "Age of the newest state of the source that the mirror is known to have."),
    (UNKNOWN_LAG, "Mirror partitions that have not caught up under their current leader."),
    (COMMIT_AGE, "Age of the source's commits that all copied groups have."),
    (STOPPED, "Mirror partitions that the source no longer continues."),
    (FAILING, "Mirror partitions whose last attempt failed."),
    (SKIPPED, "Offsets that the source deleted before they were copied."),
    (LATE, "Offsets of a promoted topic that only the source has."),
    (PROBLEMS, "Problems of the last pass over topics, configs, offsets and ACLs."),
    (PAUSED, "Whether the link is paused."),
];
const COUNTERS: [(&str, &str); 2] = [
    ("duolog_link_copied_bytes", "Bytes of the batches that were copied."),
    ("duolog_link_copied_records", "Records that were copied."),
];

/// The name of a gauge, its labels and its value.
type Sample = (&'static str, Vec<(&'static str, String)>, i64);

impl Links {
    /// Adds the metrics of links, which are read at each scrape.
    pub fn register_metrics(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(LinkCollector(self.clone())));
    }
}

struct LinkCollector(Links);

impl fmt::Debug for LinkCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinkCollector")
    }
}

impl Collector for LinkCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let all = self.0.broker.mirrors().links();
        let samples: Vec<Sample> = all.iter().flat_map(|link| self.samples(&link.name, link.is_paused)).collect();
        for (name, help) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (_, labels, value) in samples.iter().filter(|sample| sample.0 == name) {
                family.encode_family(labels)?.encode_gauge(value)?;
            }
        }
        for (index, (name, help)) in COUNTERS.into_iter().enumerate() {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for link in &all {
                let local = self.0.local(&link.name);
                let labels = [("link", link.name.as_str())];
                [&local.copied_bytes, &local.copied_records][index].encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

impl LinkCollector {
    fn samples(&self, link: &str, is_paused: bool) -> Vec<Sample> {
        let mirrors = self.0.broker.mirrors();
        let mut samples = Vec::new();
        let mut add = |name, topic: Option<&String>, value| {
            let labels = [("link", link.to_owned())].into_iter().chain(topic.map(|topic| ("topic", topic.clone())));
            samples.push((name, labels.collect(), value));
        };
        if let Some(report) = &*self.0.local(link).report.lock() {
            add(PAUSED, None, i64::from(is_paused));
            add(PROBLEMS, None, report.problems.len() as i64);
            if let Some(at) = report.commits_at {
                add(COMMIT_AGE, None, at.elapsed().as_secs().cast_signed());
            }
            report.late_offsets.iter().for_each(|(topic, offsets)| add(LATE, Some(topic), *offsets));
        }
        let mut led = BTreeMap::<TopicId, Vec<MirrorPartitionStatus>>::new();
        for (id, status) in mirrors.terms().iter().flat_map(|term| status::of_term(&self.0, link, term)) {
            led.entry(id.topic).or_default().push(status);
        }
        for topic in mirrors.topics(link) {
            let (Some(partitions), topic) = (led.get(&topic.id), Some(&topic.name)) else { continue };
            let count = |state| partitions.iter().filter(|status| status.state == state).count() as i64;
            let is_copying = !is_paused && count(MirrorState::Copying) == partitions.len() as i64;
            if let Some(lag) = status::total_lag(partitions).filter(|_| is_copying) {
                add(LAG_OFFSETS, topic, lag);
            }
            if let Some(lag_ms) = partitions.iter().try_fold(0, |max, status| Some(status.lag_ms?.max(max))) {
                add(LAG_SECONDS, topic, (lag_ms / 1_000).cast_signed());
            }
            add(UNKNOWN_LAG, topic, partitions.iter().filter(|status| status.lag_ms.is_none()).count() as i64);
            add(STOPPED, topic, count(MirrorState::Stopped));
            add(FAILING, topic, if is_paused { 0 } else { count(MirrorState::Failing) });
            add(SKIPPED, topic, partitions.iter().map(|status| status.skipped).sum());
        }
        samples
    }
}
