//! The deletion of what the leader of a partition keeps for a RocketMQ group.

use duolog_leader::pop::{PopQueue, QueueKind};
use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::TopicPartition;
use futures_util::future::{BoxFuture, try_join_all};

use super::LeaderTerm;
use super::published::PublishedOffset;
use crate::error::ItemResult;

impl LeaderTerm {
    /// Deletes a group's cursors, deliveries and carried offsets. It must precede the deletion of the committed offsets,
    /// which each of them would bring back.
    pub(crate) async fn delete_progress(&self, group: &GroupId, partitions: &[TopicPartition]) -> ItemResult<()> {
        self.pulls.forget_carried(group, partitions).await;
        let mut deletions: Vec<BoxFuture<'_, ItemResult<()>>> = Vec::new();
        for &partition in partitions {
            // A loaded queue may not have stored its cursor yet.
            if self.queues.find(group, partition).is_some()
                || reader::pop_cursor(&*self.replica.tables(), partition, group)?.is_some()
            {
                deletions.push(Box::pin(self.load_and_delete(group, partition)));
            }
        }
        try_join_all(deletions).await.map(drop)
    }

    async fn load_and_delete(&self, group: &GroupId, partition: TopicPartition) -> ItemResult<()> {
        let load = || {
            let state = reader::pop_state(&*self.replica.tables(), partition, group)?;
            let queue = PopQueue::load(group.clone(), partition, self.replica.log_start(partition)?, state);
            let now = self.replica.clock().now();
            Ok((queue, PublishedOffset::nothing(now, None, now), None))
        };
        let handle = self.queues.queue(QueueKind::Pop, group, partition, load).await?;
        self.delete_queue(&mut *handle.lock().await).await
    }
}
