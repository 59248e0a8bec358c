//! The committed offsets of consumer groups. They are at the group's coordinator, and shared with the other protocols.

use std::time::Duration;

use duolog_broker::api::{OffsetCommits, PartitionOffset, TopicRef};
use duolog_broker::{Call, CallOptions, CallResult};
use duolog_record::group::GroupId;
use duolog_types::{Offset, TopicPartition};
use serde::{Deserialize, Serialize};

use super::protocol::error::Result;
use super::routing::call_coordinator;
use super::server_state::{LEADER_WAIT, Server};
use crate::common::time::now;

/// Clients commit every queue every five seconds. An unchanged offset is stored this often, so that it does not expire.
const REFRESH_MS: u64 = 60_000;

/// The committed offsets of these partitions, or of all. Partitions without one are left out.
pub(super) async fn fetch(
    server: &Server,
    group: &GroupId,
    partitions: Option<Vec<TopicPartition>>,
) -> Result<Vec<(TopicPartition, Offset)>> {
    call_coordinator(server, group, FetchOffsets { group: group.clone(), partitions }).await
}

/// Commits offsets, and returns once they are replicated.
pub(super) async fn commit(server: &Server, group: &GroupId, offsets: Vec<(TopicPartition, Offset)>) -> Result<()> {
    call_coordinator(server, group, CommitOffsets { group: group.clone(), offsets }).await
}

fn wanted(partition: &TopicPartition) -> (TopicRef, i32) {
    (TopicRef::Id(partition.topic), partition.partition.cast_signed())
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FetchOffsets {
    group: GroupId,
    partitions: Option<Vec<TopicPartition>>,
}

impl Call for FetchOffsets {
    const NAME: &'static str = "remoting.fetch_offsets";
    type Service = Server;
    type Response = Vec<(TopicPartition, Offset)>;

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let partitions = self.partitions.map(|partitions| partitions.iter().map(wanted).collect());
        let found =
            server.broker.groups().fetch_offsets(self.group, partitions).await?.into_iter().filter_map(|found| {
                let topic = server.broker.metadata().topic_head(&found.topic).ok()?.id;
                Some((TopicPartition { topic, partition: found.partition.cast_unsigned() }, found.committed?.offset))
            });
        Ok(found.collect())
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CommitOffsets {
    group: GroupId,
    offsets: Vec<(TopicPartition, Offset)>,
}

impl Call for CommitOffsets {
    const NAME: &'static str = "remoting.commit_offsets";
    type Service = Server;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(LEADER_WAIT)
    }

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let partitions = self.offsets.iter().map(|(partition, _)| wanted(partition)).collect();
        let stored = server.broker.groups().fetch_offsets(self.group.clone(), Some(partitions)).await?;
        let changed = self.offsets.iter().zip(stored).filter(|((_, offset), stored)| {
            stored.committed.as_ref().is_none_or(|stored| {
                stored.offset != *offset || stored.commit_timestamp.0.abs_diff(now().0) >= REFRESH_MS
            })
        });
        let commit = |(partition, offset): &(TopicPartition, Offset)| {
            let (topic, partition) = wanted(partition);
            PartitionOffset { topic, partition, offset: *offset, leader_epoch: None, metadata: String::new() }
        };
        let partitions: Vec<PartitionOffset> = changed.map(|(offset, _)| commit(offset)).collect();
        if partitions.is_empty() {
            return Ok(());
        }
        let commits = OffsetCommits {
            group: self.group,
            member_id: None,
            instance_id: None,
            generation: -1,
            supports_member_epochs: false,
            retention_ms: None,
            partitions,
        };
        Ok(server.broker.groups().commit_offsets(commits).await.into_iter().collect::<Result<(), _>>()?)
    }
}
