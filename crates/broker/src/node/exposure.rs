//! Durability reports: each topic's guarantee, and the acknowledged records that this leader could still lose.

use duolog_types::{Durability, FlushPolicy, TopicPartition};

use crate::metadata::image::Topic;
use crate::node::broker::Broker;
use crate::replica::leader_log::Exposure;

/// A topic's durability as one node sees it. Add up the nodes for the whole topic; for ages take the greatest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDurability {
    /// The topic's name.
    pub topic: String,
    /// The mode for new records.
    pub durability: Durability,
    /// Whether batches with `acks=0` or `acks=1` are replicated asynchronously regardless of the mode.
    pub acks_select_replication: bool,
    /// How long a record may wait for its flush, in milliseconds; `None` with synchronous flush.
    pub flush_ms: Option<u32>,
    /// Voters of its broker groups; the smallest number where they differ.
    pub replicas: usize,
    /// Its partitions.
    pub partitions: usize,
    /// This node's contribution.
    pub led: LedExposure,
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

impl Broker {
    /// Every topic, by name.
    #[must_use]
    pub fn topic_durability(&self) -> Vec<TopicDurability> {
        let catalog = self.0.metadata.catalog();
        catalog.topics().map(|topic| self.durability_of(topic)).collect()
    }

    fn durability_of(&self, topic: &Topic) -> TopicDurability {
        let config = &topic.row.config;
        let voters = |group: &duolog_types::BrokerGroupId| {
            let replica = self.0.replicas.get(*group).ok()?;
            Some(replica.group().members().iter().filter(|view| view.voter).count())
        };
        TopicDurability {
            topic: topic.row.name.clone(),
            durability: config.durability(),
            acks_select_replication: config.acks_select_replication(),
            flush_ms: match config.flush_policy() {
                FlushPolicy::Now => None,
                FlushPolicy::WithinMs(ms) => Some(ms.min(self.0.replicas.topic_environment().flush_ms_max)),
            },
            replicas: topic.row.partitions.iter().filter_map(voters).min().unwrap_or(0),
            partitions: topic.row.partitions.len(),
            led: self.led_exposure(topic),
        }
    }

    /// The exposure of the topic's partitions that this node leads.
    pub(crate) fn led_exposure(&self, topic: &Topic) -> LedExposure {
        let mut led = LedExposure::default();
        for (group, number) in topic.row.partitions.iter().zip(0_u32..) {
            let Ok(replica) = self.0.replicas.get(*group) else { continue };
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
