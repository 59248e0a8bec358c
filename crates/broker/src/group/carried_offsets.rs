//! The offsets that the pulls of classic RocketMQ consumers carry.
//!
//! An entry in the log per pull would cost more than the pull. So the partition's leader keeps the newest offset, which is
//! committed every few seconds, and before a consumer reads it. Such a late commit must not undo another one. It therefore
//! only advances an offset that is older than its pull, by compare-and-set.

use std::sync::Arc;
use std::time::Duration;

use duolog_record::group::{CommittedOffset, GroupId};
use duolog_state::Response;
use duolog_state::command::{Command, GroupCommand, Progress};
use duolog_types::{FlushPolicy, Offset, TopicPartition};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::stored_offsets::{ReadOffsets, StoredOffset};
use super::{GroupCoordinator, admit};
use crate::clock::deadline;
use crate::error::ItemResult;
use crate::metadata::cache::MetadataCache;
use crate::partition::PartitionService;
use crate::partition::leader_query::{Leader, LeaderQuery, ask};
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;
use crate::replica::term::pulls::{Carried, CarriedOffsets};

const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a consumer that reads its offset waits for the partition's leader.
const LEADER_WAIT: Duration = Duration::from_millis(300);
const CONCURRENT_GROUPS_MAX: usize = 64;
/// Each attempt that fails has lost against another commit.
const ATTEMPTS_MAX: usize = 3;

impl GroupCoordinator {
    /// The offset at which a classic consumer continues in a queue. Works on any node.
    ///
    /// # Errors
    /// `PolicyViolation` for a new group that could not commit; the errors of the coordinator.
    pub fn resume_at<'a>(
        &'a self,
        group: &'a GroupId,
        partition: TopicPartition,
    ) -> BoxFuture<'a, ItemResult<Option<Offset>>> {
        Box::pin(async move {
            let query = ReadCarried(group.clone(), partition);
            let host = self.metadata.host_of(partition)?;
            // Without the carried offset, the consumer only repeats messages.
            if let Ok(Some(_)) = ask(&self.replicas, host, query, deadline(LEADER_WAIT)).await {
                let _ = ask(&self.replicas, host, CommitCarried(group.clone()), deadline(TIMEOUT)).await;
            }
            let committed = self.fetch_at_coordinator(group, Some(vec![partition])).await?.pop();
            if committed.is_none() {
                admit(&self.replicas, &self.metadata, group).await?;
            }
            Ok(committed.map(|(_, offset)| offset))
        })
    }
}

/// Commits the offsets that pulls have carried since the last call.
pub(crate) async fn commit_all(service: GroupCoordinator, term: Arc<LeaderTerm>) {
    let commits = term.pulls.carrying_groups().into_iter().map(|group| {
        let (service, term) = (service.clone(), term.clone());
        let commit: BoxFuture<'static, ()> =
            Box::pin(async move { commit(&service.replicas, &service.metadata, &term, &group).await });
        commit
    });
    stream::iter(commits.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_GROUPS_MAX).count().await;
}

/// After a failure, the consumer's periodic commit stores the offset.
async fn commit(replicas: &ReplicaManager, metadata: &MetadataCache, term: &LeaderTerm, group: &GroupId) {
    let commit = |offsets| async move {
        if let Err(error) = try_commit(replicas, metadata, group, &offsets).await {
            tracing::debug!(consumer_group = %group, %error, "failed to commit the offsets that pulls have carried");
        }
    };
    term.pulls.commit_carried(group, commit).await;
}

async fn try_commit(
    replicas: &ReplicaManager,
    metadata: &MetadataCache,
    group: &GroupId,
    offsets: &CarriedOffsets,
) -> ItemResult<()> {
    let coordinator = metadata.coordinating_group(&group.0)?;
    let deadline = deadline(TIMEOUT);
    for _ in 0..ATTEMPTS_MAX {
        let query = ReadOffsets(offsets.keys().map(|partition| (group.clone(), *partition)).collect());
        let stored = ask(replicas, coordinator, query, deadline).await?;
        let progress: Vec<Progress> =
            offsets.iter().zip(stored).filter_map(|((at, carried), stored)| advance(*at, *carried, stored)).collect();
        if progress.is_empty() {
            break;
        }
        if progress.iter().all(|of| of.seen.is_none()) {
            admit(replicas, metadata, group).await?;
        }
        let command = Command::Groups(GroupCommand::PublishProgress { group: group.clone(), progress });
        if replicas.propose(coordinator, &command, FlushPolicy::Now, deadline).await? != Response::Unchanged {
            break;
        }
    }
    Ok(())
}

fn advance(partition: TopicPartition, carried: Carried, stored: StoredOffset) -> Option<Progress> {
    let is_behind = |seen: &CommittedOffset| {
        seen.offset < carried.offset && seen.commit_timestamp <= carried.time && seen.redirects().is_none()
    };
    (!stored.has_members && stored.committed.as_ref().is_none_or(is_behind)).then(|| Progress {
        partition,
        seen: stored.committed,
        now: CommittedOffset::new(carried.offset, CommittedOffset::PULL_METADATA.to_owned(), carried.time),
    })
}

/// Returns the offset that a group's last pull has carried, unless it was committed since.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ReadCarried(GroupId, TopicPartition);

impl LeaderQuery for ReadCarried {
    const NAME: &'static str = "groups.read_carried";
    type Response = Option<Carried>;

    fn read(self, leader: &Leader<'_>) -> impl Future<Output = ItemResult<Self::Response>> + Send {
        std::future::ready(Ok(leader.term.pulls.carried(&self.0, self.1)))
    }
}

/// Commits a group's carried offsets. Only the partitions' leader may do that, because a deletion waits for its commits.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CommitCarried(GroupId);

impl LeaderQuery for CommitCarried {
    const NAME: &'static str = "groups.commit_carried";
    type Response = ();

    async fn read(self, leader: &Leader<'_>) -> ItemResult<()> {
        let PartitionService { replicas, metadata, .. } = leader.partitions.clone();
        let (done, ended) = oneshot::channel();
        // The commit must outlast a caller that gives up, or a deletion would not wait for its proposal.
        leader.term.spawn("carried-offsets", |term| async move {
            commit(&replicas, &metadata, &term, &self.0).await;
            let _ = done.send(());
        });
        ended.await.map_err(|_| leader.replica.not_leader())
    }
}
