//! Transaction administration (KIP-664): list, describe and abort.

use duolog_state::command::TransactionAction;
use duolog_state::reader;
use duolog_state::rows::{Participant, TransactionPhase, TransactionRow};
use duolog_types::{
    ProducerIdentity, TransactionError, TransactionMarker, TransactionNumber, TransactionOutcome, TransactionalId,
};
use tokio::time::Instant;

use super::calls::{self, CALL_TIMEOUT};
use super::shard::Shard;
use super::{TransactionService, coordinator, markers};
use crate::api::{EpochCheck, ItemResult, TopicRef, TransactionView, TransactionalProducer};
use crate::error::BrokerError;
use crate::partition::fetch::serve;
use crate::replica::{disk_read, storage};

/// See [`crate::api::TransactionApi::describe_txn`].
pub(crate) async fn describe(service: &TransactionService, id: TransactionalId) -> ItemResult<TransactionView> {
    let shard = service.shard(&id)?;
    shard.replica.coordinator_term().await?;
    let row = shard.row(&id)?.ok_or(TransactionError::NotFound)?;
    Ok(view(service, shard, id, row))
}

/// See [`crate::api::TransactionApi::list_txns`].
pub(crate) async fn list(service: &TransactionService) -> ItemResult<Vec<TransactionView>> {
    let mut views = Vec::new();
    for shard in service.shards.values() {
        match shard.replica.coordinator_term().await {
            Ok(_) => views.extend(rows(shard).await?.into_iter().map(|(id, row)| view(service, shard, id, row))),
            Err(BrokerError::NotCoordinator) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(views)
}

/// See [`crate::api::TransactionApi::abort_txn`].
pub(crate) async fn abort(
    service: &TransactionService,
    topic: &TopicRef,
    partition: i32,
    producer: ProducerIdentity,
) -> ItemResult<()> {
    let location = service.metadata.locate(topic, partition)?;
    let replica = service.replicas.get(location.group)?;
    let term = serve(&location, &replica, EpochCheck::default()).await?.term;
    let deadline = Instant::now() + CALL_TIMEOUT;
    // An acknowledged batch may not be applied yet.
    service.replicas.catch_up(&replica, deadline).await.ok_or_else(|| replica.not_leader())?;
    let stored = reader::producer(&*replica.tables(), location.partition, producer.id).map_err(storage)?;
    let Some(stored) = stored else { return Ok(()) };
    if producer.epoch < stored.epoch {
        return Err(BrokerError::InvalidProducerEpoch { found: producer.epoch.0, current: stored.epoch.0 });
    }
    if stored.transaction_start.is_none() {
        return Ok(());
    }
    // The request does not name the transactional id, so the local replicas of all coordinators are searched.
    let participant = (location.group, Participant::Partition(location.partition));
    let is_wanted = |row: &TransactionRow| {
        row.marker().map_or(row.producer, |marker| marker.producer).id == producer.id
            && row.participants.contains(&participant)
    };
    for shard in service.shards.values().filter(|shard| service.replicas.is_data_group(shard.replica.id())) {
        service.replicas.catch_up(&shard.replica, deadline).await.ok_or(BrokerError::CoordinatorNotAvailable)?;
        if let Some((id, row)) = rows(shard).await?.into_iter().find(|(_, row)| is_wanted(row)) {
            tracing::info!(transactional_id = %id, "aborting a transaction at an operator's request");
            return calls::update(service, id, TransactionAction::Abort(row.number)).await.map(drop);
        }
    }
    let current = reader::producer(&*replica.tables(), location.partition, producer.id).map_err(storage)?;
    if current.is_none_or(|current| current.transaction_start != stored.transaction_start) {
        // It has ended in the meantime.
        return Ok(());
    }
    // Only a backup without a pause leaves a transaction that no coordinator knows.
    tracing::warn!(producer_id = producer.id.0, "aborting a transaction that has no coordinator");
    let marker = TransactionMarker {
        producer: ProducerIdentity { epoch: stored.epoch, ..producer },
        number: TransactionNumber(stored.last_marker.map_or(0, |marker| marker.number.0) + 1),
        outcome: TransactionOutcome::Abort,
    };
    markers::append(service, location.group, marker, term.leader_epoch(), vec![location.partition]).await
}

/// See [`crate::Broker::abort_transactional_id`].
pub(crate) async fn abort_id(service: &TransactionService, id: TransactionalId) -> ItemResult<()> {
    let shard = service.shard(&id)?;
    shard.replica.coordinator_term().await?;
    let row = shard.row(&id)?.ok_or(TransactionError::NotFound)?;
    tracing::info!(transactional_id = %id, "aborting a transaction at an operator's request");
    coordinator::update(service, id.clone(), TransactionAction::Abort(row.number)).await?;
    // The action also succeeds if the transaction has committed in the meantime, or none was open.
    match shard.row(&id)?.filter(|after| after.number == row.number).map(|after| after.phase) {
        Some(
            TransactionPhase::Prepare(TransactionMarker { outcome: TransactionOutcome::Abort, .. })
            | TransactionPhase::Complete(TransactionOutcome::Abort),
        ) => Ok(()),
        Some(_) | None => Err(TransactionError::InvalidState.into()),
    }
}

async fn rows(shard: &Shard) -> ItemResult<Vec<(TransactionalId, TransactionRow)>> {
    disk_read::cold(|| reader::transactions(&*shard.replica.tables())).await.map_err(storage)
}

fn view(service: &TransactionService, shard: &Shard, id: TransactionalId, mut row: TransactionRow) -> TransactionView {
    if let Some(marker) = shard.written(&row) {
        row.complete(marker);
    }
    let catalog = service.metadata.catalog();
    let (mut partitions, mut groups) = (Vec::new(), Vec::new());
    for (_, participant) in row.participants {
        match participant {
            Participant::Partition(at) => {
                partitions.extend(catalog.by_id(at.topic).map(|topic| (topic.row.name.clone(), at.partition)))
            }
            Participant::Offsets(group) => groups.push(group),
        }
    }
    partitions.sort();
    let producer = TransactionalProducer { id, identity: row.producer };
    TransactionView { producer, phase: row.phase, timeout_ms: row.timeout_ms, started: row.started, partitions, groups }
}
