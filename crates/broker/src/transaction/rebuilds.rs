//! Transactions whose participant is rebuilt from a survivor.
//!
//! ```text
//!  lost leader:  records 1 ─ abort 1 ─ records 2 ─ …
//!  survivor:     records 1 ─────────── rebuild ─────── commit 2 would publish the records of transaction 1
//! ```
//!
//! So all producers are fenced before the rebuild. Only a commit that was decided earlier can still arrive, and it is checked.

use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_state::command::TransactionAction;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, Term, TopicPartition, TransactionMarker, TransactionNumber, TransactionOutcome};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::calls::CALL_TIMEOUT;
use super::{TransactionService, admin, coordinator};
use crate::error::{BrokerError, ItemResult};
use crate::partition::leader_query::{Leader, LeaderQuery, ask};
use crate::replica::Replica;

/// The transactional ids that are fenced at the same time.
const FENCED_AT_ONCE: usize = 512;
const FENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Aborts the ongoing transactions that a broker group coordinates, and fences all its producers. Its leader serves it.
#[derive(Serialize, Deserialize)]
pub(crate) struct FenceProducers(pub(crate) BrokerGroupId);

impl Call for FenceProducers {
    const NAME: &'static str = "transactions.fence_producers";
    type Service = TransactionService;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(FENCE_TIMEOUT)
    }

    async fn serve(self, service: &TransactionService) -> CallResult<Self> {
        let term = service.replicas.get(self.0)?.coordinator_term().await?;
        for rows in admin::rows(&term.replica).await?.chunks(FENCED_AT_ONCE) {
            let updates: Vec<_> =
                rows.iter().map(|(id, _)| coordinator::update(service, id.clone(), TransactionAction::Fence)).collect();
            try_join_all(updates).await?;
        }
        Ok(())
    }
}

/// The marker for a partition whose group was rebuilt in `rebuild_term`. A commit becomes an abort if the open records are older
/// than the rebuild, and their producer has aborted a transaction since the partition's last marker.
pub(super) async fn safe_marker(
    service: &TransactionService,
    replica: &Replica,
    rebuild_term: Term,
    partition: TopicPartition,
    marker: TransactionMarker,
) -> ItemResult<TransactionMarker> {
    let Some(row) = reader::producer(&*replica.tables(), partition, marker.producer.id)? else { return Ok(marker) };
    let ended = row.last_marker.map(|last| last.number).unwrap_or_default();
    let may_be_other = marker.outcome == TransactionOutcome::Commit && marker.number.0 > ended.0 + 1;
    let Some(start) = row.transaction_start.filter(|_| may_be_other) else { return Ok(marker) };
    if reader::epoch_of(&*replica.tables(), partition, start)?.is_none_or(|epoch| epoch > rebuild_term.leader_epoch()) {
        return Ok(marker);
    }
    if last_abort(service, marker).await? <= ended {
        return Ok(marker);
    }
    tracing::warn!(
        %partition,
        producer_id = marker.producer.id.0,
        offset = start.0,
        "aborting records whose outcome a rebuild has lost"
    );
    Ok(TransactionMarker { outcome: TransactionOutcome::Abort, ..marker })
}

/// A marker does not name its transactional id, so all coordinators are searched.
async fn last_abort(service: &TransactionService, marker: TransactionMarker) -> ItemResult<TransactionNumber> {
    for group in service.metadata.coordinating_groups() {
        if let Some(number) =
            ask(&service.replicas, group, FindLastAbort(marker), Instant::now() + CALL_TIMEOUT).await?
        {
            return Ok(number);
        }
    }
    Err(BrokerError::CoordinatorNotAvailable)
}

/// Returns the last aborted transaction of the id that is writing a marker; `None` if the group coordinates no such id.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FindLastAbort(TransactionMarker);

impl LeaderQuery for FindLastAbort {
    const NAME: &'static str = "transactions.find_last_abort";
    type Response = Option<TransactionNumber>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let found = admin::rows(&leader.replica).await?.into_iter().find(|(_, row)| row.marker() == Some(self.0));
        Ok(found.map(|(id, _)| reader::last_abort(&*leader.replica.tables(), &id)).transpose()?)
    }
}
