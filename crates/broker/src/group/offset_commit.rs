//! OffsetCommit: resolves topics to ids and returns one result per partition.

use std::collections::BTreeMap;

use duolog_coordinator::groups::{Event, OffsetCommitRequest, PartitionCommit, ReplyBody};
use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::{ProducerId, TopicPartition, TransactionNumber};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::{Coordinator, check_coordinator, coordinator, locate, offset_truncation};
use crate::api::{ItemResult, OffsetCommits, PartitionOffset};
use crate::group::GroupCoordinator;
use crate::metadata::image::PartitionLocation;
use crate::replica::PARK_MAX;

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

/// Whether the partition's log proves a commit's leader epoch wrong. Without proof, the epoch is trusted.
async fn is_epoch_stale(
    service: &GroupCoordinator,
    coordinator: &Coordinator,
    group: &GroupId,
    location: &PartitionLocation,
    commit: &PartitionOffset,
    deadline: Instant,
) -> bool {
    let (Some(epoch), Ok(hosting)) = (commit.leader_epoch, service.replicas.get(location.group)) else { return false };
    if offset_truncation::is_epoch_stale(&*hosting.tables(), location.partition, commit.offset, epoch).unwrap_or(false)
    {
        return true;
    }
    // A recreated topic has the epochs of the deleted one, and a consumer may commit its old position to it. That offset was never in this
    // log. Telling it from an offset not yet applied here takes a round trip, so only a group's first commits are
    // checked.
    let is_beyond_end =
        || reader::log_end(&*hosting.tables(), location.partition).is_ok_and(|end| end < Some(commit.offset));
    let previous =
        || reader::committed_offset(&*coordinator.replica.tables(), group, location.partition).ok().flatten();
    if !is_beyond_end() || previous().is_some_and(|previous| !previous.is_epoch_stale) {
        return false;
    }
    let term = service.replicas.catch_up(&hosting, deadline).await;
    term.is_some_and(|term| term.leader_epoch() == epoch && hosting.leadership().term == term) && is_beyond_end()
}

type Results = BTreeMap<TopicPartition, ItemResult<()>>;

async fn commit_known(
    service: &GroupCoordinator,
    request: OffsetCommits,
    transaction: Option<(ProducerId, TransactionNumber)>,
    locations: &[ItemResult<PartitionLocation>],
) -> ItemResult<Results> {
    let coordinator = coordinator(service, &request.group)?;
    let deadline = Instant::now() + PARK_MAX;
    let mut commits = BTreeMap::new();
    for (location, commit) in locations.iter().zip(request.partitions) {
        let Ok(location) = location else { continue };
        let is_epoch_stale = is_epoch_stale(service, &coordinator, &request.group, location, &commit, deadline).await;
        let partition = location.partition;
        let (offset, leader_epoch, metadata) = (commit.offset, commit.leader_epoch, commit.metadata);
        // The last commit of a partition wins.
        commits.insert(partition, PartitionCommit { partition, offset, leader_epoch, is_epoch_stale, metadata });
    }
    if commits.is_empty() {
        return Ok(Results::new());
    }
    let request = OffsetCommitRequest {
        group: request.group,
        member_id: request.member_id,
        instance_id: request.instance_id,
        generation: request.generation,
        supports_member_epochs: request.supports_member_epochs,
        commit_timestamp: service.replicas.clock().now(),
        retention_ms: request.retention_ms,
        transaction,
        partitions: commits.into_values().collect(),
    };
    match coordinator.send_event(|reply_to| Event::CommitOffsets { reply_to, request }).await? {
        ReplyBody::CommitOffsets(results) => {
            Ok(results?.into_iter().map(|(partition, result)| (partition, result.map_err(Into::into))).collect())
        }
        other => unreachable!("expected an OffsetCommit response, found {other:?}"),
    }
}
