//! The deletion of a consumer group's pop progress, which the leaders of the partitions store.

use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::TopicPartition;
use serde::{Deserialize, Serialize};

use super::stored_progress::{CommitSource, StoredProgress, TopicUse};
use super::{GroupCoordinator, coordinator};
use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::partition::leader_query::{Leader, LeaderQuery, ask_hosts};

const TIMEOUT: Duration = Duration::from_secs(5);

/// What a deletion covers.
pub(super) enum Scope<'a> {
    /// Nothing if the group has Kafka members, because its deletion then fails.
    Group,
    /// Those of these partitions that no Kafka member has.
    Partitions(&'a (dyn Fn(&TopicPartition) -> bool + Sync)),
}

/// Deletes a group's queues. It precedes the deletion of the offsets, because a queue would commit its progress again.
pub(super) async fn delete(service: &GroupCoordinator, group: &GroupId, scope: Scope<'_>) -> ItemResult<()> {
    let replica = coordinator(service, group)?.replica;
    replica.coordinator_term().await?;
    let (tables, catalog) = (replica.tables(), service.metadata.catalog());
    // The offsets under the id of a share group stay too.
    if reader::is_share_group(&*tables, group)?
        || (matches!(scope, Scope::Group) && reader::has_members(&*tables, group)?)
    {
        return Ok(());
    }
    let stored = StoredProgress::read(&*tables, &catalog, group)?;
    let is_rocketmq = stored.has_commits_of(CommitSource::Pop) || stored.has_commits_of(CommitSource::Pull);
    let mut partitions = Vec::new();
    for topic in catalog.topics() {
        let may_have_queues = match stored.topics.get(&topic.id) {
            Some(TopicUse::Members) => false,
            // A Kafka tool may have replaced pop's commit.
            Some(TopicUse::Partitions | TopicUse::Subscription) => true,
            // A queue may not have a commit yet. In a mirror, that of a trial would hide the copied offsets.
            None => is_rocketmq || topic.mirror.is_some(),
        };
        let numbers = (0..topic.row.partitions.len() as u32).filter(|_| may_have_queues);
        partitions.extend(numbers.map(|partition| TopicPartition { topic: topic.id, partition }));
    }
    if let Scope::Partitions(is_selected) = scope {
        partitions.retain(is_selected);
    }
    let query = |indexes: &[usize]| DeleteQueues(group.clone(), indexes.iter().map(|at| partitions[*at]).collect());
    let results = ask_hosts(&service.replicas, &service.metadata, &partitions, &query, deadline(TIMEOUT)).await;
    // Kafka's clients retry this error.
    results.into_iter().try_for_each(|(_, result)| result.map_err(|_| BrokerError::CoordinatorNotAvailable))
}

/// Deletes a group's cursors, deliveries and carried offsets in partitions.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DeleteQueues(GroupId, Vec<TopicPartition>);

impl LeaderQuery for DeleteQueues {
    const NAME: &'static str = "groups.delete_queues";
    type Response = ();

    async fn read(self, leader: &Leader<'_>) -> ItemResult<()> {
        leader.term.delete_progress(&self.0, &self.1).await
    }
}
