//! Deferred (half and delayed) messages. They are stored once and stay invisible until a reference points to them.
//!
//! ```text
//!  send ──▶ [sequencer] ──▶ hidden slot ──▶ apply: row, timer ──┬─ deliver, when it is due ─────────┐
//!                 ▲                                             ├─ end_transaction, recall ─────────┤
//!                 │                                             └─ too many transaction checks ─────┤
//!                 └───────────────────── reference or close, one per message ◀──────────────────────┘
//! ```
//!
//! Only the replicated state outlives a term: a new leader resumes from its rows.

mod cleanup;
mod delivery;
mod describe;
mod end_transaction;
mod send;
mod timers;
mod transaction_check;

use duolog_record::entry::{Hidden, HiddenReason, NO_OFFSET};
use duolog_record::{Record, RecordBatch};
use duolog_state::rows::HiddenRow;
use duolog_types::{TimestampMs, limits};

use crate::api::ItemResult;
use crate::api::messages::DeferredHandle;
use crate::replica::read::{self, StoredBatch};
use crate::replica::{Replica, storage};

pub(crate) use cleanup::forget;
pub(crate) use delivery::deliver;
pub use describe::{Transaction, TransactionState};
pub(crate) use end_transaction::{end_transaction, recall};
pub(crate) use send::send;
pub(crate) use timers::Timers;
pub(crate) use transaction_check::{asked, orphans};

/// Maximum decompressed size of a record.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// The deferral of a delayed message; `None` if it is already due.
///
/// # Errors
/// The delay exceeds the limit.
pub(crate) fn delayed(time: TimestampMs, now: TimestampMs) -> Result<Option<Hidden>, String> {
    let (max, found) = (limits::DELAY_MS_MAX, time.0.saturating_sub(now.0));
    if found > max {
        return Err(format!("a message can be delayed for {max} ms at most, found {found}"));
    }
    Ok((found > 0).then_some(Hidden { reason: HiddenReason::Delayed, time }))
}

/// The record of a deferred batch.
fn record(runtime: &Replica, handle: DeferredHandle, row: &HiddenRow) -> ItemResult<Record> {
    let range = row.start..row.start + row.size_bytes;
    let leader_epoch = row.term.leader_epoch();
    let batch = StoredBatch { index: handle.index, range, base_offset: NO_OFFSET, leader_epoch, is_reference: false };
    let batch = RecordBatch::parse(read::read(runtime, handle.partition, &batch)?).map_err(storage)?;
    let first = batch.records(RECORD_BYTES_MAX).map_err(storage)?.next();
    first.ok_or_else(|| storage("a half or delayed message has no record"))?.map_err(storage)
}
