//! Deferred (half and delayed) messages. They are stored once and stay invisible until a reference points to them.
//!
//! ```text
//!  send ──▶ [sequencer] ──▶ hidden slot ──▶ apply: row, timer ──┬─ deliver, when it is due ─────────┐
//!                 ▲                                             ├─ end_transaction, recall ─────────┤
//!                 │                                             └─ publish, after a commit verdict ─┤
//!                 └───────────────────── reference or close, one per message ◀──────────────────────┘
//! ```
//!
//! Only the replicated state outlives a term: a new leader resumes from its rows.

mod check_back;
mod cleanup;
mod decide;
mod delivery;
mod describe;
pub(crate) mod end_transaction;
mod publication;
mod resume;
mod search;
pub(crate) mod transaction_check;

use std::sync::Arc;

use duolog_record::Record;
use duolog_state::reader::StoredBatch;
use duolog_state::rows::DeferredRow;

use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::metadata::cache::MetadataCache;
use crate::partition::PartitionService;
use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;
use crate::replica::read::{self, BatchRef};

pub(crate) use check_back::check;
pub(crate) use cleanup::clean_up;
pub(crate) use delivery::deliver;
pub use describe::{Delayed, Transaction, TransactionState};
pub(crate) use publication::publish;
pub use search::HalfSearch;

/// Maximum decompressed size of a record.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// The service for half and delayed messages.
#[derive(Clone)]
pub struct DeferredService {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) partitions: PartitionService,
}

/// The record of a deferred batch.
fn record(replica: &Replica, handle: DeferredHandle, row: &DeferredRow) -> ItemResult<Record> {
    let batch = BatchRef {
        stored: StoredBatch::of_deferred(handle.partition, handle.index, row),
        delivered_as: None,
        arrival: Record::NO_ARRIVAL,
    };
    let batch = read::read(replica, batch)?;
    let first = batch.records(RECORD_BYTES_MAX).map_err(BrokerError::corrupt)?.next();
    first.ok_or_else(|| BrokerError::corrupt("a half or delayed message has no record"))?.map_err(BrokerError::corrupt)
}
