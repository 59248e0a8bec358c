//! [`QueueApi`] of the broker: queues, locks and retries for RocketMQ's classic clients.

use std::sync::Arc;

use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, NodeId, TopicPartition};
use futures_util::FutureExt;

use crate::api::ItemResult;
use crate::api::messages::{Filter, Sent};
use crate::api::queues::{Queue, QueueApi, Resend, SendBack};
use crate::error::BrokerError;
use crate::locks::Operation;
use crate::metadata::image::Topic;
use crate::node::broker::Broker;
use crate::pop::{self, retries};

impl Broker {
    fn topic_named(&self, name: &str) -> ItemResult<Arc<Topic>> {
        let catalog = self.0.metadata.catalog();
        self.0.metadata.retriable_if_loading(&catalog, catalog.by_name(name).cloned())
    }
}

impl QueueApi for Broker {
    fn data_groups(&self) -> ItemResult<Vec<BrokerGroupId>> {
        let catalog = self.0.metadata.catalog();
        catalog.initialized.then(|| catalog.data_groups.clone()).ok_or(BrokerError::LeaderNotAvailable)
    }

    fn group_leader(&self, group: BrokerGroupId) -> Option<NodeId> {
        self.0.replicas.by_group.get(&group)?.leadership().leader
    }

    async fn leader_replaced(&self, group: BrokerGroupId, leader: NodeId) {
        let Some(replica) = self.0.replicas.by_group.get(&group) else { return };
        let mut leadership = replica.group().leadership();
        drop(leadership.wait_for(|now| now.leader.is_some_and(|node| node != leader)).await);
    }

    fn topic_names(&self) -> Vec<String> {
        let catalog = self.0.metadata.catalog();
        catalog.topics().map(|topic| topic.row.name.clone()).collect()
    }

    fn queue(&self, topic: &str, group: BrokerGroupId, id: u32) -> ItemResult<Queue> {
        let catalog = self.0.metadata.catalog();
        let unknown = || BrokerError::UnknownPartition { topic: topic.to_owned(), partition: id.cast_signed() };
        let queue = catalog.by_name(topic).and_then(|found| found.queue(group, id).ok_or_else(unknown));
        self.0.metadata.retriable_if_loading(&catalog, queue)
    }

    fn queues(&self, topic: &str) -> ItemResult<Vec<Queue>> {
        let topic = self.topic_named(topic)?;
        let mut queues = Vec::with_capacity(topic.row.partitions.len());
        for (group, count) in topic.queue_counts() {
            queues.extend((0..count).filter_map(|id| topic.queue(group, id)));
        }
        Ok(queues)
    }

    fn queue_counts(&self, topic: &str) -> ItemResult<Vec<(BrokerGroupId, u32)>> {
        let topic = self.topic_named(topic)?;
        Ok(topic.queue_counts().collect())
    }

    fn queue_of(&self, partition: TopicPartition) -> Option<Queue> {
        self.0.metadata.catalog().by_id(partition.topic)?.queue_of(partition.partition)
    }

    fn queue_by_number(&self, number: u32) -> Option<Queue> {
        self.queue_of(self.0.metadata.catalog().by_number(number)?)
    }

    fn check_filter(&self, filter: &Filter) -> ItemResult<()> {
        pop::check_filter(filter)
    }

    async fn lock_queues(
        &self,
        group: GroupId,
        owner: String,
        partitions: Vec<TopicPartition>,
    ) -> ItemResult<Vec<TopicPartition>> {
        self.0.locks.request(Operation::Lock, group, owner, partitions).await
    }

    async fn unlock_queues(&self, group: GroupId, owner: String, partitions: Vec<TopicPartition>) -> ItemResult<()> {
        self.0.locks.request(Operation::Unlock, group, owner, partitions).await.map(drop)
    }

    async fn ensure_retry_topic(&self, group: &GroupId) -> ItemResult<()> {
        retries::ensure_topic(&self.0.pop, group).await
    }

    fn send_back(&self, request: SendBack) -> impl Future<Output = ItemResult<()>> {
        retries::send_back(&self.0.pop, request).boxed()
    }

    fn resend(&self, request: Resend) -> impl Future<Output = ItemResult<Sent>> {
        retries::resend(&self.0.pop, request).boxed()
    }
}
