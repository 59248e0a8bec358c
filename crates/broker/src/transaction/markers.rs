//! Transaction markers: the coordinator sends them, and the leaders of the participants append them.

use std::collections::{BTreeMap, BTreeSet};

use duolog_leader::sequencer::{Item, MarkerItem};
use duolog_record::entry::MARKER_BATCH_BYTES;
use duolog_state::command::{Command, TransactionCommand};
use duolog_state::reader;
use duolog_state::rows::{Participant, Participants, RecoveryRow};
use duolog_types::{BrokerGroupId, FlushPolicy, LeaderEpoch, TopicPartition, TransactionMarker};
use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep};

use super::calls::{CALL_TIMEOUT, WriteMarkers};
use super::{TransactionService, rebuilds};
use crate::clock::POLL_INTERVAL;
use crate::error::ItemResult;
use crate::partition::produce::{submit, wait};

/// Sends the marker to all participants, and returns when each has applied it. It never gives up.
pub(super) async fn send(
    service: &TransactionService,
    marker: TransactionMarker,
    coordinator_epoch: LeaderEpoch,
    participants: Participants,
) {
    let mut partitions = BTreeMap::<_, Vec<_>>::new();
    let mut offsets = BTreeSet::new();
    for (group, participant) in participants {
        match participant {
            Participant::Partition(partition) => partitions.entry(group).or_default().push(partition),
            Participant::Offsets(_) => drop(offsets.insert(group)),
        }
    }
    if service.replicas.cluster.system().injected_bugs().local_markers() {
        partitions.retain(|group, _| service.replicas.local(*group).is_some());
    }
    let to_partitions = partitions.into_iter().map(|(group, partitions)| {
        send_to_hosts(service, WriteMarkers { group, marker, coordinator_epoch, partitions })
    });
    let to_offsets = offsets.into_iter().map(|group| async move {
        let command =
            Command::Transactions(TransactionCommand::EndOffsets { marker, now: service.replicas.clock().now() });
        while service.replicas.propose(group, &command, FlushPolicy::Now, Instant::now() + CALL_TIMEOUT).await.is_err()
        {
            sleep(POLL_INTERVAL).await;
        }
    });
    join(join_all(to_partitions), join_all(to_offsets)).await;
}

/// Sends a request to the groups that have its partitions now. The parent of a split rejects a marker for a moved partition.
async fn send_to_hosts(service: &TransactionService, mut request: WriteMarkers) {
    let added_in = request.group;
    // A child has a higher id than its parent, and the local catalog may be behind.
    let host = |partition: TopicPartition| -> BrokerGroupId {
        service.metadata.host_of(partition).map_or(added_in, |host| host.max(added_in))
    };
    while let Some(&first) = request.partitions.first() {
        let mut catalog = service.metadata.subscribe_catalog();
        let group = host(first);
        let (hosted, others): (Vec<TopicPartition>, Vec<TopicPartition>) =
            request.partitions.iter().copied().partition(|partition| host(*partition) == group);
        let attempt = WriteMarkers { group, partitions: hosted.clone(), ..request };
        let moved = async {
            while catalog.changed().await.is_ok() && hosted.iter().all(|partition| host(*partition) == group) {}
        };
        let is_written = tokio::select! {
            biased;
            written = service.replicas.cluster.calls().call_leader(group, attempt) => written.is_ok(),
            () = moved => false,
        };
        if is_written {
            request.partitions = others;
        } else {
            // A group without a leader must not delay the others.
            request.partitions = [others, hosted].concat();
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Appends the marker to partitions of a broker group that this node leads, and returns once it is applied here. A
/// partition of a deleted topic needs none. A full disk does not reject markers: they let consumers advance.
pub(super) async fn append(service: &TransactionService, request: WriteMarkers) -> ItemResult<()> {
    let WriteMarkers { group, marker, coordinator_epoch, partitions } = request;
    let replica = service.replicas.get(group)?;
    let mut responses = Vec::new();
    // A served term has applied the rebuild that precedes it.
    replica.served_term(Instant::now() + CALL_TIMEOUT).await?;
    let rebuild = reader::rebuilds(&*replica.tables())?.pop();
    for partition in partitions {
        if may_exist(service, partition).await? {
            let marker = match rebuild {
                Some(rebuild) => rebuilds::safe_marker(service, &replica, rebuild.term, partition, marker).await?,
                None => marker,
            };
            let item = MarkerItem {
                waiter: replica.inbox().waiter(),
                partition,
                marker,
                coordinator_epoch,
                now: replica.clock().now(),
            };
            responses.push(submit(&replica, Item::Marker(item), MARKER_BATCH_BYTES)?);
        }
    }
    let deadline = Instant::now() + CALL_TIMEOUT;
    let mut last = None;
    for response in responses {
        last = last.max(wait(&replica, response, deadline).await?.entry);
    }
    // The producer's next transaction must not find this one open in the applied state.
    if let Some((_, index)) = last
        && !replica.group().wait_applied(index).await
    {
        return Err(replica.not_leader());
    }
    Ok(())
}

/// False if the partition's topic was deleted, or if a rebuild of the catalog has lost the partition.
async fn may_exist(service: &TransactionService, partition: TopicPartition) -> ItemResult<bool> {
    if service.metadata.locate_by_id(partition).is_ok() {
        return Ok(true);
    }
    let system = service.replicas.system();
    if reader::deleted_topic(&*system.tables(), partition.topic)?.is_some() {
        return Ok(false);
    }
    let is_rebuilt = !reader::rebuilds(&*system.tables())?.is_empty();
    if !is_rebuilt || service.replicas.catch_up(&system, Instant::now() + CALL_TIMEOUT).await.is_none() {
        return Ok(true);
    }
    // The recovery may yet find the partition in a data group.
    if reader::recovery(&*system.tables())?.is_some_and(RecoveryRow::is_incomplete) {
        return Ok(true);
    }
    let topic = reader::topic_by_id(&*system.tables(), partition.topic)?;
    Ok(topic.is_some_and(|topic| (partition.partition as usize) < topic.partitions.len()))
}
