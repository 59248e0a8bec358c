//! The requests that the coordinator serves. [`duolog_state::transaction`] decides their results.

use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_state::command::{TransactionAction, TransactionResult, TransactionUpdate};
use duolog_state::rows::{Participant, TransactionRow};
use duolog_state::transaction;
use duolog_types::{
    ProducerIdentity, TransactionError, TransactionNumber, TransactionOutcome, TransactionVersion, TransactionalId,
    millis,
};
use tokio::time::{Instant, timeout_at};

use super::{TransactionService, applied_row};
use crate::error::{BrokerError, ItemResult};
use crate::group;
use crate::metadata::image::TopicRef;
use crate::transaction::TransactionalProducer;

/// How long a request waits for the markers of the previous transaction.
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
    let deadline = Instant::now() + CONCURRENT_WAIT;
    let mut update =
        TransactionUpdate { id, now: service.replicas.clock().now(), written: None, new_producer_id: None, action };
    loop {
        let term = service.coordinator_term(&update.id).await?;
        let mut row = applied_row(&term, &update.id)?;
        (update.now, update.written) =
            (service.replicas.clock().now(), row.as_ref().and_then(|row| term.transactions.written(row)));
        let result = match transaction::update(&mut row, &update) {
            (_, true) => {
                let applied = term.replica.group().unless_suspended(term.transactions.update(update.clone()));
                applied.await.ok_or(BrokerError::NotCoordinator)??
            }
            (result, false) => result,
        };
        match result {
            TransactionResult::Done { producer, number } => return Ok((producer, number)),
            TransactionResult::NeedsProducerId => {
                let allocated = service.controller.init_producer_id().await;
                update.new_producer_id = Some(allocated.map_err(|_| BrokerError::CoordinatorLoading)?.id);
            }
            TransactionResult::Rejected(TransactionError::Concurrent) if Instant::now() < deadline => {
                if let Some(marker) = applied_row(&term, &update.id)?.as_ref().and_then(TransactionRow::marker) {
                    // The next attempt handles both outcomes.
                    let _ = timeout_at(deadline, term.transactions.until_written(marker)).await;
                }
            }
            TransactionResult::Rejected(error) => return Err(error.into()),
        }
    }
}

impl TransactionService {
    /// Starts a new epoch, which fences earlier producers and aborts their open transaction. `current` is set by a
    /// running producer that bumps its own epoch (KIP-360). An empty id is an `InvalidRequest`.
    pub async fn init_txn_producer(
        &self,
        id: TransactionalId,
        timeout_ms: i32,
        current: Option<ProducerIdentity>,
    ) -> ItemResult<ProducerIdentity> {
        let allowed = 1..=millis(self.settings.transaction_max_timeout);
        if !id.0.is_empty() && !allowed.contains(&i64::from(timeout_ms)) {
            return Err(TransactionError::InvalidTimeout.into());
        }
        Ok(update(self, id, TransactionAction::Init { timeout_ms, current }).await?.0)
    }

    /// Adds all partitions to the transaction, or none. Results in order.
    pub async fn add_partitions_to_txn(
        &self,
        producer: TransactionalProducer,
        partitions: Vec<(TopicRef, i32)>,
    ) -> Vec<ItemResult<()>> {
        let locate = |(topic, number): &(TopicRef, i32)| {
            let location = group::locate(&self.groups, topic, *number)?;
            Ok((location.group, Participant::Partition(location.partition)))
        };
        let participants: Vec<ItemResult<_>> = partitions.iter().map(locate).collect();
        if participants.iter().any(Result::is_err) {
            return participants
                .into_iter()
                .map(|found| found.and(Err(TransactionError::NotAttempted.into())))
                .collect();
        }
        if participants.is_empty() {
            return Vec::new();
        }
        let action = TransactionAction::Add {
            producer: producer.identity,
            participants: participants.into_iter().flatten().collect(),
        };
        vec![update(self, producer.id, action).await.map(drop); partitions.len()]
    }

    /// Adds a consumer group's offsets to the transaction.
    pub async fn add_offsets_to_txn(&self, producer: TransactionalProducer, group: GroupId) -> ItemResult<()> {
        let participants = [(self.metadata.coordinating_group(&group.0)?, Participant::Offsets(group))].into();
        update(self, producer.id, TransactionAction::Add { producer: producer.identity, participants }).await.map(drop)
    }

    /// Commits or aborts the transaction. Returns the identity for the next one, once the decision is committed. The
    /// markers follow.
    pub async fn end_txn(
        &self,
        producer: TransactionalProducer,
        outcome: TransactionOutcome,
        version: TransactionVersion,
    ) -> ItemResult<ProducerIdentity> {
        Ok(update(self, producer.id, TransactionAction::End { producer: producer.identity, outcome, version }).await?.0)
    }
}
