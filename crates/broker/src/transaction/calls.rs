//! The requests between coordinators and participants. Each goes to the leader of a broker group, on any node, and may
//! be repeated or arrive late.

use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult, CallService};
use duolog_state::command::TransactionAction;
use duolog_types::{BrokerGroupId, LeaderEpoch, TopicPartition, TransactionMarker, TransactionNumber, TransactionalId};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{TransactionService, coordinator, markers, rebuilds};
use crate::error::{BrokerError, ItemResult};
use crate::metadata::routing::transaction_coordinator;

/// How long a caller retries, and how long a request is served. It spans a leader election.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn register(service: &Arc<TransactionService>) {
    let calls = service.replicas.cluster.calls();
    calls.register::<Update>(service);
    calls.register::<WriteMarkers>(service);
    calls.register::<rebuilds::FenceProducers>(service);
}

impl CallService for TransactionService {
    const OPTIONS: CallOptions = CallOptions::idempotent(CALL_TIMEOUT);
    const RETRY_TIME: Duration = CALL_TIMEOUT;
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        !matches!(error, BrokerError::Transaction(_))
    }
}

/// Runs an action on a transactional id, wherever its coordinator is. Returns the current transaction.
///
/// # Errors
/// `Transaction`; `CoordinatorNotAvailable` after [`CALL_TIMEOUT`].
pub(super) async fn update(
    service: &TransactionService,
    id: TransactionalId,
    action: TransactionAction,
) -> ItemResult<TransactionNumber> {
    let group = transaction_coordinator(&service.metadata.catalog(), &id)?;
    match timeout(CALL_TIMEOUT, service.replicas.cluster.calls().call_leader(group, Update(id, action))).await {
        Ok(result @ (Ok(_) | Err(BrokerError::Transaction(_)))) => result,
        _ => Err(BrokerError::CoordinatorNotAvailable),
    }
}

#[derive(Serialize, Deserialize)]
struct Update(TransactionalId, TransactionAction);

impl Call for Update {
    const NAME: &'static str = "transactions.update";
    type Service = TransactionService;
    type Response = TransactionNumber;

    async fn serve(self, service: &TransactionService) -> CallResult<Self> {
        coordinator::update(service, self.0, self.1).await.map(|(_, number)| number)
    }
}

/// Writes a marker to partitions of a broker group.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct WriteMarkers {
    pub(super) group: BrokerGroupId,
    pub(super) marker: TransactionMarker,
    pub(super) coordinator_epoch: LeaderEpoch,
    pub(super) partitions: Vec<TopicPartition>,
}

impl Call for WriteMarkers {
    const NAME: &'static str = "transactions.write_markers";
    type Service = TransactionService;
    type Response = ();

    async fn serve(self, service: &TransactionService) -> CallResult<Self> {
        markers::append(service, self).await
    }
}
