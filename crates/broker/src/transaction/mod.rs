//! Kafka transactions: the coordinator, and the participants' side of its protocol.
//!
//! ```text
//!  Produce, TxnOffsetCommit                    InitProducerId, Add…ToTxn, EndTxn
//!            │                                                │
//!            ▼           1. join: add or verify               ▼
//!       participant ───────────────────────────────────▶ coordinator ──▶ Raft ──▶ the id's row
//!  (partition leader,  ◀─────────────────────────────────     │
//!   group coordinator)   2. transaction number n              │ 4. the decision is committed
//!            │                                                │
//!            │ 3. write, unless n has ended here              │
//!            ▼                                                │
//!           log  ◀──────────── 5. marker n, repeated until it is applied
//! ```
//!
//! Invariant: no transaction hangs. A write is accepted only for a transaction whose marker is still to come, and every
//! new coordinator repeats the markers of the transactions that are not complete.
//!
//! See "Kafka transactions" in `docs/design/transactions.md`.

pub(crate) mod admin;
pub(crate) mod calls;
pub(crate) mod coordinator;
pub(crate) mod driver;
pub(crate) mod hanging;
mod markers;
pub(crate) mod rebuilds;
pub(crate) mod writes;

use std::sync::Arc;

use duolog_state::reader;
use duolog_state::rows::TransactionRow;
use duolog_types::{ProducerIdentity, TransactionalId};
use serde::{Deserialize, Serialize};

use self::writes::ProduceOrder;
use crate::config::Settings;
use crate::controller::Controller;
use crate::error::{BrokerError, ItemResult};
use crate::group::GroupCoordinator;
use crate::metadata::cache::MetadataCache;
use crate::metadata::routing::transaction_coordinator;
use crate::partition::PartitionService;
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;

/// The producer that a request names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalProducer {
    /// Its transactional id.
    pub id: TransactionalId,
    /// Its producer id and epoch.
    pub identity: ProducerIdentity,
}

/// Kafka transactions (KIP-98, KIP-890).
///
/// The requests for the coordinator fail with `NotCoordinator`, `CoordinatorLoading` or `CoordinatorNotAvailable`
/// unless this node coordinates the id. Any request may fail with `Transaction`. A request that arrives while the
/// previous transaction is ending waits for up to a second, and then fails with `TransactionError::Concurrent`.
pub struct TransactionService {
    pub(crate) settings: Arc<Settings>,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) controller: Controller,
    pub(crate) partitions: PartitionService,
    pub(crate) groups: GroupCoordinator,
    pub(crate) produce_order: ProduceOrder,
}

impl TransactionService {
    /// The term in which this node coordinates a transactional id.
    async fn coordinator_term(&self, id: &TransactionalId) -> ItemResult<Arc<LeaderTerm>> {
        let group = transaction_coordinator(&self.metadata.catalog(), id)?;
        self.replicas.local(group).ok_or(BrokerError::NotCoordinator)?.coordinator_term().await
    }
}

fn applied_row(term: &LeaderTerm, id: &TransactionalId) -> ItemResult<Option<TransactionRow>> {
    Ok(reader::transaction(&*term.replica.tables(), id)?)
}
