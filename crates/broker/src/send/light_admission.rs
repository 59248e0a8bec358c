//! The order between a split and the first message for light message queues. Such a queue spans the partitions of its group.
//!
//! ```text
//!  split:  read the topology's version ─▶ find no queue at the leader ─▶ Begin, if the version is the same
//!  send:   find no queue ─▶ raise the topology's version ─▶ wait until a decided split has switched ─▶ submit
//! ```
//!
//! The search of the split and the whole send exclude each other. If the send is first, the split finds its queue. Otherwise
//! either `Begin` fails, or the send sees it.
//!
//! So the first queue follows every decided split in the group's log. A later leader that finds a queue needs no catalog.

use duolog_state::command::{CatalogCommand, Command};
use duolog_state::{Response, reader};
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, FlushPolicy, TopicPartition};
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout_at};

use crate::error::{BrokerError, ItemResult};
use crate::partition::PartitionService;
use crate::partition::leader_query::Leader;
use crate::partition::produce;
use crate::replica::{Replica, disk_read};

/// Runs `submit` for a batch with light message queues. Such batches keep their order.
///
/// # Errors
/// `NotLeader`; `LeaderNotAvailable` if the catalog does not respond, or if a split lasts too long or moves the partition.
/// Nothing was stored.
pub(super) async fn admit<T>(
    service: &PartitionService,
    replica: &Replica,
    partition: TopicPartition,
    deadline: Instant,
    submit: impl FnOnce() -> ItemResult<T>,
) -> ItemResult<T> {
    let term = replica.leadership().term;
    let submit = || {
        let stays = service.metadata.light_queue_partition(partition) == Some(partition);
        if stays && replica.leads(term) { submit() } else { Err(BrokerError::LeaderNotAvailable) }
    };
    if let Ok(admitted) = replica.light_admission.try_read()
        && *admitted == Some(term)
    {
        return submit();
    }
    let first = async {
        // A yield before the lock's queue would change the order.
        let mut admitted = unconstrained(replica.light_admission.write()).await;
        if *admitted != Some(term) {
            // Until then, the tables may have a queue that expired before a split was measured.
            replica.served_term(deadline).await?;
            if !disk_read::cold(|| reader::has_light_message_queues(&*replica.tables())).await? {
                exclude_splits(service, replica.id(), deadline).await.map_err(|_| BrokerError::LeaderNotAvailable)?;
            }
        }
        *admitted = Some(term);
        submit()
    };
    timeout_at(deadline, first).await.unwrap_or(Err(BrokerError::LeaderNotAvailable))
}

/// Returns the new version. A conflict proves nothing: a deposed leader of the catalog may have confirmed an old version.
async fn raise_topology_version(service: &PartitionService, deadline: Instant) -> ItemResult<u64> {
    loop {
        service.metadata.catch_up_catalog(deadline).await?;
        let current = reader::topology(&*service.replicas.system().tables())?;
        let version = current.version + 1;
        let command = Command::Catalog(CatalogCommand::PutTopology(Box::new(Topology { version, ..current })));
        let response = service.replicas.propose(BrokerGroupId::SYSTEM, &command, FlushPolicy::Now, deadline).await?;
        if !matches!(response, Response::VersionConflict { .. }) {
            return Ok(version);
        }
    }
}

/// Stops the splits that are being planned, and waits until a decided split of `group` has switched.
async fn exclude_splits(service: &PartitionService, group: BrokerGroupId, deadline: Instant) -> ItemResult<()> {
    let version = raise_topology_version(service, deadline).await?;
    let mut topology = service.replicas.cluster.watch_topology();
    topology
        .wait_for(|topology| {
            topology.version >= version && topology.splits.intent.as_ref().is_none_or(|intent| intent.parent != group)
        })
        .await
        .map(drop)
        .map_err(|_| BrokerError::LeaderNotAvailable)
}

/// Whether the group has a light message queue, counting the messages in flight. If not, the next one raises the topology's version.
pub(crate) async fn has_queues(leader: &Leader<'_>) -> ItemResult<bool> {
    let replica = &*leader.replica;
    let is_applied = || disk_read::cold(|| reader::has_light_message_queues(&*replica.tables()));
    if is_applied().await? {
        return Ok(true);
    }
    let mut admitted = replica.light_admission.write().await;
    if admitted.is_none() {
        return Ok(false);
    }
    produce::drain(replica, &replica.partitions_with(|_| true)?).await?;
    leader.term.propose(&Command::PartitionsBatch(Vec::new())).await.map_err(|_| replica.not_leader())?;
    let exists = is_applied().await?;
    if !exists {
        *admitted = None;
    }
    Ok(exists)
}
