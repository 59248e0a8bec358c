//! Durability reports: each topic's guarantee, and the acknowledged records that this leader could still lose.

use std::collections::{BTreeMap, BTreeSet};

use duolog_types::{BrokerGroupId, Durability, FlushPolicy, TopicId, TopicPartition};

use crate::metadata::image::Topic;
use crate::operations::Operations;
use crate::replica::leader_log::Exposure;

/// A topic's durability settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDurability {
    /// The topic's name.
    pub topic: String,
    /// The weakest mode that a producer can get.
    pub durability: Durability,
    /// Whether only batches with `acks=0` or `acks=1` are replicated asynchronously.
    pub acks_select_replication: bool,
    /// How long a record may wait for its flush, in milliseconds; `None` with synchronous flush.
    pub flush_ms: Option<u32>,
    /// Voters of its broker groups; the smallest number where they differ.
    pub replicas: usize,
    /// Its partitions.
    pub partitions: usize,
}

/// The exposure of those partitions of a topic that this node leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LedExposure {
    /// The number of these partitions.
    pub partitions: usize,
    /// Lost if this node is lost: acknowledged, but not received by a quorum.
    pub leader_loss: Exposure,
    /// Lost if all machines lose power: acknowledged, but not flushed by a quorum.
    pub power_loss: Exposure,
}

impl Operations {
    /// One topic, or every topic by name.
    #[must_use]
    pub fn topic_durability(&self, name: Option<&str>) -> Vec<TopicDurability> {
        let topology = self.replicas.cluster.topology();
        let voters = topology.groups.iter().map(|(id, placement)| (*id, placement.replicas.len())).collect();
        let catalog = self.metadata.catalog();
        let topics = catalog.topics().filter(|topic| name.is_none_or(|name| name == topic.row.name));
        topics.map(|topic| self.durability_of(topic, &voters)).collect()
    }

    /// The id, name and exposure of the topics, or of one, with partitions that this node leads. It counts only broker groups with a
    /// valid lease, because the others may have another leader. May read the disk.
    #[must_use]
    pub fn led_exposures(&self, name: Option<&str>) -> Vec<(TopicId, String, LedExposure)> {
        let leased = self.replicas.all().filter(|replica| {
            let leadership = replica.leadership();
            leadership.is_self && replica.group().lease_is_valid(leadership.term)
        });
        let leased: BTreeSet<BrokerGroupId> = leased.map(|replica| replica.id()).collect();
        let catalog = self.metadata.catalog();
        let topics = catalog.topics().filter(|topic| name.is_none_or(|name| name == topic.row.name));
        let exposures = topics.filter_map(|topic| {
            let led = self.exposure_in(topic, |group| leased.contains(&group));
            (led.partitions > 0).then(|| (topic.id, topic.row.name.clone(), led))
        });
        exposures.collect()
    }

    /// The number of partitions in each broker group that has any.
    #[must_use]
    pub fn partition_counts(&self) -> BTreeMap<BrokerGroupId, u32> {
        let mut counts = BTreeMap::new();
        for group in self.metadata.catalog().topics().flat_map(|topic| &topic.row.partitions) {
            *counts.entry(*group).or_default() += 1;
        }
        counts
    }

    fn durability_of(&self, topic: &Topic, voters: &BTreeMap<BrokerGroupId, usize>) -> TopicDurability {
        let config = &topic.row.config;
        TopicDurability {
            topic: topic.row.name.clone(),
            durability: config.weakest_durability(),
            acks_select_replication: config.acks_select_replication(),
            flush_ms: match config.flush_policy() {
                FlushPolicy::Now => None,
                FlushPolicy::WithinMs(ms) => Some(ms.min(self.replicas.topic_environment().flush_ms_max)),
            },
            replicas: topic.row.partitions.iter().filter_map(|group| voters.get(group).copied()).min().unwrap_or(0),
            partitions: topic.row.partitions.len(),
        }
    }

    /// The exposure of the topic's partitions that this node leads.
    pub(crate) fn led_exposure(&self, topic: &Topic) -> LedExposure {
        self.exposure_in(topic, |_| true)
    }

    fn exposure_in(&self, topic: &Topic, is_selected: impl Fn(BrokerGroupId) -> bool) -> LedExposure {
        let mut led = LedExposure::default();
        for (group, number) in topic.row.partitions.iter().zip(0_u32..).filter(|(group, _)| is_selected(**group)) {
            let Some(replica) = self.replicas.local(*group) else { continue };
            let partition = TopicPartition { topic: topic.id, partition: number };
            if !matches!(replica.ends(partition), Ok(Some(_))) {
                continue;
            }
            led.partitions += 1;
            if let Some(log) = replica.leader().lock().as_ref() {
                let exposure = log.exposure(partition, replica.now_ms());
                led.leader_loss.merge(exposure.leader_loss);
                led.power_loss.merge(exposure.power_loss);
            }
        }
        led
    }
}
