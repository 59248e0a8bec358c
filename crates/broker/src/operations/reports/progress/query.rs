//! The progress of consumer groups for a request, from the leaders of their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, TopicPartition};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::backlog::{self, Detail, PartitionProgress};
use super::basis::{self, Basis};
use super::lag_time::LOOKUPS_MAX;
use crate::clock::deadline;
use crate::error::ItemResult;
use crate::group::stored_progress::StoredProgress;
use crate::operations::Operations;
use crate::operations::clients::ConnectedClient;
use crate::partition::leader_query::{Leader, LeaderQuery, ask_hosts};
use crate::replica::disk_read;

/// The most partitions in one round of calls, and its timeout.
const ROUND_PARTITIONS_MAX: usize = 5_000;
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// What is known of a group before its partitions' leaders are asked.
#[derive(Clone, Copy)]
pub struct KnownGroup<'a> {
    /// Its id.
    pub id: &'a GroupId,
    /// What its coordinator stores.
    pub stored: &'a StoredProgress,
    /// Its connected RocketMQ consumers.
    pub clients: &'a [ConnectedClient],
}

/// The partitions that a group reads; `None` where the leader did not respond.
pub type GroupProgress = BTreeMap<TopicPartition, Option<PartitionProgress>>;

/// One partition of the group with this index.
type Item = (usize, TopicPartition, Basis);

impl Operations {
    /// The progress of each group in the selected partitions, in order, and why some of it is unknown. Lags in time are
    /// looked up for the first 50,000 partitions.
    pub fn progress<'a>(
        &'a self,
        groups: &'a [KnownGroup<'a>],
        is_selected: &'a (dyn Fn(TopicPartition) -> bool + Sync),
        detail: Detail,
    ) -> BoxFuture<'a, (Vec<GroupProgress>, Vec<String>)> {
        Box::pin(async move {
            let metadata = &self.metadata;
            let catalog = metadata.catalog();
            let mut results = vec![GroupProgress::new(); groups.len()];
            let mut items: Vec<Item> = Vec::new();
            for (index, group) in groups.iter().enumerate() {
                for (at, basis) in basis::of_group(&catalog, group.id, group.stored, group.clients) {
                    if is_selected(at) {
                        results[index].insert(at, None);
                        items.push((index, at, basis));
                    }
                }
            }
            let hosts: BTreeSet<BrokerGroupId> =
                items.iter().filter_map(|item| metadata.host_of(item.1).ok()).collect();
            // A request waits neither for an election, nor twice for a leader.
            let mut missing: BTreeSet<_> =
                hosts.into_iter().filter(|id| metadata.group_leader(*id).is_none()).collect();
            let mut lookups = 0;
            for round in items.chunks(ROUND_PARTITIONS_MAX) {
                let is_served = |item: &&Item| metadata.host_of(item.1).is_ok_and(|host| !missing.contains(&host));
                let round: Vec<Item> = round.iter().filter(is_served).copied().collect();
                let partitions: Vec<TopicPartition> = round.iter().map(|item| item.1).collect();
                let detail = if detail == Detail::Time && lookups >= LOOKUPS_MAX { Detail::None } else { detail };
                let query = |indexes: &[usize]| ReadProgress::new(groups, &round, indexes, detail);
                let asked = ask_hosts(&self.replicas, metadata, &partitions, &query, deadline(ROUND_TIMEOUT));
                for (indexes, response) in asked.await {
                    let Ok(found) = response else {
                        missing.extend(metadata.host_of(partitions[indexes[0]]));
                        continue;
                    };
                    for (index, progress) in indexes.into_iter().zip(found) {
                        let (group, at, _) = round[index];
                        lookups += usize::from(progress.and_then(|of| of.backlog).is_some_and(|of| of.lag > 0));
                        results[group].insert(at, progress);
                    }
                }
            }
            (results, self.missing_leaders(|id| !missing.contains(id), "its partitions are unknown", Vec::new()))
        })
    }
}

/// Returns the progress in each partition of each group, in order; `None` for a partition that cannot be read.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadProgress {
    groups: Vec<(GroupId, Vec<(TopicPartition, Basis)>)>,
    detail: Detail,
}

impl ReadProgress {
    fn new(groups: &[KnownGroup<'_>], items: &[Item], indexes: &[usize], detail: Detail) -> Self {
        let of_group = |indexes: &[usize]| {
            let partitions = indexes.iter().map(|at| (items[*at].1, items[*at].2));
            (groups[items[indexes[0]].0].id.clone(), partitions.collect())
        };
        Self { groups: indexes.chunk_by(|a, b| items[*a].0 == items[*b].0).map(of_group).collect(), detail }
    }
}

impl LeaderQuery for ReadProgress {
    const NAME: &'static str = "groups.read_progress";
    type Response = Vec<Option<PartitionProgress>>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let read = || {
            let mut found = Vec::new();
            for (group, partitions) in &self.groups {
                for &(at, basis) in partitions {
                    found.push(backlog::read(&leader.term, group, at, basis, self.detail).ok());
                }
            }
            found
        };
        Ok(disk_read::cold(read).await)
    }
}
