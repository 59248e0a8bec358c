//! The deletion of a consumer group's pop progress in mirrors (ADR 0093).
//!
//! Pop cursors usually outlive the committed offsets. In a mirror, those of a trial would hide the offsets that the link copies.

use std::time::Duration;

use duolog_leader::pop::{PopQueue, QueueKind};
use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::TopicPartition;
use serde::{Deserialize, Serialize};

use super::{GroupCoordinator, coordinator};
use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::partition::leader_query::{Leader, LeaderQuery, ask_hosts};
use crate::replica::term::published::PublishedOffset;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Deletes the progress in the selected partitions, unless the group has Kafka members or is a share group. It precedes the
/// deletion of the offsets, because a queue would commit its progress again.
pub(super) async fn delete(
    service: &GroupCoordinator,
    group: &GroupId,
    is_selected: &(dyn Fn(&TopicPartition) -> bool + Sync),
) -> ItemResult<()> {
    let mut partitions = Vec::new();
    for topic in service.metadata.catalog().topics().filter(|topic| topic.mirror.is_some()) {
        let numbers = 0..topic.row.partitions.len() as u32;
        partitions.extend(numbers.map(|partition| TopicPartition { topic: topic.id, partition }).filter(is_selected));
    }
    if partitions.is_empty() {
        return Ok(());
    }
    let replica = coordinator(service, group)?.replica;
    replica.coordinator_term().await?;
    if reader::has_members(&*replica.tables(), group)? || reader::is_share_group(&*replica.tables(), group)? {
        return Ok(());
    }
    let query = |indexes: &[usize]| DeleteQueues(group.clone(), indexes.iter().map(|at| partitions[*at]).collect());
    let results = ask_hosts(&service.replicas, &service.metadata, &partitions, &query, deadline(TIMEOUT)).await;
    // Kafka's clients retry this error.
    results.into_iter().try_for_each(|(_, result)| result.map_err(|_| BrokerError::CoordinatorNotAvailable))
}

/// Deletes a group's cursors and deliveries in partitions.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DeleteQueues(GroupId, Vec<TopicPartition>);

impl LeaderQuery for DeleteQueues {
    const NAME: &'static str = "groups.delete_queues";
    type Response = ();

    async fn read(self, leader: &Leader<'_>) -> ItemResult<()> {
        let Self(group, partitions) = self;
        let Leader { replica, term, .. } = leader;
        for partition in partitions {
            let cursor = reader::pop_cursor(&*replica.tables(), partition, &group)?;
            let Some(cursor) = cursor else { continue };
            let load = || {
                let state = reader::pop_state(&*replica.tables(), partition, &group)?;
                let queue = PopQueue::load(group.clone(), partition, cursor.offset, state);
                let now = replica.clock().now();
                Ok((queue, PublishedOffset::nothing(now, None, now), None))
            };
            let handle = term.queues.queue(QueueKind::Pop, &group, partition, load).await?;
            term.delete_queue(&mut *handle.lock().await).await?;
        }
        Ok(())
    }
}
