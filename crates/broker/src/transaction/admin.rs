//! Transaction administration (KIP-664): list, describe and abort.

use std::sync::Arc;

use duolog_record::group::GroupId;
use duolog_state::command::TransactionAction;
use duolog_state::reader;
use duolog_state::rows::{Participant, TransactionPhase, TransactionRow};
use duolog_types::{
    BrokerGroupId, ProducerId, ProducerIdentity, TimestampMs, TransactionError, TransactionMarker, TransactionNumber,
    TransactionOutcome, TransactionalId,
};
use futures_util::future::{BoxFuture, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::calls::{self, CALL_TIMEOUT};
use super::{TransactionService, applied_row, coordinator, hanging};
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::TopicRef;
use crate::partition::leader_query::{Leader, LeaderQuery, ask};
use crate::partition::read::reader::PartitionReader;
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read};
use crate::transaction::TransactionalProducer;

/// A transactional id and its current or last transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionView {
    /// The current producer.
    pub producer: TransactionalProducer,
    /// The state.
    pub phase: TransactionPhase,
    /// The timeout of its transactions, in milliseconds.
    pub timeout_ms: i32,
    /// When the transaction began.
    pub started: Option<TimestampMs>,
    /// The partitions of an ongoing or prepared transaction, by topic name and number.
    pub partitions: Vec<(String, u32)>,
    /// The consumer groups whose offsets it commits.
    pub groups: Vec<GroupId>,
}

impl TransactionService {
    /// Describes a transactional id. An unknown id is `TransactionError::NotFound`.
    pub fn describe_txn(&self, id: TransactionalId) -> BoxFuture<'_, ItemResult<TransactionView>> {
        Box::pin(async move {
            let term = self.coordinator_term(&id).await?;
            let row = applied_row(&term, &id)?.ok_or(TransactionError::NotFound)?;
            Ok(view(self, &term, id, row))
        })
    }

    /// The transactional ids that this node coordinates.
    ///
    /// # Errors
    /// `CoordinatorLoading` or `NotCoordinator` if some ids might be missing from the lists of all nodes.
    pub fn list_txns(&self) -> BoxFuture<'_, ItemResult<Vec<TransactionView>>> {
        Box::pin(async move {
            let mut listings = Vec::new();
            for replica in self.metadata.coordinating_replicas()? {
                listings.push(list(self, replica));
            }
            Ok(try_join_all(listings).await?.into_iter().flatten().collect())
        })
    }

    /// Aborts the transaction that a producer has open in a partition that this node leads (KIP-664). The whole
    /// transaction is aborted, in all its partitions, and the producer is fenced. Succeeds if there is none.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`; `TransactionError::InvalidState` if its commit is already decided.
    pub async fn abort_txn(&self, topic: TopicRef, partition: i32, producer: ProducerIdentity) -> ItemResult<()> {
        let reader = self.partitions.reader(&topic, partition)?;
        reader.check_leader().await?;
        let PartitionReader { replica, partition, .. } = reader;
        let deadline = Instant::now() + CALL_TIMEOUT;
        // An acknowledged batch may not be applied yet.
        self.replicas.catch_up(&replica, deadline).await.ok_or_else(|| replica.not_leader())?;
        let stored = reader::producer(&*replica.tables(), partition, producer.id)?;
        let Some(stored) = stored else { return Ok(()) };
        if producer.epoch < stored.epoch {
            return Err(BrokerError::InvalidProducerEpoch { found: producer.epoch.0, current: stored.epoch.0 });
        }
        if stored.transaction_start.is_none() {
            return Ok(());
        }
        // The request does not name the transactional id, so all coordinators are searched.
        let query = FindTransaction(producer.id, (replica.id(), Participant::Partition(partition)));
        for group in self.metadata.coordinating_groups() {
            let found = ask(&self.replicas, group, query.clone(), deadline).await;
            if let Some((id, number)) = found.map_err(|_| BrokerError::CoordinatorNotAvailable)? {
                tracing::info!(transactional_id = %id, "aborting a transaction at an operator's request");
                return calls::update(self, id, TransactionAction::Abort(number)).await.map(drop);
            }
        }
        // It has ended in the meantime, or it hangs.
        hanging::check(self, &replica, None).await.map(drop).map_err(|_| BrokerError::CoordinatorNotAvailable)
    }

    /// Aborts the ongoing transaction of an id that this node coordinates, and fences its producer. It also succeeds if
    /// the id's last transaction was aborted.
    ///
    /// # Errors
    /// As [`Self::describe_txn`]; `TransactionError::InvalidState` if there is nothing to abort.
    pub async fn abort_transactional_id(&self, id: TransactionalId) -> ItemResult<()> {
        let term = self.coordinator_term(&id).await?;
        let row = applied_row(&term, &id)?.ok_or(TransactionError::NotFound)?;
        tracing::info!(transactional_id = %id, "aborting a transaction at an operator's request");
        coordinator::update(self, id.clone(), TransactionAction::Abort(row.number)).await?;
        // The action also succeeds if the transaction has committed in the meantime, or none was open.
        match applied_row(&term, &id)?.filter(|after| after.number == row.number).map(|after| after.phase) {
            Some(
                TransactionPhase::Prepare(TransactionMarker { outcome: TransactionOutcome::Abort, .. })
                | TransactionPhase::Complete(TransactionOutcome::Abort),
            ) => Ok(()),
            Some(_) | None => Err(TransactionError::InvalidState.into()),
        }
    }
}

/// Returns the transaction of a producer that has a participant.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FindTransaction(ProducerId, (BrokerGroupId, Participant));

impl LeaderQuery for FindTransaction {
    const NAME: &'static str = "transactions.find";
    type Response = Option<(TransactionalId, TransactionNumber)>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let is_match = |row: &TransactionRow| {
            row.marker().map_or(row.producer, |marker| marker.producer).id == self.0 && row.has_participant(&self.1.1)
        };
        Ok(rows(&leader.replica).await?.into_iter().find(|(_, row)| is_match(row)).map(|(id, row)| (id, row.number)))
    }
}

async fn list(service: &TransactionService, replica: Arc<Replica>) -> ItemResult<Vec<TransactionView>> {
    let Some(term) = replica.listing_term().await? else { return Ok(Vec::new()) };
    Ok(rows(&replica).await?.into_iter().map(|(id, row)| view(service, &term, id, row)).collect())
}

pub(super) async fn rows(replica: &Replica) -> ItemResult<Vec<(TransactionalId, TransactionRow)>> {
    Ok(disk_read::cold(|| reader::transactions(&*replica.tables())).await?)
}

fn view(
    service: &TransactionService,
    term: &LeaderTerm,
    id: TransactionalId,
    mut row: TransactionRow,
) -> TransactionView {
    if let Some(marker) = term.transactions.written(&row) {
        row.complete(marker);
    }
    let catalog = service.metadata.catalog();
    let mut partitions = Vec::new();
    let mut groups = Vec::new();
    for (_, participant) in row.participants {
        match participant {
            Participant::Partition(at) => {
                partitions.extend(catalog.by_id(at.topic).map(|topic| (topic.row.name.clone(), at.partition)))
            }
            Participant::Offsets(group) => groups.push(group),
        }
    }
    partitions.sort();
    partitions.dedup();
    let producer = TransactionalProducer { id, identity: row.producer };
    TransactionView { producer, phase: row.phase, timeout_ms: row.timeout_ms, started: row.started, partitions, groups }
}
