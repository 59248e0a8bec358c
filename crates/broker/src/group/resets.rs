//! Offset resets, and how they reach consumers that pull from a position in their own memory.
//!
//! ```text
//!  reset ──▶ pending ── a pull at its offset, after a redirect ──▶ an ordinary committed offset
//!             │   ▲
//!             └───┘ any other pull is redirected; a commit is ignored
//! ```
//!
//! A pending reset is a committed offset with special metadata. A partition's leader reads it from its replica of the
//! coordinating broker group or else from [`super::reset_cache`], and changes it by compare-and-set.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_record::group::{CommittedOffset, GroupId};
use duolog_state::command::{Command, GroupCommand, Progress};
use duolog_state::{Response, reader};
use duolog_types::{BrokerGroupId, ConsumptionMode, FlushPolicy, NodeId, Offset, TopicId, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::calls::{CHANGE, Offsets};
use super::stored_offsets::ReadOffsets;
use super::{check_coordinator, outside_commit};
use crate::error::{BrokerError, ItemResult};
use crate::group::GroupCoordinator;
use crate::metadata::consumers;
use crate::partition::leader_query::ask;
use crate::replica::{PARK_MAX, Replica};

/// A reset ends after this many redirects. An application that manages its own offsets may never follow one.
const REDIRECTS_MAX: u32 = 16;
/// Shorter than the timeout of the call that waits.
const WAKE_WAIT: Duration = Duration::from_millis(800);

/// The classic RocketMQ consumers of a group that run at the time of a reset.
#[derive(Debug, Clone, Default)]
pub struct RunningConsumers {
    /// Whether any of them shares the group's offsets.
    pub has_clustering: bool,
    /// The client ids of those that keep their own offsets.
    pub broadcasting: Vec<String>,
}

/// The position from which a RocketMQ consumer pulls.
#[derive(Debug, Clone, Copy)]
pub struct PullPosition<'a> {
    /// The group that holds its offsets.
    pub group: &'a GroupId,
    /// The client id of a classic consumer that keeps its own offsets.
    pub broadcasting_client: Option<&'a str>,
    /// The partition.
    pub partition: TopicPartition,
    /// The first offset to read.
    pub offset: Offset,
}

/// The answer to a pull while a reset is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Redirect {
    /// The offset of the next pull.
    pub to: Offset,
    /// Whether this is the reset's first redirect.
    pub is_first: bool,
}

impl GroupCoordinator {
    /// Commits an operator's offsets, at most once. With `consumption.mode=broadcasting`, each consumer gets them.
    ///
    /// # Errors
    /// After `RequestTimedOut` and `CallError::OutcomeUnknown`, offsets may have changed. After other errors, none has.
    pub fn reset_at_coordinator(&self, group: &GroupId, offsets: Offsets) -> BoxFuture<'_, ItemResult<()>> {
        self.reset_with_metadata(group, offsets, String::new())
    }

    pub(crate) fn reset_with_metadata(
        &self,
        group: &GroupId,
        offsets: Offsets,
        metadata: String,
    ) -> BoxFuture<'_, ItemResult<()>> {
        self.call_coordinator(group, ResetOffsets { group: group.clone(), offsets, metadata })
    }

    /// As [`Self::reset_at_coordinator`], for a RocketMQ group. The reset is pending until the consumers have followed it.
    pub fn reset_consumers(
        &self,
        group: &GroupId,
        offsets: Offsets,
        running: &RunningConsumers,
    ) -> BoxFuture<'_, ItemResult<()>> {
        let (holders, redirects) = holders_of(group, running);
        let metadata = CommittedOffset::reset_metadata(redirects);
        Box::pin(async move {
            let mut resets = Vec::new();
            let mut coordinators = BTreeSet::new();
            for group in &holders {
                coordinators.insert(self.metadata.coordinating_group(&group.0)?);
                let call = ResetOffsets { group: group.clone(), offsets: offsets.clone(), metadata: metadata.clone() };
                resets.push(self.call_coordinator(group, call));
            }
            combined(join_all(resets).await)?;
            let leaders: BTreeSet<NodeId> =
                offsets.iter().filter_map(|(partition, _)| self.metadata.leader(*partition).ok()?).collect();
            // A leader that misses the call redirects the next pull.
            self.replicas.cluster.calls().call_each(Vec::from_iter(leaders), WakePulls(coordinators)).await;
            Ok(())
        })
    }

    /// Awaits `pull`, unless a reset redirects its consumer before or while it waits.
    ///
    /// # Errors
    /// `LeaderNotAvailable` or `RequestTimedOut` if a reset is pending and the coordinator is missing.
    pub async fn unless_reset<T>(
        &self,
        position: PullPosition<'_>,
        pull: impl Future<Output = T>,
    ) -> ItemResult<Result<T, Redirect>> {
        let own = position.broadcasting_client.map(|client| holder_of(position.group, client));
        let position = PullPosition { group: own.as_ref().unwrap_or(position.group), ..position };
        let coordinator = self.metadata.coordinating_group(&position.group.0)?;
        let mut pull = pin!(pull);
        loop {
            let applied = self.reset_applied.notified();
            let redirect =
                match self.replicas.voter(coordinator).map(|local| is_pending(&local, position)).transpose()? {
                    Some(false) => None,
                    Some(true) => self.advance_reset(coordinator, position).await?,
                    None => Box::pin(self.advance_cached_reset(coordinator, position)).await?,
                };
            if let Some(redirect) = redirect {
                return Ok(Err(redirect));
            }
            tokio::select! {
                biased;
                () = applied => {}
                pulled = &mut pull => return Ok(Ok(pulled)),
            }
        }
    }

    async fn advance_cached_reset(
        &self,
        coordinator: BrokerGroupId,
        position: PullPosition<'_>,
    ) -> ItemResult<Option<Redirect>> {
        let pending = self.reset_cache.get(&self.replicas, coordinator, position.group).await;
        if !pending.lock().contains(&position.partition) {
            return Ok(None);
        }
        let redirect = self.advance_reset(coordinator, position).await?;
        if redirect.is_none() {
            pending.lock().remove(&position.partition);
        }
        Ok(redirect)
    }

    /// Counts a redirect, or ends the reset.
    fn advance_reset<'a>(
        &'a self,
        coordinator: BrokerGroupId,
        position: PullPosition<'a>,
    ) -> BoxFuture<'a, ItemResult<Option<Redirect>>> {
        Box::pin(async move {
            let deadline = Instant::now() + PARK_MAX;
            let partition = position.partition;
            while Instant::now() < deadline {
                let query = ReadOffsets(vec![(position.group.clone(), partition)]);
                let stored = ask(&self.replicas, coordinator, query, deadline).await?.swap_remove(0);
                let Some(seen) = stored.committed else { return Ok(None) };
                let Some(redirects) = seen.redirects() else { return Ok(None) };
                let to = seen.offset;
                let redirect = redirect_of(seen.offset, redirects, position.offset);
                let command = Command::Groups(change(position, seen, redirect.map(|_| redirects + 1)));
                let response = self.replicas.propose(coordinator, &command, FlushPolicy::Now, deadline).await?;
                if response == Response::Unchanged {
                    continue;
                }
                if redirect.is_none() && to != position.offset {
                    tracing::warn!(consumer_group = %position.group, %partition, offset = %to,
                        "a consumer ignored an offset reset; change the offsets that its application stores");
                }
                return Ok(redirect);
            }
            Err(BrokerError::LeaderNotAvailable)
        })
    }

    pub(super) fn register_reset_calls(&self) {
        let calls = self.replicas.cluster.calls();
        let service = Arc::new(self.clone());
        calls.register::<ResetOffsets>(&service);
        calls.register::<WakePulls>(&service);
    }
}

/// The groups that get a reset, and the number of redirects that it starts with.
pub(crate) fn holders_of(group: &GroupId, running: &RunningConsumers) -> (Vec<GroupId>, u32) {
    let mut holders: Vec<GroupId> = running.broadcasting.iter().map(|client| holder_of(group, client)).collect();
    // A consumer that starts later has no prefetched messages to drop, so it needs no first redirect.
    let redirects = u32::from(!running.has_clustering && holders.is_empty());
    if running.has_clustering || holders.is_empty() {
        holders.push(group.clone());
    }
    (holders, redirects)
}

/// The group that holds the pending resets of a classic broadcasting consumer. The suffix keeps a client from choosing the
/// name of another group.
pub(crate) fn holder_of(group: &GroupId, client_id: &str) -> GroupId {
    GroupId(format!("{}@{client_id}@duolog.reset", group.0))
}

/// Whether the local replica has a pending reset.
fn is_pending(coordinator: &Replica, position: PullPosition<'_>) -> ItemResult<bool> {
    let stored = reader::committed_offset(&*coordinator.tables(), position.group, position.partition)?;
    Ok(stored.is_some_and(|stored| stored.redirects().is_some()))
}

/// `None` ends the reset. The first pull is redirected even at the right offset, so that its consumer drops the messages
/// that it has prefetched. A redirect is repeated, because it may be lost or go to the queue's former owner.
pub(crate) fn redirect_of(to: Offset, redirects: u32, pulled: Offset) -> Option<Redirect> {
    let is_first = redirects == 0;
    (is_first || (pulled != to && redirects < REDIRECTS_MAX)).then_some(Redirect { to, is_first })
}

/// The command that stores a new number of redirects, or with `None` ends the reset.
fn change(position: PullPosition<'_>, seen: CommittedOffset, redirects: Option<u32>) -> GroupCommand {
    let group = position.group.clone();
    let partition = position.partition;
    let metadata = match redirects {
        Some(redirects) => CommittedOffset::reset_metadata(redirects),
        None if position.broadcasting_client.is_none() => CommittedOffset::PULL_METADATA.to_owned(),
        // Such a consumer never commits, so its offset would show a growing lag.
        None => return GroupCommand::ExpireOffsets { group, seen: vec![(partition, seen.commit_timestamp)] },
    };
    let now = CommittedOffset::new(seen.offset, metadata, seen.commit_timestamp);
    GroupCommand::PublishProgress { group, progress: vec![Progress { partition, seen: Some(seen), now }] }
}

/// The result of several changes. It is a timeout if only some were made.
fn combined(results: Vec<ItemResult<()>>) -> ItemResult<()> {
    let is_partial = results.iter().any(Result::is_ok);
    match results.into_iter().collect::<ItemResult<()>>() {
        Err(error) if is_partial => Err(BrokerError::RequestTimedOut(error.to_string())),
        result => result,
    }
}

#[derive(Serialize, Deserialize)]
struct ResetOffsets {
    group: GroupId,
    offsets: Offsets,
    metadata: String,
}

impl ResetOffsets {
    /// The offsets for each consumer of a group with `consumption.mode=broadcasting`, in the topics that it consumes.
    fn of_consumers(&self, service: &GroupCoordinator) -> ItemResult<Vec<(GroupId, Offsets)>> {
        let mut resets = Vec::new();
        if service.metadata.group_config(&self.group).mode() != ConsumptionMode::Broadcasting {
            return Ok(resets);
        }
        let catalog = service.metadata.catalog();
        let tables = service.replicas.get(service.metadata.coordinating_group(&self.group.0)?)?.tables();
        for own in reader::groups_with_offsets(&*tables)? {
            if consumers::broadcasting(&catalog, &own).as_ref() == Some(&self.group) {
                let committed = reader::committed_offsets(&*tables, &own)?;
                let topics: BTreeSet<TopicId> = committed.keys().map(|at| at.topic).collect();
                let offsets: Offsets =
                    self.offsets.iter().filter(|(at, _)| topics.contains(&at.topic)).copied().collect();
                if !offsets.is_empty() {
                    resets.push((own, offsets));
                }
            }
        }
        Ok(resets)
    }
}

impl Call for ResetOffsets {
    const NAME: &'static str = "groups.reset_offsets";
    type Service = GroupCoordinator;
    type Response = ();

    fn options(&self) -> CallOptions {
        CHANGE
    }

    async fn serve(self, service: &GroupCoordinator) -> CallResult<Self> {
        check_coordinator(service, &self.group).await?;
        let mut resets = self.of_consumers(service)?;
        if resets.is_empty() {
            resets.push((self.group, self.offsets));
        }
        let mut commits = Vec::new();
        for (group, offsets) in resets {
            commits.push(outside_commit::commit(service, group, offsets, &self.metadata));
        }
        match combined(join_all(commits).await.concat()) {
            // A deposed coordinator's proposal may still commit.
            Err(error) if error.is_transient() || matches!(error, BrokerError::Storage(_)) => {
                Err(BrokerError::RequestTimedOut(error.to_string()))
            }
            result => result,
        }
    }
}

/// Makes a node apply the resets in these broker groups, and check its held pulls.
#[derive(Serialize, Deserialize)]
struct WakePulls(BTreeSet<BrokerGroupId>);

impl Call for WakePulls {
    const NAME: &'static str = "groups.wake_pulls";
    type Service = GroupCoordinator;
    type Response = ();

    async fn serve(self, service: &GroupCoordinator) -> CallResult<Self> {
        let deadline = Instant::now() + WAKE_WAIT;
        service.reset_cache.clear();
        for id in self.0 {
            if let Some(replica) = service.replicas.voter(id) {
                service.replicas.catch_up(&replica, deadline).await;
            }
        }
        service.reset_applied.notify_waiters();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pulls_are_redirected_at_least_once_and_not_for_ever() {
        for (redirects, pulled, is_first) in
            [(0, 4, Some(true)), (0, 9, Some(true)), (1, 9, Some(false)), (1, 4, None), (REDIRECTS_MAX, 9, None)]
        {
            let expected = is_first.map(|is_first| Redirect { to: Offset(4), is_first });
            assert_eq!(redirect_of(Offset(4), redirects, Offset(pulled)), expected, "{redirects} {pulled}");
        }
    }
}
