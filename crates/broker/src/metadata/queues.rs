//! Lookups of queues, by which RocketMQ's classic clients address partitions.

use std::sync::Arc;

use duolog_types::{BrokerGroupId, Partitioner, QueueSettings, TopicId, TopicPartition};

use crate::error::{BrokerError, ItemResult};
use crate::metadata::cache::MetadataCache;
use crate::metadata::image::{Topic, TopicHead};

/// A partition as a classic client addresses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Queue {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's metadata.
    pub head: TopicHead,
    /// The broker group that hosts it.
    pub broker_group: BrokerGroupId,
    /// Its position among the topic's partitions in that broker group.
    pub id: u32,
    /// The partition.
    pub partition: TopicPartition,
    /// Unique among all partitions of the cluster, and below [`limits::PARTITION_NUMBERS`]. Message ids contain it.
    pub number: u32,
}

impl MetadataCache {
    /// The broker groups that host partitions, ascending.
    ///
    /// # Errors
    /// `LeaderNotAvailable` while the catalog is loading.
    pub fn data_groups(&self) -> ItemResult<Vec<BrokerGroupId>> {
        let catalog = self.catalog();
        catalog.initialized.then(|| catalog.data_groups.clone()).ok_or(BrokerError::LeaderNotAvailable)
    }

    /// One open queue. The cost is independent of the partition count.
    ///
    /// # Errors
    /// `UnknownTopic`, also if the broker group has no open queue; `UnknownPartition` with the queue id;
    /// `LeaderNotAvailable` while the catalog is loading.
    pub fn queue(&self, topic: &str, group: BrokerGroupId, id: u32) -> ItemResult<Queue> {
        let catalog = self.catalog();
        let unknown = |found: &Topic| match found.open_queue(group, 0) {
            Some(_) => BrokerError::UnknownPartition { topic: topic.to_owned(), partition: id.cast_signed() },
            None => BrokerError::UnknownTopic(format!("{topic} in broker group {group}")),
        };
        let queue = catalog.by_name(topic).and_then(|found| found.open_queue(group, id).ok_or_else(|| unknown(found)));
        self.retriable_if_loading(&catalog, queue)
    }

    /// All open queues of a topic, by broker group and id.
    ///
    /// # Errors
    /// `UnknownTopic`; `LeaderNotAvailable` while the catalog is loading.
    pub fn queues(&self, topic: &str) -> ItemResult<Vec<Queue>> {
        let topic = self.topic_named(topic)?;
        let mut queues = Vec::with_capacity(topic.row.partitions.len());
        for (group, count) in topic.queue_counts() {
            queues.extend((0..count).filter_map(|id| topic.queue(group, id)));
        }
        Ok(queues)
    }

    /// The number of open queues in each broker group that has any, by broker group.
    ///
    /// # Errors
    /// As [`Self::queues`].
    pub fn queue_counts(&self, topic: &str) -> ItemResult<Vec<(BrokerGroupId, u32)>> {
        let topic = self.topic_named(topic)?;
        Ok(topic.queue_counts().collect())
    }

    /// The settings in each broker group that has the topic, by broker group.
    ///
    /// # Errors
    /// As [`Self::queues`].
    pub fn queue_settings(&self, topic: &str) -> ItemResult<Vec<(BrokerGroupId, QueueSettings)>> {
        let topic = self.topic_named(topic)?;
        Ok(topic.queue_settings().collect())
    }

    /// The partitions that routes offer to RocketMQ producers, ascending. `None` means all.
    pub fn write_partitions(&self, topic: TopicId) -> Option<Arc<[u32]>> {
        self.catalog().by_id(topic)?.write_partitions.clone()
    }

    /// The placement of a topic's records.
    pub fn partitioner(&self, topic: &TopicHead) -> Partitioner {
        Partitioner {
            partitions: topic.partitions,
            written: self.write_partitions(topic.id),
            group_hash: topic.group_hash,
        }
    }

    /// Checks that RocketMQ consumers may read a partition.
    ///
    /// # Errors
    /// `PolicyViolation`. An unknown partition is no error.
    pub fn check_readable(&self, partition: TopicPartition) -> ItemResult<()> {
        self.catalog().by_id(partition.topic).map_or(Ok(()), |topic| topic.check_readable(partition.partition))
    }

    /// The queue of a partition, open or closed; `None` if it does not exist.
    pub fn queue_of(&self, partition: TopicPartition) -> Option<Queue> {
        self.catalog().by_id(partition.topic)?.queue_of(partition.partition)
    }

    /// The queue with a [`Queue::number`]; `None` if there is none.
    pub fn queue_by_number(&self, number: u32) -> Option<Queue> {
        self.queue_of(self.catalog().by_number(number)?)
    }

    pub(crate) fn topic_named(&self, name: &str) -> ItemResult<Arc<Topic>> {
        let catalog = self.catalog();
        self.retriable_if_loading(&catalog, catalog.by_name(name).cloned())
    }
}
