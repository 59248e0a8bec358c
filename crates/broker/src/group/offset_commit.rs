//! OffsetCommit: resolves topics to ids and returns one result per partition.

use std::collections::BTreeMap;

use duolog_leader::groups::{Event, OffsetCommitRequest, PartitionCommit, ReplyBody};
use duolog_record::group::{GroupId, InstanceId, MemberId};
use duolog_types::{LeaderEpoch, Offset, ProducerId, TopicPartition, TransactionNumber};
use futures_util::future::BoxFuture;

use super::{check_coordinator, coordinator, epoch_check, locate};
use crate::error::ItemResult;
use crate::group::GroupCoordinator;
use crate::metadata::image::{PartitionLocation, TopicRef};

/// Offsets that a group's member commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetCommits {
    /// The group.
    pub group: GroupId,
    /// `None` for a client that does not use group management.
    pub member_id: Option<MemberId>,
    /// Set for a static member.
    pub instance_id: Option<InstanceId>,
    /// The generation or member epoch; −1 for a client that does not use group management.
    pub generation: i32,
    /// Version 9 and later: the client understands the errors of member epochs (KIP-848).
    pub supports_member_epochs: bool,
    /// Milliseconds that replace the broker's retention time for these offsets.
    pub retention_ms: Option<i64>,
    /// The partitions.
    pub partitions: Vec<PartitionOffset>,
}

/// A partition of [`OffsetCommits`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionOffset {
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// The next offset to consume.
    pub offset: Offset,
    /// Leader epoch of the last consumed record, if the client sent it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Opaque client metadata.
    pub metadata: String,
}

impl GroupCoordinator {
    /// Commits offsets and returns once Raft has committed them. Results in order.
    pub fn commit_offsets(&self, request: OffsetCommits) -> BoxFuture<'_, Vec<ItemResult<()>>> {
        Box::pin(commit(self, request, None))
    }
}

/// Commits offsets, or stores them as pending in a transaction that the group was added to. One result per partition, in order.
pub(crate) async fn commit(
    service: &GroupCoordinator,
    request: OffsetCommits,
    transaction: Option<(ProducerId, TransactionNumber)>,
) -> Vec<ItemResult<()>> {
    // Coordinator errors take precedence over topic errors.
    if let Err(error) = check_coordinator(service, &request.group).await {
        return vec![Err(error); request.partitions.len()];
    }
    let locations: Vec<ItemResult<PartitionLocation>> =
        request.partitions.iter().map(|commit| locate(service, &commit.topic, commit.partition)).collect();
    let response = commit_known(service, request, transaction, &locations).await;
    locations
        .into_iter()
        .map(|location| {
            let location = location?.partition;
            let results = response.as_ref().map_err(Clone::clone)?;
            results.get(&location).expect("one result per partition that was committed").clone()
        })
        .collect()
}

type Results = BTreeMap<TopicPartition, ItemResult<()>>;

async fn commit_known(
    service: &GroupCoordinator,
    request: OffsetCommits,
    transaction: Option<(ProducerId, TransactionNumber)>,
    locations: &[ItemResult<PartitionLocation>],
) -> ItemResult<Results> {
    let coordinator = coordinator(service, &request.group)?;
    let mut commits = BTreeMap::new();
    for (location, commit) in locations.iter().zip(request.partitions) {
        let Ok(location) = location else { continue };
        let partition = location.partition;
        let offset = commit.offset;
        let leader_epoch = commit.leader_epoch;
        let metadata = commit.metadata;
        let commit = PartitionCommit { partition, offset, leader_epoch, is_epoch_stale: false, metadata };
        // The last commit of a partition wins.
        commits.insert(partition, (location.group, commit));
    }
    if commits.is_empty() {
        return Ok(Results::new());
    }
    let mut commits: Vec<_> = commits.into_values().collect();
    epoch_check::mark_stale(service, &*coordinator.replica.coordinator_term().await?, &request.group, &mut commits)
        .await;
    let request = OffsetCommitRequest {
        group: request.group,
        member_id: request.member_id,
        instance_id: request.instance_id,
        generation: request.generation,
        supports_member_epochs: request.supports_member_epochs,
        commit_timestamp: service.replicas.clock().now(),
        retention_ms: request.retention_ms,
        transaction,
        partitions: commits.into_iter().map(|(_, commit)| commit).collect(),
    };
    match coordinator.send_event(|reply_to| Event::CommitOffsets { reply_to, request }).await? {
        ReplyBody::CommitOffsets(results) => {
            Ok(results?.into_iter().map(|(partition, result)| (partition, result.map_err(Into::into))).collect())
        }
        other => unreachable!("expected an OffsetCommit response, found {other:?}"),
    }
}
