//! Metrics of a node's broker groups and topics, collected at scrape time. See `docs/reference/metrics.md`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_cluster::admin::{AlertKind, BalanceReport};
use duolog_node::disk_space::DiskState;
use duolog_node::fitness::UnfitReason;
use duolog_raft::storage::cleaning::CleanerStatus;
use duolog_scheduler::Work;
use duolog_state::rows::CheckBackCounts;
use duolog_state::{StateError, reader};
use duolog_types::loss::LossStatus;
use duolog_types::{BrokerGroupId, Durability, FeatureLevel, LatencyCounts, Offset, TopicPartition};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType::{self, Counter, Gauge, Histogram};
use prometheus_client::registry::Registry;

use crate::metadata::image::{MetadataImage, Topic};
use crate::monitoring::activity::Traffic;
use crate::monitoring::prometheus;
use crate::operations::Operations;
use crate::operations::reports::progress::series::LagSeries;
use crate::replica::Replica;
use crate::replica::counters::Counters;

type Labels = Vec<(&'static str, String)>;

/// The name, type, help text and value of a metric with one series per broker group.
struct OfGroup(&'static str, MetricType, &'static str, fn(&Replica) -> u64);

const OF_GROUPS: &[OfGroup] = &[
    OfGroup("broker_group_leader", Gauge, "1 if this node is the leader and holds a valid lease.", |replica| {
        u64::from(has_lease(replica))
    }),
    OfGroup("broker_group_learner", Gauge, "1 if this replica does not vote.", |replica| {
        u64::from(!replica.group().is_voter())
    }),
    OfGroup("broker_group_shard", Gauge, "The number of the shard that runs this replica.", |replica| {
        replica.group().shard_number() as u64
    }),
    OfGroup("broker_group_term", Gauge, "The newest known Raft term.", |replica| replica.leadership().term.0),
    OfGroup("broker_group_elections_won", Counter, "Times this node became the leader.", |replica| {
        replica.counters.elections_won.get()
    }),
    OfGroup(
        "broker_group_log_corrupt",
        Gauge,
        "1 while a missing or corrupt part of the log is not repaired.",
        |replica| u64::from(replica.group().maintenance.log_corruption().is_some()),
    ),
    OfGroup("broker_group_stored_bytes", Gauge, "Size of the replica, as the balancer counts it.", |replica| {
        replica.group().stored_bytes()
    }),
    OfGroup("broker_group_installed_snapshots", Counter, "Snapshots that were installed.", |replica| {
        replica.group().installed_snapshots()
    }),
    OfGroup("state_rows_read", Counter, "Lookups in the state, and the rows that they returned.", |replica| {
        replica.tables().rows_read()
    }),
    OfGroup("broker_group_scrubbed_bytes", Counter, "Bytes that the scrubber has verified.", |replica| {
        replica.group().maintenance.scrub_counts().verified_bytes()
    }),
    OfGroup("broker_group_scrub_overdue", Gauge, "1 while a scrubber has missed its period.", |replica| {
        u64::from(replica.group().maintenance.scrub_schedule().is_overdue())
    }),
    OfGroup("broker_group_corrupt_entries", Counter, "Log entries found corrupt.", |replica| {
        replica.group().maintenance.scrub_counts().corrupt()
    }),
    OfGroup("broker_group_repaired_entries", Counter, "Corrupt log entries repaired.", |replica| {
        replica.group().maintenance.scrub_counts().repaired()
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
    OfGroup(
        "broker_group_write_backlog_bytes",
        Gauge,
        "Bytes of batches that wait for their topic's turn.",
        |replica| replica.inbox().backlog_bytes() as u64,
    ),
    OfGroup("broker_group_batches_ahead", Counter, "Batches accepted despite a sequence gap.", |replica| {
        replica.counters.batches_ahead.get()
    }),
    OfGroup("broker_group_oversized_records", Counter, "Records too large for RocketMQ.", |replica| {
        replica.counters.oversized_records.get()
    }),
    OfGroup("broker_group_producers_expired", Counter, "Idle producers expired.", |replica| {
        replica.counters.expired_producers.get()
    }),
    OfGroup("broker_group_compaction_passes", Counter, "Completed passes of compaction.", |replica| {
        replica.counters.compaction.passes.get()
    }),
    OfGroup("broker_group_compaction_read_bytes", Counter, "Bytes that compaction read.", |replica| {
        replica.counters.compaction.read_bytes.get()
    }),
    OfGroup("broker_group_compaction_removed_bytes", Counter, "Bytes that compaction removed.", |replica| {
        replica.counters.compaction.removed_bytes.get()
    }),
    OfGroup("broker_group_compaction_skipped_batches", Counter, "Batches too large to compact.", |replica| {
        replica.counters.compaction.skipped_batches.get()
    }),
    OfGroup("group_offsets_expired", Counter, "Committed offsets that expired.", |replica| {
        replica.counters.expired_offsets.get()
    }),
];

/// The name, help text and value of a gauge with one series per broker group whose value is known.
struct IfKnown(&'static str, &'static str, fn(&Replica) -> Option<u64>);

const IF_KNOWN: &[IfKnown] = &[
    IfKnown("broker_group_applied_index", "Log index of the last applied entry.", |replica| {
        replica.group().applied().borrow().map(|mark| mark.index)
    }),
    IfKnown("broker_group_voters", "Replicas that vote.", |replica| {
        Some(replica.group().voter_count() as u64).filter(|count| *count > 0)
    }),
    IfKnown("broker_group_in_sync_replicas", "Leader only: voters that are in sync.", |replica| {
        in_sync_replicas(replica).map(|count| count as u64)
    }),
    IfKnown("broker_group_out_of_sync", "1 while this node is a voter that is not in sync.", |replica| {
        (replica.group().voter_count() > 0).then(|| u64::from(replica.group().is_out_of_sync()))
    }),
    IfKnown("broker_group_unverified_age_seconds", "Age of the oldest unverified file or row.", |replica| {
        Some(replica.group().maintenance.scrub_schedule().unverified_age()?.as_secs())
    }),
    IfKnown("broker_group_light_queues", "Leader only: lite topics and light message queues.", |replica| {
        Some(replica.term()?.light_queue_count.load(Ordering::Relaxed))
    }),
    IfKnown(
        "tiered_upload_lag_seconds",
        "Leader only: how long due records have waited for their upload.",
        |replica| Some(replica.term()?.uploads.lag().as_secs()),
    ),
    IfKnown("broker_group_log_file_bytes", "Size of the log files.", |replica| Some(measured(replica)?.file_bytes)),
    IfKnown("broker_group_log_live_bytes", "Size of the live batches.", |replica| Some(measured(replica)?.live_bytes)),
    IfKnown("broker_group_log_unpacked_bytes", "Bytes of the log files that are due for packing.", |replica| {
        Some(measured(replica)?.unpacked_bytes)
    }),
    IfKnown("broker_group_log_reclaimable_bytes", "Bytes that a full cleaning would free.", |replica| {
        Some(measured(replica)?.reclaimable_bytes)
    }),
];

/// The name, help text and value of a gauge that only the leader of the system group has.
struct OfBalancer(&'static str, &'static str, fn(&BalanceReport) -> u64);

const OF_BALANCER: &[OfBalancer] = &[
    OfBalancer("balancer_paused", "1 while the balancer is paused.", |report| {
        u64::from(report.topology.balancer.is_paused)
    }),
    OfBalancer("balancer_moves", "Broker groups whose replicas are moving.", |report| report.moves.len() as u64),
    OfBalancer("balancer_planned_moves", "Moves that have not started.", |report| report.planned.len() as u64),
    OfBalancer("balancer_splitting", "1 while a broker group splits.", |report| {
        u64::from(report.topology.running_split().is_some())
    }),
    OfBalancer("balancer_split_groups", "Broker groups that splits have created.", |report| {
        report.topology.splits.children.len() as u64
    }),
    OfBalancer("balancer_copied_bytes", "Bytes that the moves in progress have copied.", |report| {
        report.moves.iter().map(|status| status.copied_bytes).sum()
    }),
    OfBalancer("balancer_remaining_bytes", "Bytes that all moves have yet to copy.", |report| {
        report.moves.iter().chain(&report.planned).map(|status| status.bytes.saturating_sub(status.copied_bytes)).sum()
    }),
];

/// The name, help text and value of a counter with one series per topic.
struct OfTopic(&'static str, &'static str, fn(Traffic) -> u64);

const OF_TOPICS: &[OfTopic] = &[
    OfTopic("topic_records_in", "Records acknowledged.", |traffic| traffic.produced.records),
    OfTopic("topic_bytes_in", "Bytes acknowledged.", |traffic| traffic.produced.bytes),
    OfTopic("topic_records_out", "Records read by consumers.", |traffic| traffic.consumed.records),
    OfTopic("topic_bytes_out", "Bytes read by consumers.", |traffic| traffic.consumed.bytes),
];

/// The name, type, help text and value of a metric of check-back, with one series per broker group that this node leads.
struct OfCheckBack(&'static str, MetricType, &'static str, fn(&CheckBackCounts) -> u64);

const OF_CHECK_BACK: &[OfCheckBack] = &[
    OfCheckBack("check_back_open", Gauge, "Prepared records that are checked.", |of| of.in_doubt),
    OfCheckBack("check_back_parked", Gauge, "Half messages and prepared records that wait for an operator.", |of| {
        of.parked
    }),
    OfCheckBack("check_back_commits", Counter, "Prepared records that were committed.", |of| of.committed),
    OfCheckBack("check_back_rollbacks", Counter, "Prepared records that were rolled back.", |of| of.rolled_back),
    OfCheckBack("check_back_unknown_verdicts", Counter, "Verdicts for an unknown id.", |of| of.unknown_verdicts),
    OfCheckBack("check_back_contradicting_verdicts", Counter, "Verdicts that contradict the first one.", |of| {
        of.contradicting_verdicts
    }),
    OfCheckBack("check_back_checks", Counter, "Checks that were written.", |of| of.checks),
    OfCheckBack("check_back_failed_checks", Counter, "Checks that could not be written.", |of| of.failed_checks),
];

impl fmt::Debug for Operations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operations").finish_non_exhaustive()
    }
}

impl Collector for Operations {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        self.encode_node(&mut encoder)?;
        self.encode_shards(&mut encoder)?;
        self.encode_background_work(&mut encoder)?;
        self.encode_balancer(&mut encoder)?;
        self.encode_bucket(&mut encoder)?;
        self.encode_backups(&mut encoder)?;
        self.encode_groups(&mut encoder)?;
        self.encode_latencies(&mut encoder)?;
        self.encode_partition_counts(&mut encoder)?;
        self.encode_shares(&mut encoder)?;
        self.encode_check_back(&mut encoder)?;
        self.encode_transactions(&mut encoder)
    }
}

/// The metrics whose number of series grows with the topics.
#[derive(Debug)]
struct TopicMetrics {
    operations: Operations,
    per_partition: bool,
}

impl Collector for TopicMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        self.operations.encode_topics(&mut encoder, self.per_partition)
    }
}

impl Operations {
    /// Registers the metrics of this node's broker groups and topics. A scrape reads committed offsets from the disk.
    /// Without `per_partition`, no series has a `partition` label, and lags are summed per topic.
    pub fn register_metrics(&self, registry: &mut Registry, per_partition: bool) {
        let registry = registry.sub_registry_with_prefix("duolog");
        self.resources.register_metrics(registry);
        self.metadata.quota_limiter.register_metrics(registry);
        registry.register_collector(Box::new(self.clone()));
        registry.register_collector(Box::new(TopicMetrics { operations: self.clone(), per_partition }));
    }

    /// The metrics of [`Self::register_metrics`] as text.
    #[must_use]
    pub fn render_metrics(&self) -> String {
        let mut registry = Registry::default();
        self.register_metrics(&mut registry, true);
        prometheus::encode(&registry)
    }

    /// The applied index and state hash of every broker group, for comparing replicas.
    ///
    /// # Errors
    /// A state cannot be read.
    pub fn state_hashes(&self) -> Result<Vec<(BrokerGroupId, u64, u64)>, StateError> {
        let mut hashes = Vec::new();
        for replica in self.replicas.all() {
            let (applied, hash) = replica.unchecked_tables().state_hash()?;
            hashes.push((replica.id(), applied.map_or(0, |applied| applied.index.0), hash));
        }
        Ok(hashes)
    }

    fn encode_node(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let version = vec![("version", duolog_types::VERSION.to_owned())];
        family(encoder, "build_info", Gauge, "1, with the version of the binary.", [(version, 1)])?;
        let cluster = &self.replicas.cluster;
        let space = cluster.disk_space();
        for (name, help, value) in [
            ("node_uptime_seconds", "Time since the node started.", self.replicas.system().now_ms() / 1_000),
            ("node_disk_free_bytes", "Free bytes of the data directory's disk.", space.usage.free_bytes),
            ("node_disk_total_bytes", "Size of the data directory's disk.", space.usage.total_bytes),
            ("node_read_only", "1 while the disk is nearly full.", u64::from(space.state != DiskState::Writable)),
            ("node_lite_subscriptions", "Subscriptions to lite topics.", self.pop.lite_subscription_count() as u64),
            ("node_refilling_replicas", "Lost replicas that wait for a refill.", cluster.refilling().len() as u64),
            (
                "node_unresolved_peers",
                "Other nodes whose host names DNS does not resolve.",
                cluster.dns_failures().len() as u64,
            ),
            (
                "node_stopped_tasks",
                "Background tasks that a panic has stopped.",
                cluster.tasks().stopped().len() as u64,
            ),
            ("feature_level", "The cluster's feature level.", cluster.topology().feature_level.0.into()),
            ("feature_level_highest", "The highest feature level of this build.", FeatureLevel::highest().0.into()),
            ("node_drained", "1 while the node is drained of leaderships.", u64::from(cluster.is_drained())),
            ("recovery_hold", "1 while a recovery keeps all data.", u64::from(self.replicas.has_recovery_hold())),
            ("expiry_paused", "1 while nothing expires by time.", u64::from(self.is_expiry_paused())),
        ] {
            family(encoder, name, Gauge, help, [(Labels::new(), value)])?;
        }
        let reasons = cluster.fitness().reasons();
        let unfit = UnfitReason::ALL
            .map(|reason| (vec![("reason", reason.name().to_owned())], u64::from(reasons.contains_key(&reason))));
        family(encoder, "node_unfit", Gauge, "1 while the node is unfit to lead for this reason.", unfit)?;
        let help = "1 while the wall clocks of a quorum agree with the cluster time.";
        let is_confirmed = u64::from(self.clock().confirmed().is_some());
        family(encoder, "node_clock_confirmed", Gauge, help, [(Labels::new(), is_confirmed)])?;
        let help = "How far the node's wall clock is ahead of the cluster time; negative if it is behind.";
        let skew_seconds = self.clock().skew_us() as f64 / 1e6;
        encoder.encode_descriptor("node_clock_skew_seconds", help, None, Gauge)?.encode_gauge(&skew_seconds)?;
        let peers = self.replicas.cluster.members().into_keys().filter(|node| *node != self.replicas.node_id);
        let peers = peers.map(|node| (vec![("peer", node.to_string())], u64::from(self.metadata.is_alive(node))));
        family(encoder, "node_peer_reachable", Gauge, "1 if the other node responded to the last probe.", peers)
    }

    fn encode_balancer(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let report = self.replicas.cluster.balance();
        for &OfBalancer(name, help, value) in OF_BALANCER {
            family(encoder, name, Gauge, help, report.iter().map(|report| (Labels::new(), value(report))))?;
        }
        let alerts = report.iter().flat_map(|report| {
            AlertKind::ALL.map(|kind| {
                let count = report.alerts.iter().filter(|alert| alert.kind == kind).count();
                (vec![("kind", kind.name().to_owned())], count as u64)
            })
        });
        family(encoder, "balancer_alerts", Gauge, "Problems that the balancer cannot put right.", alerts)
    }

    fn encode_bucket(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let stats = self.replication().bucket().map(|bucket| bucket.stats()).unwrap_or_default();
        let requests =
            [("write", stats.writes), ("read", stats.reads), ("list", stats.lists), ("delete", stats.deletes)]
                .map(|(operation, count)| (vec![("operation", operation.to_owned())], count));
        family(encoder, "bucket_requests", Counter, "Requests to the bucket, including retries.", requests)?;
        let failing = self.bucket().failing_chores();
        let failing = failing.map(|(work, is_failing)| (vec![("work", work.to_owned())], u64::from(is_failing)));
        family(encoder, "bucket_failing", Gauge, "1 if the last attempt of this background work failed.", failing)?;
        let collected_bytes = self.bucket().local.collected_bytes.load(Ordering::Relaxed);
        let has_other_writer = u64::from(self.replicas.has_other_writer());
        let unreadable = self.bucket().unreadable_partitions().len() as u64;
        let cache = self.partitions.tiered_cache.stats();
        for (name, kind, help, value) in [
            ("bucket_failures", Counter, "Requests to the bucket that failed.", stats.failures),
            ("bucket_uploaded_bytes", Counter, "Bytes written to the bucket.", stats.uploaded_bytes),
            ("bucket_downloaded_bytes", Counter, "Bytes read from the bucket.", stats.downloaded_bytes),
            ("bucket_collected_bytes", Counter, "Bytes of garbage deleted from the bucket.", collected_bytes),
            ("bucket_other_writer", Gauge, "1 while another writer stops all deletions.", has_other_writer),
            ("partitions_unreadable", Gauge, "Partitions whose reads keep failing.", unreadable),
            ("tiered_cache_bytes", Gauge, "Memory that holds tiered records.", cache.used_bytes),
            ("tiered_cache_capacity_bytes", Gauge, "The limit of that memory.", cache.capacity_bytes),
            ("tiered_cache_hits", Counter, "Reads of tiered records from the cache.", cache.hits),
            ("tiered_cache_misses", Counter, "Reads of tiered records that needed the bucket.", cache.misses),
            ("tiered_read_bytes", Counter, "Bytes loaded into the cache.", cache.loaded_bytes),
            ("tiered_read_failures", Counter, "Loads of tiered records that failed.", cache.failures),
        ] {
            family(encoder, name, kind, help, [(Labels::new(), value)])?;
        }
        let repaired = self.replicas.all().map(|replica| {
            let count = replica.counters.repaired_objects.get();
            (vec![("broker_group", replica.id().to_string())], count)
        });
        family(encoder, "tiered_repaired_objects", Counter, "Lost objects that were uploaded again.", repaired)?;
        let last = self.bucket().last_collection();
        let stored = last.map(|last| (Labels::new(), last.stored_bytes));
        family(encoder, "bucket_stored_bytes", Gauge, "Size of the cluster's objects at the last collection.", stored)?;
        let missing = last.map(|last| (Labels::new(), last.missing_objects));
        family(
            encoder,
            "bucket_missing_objects",
            Gauge,
            "Needed objects that the last collection did not find.",
            missing,
        )
    }

    /// The gauges are absent until this node has caught up with the catalog.
    fn encode_backups(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let state = self.bucket().state().ok().filter(|_| self.replication().system().has_caught_up());
        let count = state.as_ref().map(|state| state.backups.len() as u64);
        let interval_ms = state.as_ref().and_then(|state| state.policy.interval_ms);
        let newest = state.as_ref().and_then(crate::operations::backup::last_complete);
        let age_ms = newest.map(|backup| non_negative(self.clock().now().0.saturating_sub(backup.taken_at.0)));
        let missing =
            state.as_ref().and_then(|state| Some(state.own_backups().next_back()?.missing_groups.len() as u64));
        let failures = self.bucket().local.failed_backups.load(Ordering::Relaxed);
        for (name, kind, help, value) in [
            ("backups_retained", Gauge, "Backups that the cluster retains.", count),
            ("backup_interval_seconds", Gauge, "Interval of the schedule.", interval_ms.map(|ms| ms.div_ceil(1_000))),
            ("backup_age_seconds", Gauge, "Age of the last complete backup.", age_ms.map(|ms| ms / 1_000)),
            ("backup_size_bytes", Gauge, "Size of that backup.", newest.map(|backup| backup.size_bytes)),
            ("backup_missing_groups", Gauge, "Broker groups that the newest backup lacks.", missing),
            ("backup_failures", Counter, "Backups that failed on this node.", Some(failures)),
        ] {
            family(encoder, name, kind, help, value.map(|value| (Labels::new(), value)))?;
        }
        Ok(())
    }

    fn encode_latencies(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let counters = &self.partitions.counters;
        let modes =
            Durability::ALL.map(|mode| (vec![("durability", mode.to_string())], counters.produce_latency(mode)));
        histograms(encoder, "produce_seconds", "Time from the arrival of a batch to its ack point.", modes)?;
        let flushes =
            self.replicas.all().map(|replica| (of_group(replica.id()), replica.group().log().flush_latency()));
        histograms(encoder, "broker_group_fsync_seconds", "Duration of the commit log's flushes.", flushes)
    }

    /// The counts are absent until this node knows the topics.
    fn encode_partition_counts(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let catalog = self.metadata.catalog();
        let mut hosted = BTreeMap::<BrokerGroupId, u64>::new();
        for group in catalog.topics().flat_map(|topic| &topic.row.partitions) {
            *hosted.entry(*group).or_default() += 1;
        }
        let count = |is_counted: fn(&Replica) -> bool| {
            let replicas = self.replicas.all().filter(|replica| is_counted(replica));
            let partitions: u64 = replicas.filter_map(|replica| hosted.get(&replica.id())).sum();
            catalog.initialized.then_some((Labels::new(), partitions))
        };
        family(encoder, "partitions_led", Gauge, "Partitions that this node leads.", count(has_lease))?;
        let help = "Partitions that this node leads and that have a voter which is not in sync.";
        family(encoder, "partitions_under_replicated", Gauge, help, count(is_under_replicated))?;
        let help = "Partitions for which this node reaches no leader that a quorum confirms.";
        let offline = hosted.iter().filter(|(group, _)| self.metadata.leader_problem(**group).is_some());
        let offline: u64 = offline.map(|(_, partitions)| partitions).sum();
        family(encoder, "partitions_offline", Gauge, help, catalog.initialized.then_some((Labels::new(), offline)))
    }

    fn encode_groups(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let replicas = &self.replicas;
        for &OfGroup(name, kind, help, value) in OF_GROUPS {
            family(encoder, name, kind, help, replicas.all().map(|replica| (of_group(replica.id()), value(&replica))))?;
        }
        for &IfKnown(name, help, value) in IF_KNOWN {
            let known = replicas.all().filter_map(|replica| Some((of_group(replica.id()), value(&replica)?)));
            family(encoder, name, Gauge, help, known)?;
        }
        let losses = replicas.terms().flat_map(|term| {
            let open = crate::operations::loss::open_losses(&term);
            [LossStatus::Possible, LossStatus::Discarded].map(|status| {
                let count = open.iter().filter(|(open, _)| *open == status).count();
                ([of_group(term.replica.id()), vec![("status", status.as_str().to_owned())]].concat(), count as u64)
            })
        });
        let help = "Leader only: loss reports that are not dismissed.";
        family(encoder, "broker_group_open_loss_reports", Gauge, help, losses)?;
        let rejections = replicas.all().flat_map(|replica| {
            let labels = |cause: &str| [of_group(replica.id()), vec![("cause", cause.to_owned())]].concat();
            replica.counters.not_leader.by_label().map(|(cause, count)| (labels(cause), count))
        });
        let help = "Checks that failed with NOT_LEADER for another cause than a follower's role.";
        family(encoder, "broker_group_not_leader_errors", Counter, help, rejections)?;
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
        let truncated =
            replicas.all().map(|replica| (of_group(replica.id()), replica.counters.truncated_offsets.get()));
        family(encoder, "group_offsets_pulled_back", Counter, "Committed offsets truncated after a loss.", truncated)
    }

    fn encode_shares(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let counts = self.pop.share_counts();
        family(encoder, "share_sessions", Gauge, "Open share sessions.", [(Labels::new(), counts.sessions)])?;
        let events = [
            ("acquired", counts.acquired),
            ("accepted", counts.accepted),
            ("released", counts.released),
            ("rejected", counts.rejected),
            ("renewed", counts.renewed),
            ("expired", counts.expired),
            ("exhausted", counts.exhausted),
        ];
        let events = events.map(|(event, count)| (vec![("event", event.to_owned())], count));
        family(encoder, "share_records", Counter, "Records of share groups, by what happened to them.", events)?;
        let failures = [(Labels::new(), counts.dead_letter_failures)];
        family(encoder, "share_dead_letter_failures", Counter, "Failed attempts to store dead letters.", failures)
    }

    fn encode_check_back(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let counts = self.deferred().check_back_counts();
        OF_CHECK_BACK.iter().try_for_each(|&OfCheckBack(name, kind, help, value)| {
            family(encoder, name, kind, help, counts.iter().map(|(group, of)| (of_group(*group), value(of))))
        })
    }

    fn encode_shards(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let help = "Time in which a shard thread was not idle.";
        let mut metric = encoder.encode_descriptor("shard_busy_seconds", help, None, Counter)?;
        for (number, time) in self.replicas.cluster.shard_busy_times().into_iter().enumerate() {
            let labels: Labels = vec![("shard", number.to_string())];
            metric.encode_family(&labels)?.encode_counter::<NoLabelSet, f64, f64>(&time.as_secs_f64(), None)?;
        }
        Ok(())
    }

    fn encode_background_work(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let scheduler = self.replicas.cluster.system().scheduler();
        let labels = |work: Work| vec![("work", work.name().to_owned())];
        let bytes = Work::ALL.map(|work| (labels(work), scheduler.usage(work).bytes));
        family(encoder, "background_bytes", Counter, "Bytes that background work has charged to its rate.", bytes)?;
        let usage = Work::ALL.map(|work| scheduler.usage(work));
        for (name, help, times) in [
            ("background_busy_seconds", "Duration of the steps of background work.", usage.map(|of| of.busy)),
            ("background_waited_seconds", "Time that background work has waited.", usage.map(|of| of.waited)),
        ] {
            let mut metric = encoder.encode_descriptor(name, help, None, Counter)?;
            for (work, time) in Work::ALL.into_iter().zip(times) {
                let labels = labels(work);
                metric.encode_family(&labels)?.encode_counter::<NoLabelSet, f64, f64>(&time.as_secs_f64(), None)?;
            }
        }
        Ok(())
    }

    fn encode_transactions(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let replicas: Vec<_> = self.replicas.all().filter(|replica| !replica.id().is_system()).collect();
        // Only the coordinator knows the open transactions.
        let stats: Vec<_> = replicas
            .iter()
            .filter_map(|replica| Some((replica.id(), *replica.term()?.transactions.stats.lock())))
            .collect();
        let of = |value: fn(&Counters) -> u64| {
            replicas.iter().map(move |replica| (of_group(replica.id()), value(&replica.counters)))
        };
        let commits = of(|of| of.transaction_commits.get());
        let aborts = of(|of| of.transaction_aborts.get());
        family(
            encoder,
            "kafka_transactions_open",
            Gauge,
            "Kafka transactions that are not complete.",
            stats.iter().map(|(group, of)| (of_group(*group), of.open)),
        )?;
        family(encoder, "kafka_transaction_commits", Counter, "Committed Kafka transactions.", commits)?;
        family(encoder, "kafka_transaction_aborts", Counter, "Aborted Kafka transactions.", aborts)?;
        let help = "Age of the oldest Kafka transaction that is not complete.";
        let mut metric = encoder.encode_descriptor("kafka_transaction_oldest_age_seconds", help, None, Gauge)?;
        for (group, of) in &stats {
            let age_ms = of.oldest.map_or(0, |started| non_negative(self.clock().now().0.saturating_sub(started.0)));
            let labels = of_group(*group);
            metric.encode_family(&labels)?.encode_gauge(&Duration::from_millis(age_ms).as_secs_f64())?;
        }
        Ok(())
    }

    fn encode_topics(&self, encoder: &mut DescriptorEncoder, per_partition: bool) -> fmt::Result {
        let catalog = self.metadata.catalog();
        let led: Vec<_> = self.partition_ends(&catalog).collect();
        let listed = if per_partition { led.as_slice() } else { &[] };
        let visible = listed.iter().map(|(topic, at, ends)| (of_partition(topic, at), non_negative(ends.0.0)));
        family(encoder, "partition_high_watermark", Gauge, "First offset that consumers may not see yet.", visible)?;
        let log_ends = listed.iter().map(|(topic, at, ends)| (of_partition(topic, at), non_negative(ends.1.0)));
        family(encoder, "partition_log_end_offset", Gauge, "Next offset to be assigned.", log_ends)?;
        let unstable = listed.iter().filter_map(|(topic, at, (high_watermark, _))| {
            let replica = self.replicas.get(*topic.row.partitions.get(at.partition as usize)?).ok()?;
            let last_stable_offset = replica.last_stable_offset(*at, *high_watermark).ok()?;
            Some((of_partition(topic, at), non_negative(high_watermark.0 - last_stable_offset.0)))
        });
        let help = "Offsets from the last stable offset to the high watermark.";
        family(encoder, "partition_last_stable_offset_lag", Gauge, help, unstable)?;

        let mut retained = BTreeMap::<&str, Option<u64>>::new();
        let mut tiered = BTreeMap::<&str, (u64, u64)>::new();
        for (topic, at, _) in &led {
            let Ok(replica) = self.replicas.get(topic.row.partitions[at.partition as usize]) else { continue };
            // One unreadable partition makes the topic's size unknown.
            let sizes = reader::tier_sizes(&*replica.unchecked_tables(), *at).ok().flatten();
            let sum = retained.entry(&topic.row.name).or_insert(Some(0));
            *sum = sum.zip(sizes).map(|(sum, sizes)| sum + sizes.remote_bytes + sizes.pending_bytes);
            if let Some(sizes) = sizes.filter(|_| topic.row.config.is_tiered()) {
                let sum = tiered.entry(&topic.row.name).or_default();
                *sum = (sum.0 + sizes.remote_bytes, sum.1 + sizes.pending_bytes);
            }
        }
        let remote = tiered.iter().map(|(topic, sum)| (vec![("topic", (*topic).to_owned())], sum.0));
        family(encoder, "tiered_bytes", Gauge, "Retained bytes that are in the bucket.", remote)?;
        let pending = tiered.iter().map(|(topic, sum)| (vec![("topic", (*topic).to_owned())], sum.1));
        family(
            encoder,
            "tiered_pending_bytes",
            Gauge,
            "Retained bytes of a tiered topic that are only local.",
            pending,
        )?;
        // A leader's counters start at zero, so that a rate includes the first records. A former leader keeps its own.
        let traffic = catalog.topics().map(|topic| (topic.row.name.as_str(), topic.counters.traffic()));
        let traffic: Vec<_> =
            traffic.filter(|(name, traffic)| *traffic != Traffic::default() || retained.contains_key(name)).collect();
        for &OfTopic(name, help, value) in OF_TOPICS {
            let series = traffic.iter().map(|&(topic, traffic)| (vec![("topic", topic.to_owned())], value(traffic)));
            family(encoder, name, Counter, help, series)?;
        }
        let retained =
            retained.into_iter().filter_map(|(topic, bytes)| Some((vec![("topic", topic.to_owned())], bytes?)));
        family(
            encoder,
            "topic_retained_bytes",
            Gauge,
            "Retained bytes of the partitions that this node leads.",
            retained,
        )?;

        let mut records = Vec::new();
        let mut bytes = Vec::new();
        let mut ages = Vec::new();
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

        let lags = LagSeries::collect(self, &catalog, per_partition);
        family(encoder, "share_group_in_flight_records", Gauge, "Records that the members hold.", lags.in_flight)?;
        family(encoder, "consumer_group_lag", Gauge, "Records that a group still has to read.", lags.records)?;
        family(encoder, "consumer_group_lag_seconds", Gauge, "Age of the oldest unread record.", lags.seconds)?;
        let help = "Time of the newest offset commit.";
        family(encoder, "consumer_group_last_commit_timestamp_seconds", Gauge, help, lags.last_commits)?;
        let help = "Records that retention has deleted before the group read them.";
        family(encoder, "consumer_group_unread_deleted_records", Gauge, help, lags.deleted)?;
        let cut = [(Labels::new(), u64::from(lags.is_cut))];
        family(encoder, "consumer_group_lag_cut", Gauge, "1 while the lag metrics are incomplete.", cut)
    }

    /// The partitions that this node leads, with their topics, high watermarks and log ends.
    fn partition_ends<'a>(
        &'a self,
        catalog: &'a MetadataImage,
    ) -> impl Iterator<Item = (&'a Topic, TopicPartition, (Offset, Offset))> {
        catalog.topics().flat_map(move |topic| {
            topic.row.partitions.iter().zip(0_u32..).filter_map(move |(group, number)| {
                let partition = TopicPartition { topic: topic.id, partition: number };
                let ends = self.replicas.get(*group).ok()?.ends(partition).ok()??;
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

/// Encodes a latency histogram with all its series.
fn histograms(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (Labels, LatencyCounts)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, None, Histogram)?;
    for (labels, counts) in series {
        prometheus::encode_latency(&mut metric.encode_family(&labels)?, &counts)?;
    }
    Ok(())
}

fn has_lease(replica: &Replica) -> bool {
    replica.group().lease_is_valid(replica.leadership().term)
}

/// `None` unless this node is the confirmed leader.
fn in_sync_replicas(replica: &Replica) -> Option<usize> {
    has_lease(replica).then(|| replica.group().in_sync_replicas().len())
}

fn is_under_replicated(replica: &Replica) -> bool {
    in_sync_replicas(replica).is_some_and(|count| count < replica.group().voter_count())
}

/// The cleaner's status, once its sizes are known.
fn measured(replica: &Replica) -> Option<CleanerStatus> {
    Some(cleaner(replica)).filter(|status| status.is_measured)
}

fn cleaner(replica: &Replica) -> CleanerStatus {
    replica.group().maintenance.cleaner_status().borrow().clone()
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
