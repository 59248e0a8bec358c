//! Lookups of queues, by which RocketMQ's classic clients address partitions.

use std::sync::Arc;

use duolog_types::{BrokerGroupId, TopicPartition};

use crate::api::ItemResult;
use crate::api::queues::Queue;
use crate::error::BrokerError;
use crate::metadata::cache::MetadataCache;
use crate::metadata::image::Topic;

impl MetadataCache {
    /// The broker groups that host partitions, ascending.
    ///
    /// # Errors
    /// `LeaderNotAvailable` while the catalog is loading.
    pub fn data_groups(&self) -> ItemResult<Vec<BrokerGroupId>> {
        let catalog = self.catalog();
        catalog.initialized.then(|| catalog.data_groups.clone()).ok_or(BrokerError::LeaderNotAvailable)
    }

    /// One queue. The cost is independent of the partition count.
    ///
    /// # Errors
    /// `UnknownTopic`; `UnknownPartition` with the queue id; `LeaderNotAvailable` while the catalog is loading.
    pub fn queue(&self, topic: &str, group: BrokerGroupId, id: u32) -> ItemResult<Queue> {
        let catalog = self.catalog();
        let unknown = || BrokerError::UnknownPartition { topic: topic.to_owned(), partition: id.cast_signed() };
        let queue = catalog.by_name(topic).and_then(|found| found.queue(group, id).ok_or_else(unknown));
        self.retriable_if_loading(&catalog, queue)
    }

    /// All queues of a topic, by broker group and id.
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

    /// The number of queues in each broker group that has any, by broker group.
    ///
    /// # Errors
    /// As [`Self::queues`].
    pub fn queue_counts(&self, topic: &str) -> ItemResult<Vec<(BrokerGroupId, u32)>> {
        let topic = self.topic_named(topic)?;
        Ok(topic.queue_counts().collect())
    }

    /// The queue of a partition; `None` if it does not exist.
    pub fn queue_of(&self, partition: TopicPartition) -> Option<Queue> {
        self.catalog().by_id(partition.topic)?.queue_of(partition.partition)
    }

    /// The queue with a [`Queue::number`]; `None` if there is none.
    pub fn queue_by_number(&self, number: u32) -> Option<Queue> {
        self.queue_of(self.catalog().by_number(number)?)
    }

    fn topic_named(&self, name: &str) -> ItemResult<Arc<Topic>> {
        let catalog = self.catalog();
        self.retriable_if_loading(&catalog, catalog.by_name(name).cloned())
    }
}
