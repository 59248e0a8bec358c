//! OffsetCommit: topics become ids, and each partition gets its own answer.

use std::collections::BTreeMap;

use duolog_coordinator::groups::{Event, OffsetCommitRequest, PartitionCommit, ReplyBody};
use duolog_types::TopicPartition;

use super::{coordinator, locate, loss};
use crate::api::{ItemResult, OffsetCommits, PartitionOffset};
use crate::broker::Broker;
use crate::catalog::Located;
use crate::produce::now;

/// Commits offsets; one result per partition, in order.
pub(crate) async fn commit(broker: &Broker, request: OffsetCommits) -> Vec<ItemResult<()>> {
    // First: a node that does not coordinate the group says so, whatever it knows of the topics.
    let serving = async { coordinator(broker, &request.group)?.serving().await };
    if let Err(error) = serving.await {
        return vec![Err(error); request.partitions.len()];
    }
    let located: Vec<ItemResult<Located>> =
        request.partitions.iter().map(|wanted| locate(broker, &wanted.topic, wanted.partition)).collect();
    let answer = commit_located(broker, request, &located).await;
    located
        .into_iter()
        .map(|place| {
            let place = place?.partition;
            let results = answer.as_ref().map_err(Clone::clone)?;
            results.get(&place).expect("one result per partition that was committed").clone()
        })
        .collect()
}

/// An epoch is trusted where this node's replica is too far behind to tell. At worst the group reads those few records again.
fn is_epoch_stale(broker: &Broker, place: &Located, wanted: &PartitionOffset) -> bool {
    let (Some(epoch), Ok(hosting)) = (wanted.leader_epoch, broker.runtime(place.group)) else { return false };
    loss::is_epoch_stale(&*hosting.tables(), place.partition, wanted.offset, epoch).unwrap_or(false)
}

type Results = BTreeMap<TopicPartition, ItemResult<()>>;

async fn commit_located(
    broker: &Broker,
    request: OffsetCommits,
    located: &[ItemResult<Located>],
) -> ItemResult<Results> {
    let coordinator = coordinator(broker, &request.group)?;
    let mut commits = BTreeMap::new();
    for (place, wanted) in located.iter().zip(request.partitions) {
        let Ok(place) = place else { continue };
        let (partition, is_epoch_stale) = (place.partition, is_epoch_stale(broker, place, &wanted));
        let (offset, leader_epoch, metadata) = (wanted.offset, wanted.leader_epoch, wanted.metadata);
        // Of several commits of a partition the last one counts.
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
        commit_timestamp: now(),
        retention_ms: request.retention_ms,
        partitions: commits.into_values().collect(),
    };
    match coordinator.ask(|reply_to| Event::CommitOffsets { reply_to, request }).await? {
        ReplyBody::CommitOffsets(results) => {
            Ok(results?.into_iter().map(|(partition, result)| (partition, result.map_err(Into::into))).collect())
        }
        other => unreachable!("an OffsetCommit is answered as one, found {other:?}"),
    }
}
