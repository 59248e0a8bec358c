//! The committed offsets that a link copies from its source.
//!
//! ```text
//! read the stored offsets ──▶ read the source's ──▶ compare and set
//! ```
//!
//! In this order, a slow pass cannot replace what a later pass or a consumer has stored. A copy replaces only another
//! copy, so a group that has moved to this cluster keeps its progress.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_record::group::{CommittedOffset, GroupId};
use duolog_state::command::{Command, GroupCommand, Progress};
use duolog_state::{Response, reader};
use duolog_types::{BrokerGroupId, Offset, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::GroupCoordinator;
use crate::error::{BrokerError, ItemResult};
use crate::replica::disk_read;
use crate::replica::term::LeaderTerm;

const TIMEOUT: Duration = Duration::from_secs(5);
/// Limits the size of a log entry. Each offset may have kilobytes of metadata.
const OFFSETS_PER_COMMAND_MAX: usize = 128;

/// What a coordinator stores of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredGroup {
    /// Its committed offsets.
    pub offsets: BTreeMap<TopicPartition, CommittedOffset>,
    /// Whether it has Kafka members, or offsets in an open transaction.
    pub is_active: bool,
}

/// An offset of the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCopy {
    /// The partition of the mirror.
    pub partition: TopicPartition,
    /// What was stored here before the source was read.
    pub seen: Option<CommittedOffset>,
    /// The next offset to consume.
    pub offset: Offset,
    /// Opaque client metadata.
    pub metadata: String,
}

impl GroupCoordinator {
    /// Reads groups at their coordinators, with one call per broker group.
    pub fn stored_groups(&self, groups: Vec<GroupId>) -> BoxFuture<'_, BTreeMap<GroupId, ItemResult<StoredGroup>>> {
        let groups: Vec<_> = groups.into_iter().map(|group| (group, ())).collect();
        Box::pin(self.call_coordinators(groups, |host, groups| {
            ReadGroups(host, groups.into_iter().map(|(group, ())| group).collect())
        }))
    }

    /// Stores copies, with one call per broker group. It ignores a copy whose topic is no mirror or is fenced, and one whose
    /// `seen` was committed in this cluster.
    ///
    /// A group's result is false if it is active, or if an offset differs from `seen`. Other offsets may be stored then.
    pub fn copy_offsets(
        &self,
        copies: Vec<(GroupId, Vec<OffsetCopy>)>,
    ) -> BoxFuture<'_, BTreeMap<GroupId, ItemResult<bool>>> {
        Box::pin(self.call_coordinators(copies, CopyOffsets))
    }

    /// `call` builds the request for one broker group. Its response has one value per consumer group, in order.
    async fn call_coordinators<I, O, C: Call<Service = Self, Response = Vec<O>>>(
        &self,
        items: Vec<(GroupId, I)>,
        call: impl Fn(BrokerGroupId, Vec<(GroupId, I)>) -> C,
    ) -> BTreeMap<GroupId, ItemResult<O>> {
        let mut results = BTreeMap::new();
        let mut by_host: BTreeMap<BrokerGroupId, Vec<(GroupId, I)>> = BTreeMap::new();
        for (group, item) in items {
            match self.metadata.coordinating_group(&group.0) {
                Ok(host) => by_host.entry(host).or_default().push((group, item)),
                Err(error) => _ = results.insert(group, Err(error)),
            }
        }
        let mut batches: Vec<Vec<GroupId>> = Vec::new();
        let mut calls: Vec<BoxFuture<'_, ItemResult<Vec<O>>>> = Vec::new();
        for (host, items) in by_host {
            batches.push(items.iter().map(|(group, _)| group.clone()).collect());
            calls.push(self.replicas.cluster.calls().call_leader(host, call(host, items)));
        }
        let responses = join_all(calls).await;
        for (groups, response) in batches.into_iter().zip(responses) {
            match response {
                Ok(values) => results.extend(groups.into_iter().zip(values.into_iter().map(Ok))),
                Err(error) => results.extend(groups.into_iter().map(|group| (group, Err(error.clone())))),
            }
        }
        results
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadGroups(BrokerGroupId, Vec<GroupId>);

impl Call for ReadGroups {
    const NAME: &'static str = "groups.read_groups";
    type Service = GroupCoordinator;
    type Response = Vec<StoredGroup>;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(TIMEOUT)
    }

    async fn serve(self, service: &GroupCoordinator) -> CallResult<Self> {
        let Self(host, groups) = self;
        let replica = service.replicas.local(host).ok_or(BrokerError::NotCoordinator)?;
        replica.coordinator_term().await?;
        let tables = replica.tables();
        let read = move || -> ItemResult<Vec<StoredGroup>> {
            let mut stored = Vec::new();
            for group in &groups {
                let is_active = reader::has_members(&*tables, group)? || reader::has_pending_offsets(&*tables, group)?;
                stored.push(StoredGroup { offsets: reader::committed_offsets(&*tables, group)?, is_active });
            }
            Ok(stored)
        };
        disk_read::cold(read).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CopyOffsets(BrokerGroupId, Vec<(GroupId, Vec<OffsetCopy>)>);

impl Call for CopyOffsets {
    const NAME: &'static str = "groups.copy_offsets";
    type Service = GroupCoordinator;
    type Response = Vec<bool>;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(TIMEOUT)
    }

    async fn serve(self, service: &GroupCoordinator) -> CallResult<Self> {
        let Self(host, groups) = self;
        let replica = service.replicas.local(host).ok_or(BrokerError::NotCoordinator)?;
        let term = replica.coordinator_term().await?;
        // The caller and this node may both have missed a promotion.
        service.metadata.catch_up_catalog(Instant::now() + TIMEOUT).await?;
        let mut writes = Vec::new();
        for (group, copies) in groups {
            writes.push(store(service, &term, group, copies));
        }
        join_all(writes).await.into_iter().collect()
    }
}

async fn store(
    service: &GroupCoordinator,
    term: &LeaderTerm,
    group: GroupId,
    copies: Vec<OffsetCopy>,
) -> ItemResult<bool> {
    let mut proposals = Vec::new();
    for progress in admitted(service, copies).chunks(OFFSETS_PER_COMMAND_MAX) {
        let command = GroupCommand::PublishProgress { group: group.clone(), progress: progress.to_vec() };
        proposals.push(term.submit(term.replica.group().proposal(&Command::Groups(command))).await);
    }
    let mut is_stored = true;
    for proposal in proposals {
        is_stored &= proposal.applied().await.map_err(|_| BrokerError::CoordinatorNotAvailable)? != Response::Unchanged;
    }
    Ok(is_stored)
}

fn admitted(service: &GroupCoordinator, copies: Vec<OffsetCopy>) -> Vec<Progress> {
    let catalog = service.metadata.catalog();
    let now = service.replicas.clock().now();
    let mut progress = Vec::new();
    for OffsetCopy { partition, seen, offset, metadata } in copies {
        let mirror = catalog.by_id(partition.topic).and_then(|topic| topic.row.config.mirror());
        if mirror.is_some_and(|mirror| !mirror.is_fenced) && seen.as_ref().is_none_or(CommittedOffset::is_copied) {
            progress.push(Progress { partition, seen, now: CommittedOffset::copied(offset, metadata, now) });
        }
    }
    progress
}
