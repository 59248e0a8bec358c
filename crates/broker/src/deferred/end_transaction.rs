//! Commit, rollback and recall of deferred messages.

use std::sync::Arc;
use std::time::Duration;

use duolog_leader::sequencer::{DeferredEnd, EndItem};
use duolog_state::reader;
use duolog_types::TimestampMs;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::deferred::DeferredService;
use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::metadata::image::PartitionLocation;
use crate::partition::produce::{PendingResponse, submit, wait};
use crate::replica::{PARK_MAX, Replica};

/// Timeout for the acknowledgement.
pub(super) const END_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an outcome without delivery is retained, for retried requests.
const OUTCOME_KEPT_MS: i64 = 3_600_000;
/// The size charged to the sequencer's queue per request.
pub(super) const END_BYTES: usize = 256;

/// How a transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolution {
    /// The message becomes visible.
    Commit,
    /// The message is discarded.
    Rollback,
}

impl DeferredService {
    /// Ends a transaction. Idempotent.
    ///
    /// # Errors
    /// `InvalidReceipt` when there is no such half message, or when it ended the other way.
    pub fn end_transaction(&self, handle: DeferredHandle, resolution: Resolution) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(async move {
            let end = match resolution {
                Resolution::Commit => DeferredEnd::Commit,
                Resolution::Rollback => DeferredEnd::RollBack,
            };
            end_deferred(self, handle, end).await
        })
    }

    /// Recalls a delayed message. Idempotent.
    ///
    /// # Errors
    /// `InvalidReceipt` when it is visible already, or may be among the records that are only in the bucket.
    pub async fn recall(&self, handle: DeferredHandle) -> ItemResult<()> {
        let recalled = end_deferred(self, handle, DeferredEnd::Recall).await;
        if let Err(BrokerError::InvalidReceipt(_)) = recalled {
            // A recall deletes the message's row. One that was delivered keeps its row while the message is local.
            let replica = self.replicas.get(locate(self, &handle)?.group)?;
            if reader::deferred(&*replica.tables(), handle.partition, handle.address())?.is_none() {
                if may_be_tiered(&replica, &handle)? {
                    return Err(BrokerError::InvalidReceipt(
                        "the message is no longer pending: it was delivered, or an earlier request has recalled it"
                            .to_owned(),
                    ));
                }
                return Ok(());
            }
        }
        recalled
    }
}

/// Whether a record that is only in the bucket may have got its offset after the message was stored.
fn may_be_tiered(replica: &Replica, handle: &DeferredHandle) -> ItemResult<bool> {
    let tables = replica.tables();
    let row = reader::partition_row(&*tables, handle.partition)?;
    let Some(row) = row.filter(|row| row.log_start < row.local_start) else { return Ok(false) };
    let first = reader::find_batch(&*tables, handle.partition, row.local_start)?;
    Ok(first.is_none_or(|first| first.row.sequenced_at() > handle.index))
}

async fn end_deferred(service: &DeferredService, handle: DeferredHandle, end: DeferredEnd) -> ItemResult<()> {
    let deadline = Instant::now() + END_TIMEOUT;
    if service.metadata.catalog().by_id(handle.partition.topic).is_none() {
        // The topic was either deleted with its messages or is newer than the local catalog.
        service.metadata.catch_up_catalog(deadline).await?;
    }
    let location = locate(service, &handle)?;
    let replica = service.replicas.get(location.group)?;
    wait_applied(&replica, &handle, deadline).await?;
    // Locate again to get the current configs.
    let location = locate(service, &handle)?;
    let response = submit_end(&replica, &location, &handle, end)?;
    let sequenced = wait(&replica, response, deadline).await?;
    service.partitions.confirm(sequenced.stored()).map(drop)
}

/// Looks up the handle's partition in the catalog.
pub(super) fn locate(service: &DeferredService, handle: &DeferredHandle) -> ItemResult<PartitionLocation> {
    service.metadata.locate_by_id(handle.partition).map_err(|error| match error {
        // Its messages were deleted with it.
        BrokerError::UnknownTopicId(_) | BrokerError::UnknownPartition { .. } => no_such_message(),
        other => other,
    })
}

/// Submits the outcome of an applied deferred message to the sequencer.
pub(super) fn submit_end(
    replica: &Arc<Replica>,
    location: &PartitionLocation,
    handle: &DeferredHandle,
    end: DeferredEnd,
) -> ItemResult<PendingResponse> {
    let (durability, flush) = location.durability();
    let now = replica.clock().now();
    let item = EndItem {
        waiter: replica.inbox().waiter(),
        partition: handle.partition,
        address: handle.address(),
        term: handle.term,
        end,
        now,
        keep_until: TimestampMs(now.0.saturating_add(OUTCOME_KEPT_MS)),
        durability,
        flush,
        flush_records: location.topic.row.config.flush_messages(),
    };
    submit(replica, item.into(), END_BYTES)
}

/// A message may be acknowledged before it is applied, but can be resolved only afterwards.
pub(super) async fn wait_applied(replica: &Arc<Replica>, handle: &DeferredHandle, deadline: Instant) -> ItemResult<()> {
    let term = replica.served_term(Instant::now() + PARK_MAX).await?.number;
    if replica.group().applied().borrow().is_some_and(|mark| mark.index >= handle.index.0) {
        return Ok(());
    }
    // The index may be one of a child's log, unless this leader still serves the partition.
    replica.ends(handle.partition)?;
    // All earlier terms are applied, so an unapplied message must be in this term and in this leader's log.
    let last = replica.group().log().last().map(|(_, index)| index);
    if handle.term != term || last.is_none_or(|last| last < handle.index) {
        return if replica.group().lease_is_valid(term) { Err(no_such_message()) } else { Err(replica.not_leader()) };
    }
    match tokio::time::timeout_at(deadline, replica.group().wait_applied(handle.index)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(replica.not_leader()),
        Err(_) => Err(BrokerError::RequestTimedOut("the message itself is not committed yet".to_owned())),
    }
}

fn no_such_message() -> BrokerError {
    BrokerError::InvalidReceipt("there is no such half or delayed message".to_owned())
}
