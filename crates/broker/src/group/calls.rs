//! The operations on a consumer group that any node offers. Each calls the group's coordinator, and retries while there is none.
//!
//! They act like a client outside the group. The coordinator rejects their changes in the topics of Kafka members.

use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult, CallService};
use duolog_record::group::{CommittedOffset, GroupId};
use duolog_types::{BrokerGroupId, Offset, TopicPartition};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::admission::HasRoom;
use super::carried_offsets::{CommitCarried, ReadCarried};
use super::epoch_check::FindBounds;
use super::offset_copy::{CopyOffsets, ReadGroups};
use super::offset_truncation::FindLosses;
use super::pop_progress::DeleteQueues;
use super::reset_cache::ListResets;
use super::stored_offsets::{HasOffsets, ReadOffsets};
use super::stored_progress::CommitSource;
use super::{admit, outside_commit};
use crate::error::{BrokerError, ItemResult};
use crate::group::GroupCoordinator;
use crate::metadata::image::TopicRef;
use crate::partition::{PartitionService, leader_query};

/// Consumers commit every queue every five seconds. An unchanged offset is stored this often, so that its time shows a running consumer.
const REFRESH_MS: u64 = 60_000;
/// The options of an operator's change.
pub(super) const CHANGE: CallOptions = CallOptions::at_most_once(Duration::from_secs(15));

pub(super) type Offsets = Vec<(TopicPartition, Offset)>;

impl GroupCoordinator {
    /// The committed offsets of these partitions, or of all. Partitions without one are left out.
    pub fn fetch_at_coordinator(
        &self,
        group: &GroupId,
        partitions: Option<Vec<TopicPartition>>,
    ) -> BoxFuture<'_, ItemResult<Offsets>> {
        self.call_coordinator(group, FetchOffsets(group.clone(), partitions))
    }

    /// Commits a consumer's progress, and returns once it is replicated. It skips offsets that were committed recently.
    /// A pending reset stays.
    ///
    /// # Errors
    /// `GroupError::UnknownMemberId` if Kafka members have one of the topics; `PolicyViolation` at the limit of groups.
    pub fn commit_at_coordinator(&self, group: &GroupId, offsets: Offsets) -> BoxFuture<'_, ItemResult<()>> {
        self.call_coordinator(group, CommitOffsets(group.clone(), offsets))
    }

    /// [`Self::alter_share_offsets`] on any node.
    pub fn alter_share_offsets_at_coordinator(
        &self,
        group: &GroupId,
        offsets: Offsets,
    ) -> BoxFuture<'_, ItemResult<()>> {
        self.call_coordinator(group, AlterShareOffsets(group.clone(), offsets))
    }

    /// [`Self::delete_group`] on any node.
    pub fn delete_at_coordinator(&self, group: &GroupId) -> BoxFuture<'_, ItemResult<()>> {
        self.call_coordinator(group, DeleteGroup(group.clone()))
    }

    /// Deletes the committed offsets of a consumer group in the queues of one broker. A group without other
    /// offsets is deleted.
    ///
    /// # Errors
    /// `GroupError::NonEmptyGroup` or `GroupSubscribedToTopic` because of Kafka members; `GroupIdNotFound`.
    pub fn delete_on_broker(&self, group: &GroupId, broker: BrokerGroupId) -> BoxFuture<'_, ItemResult<()>> {
        self.call_coordinator(group, DeleteHostedOffsets(group.clone(), broker))
    }

    pub(crate) fn call_coordinator<C: Call<Service: CallService<Error = BrokerError>>>(
        &self,
        group: &GroupId,
        call: C,
    ) -> BoxFuture<'_, CallResult<C>> {
        let group = group.clone();
        let coordinator = move || {
            let broker_group = self.metadata.coordinating_group(&group.0)?;
            self.metadata.group_leader(broker_group).ok_or(BrokerError::CoordinatorNotAvailable)
        };
        self.replicas.cluster.calls().call_at(coordinator, call)
    }

    pub(crate) fn register_calls(&self, partitions: &Arc<PartitionService>) {
        let calls = self.replicas.cluster.calls();
        let service = Arc::new(self.clone());
        calls.register::<FetchOffsets>(&service);
        calls.register::<CommitOffsets>(&service);
        calls.register::<AlterShareOffsets>(&service);
        calls.register::<DeleteGroup>(&service);
        calls.register::<DeleteHostedOffsets>(&service);
        calls.register::<ReadGroups>(&service);
        calls.register::<CopyOffsets>(&service);
        self.register_reset_calls();
        leader_query::register::<DeleteQueues>(partitions);
        leader_query::register::<FindBounds>(partitions);
        leader_query::register::<FindLosses>(partitions);
        leader_query::register::<ListResets>(partitions);
        leader_query::register::<ReadOffsets>(partitions);
        leader_query::register::<HasOffsets>(partitions);
        leader_query::register::<HasRoom>(partitions);
        leader_query::register::<ReadCarried>(partitions);
        leader_query::register::<CommitCarried>(partitions);
    }
}

impl CallService for GroupCoordinator {
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        error.is_transient()
    }
}

#[derive(Serialize, Deserialize)]
struct FetchOffsets(GroupId, Option<Vec<TopicPartition>>);

impl Call for FetchOffsets {
    const NAME: &'static str = "groups.fetch_offsets";
    type Service = GroupCoordinator;
    type Response = Offsets;

    async fn serve(self, service: &GroupCoordinator) -> CallResult<Self> {
        let partitions = self.1.map(|partitions| partitions.into_iter().map(by_id).collect());
        let offsets = service.fetch_offsets(self.0, partitions).await?.into_iter().filter_map(|stored| {
            let topic = service.metadata.topic_head(&stored.topic).ok()?.id;
            Some((TopicPartition { topic, partition: stored.partition.cast_unsigned() }, stored.committed?.offset))
        });
        Ok(offsets.collect())
    }
}

#[derive(Serialize, Deserialize)]
struct CommitOffsets(GroupId, Offsets);

impl Call for CommitOffsets {
    const NAME: &'static str = "groups.commit_offsets";
    type Service = GroupCoordinator;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(2))
    }

    async fn serve(self, service: &GroupCoordinator) -> CallResult<Self> {
        let Self(group, offsets) = self;
        let partitions = offsets.iter().map(|(partition, _)| by_id(*partition)).collect();
        let stored = service.fetch_offsets(group.clone(), Some(partitions)).await?;
        if !stored.is_empty() && stored.iter().all(|stored| stored.committed.is_none()) {
            admit(&service.replicas, &service.metadata, &group).await?;
        }
        let now = service.replicas.clock().now();
        let changed = offsets.into_iter().zip(stored).filter(|((_, offset), stored)| {
            stored.committed.as_ref().is_none_or(|stored| {
                (stored.offset != *offset && stored.redirects().is_none())
                    // Under Kafka's name it would expire.
                    || CommitSource::of(stored) == CommitSource::Kafka
                    || stored.commit_timestamp.0.abs_diff(now.0) >= REFRESH_MS
            })
        });
        let changed: Offsets = changed.map(|(offset, _)| offset).collect();
        if changed.is_empty() {
            return Ok(());
        }
        outside_commit::commit(service, group, changed, CommittedOffset::PULL_METADATA).await.into_iter().collect()
    }
}

#[derive(Serialize, Deserialize)]
struct AlterShareOffsets(GroupId, Offsets);

impl Call for AlterShareOffsets {
    const NAME: &'static str = "groups.alter_share_offsets";
    type Service = GroupCoordinator;
    type Response = ();

    fn options(&self) -> CallOptions {
        CHANGE
    }

    async fn serve(self, service: &GroupCoordinator) -> CallResult<Self> {
        let offsets = self
            .1
            .into_iter()
            .map(|(at, offset)| (TopicRef::Id(at.topic), at.partition.cast_signed(), offset))
            .collect();
        service.alter_share_offsets(self.0, offsets).await?.into_iter().collect()
    }
}

#[derive(Serialize, Deserialize)]
struct DeleteGroup(GroupId);

impl Call for DeleteGroup {
    const NAME: &'static str = "groups.delete";
    type Service = GroupCoordinator;
    type Response = ();

    fn options(&self) -> CallOptions {
        CHANGE
    }

    async fn serve(self, service: &GroupCoordinator) -> CallResult<Self> {
        service.delete_group(self.0).await
    }
}

#[derive(Serialize, Deserialize)]
struct DeleteHostedOffsets(GroupId, BrokerGroupId);

impl Call for DeleteHostedOffsets {
    const NAME: &'static str = "groups.delete_hosted_offsets";
    type Service = GroupCoordinator;
    type Response = ();

    fn options(&self) -> CallOptions {
        CHANGE
    }

    async fn serve(self, service: &GroupCoordinator) -> CallResult<Self> {
        let Self(group, broker) = self;
        let offsets = FetchOffsets(group.clone(), None).serve(service).await?;
        let is_hosted =
            |at: &TopicPartition| service.metadata.queue_of(*at).is_some_and(|queue| queue.broker == broker);
        let hosted: Vec<_> = offsets.iter().map(|(at, _)| *at).filter(is_hosted).map(by_id).collect();
        if hosted.len() == offsets.len() {
            return service.delete_group(group).await;
        }
        service.delete_offsets(group, hosted).await?.into_iter().collect()
    }
}

fn by_id(partition: TopicPartition) -> (TopicRef, i32) {
    (TopicRef::Id(partition.topic), partition.partition.cast_signed())
}
