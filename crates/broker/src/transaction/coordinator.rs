//! The requests that the coordinator serves. [`duolog_state::transaction`] decides their results.

use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_state::command::{TransactionAction, TransactionResult, TransactionUpdate};
use duolog_state::rows::{Participant, TransactionRow};
use duolog_state::transaction;
use duolog_types::{
    ProducerIdentity, TransactionError, TransactionNumber, TransactionOutcome, TransactionVersion, TransactionalId,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::TransactionService;
use crate::api::{ItemResult, TopicRef, TransactionalProducer};
use crate::clock::{POLL_INTERVAL, now};
use crate::controller::producer_ids;
use crate::error::BrokerError;
use crate::group;

/// How long a request waits for the markers of the previous transaction, or for the end of a pause.
const CONCURRENT_WAIT: Duration = Duration::from_secs(1);

/// Runs an action on a transactional id that this node coordinates. Returns the current producer and transaction.
///
/// The action is first tried on a copy of the applied row, and proposed only if it changes something. The applied row
/// has every acknowledged update, because this node serves its term and has a lease.
pub(super) async fn update(
    service: &TransactionService,
    id: TransactionalId,
    action: TransactionAction,
) -> ItemResult<(ProducerIdentity, TransactionNumber)> {
    if id.0.is_empty() {
        return Err(BrokerError::InvalidRequest("a transactional id must not be empty".to_owned()));
    }
    let shard = service.shard(&id)?;
    let deadline = Instant::now() + CONCURRENT_WAIT;
    let mut update = TransactionUpdate { id, now: now(), written: None, new_producer_id: None, action };
    loop {
        shard.replica.coordinator_term().await?;
        let mut row = shard.row(&update.id)?;
        (update.now, update.written) = (now(), row.as_ref().and_then(|row| shard.written(row)));
        let result = match transaction::update(&mut row, &update) {
            (_, true) if shard.is_paused(update.now)? => {
                if Instant::now() >= deadline {
                    return Err(TransactionError::Concurrent.into());
                }
                sleep(POLL_INTERVAL).await;
                continue;
            }
            (_, true) => shard.propose(update.clone()).await?,
            (result, false) => result,
        };
        match result {
            TransactionResult::Done { producer, number } => return Ok((producer, number)),
            TransactionResult::NeedsProducerId => {
                let allocated = producer_ids::init(&service.controller).await;
                update.new_producer_id = Some(allocated.map_err(|_| BrokerError::CoordinatorLoading)?.id);
            }
            TransactionResult::Rejected(TransactionError::Concurrent) if Instant::now() < deadline => {
                if let Some(marker) = shard.row(&update.id)?.as_ref().and_then(TransactionRow::marker) {
                    // The next attempt handles both outcomes.
                    let _ = timeout_at(deadline, shard.until_written(marker)).await;
                }
            }
            TransactionResult::Rejected(error) => return Err(error.into()),
        }
    }
}

/// See [`crate::api::TransactionApi::init_txn_producer`].
pub(crate) async fn init_producer(
    service: &TransactionService,
    id: TransactionalId,
    timeout_ms: i32,
    current: Option<ProducerIdentity>,
) -> ItemResult<ProducerIdentity> {
    let allowed = 1..=service.settings.transaction_max_timeout_ms;
    if !id.0.is_empty() && !u64::try_from(timeout_ms).is_ok_and(|timeout_ms| allowed.contains(&timeout_ms)) {
        return Err(TransactionError::InvalidTimeout.into());
    }
    Ok(update(service, id, TransactionAction::Init { timeout_ms, current }).await?.0)
}

/// See [`crate::api::TransactionApi::add_partitions_to_txn`].
pub(crate) async fn add_partitions(
    service: &TransactionService,
    producer: TransactionalProducer,
    partitions: Vec<(TopicRef, i32)>,
) -> Vec<ItemResult<()>> {
    let locate = |(topic, number): &(TopicRef, i32)| {
        let location = group::locate(&service.groups, topic, *number)?;
        Ok((location.group, Participant::Partition(location.partition)))
    };
    let located: Vec<ItemResult<_>> = partitions.iter().map(locate).collect();
    if located.iter().any(Result::is_err) {
        return located.into_iter().map(|found| found.and(Err(TransactionError::NotAttempted.into()))).collect();
    }
    if located.is_empty() {
        return Vec::new();
    }
    let action =
        TransactionAction::Add { producer: producer.identity, participants: located.into_iter().flatten().collect() };
    vec![update(service, producer.id, action).await.map(drop); partitions.len()]
}

/// See [`crate::api::TransactionApi::add_offsets_to_txn`].
pub(crate) async fn add_offsets(
    service: &TransactionService,
    producer: TransactionalProducer,
    group: GroupId,
) -> ItemResult<()> {
    let participants = [(service.metadata.coordinating_group(&group.0)?, Participant::Offsets(group))].into();
    update(service, producer.id, TransactionAction::Add { producer: producer.identity, participants }).await.map(drop)
}

/// See [`crate::api::TransactionApi::end_txn`].
pub(crate) async fn end(
    service: &TransactionService,
    producer: TransactionalProducer,
    outcome: TransactionOutcome,
    version: TransactionVersion,
) -> ItemResult<ProducerIdentity> {
    Ok(update(service, producer.id, TransactionAction::End { producer: producer.identity, outcome, version }).await?.0)
}
