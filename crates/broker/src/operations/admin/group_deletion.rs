//! Deletions of consumer groups and offsets by Kafka's tools.
//!
//! To these tools, a group with only RocketMQ consumers is empty. Its deletion would make those repeat or skip messages.

use std::collections::BTreeSet;

use duolog_leader::groups::GroupError;
use duolog_record::group::GroupId;
use futures_util::future::BoxFuture;

use crate::error::ItemResult;
use crate::group::check_coordinator;
use crate::metadata::image::TopicRef;
use crate::operations::Operations;
use crate::operations::clients::{self, ConnectedClient, Selection};

impl Operations {
    /// [`crate::GroupCoordinator::delete_group`], for which RocketMQ consumers count as members.
    pub fn delete_unused_group(&self, group: GroupId) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(async move {
            if !self.rocketmq_consumers(&group).await?.is_empty() {
                return Err(GroupError::NonEmptyGroup.into());
            }
            self.groups().delete_group(group).await
        })
    }

    /// [`crate::GroupCoordinator::delete_offsets`], for which RocketMQ consumers count as members.
    pub fn delete_unused_offsets(
        &self,
        group: GroupId,
        partitions: Vec<(TopicRef, i32)>,
    ) -> BoxFuture<'_, ItemResult<Vec<ItemResult<()>>>> {
        Box::pin(async move {
            let consumers = self.rocketmq_consumers(&group).await?;
            let subscribed: BTreeSet<String> = consumers.into_iter().flat_map(|of| of.topics.into_keys()).collect();
            let catalog = self.metadata().catalog();
            let is_subscribed = |topic| catalog.find(topic).is_ok_and(|topic| subscribed.contains(&topic.row.name));
            let unused = partitions.iter().filter(|(topic, _)| !is_subscribed(topic)).cloned().collect();
            let mut deleted = self.groups().delete_offsets(group, unused).await?.into_iter();
            let results = partitions.iter().map(|(topic, _)| match is_subscribed(topic) {
                true => Err(GroupError::GroupSubscribedToTopic.into()),
                false => deleted.next().expect("one result per partition"),
            });
            Ok(results.collect())
        })
    }

    async fn rocketmq_consumers(&self, group: &GroupId) -> ItemResult<Vec<ConnectedClient>> {
        check_coordinator(self.groups(), group).await?;
        Ok(clients::list(self, Selection::Consumers(Some(group.clone()))).await.0)
    }
}
