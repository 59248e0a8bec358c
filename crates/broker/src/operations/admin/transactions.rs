//! The listing and the abort of Kafka transactions, from any node.

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_state::rows::TransactionPhase;
use duolog_types::{NodeId, TransactionalId};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{Admin, Selection};
use crate::error::ItemResult;
use crate::operations::Operations;
use crate::transaction::admin::TransactionView;

/// Runs [`crate::TransactionService::describe_txn`] at the coordinator.
pub fn describe<'a>(operations: &'a Operations, id: &'a TransactionalId) -> BoxFuture<'a, ItemResult<TransactionView>> {
    operations.calls().call_at(move || coordinator(operations, id), Describe(id.clone()))
}

/// Runs [`crate::TransactionService::abort_transactional_id`] at the coordinator.
pub fn abort<'a>(operations: &'a Operations, id: &'a TransactionalId) -> BoxFuture<'a, ItemResult<()>> {
    operations.calls().call_at(move || coordinator(operations, id), Abort(id.clone()))
}

fn coordinator(operations: &Operations, id: &TransactionalId) -> ItemResult<NodeId> {
    Ok(operations.metadata().find_txn_coordinator(id)?.id)
}

/// Lists the oldest transactions that a node coordinates, and that are not complete.
#[derive(Serialize, Deserialize)]
pub struct ListTransactions(pub Selection);

impl Call for ListTransactions {
    const NAME: &'static str = "admin.list_transactions";
    type Service = Admin;
    type Response = Vec<TransactionView>;

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        let mut views = operations.transactions().list_txns().await?;
        views.retain(|view| {
            matches!(view.phase, TransactionPhase::Ongoing | TransactionPhase::Prepare(_))
                && self.0.topic.as_ref().is_none_or(|topic| view.partitions.iter().any(|(name, _)| name == topic))
        });
        views.sort_by_key(|view| view.started);
        views.truncate(self.0.limit);
        Ok(views)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Describe(TransactionalId);

impl Call for Describe {
    const NAME: &'static str = "admin.describe_transaction";
    type Service = Admin;
    type Response = TransactionView;

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        operations.transactions().describe_txn(self.0).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Abort(TransactionalId);

impl Call for Abort {
    const NAME: &'static str = "admin.abort_transaction";
    type Service = Admin;
    type Response = ();

    fn options(&self) -> CallOptions {
        Admin::CHANGE
    }

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        operations.transactions().abort_transactional_id(self.0).await
    }
}
