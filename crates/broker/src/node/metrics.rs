//! Prometheus metrics of a node's broker groups and topics. See `docs/reference/metrics.md`.

use std::collections::HashMap;
use std::fmt::{Display, Write};

use duolog_replication::DiskState;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, Offset, TopicPartition};

use crate::metadata::consumers;
use crate::metadata::image::{MetadataImage, Topic};
use crate::node::broker::Broker;
use crate::prometheus::{label_value, metric_head};
use crate::replica::Replica;

/// Byte limit for all lag lines. Any offset commit creates a group, and group names may be long.
const LAG_BYTES_MAX: usize = 8 << 20;

/// A metric's name, type and help text.
struct Metric(&'static str, &'static str, &'static str);

/// A metric with one value per broker group.
struct OfGroup(Metric, fn(&Replica) -> u64);

const BUILD_INFO: Metric = Metric("duolog_build_info", "gauge", "1, with the version of the binary.");
const DISK_FREE: Metric = Metric("duolog_node_disk_free_bytes", "gauge", "Free bytes of the data directory's disk.");
const DISK_TOTAL: Metric = Metric("duolog_node_disk_total_bytes", "gauge", "Size of the data directory's disk.");
const READ_ONLY: Metric = Metric("duolog_node_read_only", "gauge", "1 while the disk is too full for more records.");
const DRAINED: Metric = Metric("duolog_node_drained", "gauge", "1 while the node is drained of leaderships.");
const GUARDED: Metric = Metric("duolog_broker_group_guarded", "gauge", "1 while the power-loss guard is active.");
const WATERMARK: Metric = Metric(
    "duolog_broker_group_watermark_next_index",
    "gauge",
    "Leader only: the first log index that has not reached the watermark in this term.",
);
const HIGH_WATERMARK: Metric =
    Metric("duolog_partition_high_watermark", "gauge", "First offset that consumers may not see yet.");
const LOG_END: Metric = Metric("duolog_partition_log_end_offset", "gauge", "Next offset to be assigned.");
const EXPOSURE_RECORDS: Metric =
    Metric("duolog_topic_exposure_records", "gauge", "Acknowledged records that could still be lost.");
const EXPOSURE_BYTES: Metric =
    Metric("duolog_topic_exposure_bytes", "gauge", "Acknowledged bytes that could still be lost.");
const EXPOSURE_AGE: Metric =
    Metric("duolog_topic_exposure_age_ms", "gauge", "Age of the oldest exposed record in milliseconds.");
const OFFSETS_PULLED_BACK: Metric =
    Metric("duolog_group_offsets_pulled_back_total", "counter", "Committed offsets truncated after an allowed loss.");
const LAG: Metric =
    Metric("duolog_consumer_group_lag", "gauge", "Records from a committed offset to the high watermark.");
const LAG_CUT: Metric = Metric("duolog_consumer_group_lag_cut", "gauge", "1 while the lag metrics are truncated.");

const OF_GROUPS: &[OfGroup] = &[
    OfGroup(
        Metric("duolog_broker_group_leader", "gauge", "1 if this node is the leader and holds a valid lease."),
        |replica| {
            let leadership = replica.leadership();
            u64::from(leadership.is_self && replica.group().lease_is_valid(leadership.term))
        },
    ),
    OfGroup(Metric("duolog_broker_group_term", "gauge", "The newest Raft term that this node knows."), |replica| {
        replica.leadership().term.0
    }),
    OfGroup(Metric("duolog_broker_group_applied_index", "gauge", "Log index of the last applied entry."), |replica| {
        replica.group().applied().borrow().map_or(0, |mark| mark.index)
    }),
    OfGroup(
        Metric("duolog_broker_group_installed_snapshots_total", "counter", "Snapshots that were installed."),
        |replica| replica.group().installed_snapshots(),
    ),
    OfGroup(
        Metric("duolog_broker_group_scrubbed_bytes_total", "counter", "Bytes that the scrubber has verified."),
        |replica| replica.group().scrub_counts().verified_bytes(),
    ),
    OfGroup(Metric("duolog_broker_group_damaged_entries_total", "counter", "Log entries found corrupt."), |replica| {
        replica.group().scrub_counts().damaged()
    }),
    OfGroup(
        Metric("duolog_broker_group_repaired_entries_total", "counter", "Corrupt log entries repaired."),
        |replica| replica.group().scrub_counts().repaired(),
    ),
    OfGroup(
        Metric(
            "duolog_broker_group_batches_ahead_total",
            "counter",
            "Batches accepted ahead of the replicated sequence after an allowed loss.",
        ),
        Replica::ahead,
    ),
    OfGroup(
        Metric(
            "duolog_broker_group_oversized_records_total",
            "counter",
            "Records skipped for RocketMQ consumers: they decompress to more than 64 MiB.",
        ),
        Replica::unreadable,
    ),
    OfGroup(
        Metric("duolog_broker_group_producers_expired_total", "counter", "Idle idempotent producers expired."),
        Replica::expired_producers,
    ),
    OfGroup(
        Metric("duolog_group_offsets_expired_total", "counter", "Committed offsets that expired."),
        Replica::expired_offsets,
    ),
];

impl Metric {
    fn head(&self, text: &mut String) {
        let Self(name, kind, help) = self;
        metric_head(text, name, kind, help);
    }

    fn line(&self, text: &mut String, labels: &str, value: impl Display) {
        let name = self.0;
        // Writing to a string does not fail.
        let _ = match labels {
            "" => writeln!(text, "{name} {value}"),
            labels => writeln!(text, "{name}{{{labels}}} {value}"),
        };
    }
}

impl Broker {
    /// All gauges of this node's broker groups; those of a leader only where this node leads. Reads committed offsets from the disk.
    #[must_use]
    pub fn render_metrics(&self) -> String {
        let mut text = String::new();
        self.render_node(&mut text);
        self.render_groups(&mut text);
        self.render_partitions(&mut text);
        self.render_exposure(&mut text);
        self.render_coordinators(&mut text);
        self.render_lags(&mut text);
        text
    }

    /// The applied index and state hash of every broker group, for comparing replicas.
    ///
    /// # Errors
    /// A state cannot be read.
    pub fn state_hashes(&self) -> Result<Vec<(BrokerGroupId, u64, u64)>, String> {
        let mut hashes = Vec::new();
        for replica in self.0.replicas.all() {
            let (applied, hash) = replica.tables().state_hash().map_err(|error| error.to_string())?;
            hashes.push((replica.id(), applied.map_or(0, |applied| applied.index.0), hash));
        }
        Ok(hashes)
    }

    fn render_node(&self, text: &mut String) {
        BUILD_INFO.head(text);
        BUILD_INFO.line(text, concat!("version=\"", env!("CARGO_PKG_VERSION"), "\""), 1);
        let cluster = &self.0.replicas.cluster;
        let space = cluster.disk_space();
        for (metric, value) in [
            (DISK_FREE, space.usage.free_bytes),
            (DISK_TOTAL, space.usage.total_bytes),
            (READ_ONLY, u64::from(space.state != DiskState::Writable)),
            (DRAINED, u64::from(cluster.is_drained())),
        ] {
            metric.head(text);
            metric.line(text, "", value);
        }
    }

    fn render_groups(&self, text: &mut String) {
        for OfGroup(metric, value) in OF_GROUPS {
            metric.head(text);
            for replica in self.0.replicas.all() {
                metric.line(text, &of_group(replica.id()), value(replica));
            }
        }
        GUARDED.head(text);
        for replica in self.0.replicas.all() {
            let is_guarded = self.0.replicas.cluster.guard().is_guarded(replica.id());
            GUARDED.line(text, &of_group(replica.id()), u8::from(is_guarded));
        }
        WATERMARK.head(text);
        for replica in self.0.replicas.all().filter(|replica| replica.leadership().is_self) {
            let marks = *replica.group().watermarks().borrow();
            for (mark, next) in [
                ("appended", marks.appended_next),
                ("flushed", marks.flushed_next),
                ("received", marks.received_next),
                ("committed", marks.committed_next),
            ] {
                WATERMARK.line(text, &format!("{},watermark=\"{mark}\"", of_group(replica.id())), next);
            }
        }
    }

    fn render_partitions(&self, text: &mut String) {
        let (mut high_watermarks, mut log_ends) = (String::new(), String::new());
        let catalog = self.0.metadata.catalog();
        for (topic, partition, (high_watermark, log_end)) in self.led_partitions(&catalog) {
            let labels = format!("topic=\"{}\",partition=\"{}\"", topic.row.name, partition.partition);
            HIGH_WATERMARK.line(&mut high_watermarks, &labels, high_watermark);
            LOG_END.line(&mut log_ends, &labels, log_end);
        }
        for (metric, lines) in [(HIGH_WATERMARK, high_watermarks), (LOG_END, log_ends)] {
            metric.head(text);
            text.push_str(&lines);
        }
    }

    fn render_exposure(&self, text: &mut String) {
        let (mut records, mut bytes, mut ages) = (String::new(), String::new(), String::new());
        for topic in self.0.metadata.catalog().topics() {
            let led = self.led_exposure(topic);
            if led.partitions == 0 {
                continue;
            }
            for (loss, exposure) in [("leader", led.leader_loss), ("power", led.power_loss)] {
                let labels = format!("topic=\"{}\",loss=\"{loss}\"", topic.row.name);
                EXPOSURE_RECORDS.line(&mut records, &labels, exposure.records);
                EXPOSURE_BYTES.line(&mut bytes, &labels, exposure.bytes);
                EXPOSURE_AGE.line(&mut ages, &labels, exposure.age_ms);
            }
        }
        for (metric, lines) in [(EXPOSURE_RECORDS, records), (EXPOSURE_BYTES, bytes), (EXPOSURE_AGE, ages)] {
            metric.head(text);
            text.push_str(&lines);
        }
    }

    fn render_coordinators(&self, text: &mut String) {
        OFFSETS_PULLED_BACK.head(text);
        for (group, coordinator) in self.0.groups.shards.iter() {
            OFFSETS_PULLED_BACK.line(text, &of_group(*group), coordinator.truncated_offsets());
        }
    }

    /// The partition leader reports each lag, because only it knows the high watermark. It reads committed offsets from
    /// its local replica, which may briefly trail a remote coordinator.
    fn render_lags(&self, text: &mut String) {
        let catalog = self.0.metadata.catalog();
        let led = self.led_partitions(&catalog).map(|(topic, at, (high_watermark, _))| (at, (topic, high_watermark)));
        let led: HashMap<TopicPartition, (&Topic, Offset)> = led.collect();
        let mut lags = String::new();
        let is_cut = !led.is_empty() && self.render_lags_in(&catalog, &led, &mut lags);
        LAG.head(text);
        text.push_str(&lags);
        LAG_CUT.head(text);
        LAG_CUT.line(text, "", u8::from(is_cut));
    }

    /// Returns whether the output was truncated.
    fn render_lags_in(
        &self,
        catalog: &MetadataImage,
        led: &HashMap<TopicPartition, (&Topic, Offset)>,
        lags: &mut String,
    ) -> bool {
        for replica in self.0.replicas.all() {
            let tables = replica.tables();
            // An unreadable state stops its replica elsewhere.
            let groups = reader::groups_with_offsets(&*tables).unwrap_or_default();
            // Skip per-client broadcasting groups: they are short-lived and would inflate label cardinality.
            for group in groups.iter().filter(|group| consumers::broadcasting(catalog, group).is_none()) {
                let name = label_value(&group.0);
                for (at, committed) in reader::committed_offsets(&*tables, group).unwrap_or_default() {
                    let Some((topic, high_watermark)) = led.get(&at) else { continue };
                    if lags.len() >= LAG_BYTES_MAX {
                        return true;
                    }
                    let labels =
                        format!("group=\"{name}\",topic=\"{}\",partition=\"{}\"", topic.row.name, at.partition);
                    // After an allowed loss, a committed offset may exceed the log end until it is truncated.
                    LAG.line(lags, &labels, high_watermark.0.saturating_sub(committed.offset.0).max(0));
                }
            }
        }
        false
    }

    /// The partitions that this node leads, with their topics, high watermarks and log ends.
    fn led_partitions<'a>(
        &'a self,
        catalog: &'a MetadataImage,
    ) -> impl Iterator<Item = (&'a Topic, TopicPartition, (Offset, Offset))> {
        catalog.topics().flat_map(move |topic| {
            topic.row.partitions.iter().zip(0_u32..).filter_map(move |(group, number)| {
                let partition = TopicPartition { topic: topic.id, partition: number };
                let ends = self.0.replicas.get(*group).ok()?.ends(partition).ok()??;
                Some((&**topic, partition, ends))
            })
        })
    }
}

fn of_group(group: BrokerGroupId) -> String {
    format!("broker_group=\"{group}\"")
}
