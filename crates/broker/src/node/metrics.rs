//! Metrics of a node's broker groups and topics, collected at scrape time. See `docs/reference/metrics.md`.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_replication::{CleanerStatus, DiskState};
use duolog_state::reader;
use duolog_types::{BrokerGroupId, Offset, TopicPartition};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType::{self, Counter, Gauge};
use prometheus_client::registry::Registry;

use crate::clock::now;
use crate::metadata::consumers;
use crate::metadata::image::{MetadataImage, Topic};
use crate::node::broker::Broker;
use crate::prometheus;
use crate::replica::Replica;
use crate::transaction::shard::TransactionStats;

/// Byte limit for all lag lines. Any offset commit creates a group, and group names may be long.
const LAG_BYTES_MAX: usize = 8 << 20;
/// Estimated bytes of a lag line without the names of its group and topic.
const LAG_LINE_BYTES: usize = 70;

type Labels = Vec<(&'static str, String)>;

/// The name, type, help text and value of a metric with one series per broker group.
struct OfGroup(&'static str, MetricType, &'static str, fn(&Replica) -> u64);

const OF_GROUPS: &[OfGroup] = &[
    OfGroup("broker_group_leader", Gauge, "1 if this node is the leader and holds a valid lease.", |replica| {
        let leadership = replica.leadership();
        u64::from(leadership.is_self && replica.group().lease_is_valid(leadership.term))
    }),
    OfGroup("broker_group_term", Gauge, "The newest known Raft term.", |replica| replica.leadership().term.0),
    OfGroup("broker_group_applied_index", Gauge, "Log index of the last applied entry.", |replica| {
        replica.group().applied().borrow().map_or(0, |mark| mark.index)
    }),
    OfGroup("broker_group_installed_snapshots", Counter, "Snapshots that were installed.", |replica| {
        replica.group().installed_snapshots()
    }),
    OfGroup("broker_group_scrubbed_bytes", Counter, "Bytes that the scrubber has verified.", |replica| {
        replica.group().scrub_counts().verified_bytes()
    }),
    OfGroup("broker_group_damaged_entries", Counter, "Log entries found corrupt.", |replica| {
        replica.group().scrub_counts().damaged()
    }),
    OfGroup("broker_group_repaired_entries", Counter, "Corrupt log entries repaired.", |replica| {
        replica.group().scrub_counts().repaired()
    }),
    OfGroup("broker_group_log_file_bytes", Gauge, "Size of the log files.", |replica| cleaner(replica).file_bytes),
    OfGroup("broker_group_log_live_bytes", Gauge, "Size of the live batches.", |replica| cleaner(replica).live_bytes),
    OfGroup("broker_group_log_reclaimable_bytes", Gauge, "Bytes that a full cleaning would free.", |replica| {
        cleaner(replica).reclaimable_bytes
    }),
    OfGroup("broker_group_cleaner_freed_bytes", Counter, "Bytes that the cleaner has freed.", |replica| {
        cleaner(replica).freed_bytes
    }),
    OfGroup(
        "broker_group_cleaner_copied_bytes",
        Counter,
        "Bytes copied out of files that were half dead.",
        |replica| cleaner(replica).copied_bytes,
    ),
    OfGroup("broker_group_cleaner_repacked_bytes", Counter, "Bytes copied out of other files.", |replica| {
        cleaner(replica).repacked_bytes
    }),
    OfGroup("broker_group_cleaner_blocked", Gauge, "1 if the last pass failed to clean a file.", |replica| {
        u64::from(cleaner(replica).problem.is_some())
    }),
    OfGroup("broker_group_batches_ahead", Counter, "Batches accepted despite a sequence gap.", Replica::ahead),
    OfGroup("broker_group_oversized_records", Counter, "Records too large for RocketMQ.", Replica::unreadable),
    OfGroup("broker_group_producers_expired", Counter, "Idle producers expired.", Replica::expired_producers),
    OfGroup("broker_group_compaction_passes", Counter, "Completed passes of compaction.", |replica| {
        replica.compaction_counts().passes.load(Ordering::Relaxed)
    }),
    OfGroup("broker_group_compaction_read_bytes", Counter, "Bytes that compaction read.", |replica| {
        replica.compaction_counts().read_bytes.load(Ordering::Relaxed)
    }),
    OfGroup("broker_group_compaction_removed_bytes", Counter, "Bytes that compaction removed.", |replica| {
        replica.compaction_counts().removed_bytes.load(Ordering::Relaxed)
    }),
    OfGroup("broker_group_compaction_skipped_batches", Counter, "Batches too large to compact.", |replica| {
        replica.compaction_counts().skipped_batches.load(Ordering::Relaxed)
    }),
    OfGroup("group_offsets_expired", Counter, "Committed offsets that expired.", Replica::expired_offsets),
];

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").finish_non_exhaustive()
    }
}

impl Collector for Broker {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        self.encode_node(&mut encoder)?;
        self.encode_groups(&mut encoder)?;
        self.encode_transactions(&mut encoder)?;
        self.encode_topics(&mut encoder)
    }
}

impl Broker {
    /// Registers the metrics of this node's broker groups and topics. A scrape reads committed offsets from the disk.
    pub fn register_metrics(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("duolog");
        self.0.metadata.quota_limiter.register_metrics(registry);
        registry.register_collector(Box::new(self.clone()));
    }

    /// The metrics of [`Self::register_metrics`] as text.
    #[must_use]
    pub fn render_metrics(&self) -> String {
        let mut registry = Registry::default();
        self.register_metrics(&mut registry);
        prometheus::encode(&registry)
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

    fn encode_node(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
        family(encoder, "build_info", Gauge, "1, with the version of the binary.", [(version, 1)])?;
        let cluster = &self.0.replicas.cluster;
        let space = cluster.disk_space();
        for (name, help, value) in [
            ("node_disk_free_bytes", "Free bytes of the data directory's disk.", space.usage.free_bytes),
            ("node_disk_total_bytes", "Size of the data directory's disk.", space.usage.total_bytes),
            ("node_read_only", "1 while the disk is nearly full.", u64::from(space.state != DiskState::Writable)),
            ("node_drained", "1 while the node is drained of leaderships.", u64::from(cluster.is_drained())),
        ] {
            family(encoder, name, Gauge, help, [(Labels::new(), value)])?;
        }
        Ok(())
    }

    fn encode_groups(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let replicas = &self.0.replicas;
        for &OfGroup(name, kind, help, value) in OF_GROUPS {
            family(encoder, name, kind, help, replicas.all().map(|replica| (of_group(replica.id()), value(replica))))?;
        }
        let is_guarded = |group: BrokerGroupId| u64::from(replicas.cluster.guard().is_guarded(group));
        let guarded = replicas.all().map(|replica| (of_group(replica.id()), is_guarded(replica.id())));
        family(encoder, "broker_group_guarded", Gauge, "1 while the power-loss guard is active.", guarded)?;
        let watermarks = replicas.all().filter(|replica| replica.leadership().is_self).flat_map(|replica| {
            let marks = *replica.group().watermarks().borrow();
            [
                ("appended", marks.appended_next),
                ("flushed", marks.flushed_next),
                ("received", marks.received_next),
                ("committed", marks.committed_next),
            ]
            .map(|(mark, next)| {
                (vec![("broker_group", replica.id().to_string()), ("watermark", mark.to_owned())], next)
            })
        });
        let help = "Leader only: the first log index that has not reached the watermark in this term.";
        family(encoder, "broker_group_watermark_next_index", Gauge, help, watermarks)?;
        let truncated = self.0.groups.shards.iter().map(|(group, shard)| (of_group(*group), shard.truncated_offsets()));
        family(encoder, "group_offsets_pulled_back", Counter, "Committed offsets truncated after a loss.", truncated)
    }

    fn encode_transactions(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let shards = self.0.transactions.shards.iter().filter(|(group, _)| !group.is_system());
        let stats: Vec<_> = shards.map(|(group, shard)| (of_group(*group), *shard.stats.lock())).collect();
        let of =
            |value: fn(&TransactionStats) -> u64| stats.iter().map(move |(labels, of)| (labels.clone(), value(of)));
        family(
            encoder,
            "kafka_transactions_open",
            Gauge,
            "Kafka transactions that are not complete.",
            of(|of| of.open),
        )?;
        family(encoder, "kafka_transaction_commits", Counter, "Committed Kafka transactions.", of(|of| of.commits))?;
        family(encoder, "kafka_transaction_aborts", Counter, "Aborted Kafka transactions.", of(|of| of.aborts))?;
        let help = "Age of the oldest Kafka transaction that is not complete.";
        let mut metric = encoder.encode_descriptor("kafka_transaction_oldest_age_seconds", help, None, Gauge)?;
        for (labels, of) in &stats {
            let age_ms = of.oldest.map_or(0, |started| non_negative(now().0.saturating_sub(started.0)));
            metric.encode_family(labels)?.encode_gauge(&Duration::from_millis(age_ms).as_secs_f64())?;
        }
        Ok(())
    }

    fn encode_topics(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let catalog = self.0.metadata.catalog();
        let led: Vec<_> = self.led_partitions(&catalog).collect();
        let visible = led.iter().map(|(topic, at, ends)| (of_partition(topic, at), non_negative(ends.0.0)));
        family(encoder, "partition_high_watermark", Gauge, "First offset that consumers may not see yet.", visible)?;
        let log_ends = led.iter().map(|(topic, at, ends)| (of_partition(topic, at), non_negative(ends.1.0)));
        family(encoder, "partition_log_end_offset", Gauge, "Next offset to be assigned.", log_ends)?;
        let unstable = led.iter().filter_map(|(topic, at, (high_watermark, _))| {
            let replica = self.0.replicas.get(*topic.row.partitions.get(at.partition as usize)?).ok()?;
            let last_stable_offset = replica.last_stable_offset(*at, *high_watermark).ok()?;
            Some((of_partition(topic, at), non_negative(high_watermark.0 - last_stable_offset.0)))
        });
        let help = "Offsets from the last stable offset to the high watermark.";
        family(encoder, "partition_last_stable_offset_lag", Gauge, help, unstable)?;

        let mut retained = BTreeMap::<&str, u64>::new();
        for (topic, at, _) in &led {
            let Ok(replica) = self.0.replicas.get(topic.row.partitions[at.partition as usize]) else { continue };
            // An unreadable state stops its replica elsewhere.
            let bytes = reader::partition_size_bytes(&*replica.tables(), *at).unwrap_or_default();
            *retained.entry(&topic.row.name).or_default() += bytes.unwrap_or(0);
        }
        let retained = retained.into_iter().map(|(topic, bytes)| (vec![("topic", topic.to_owned())], bytes));
        family(
            encoder,
            "topic_retained_bytes",
            Gauge,
            "Retained bytes of the partitions that this node leads.",
            retained,
        )?;

        let (mut records, mut bytes, mut ages) = (Vec::new(), Vec::new(), Vec::new());
        for topic in catalog.topics() {
            let exposed = self.led_exposure(topic);
            if exposed.partitions == 0 {
                continue;
            }
            for (loss, exposure) in [("leader", exposed.leader_loss), ("power", exposed.power_loss)] {
                let labels = vec![("topic", topic.row.name.to_string()), ("loss", loss.to_owned())];
                records.push((labels.clone(), exposure.records));
                bytes.push((labels.clone(), exposure.bytes));
                ages.push((labels, Duration::from_millis(exposure.age_ms)));
            }
        }
        family(encoder, "topic_exposure_records", Gauge, "Acknowledged records that could still be lost.", records)?;
        family(encoder, "topic_exposure_bytes", Gauge, "Acknowledged bytes that could still be lost.", bytes)?;
        let help = "Age of the oldest exposed record.";
        let mut metric = encoder.encode_descriptor("topic_exposure_age_seconds", help, None, Gauge)?;
        for (labels, age) in ages {
            metric.encode_family(&labels)?.encode_gauge(&age.as_secs_f64())?;
        }

        let led: HashMap<_, _> = led.into_iter().map(|(topic, at, ends)| (at, (topic, ends.0))).collect();
        let mut lags = Vec::new();
        let is_cut = !led.is_empty() && self.collect_lags(&catalog, &led, &mut lags);
        family(encoder, "consumer_group_lag", Gauge, "Records from a committed offset to the high watermark.", lags)?;
        let cut = [(Labels::new(), u64::from(is_cut))];
        family(encoder, "consumer_group_lag_cut", Gauge, "1 while the lag metrics are truncated.", cut)
    }

    /// The partition leader reports each lag, because only it knows the high watermark. It reads committed offsets from
    /// its local replica, which may briefly trail a remote coordinator. Returns whether `lags` was truncated.
    fn collect_lags(
        &self,
        catalog: &MetadataImage,
        led: &HashMap<TopicPartition, (&Topic, Offset)>,
        lags: &mut Vec<(Labels, u64)>,
    ) -> bool {
        let mut bytes = 0;
        for replica in self.0.replicas.all() {
            let tables = replica.tables();
            // An unreadable state stops its replica elsewhere.
            let groups = reader::groups_with_offsets(&*tables).unwrap_or_default();
            // Skip per-client broadcasting groups: they are short-lived and would inflate label cardinality.
            for group in groups.iter().filter(|group| consumers::broadcasting(catalog, group).is_none()) {
                let escapes = group.0.matches(['\\', '"', '\n']).count();
                for (at, committed) in reader::committed_offsets(&*tables, group).unwrap_or_default() {
                    let Some((topic, high_watermark)) = led.get(&at) else { continue };
                    if bytes >= LAG_BYTES_MAX {
                        return true;
                    }
                    let mut labels = of_partition(topic, &at);
                    labels.insert(0, ("group", group.0.clone()));
                    bytes += LAG_LINE_BYTES + escapes + labels.iter().map(|(_, value)| value.len()).sum::<usize>();
                    // After an allowed loss, a committed offset may exceed the log end until it is truncated.
                    lags.push((labels, non_negative(high_watermark.0.saturating_sub(committed.offset.0))));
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

/// Encodes a counter or gauge with all its series.
fn family(
    encoder: &mut DescriptorEncoder,
    name: &str,
    kind: MetricType,
    help: &str,
    series: impl IntoIterator<Item = (Labels, u64)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, None, kind)?;
    for (labels, value) in series {
        let mut sample = metric.encode_family(&labels)?;
        match kind {
            Counter => sample.encode_counter::<NoLabelSet, u64, u64>(&value, None)?,
            _ => sample.encode_gauge(&value)?,
        }
    }
    Ok(())
}

fn cleaner(replica: &Replica) -> CleanerStatus {
    replica.group().cleaner_status().borrow().clone()
}

fn of_group(group: BrokerGroupId) -> Labels {
    vec![("broker_group", group.to_string())]
}

fn of_partition(topic: &Topic, at: &TopicPartition) -> Labels {
    vec![("topic", topic.row.name.to_string()), ("partition", at.partition.to_string())]
}

fn non_negative(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}
