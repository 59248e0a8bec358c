//! Requests of share groups (KIP-932) to their coordinator. The leaders of the partitions serve the records.

use std::collections::BTreeSet;

use duolog_leader::groups::{
    ConsumerGroupDescription, ConsumerHeartbeatReply, Event, GroupError, ReplyBody, ShareHeartbeatRequest,
    ShareOffsetsChange,
};
use duolog_record::consumer_group::Partitions;
use duolog_record::group::GroupId;
use duolog_types::{Offset, TopicId};
use futures_util::future::BoxFuture;

use super::{GroupCoordinator, coordinator, locate};
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::TopicRef;

impl GroupCoordinator {
    /// Joins, updates or leaves a share group. Returns once the response's epoch and assignment are committed.
    pub fn share_heartbeat(&self, request: ShareHeartbeatRequest) -> BoxFuture<'_, ItemResult<ConsumerHeartbeatReply>> {
        Box::pin(async move {
            let coordinator = coordinator(self, &request.group)?;
            match coordinator.send_event(|reply_to| Event::ShareHeartbeat { reply_to, request }).await? {
                ReplyBody::ConsumerHeartbeat(result) => Ok(result?),
                other => unreachable!("expected a ShareGroupHeartbeat response, found {other:?}"),
            }
        })
    }

    /// Describes a share group; `None` if there is none with this id.
    pub fn describe_share_group(&self, group: GroupId) -> BoxFuture<'_, ItemResult<Option<ConsumerGroupDescription>>> {
        Box::pin(async move {
            coordinator(self, &group)?.inspect(move |machine| machine.describe_share_group(&group)).await
        })
    }

    /// The existing partitions that a share group was assigned or reset in; `None` if there is no such group.
    pub fn share_partitions(&self, group: GroupId) -> BoxFuture<'_, ItemResult<Option<Partitions>>> {
        Box::pin(async move {
            let found = coordinator(self, &group)?.inspect(move |machine| machine.share_partitions(&group)).await?;
            let catalog = self.metadata.catalog();
            Ok(found.map(|all| all.into_iter().filter(|at| catalog.by_id(at.topic).is_some()).collect()))
        })
    }

    /// Sets start offsets of a share group, and creates the group if needed. The deliveries in these partitions are
    /// forgotten. Results in order.
    ///
    /// # Errors
    /// `GroupError::NonEmptyGroup`, `OtherGroupType`. After `RequestTimedOut` the coordinator still completes the change.
    pub fn alter_share_offsets(
        &self,
        group: GroupId,
        offsets: Vec<(TopicRef, i32, Offset)>,
    ) -> BoxFuture<'_, ItemResult<Vec<ItemResult<()>>>> {
        Box::pin(async move {
            let located: Vec<ItemResult<_>> = offsets
                .iter()
                .map(|(topic, number, offset)| Ok((locate(self, topic, *number)?.partition, *offset)))
                .collect();
            let change = ShareOffsetsChange::Alter(located.iter().flatten().copied().collect());
            self.change_share_offsets(group, change).await?;
            Ok(located.into_iter().map(|result| result.map(drop)).collect())
        })
    }

    /// Deletes the state of a share group in topics, so that `share.auto.offset.reset` applies again. Results in order.
    ///
    /// # Errors
    /// As [`Self::alter_share_offsets`], and `GroupError::GroupIdNotFound`. Per topic: `GroupError::NoShareOffsets`.
    pub fn delete_share_offsets(
        &self,
        group: GroupId,
        topics: Vec<String>,
    ) -> BoxFuture<'_, ItemResult<Vec<ItemResult<TopicId>>>> {
        Box::pin(async move {
            let ids: Vec<ItemResult<TopicId>> =
                topics.into_iter().map(|name| Ok(locate(self, &TopicRef::Name(name), 0)?.partition.topic)).collect();
            let change = ShareOffsetsChange::Delete(ids.iter().flatten().copied().collect());
            let deleted = self.change_share_offsets(group, change).await?;
            let result_of =
                |id: TopicId| deleted.get(&id).copied().ok_or(BrokerError::Group(GroupError::NoShareOffsets));
            Ok(ids.into_iter().map(|id| id.and_then(result_of)).collect())
        })
    }

    async fn change_share_offsets(&self, group: GroupId, change: ShareOffsetsChange) -> ItemResult<BTreeSet<TopicId>> {
        let coordinator = coordinator(self, &group)?;
        match coordinator.send_change(|reply_to| Event::ChangeShareOffsets { reply_to, group, change }).await? {
            ReplyBody::ShareOffsets(result) => Ok(result?),
            other => unreachable!("expected the response to a change of share offsets, found {other:?}"),
        }
    }
}
