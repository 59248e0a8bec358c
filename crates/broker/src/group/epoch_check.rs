//! The check of the leader epoch in an offset commit. Sarama and kafka-go send 0, or the epoch of an earlier commit, with
//! every offset. Such an epoch is marked as stale, so that it is not taken for a loss later.
//!
//! A coordinator without a replica of the partition asks its leader once per ended epoch, and at a group's first commit.

use duolog_leader::groups::PartitionCommit;
use duolog_record::group::GroupId;
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{BrokerGroupId, LeaderEpoch, Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::GroupCoordinator;
use crate::error::ItemResult;
use crate::partition::leader_query::{Leader, LeaderQuery, ask_hosts};
use crate::replica::PARK_MAX;
use crate::replica::term::LeaderTerm;
use crate::replica::term::groups::EpochBound;

impl EpochBound {
    pub(super) fn read(
        tables: &dyn TableReader,
        partition: TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<Self, StateError> {
        // Read first: a batch of a later epoch may be applied in between.
        let log_end = reader::log_end(tables, partition)?.unwrap_or_default();
        let later = reader::leader_epochs(tables, partition)?.into_iter().find(|(term, _)| term.leader_epoch() > epoch);
        Ok(Self { end: later.map_or(log_end, |(_, first)| first), has_successor: later.is_some() })
    }
}

/// Whether the record before a committed offset has a later epoch than the commit names; `None` if that is unknown. Any
/// other result is final, because applied records never change their epoch.
pub(super) fn is_stale(offset: Offset, epoch: LeaderEpoch, bound: Option<EpochBound>) -> Option<bool> {
    // No record has epoch 0: Raft terms start at 1.
    if epoch < LeaderEpoch(1) {
        return Some(true);
    }
    bound.filter(|bound| offset <= bound.end || bound.has_successor).map(|bound| offset > bound.end)
}

/// Marks the commits whose epoch the partition's log proves wrong. Without proof, an epoch is trusted.
pub(super) async fn mark_stale(
    service: &GroupCoordinator,
    term: &LeaderTerm,
    group: &GroupId,
    commits: &mut [(BrokerGroupId, PartitionCommit)],
) {
    let mut undecided: Vec<Undecided<'_>> = Vec::new();
    for (host, commit) in commits {
        let (partition, Some(epoch)) = (commit.partition, commit.leader_epoch) else { continue };
        let local = service.replicas.voter(*host);
        let bound = match &local {
            Some(replica) => EpochBound::read(&*replica.tables(), partition, epoch).ok(),
            None => term.groups.epoch_bounds.get(partition, epoch),
        };
        if let Some(is_stale) = is_stale(commit.offset, epoch, bound) {
            commit.is_epoch_stale = is_stale;
            continue;
        }
        let previous = reader::committed_offset(&*term.replica.tables(), group, partition).ok().flatten();
        let is_first = previous.is_none_or(|previous| previous.is_epoch_stale);
        if is_first || (local.is_none() && epoch < service.replicas.cluster.leader_of(*host).0.leader_epoch()) {
            undecided.push((epoch, commit));
        }
    }
    if !undecided.is_empty() {
        mark_at_leaders(service, term, undecided).await;
    }
}

type Undecided<'a> = (LeaderEpoch, &'a mut PartitionCommit);

async fn mark_at_leaders(service: &GroupCoordinator, term: &LeaderTerm, mut commits: Vec<Undecided<'_>>) {
    let items: Vec<_> = commits.iter().map(|(epoch, commit)| (commit.partition, commit.offset, *epoch)).collect();
    let partitions: Vec<_> = items.iter().map(|(partition, ..)| *partition).collect();
    let query = |indexes: &[usize]| FindBounds(indexes.iter().map(|at| items[*at]).collect());
    let deadline = Instant::now() + PARK_MAX;
    for (indexes, response) in ask_hosts(&service.replicas, &service.metadata, &partitions, &query, deadline).await {
        let Ok((current, bounds)) = response else { continue };
        for (at, bound) in indexes.into_iter().zip(bounds) {
            let (epoch, commit) = &mut commits[at];
            term.groups.epoch_bounds.insert(commit.partition, *epoch, bound);
            // A recreated topic has the epochs of the deleted one, and a consumer may commit its old position to it. An offset
            // beyond the end of the current epoch was never in this log.
            commit.is_epoch_stale = is_stale(commit.offset, *epoch, Some(bound)).unwrap_or(*epoch == current);
        }
    }
}

/// Returns the leader's epoch, and the bound for each commit.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FindBounds(Vec<(TopicPartition, Offset, LeaderEpoch)>);

impl LeaderQuery for FindBounds {
    const NAME: &'static str = "groups.find_epoch_bounds";
    type Response = (LeaderEpoch, Vec<EpochBound>);

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let current = leader.term.number.leader_epoch();
        let mut bounds = Vec::new();
        let mut is_applied = false;
        for (partition, offset, epoch) in self.0 {
            let read = || EpochBound::read(&*leader.replica.tables(), partition, epoch);
            let mut bound = read()?;
            if !is_applied && epoch == current && offset > bound.end {
                leader.apply_log().await?;
                (bound, is_applied) = (read()?, true);
            }
            bounds.push(bound);
        }
        Ok((current, bounds))
    }
}
