//! The coordinator's volatile state for the transactional ids of one broker group.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_state::command::{TransactionResult, TransactionUpdate};
use duolog_state::rows::TransactionRow;
use duolog_types::{TimestampMs, TransactionMarker};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::error::{BrokerError, ItemResult};

/// Capacity of the driver's queue.
const UPDATES_MAX: usize = 4_096;
/// After this time, the client of a coordinator without a quorum is sent to look for another.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// An update for the driver to propose. A dropped sender means that its outcome is unknown.
pub(crate) type QueuedUpdate = (TransactionUpdate, oneshot::Sender<TransactionResult>);

/// What the requests of transactions share with the driver.
pub(crate) struct Transactions {
    updates: mpsc::Sender<QueuedUpdate>,
    /// For prepared transactions: whether all participants have the marker. The next update of the id stores that fact,
    /// which saves a log entry per transaction.
    written: Mutex<BTreeMap<TransactionMarker, watch::Sender<bool>>>,
    pub(crate) stats: Mutex<TransactionStats>,
}

/// The metrics of a coordinator.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TransactionStats {
    /// Transactions that are ongoing or still need markers.
    pub(crate) open: u64,
    /// When the oldest of them began.
    pub(crate) oldest: Option<TimestampMs>,
}

impl Transactions {
    /// Returns the state and the queue of its driver.
    pub(super) fn new() -> (Self, mpsc::Receiver<QueuedUpdate>) {
        let (updates, queue) = mpsc::channel(UPDATES_MAX);
        (Self { updates, written: Mutex::default(), stats: Mutex::default() }, queue)
    }

    /// Queues an update for the driver, and returns its result once it is applied.
    pub(crate) async fn update(&self, update: TransactionUpdate) -> ItemResult<TransactionResult> {
        let (reply, result) = oneshot::channel();
        let applied = async {
            self.updates.send((update, reply)).await.ok()?;
            result.await.ok()
        };
        timeout(PROPOSAL_TIMEOUT, applied).await.ok().flatten().ok_or(BrokerError::NotCoordinator)
    }

    /// The marker of a prepared transaction, if all participants have it.
    pub(crate) fn written(&self, row: &TransactionRow) -> Option<TransactionMarker> {
        row.marker().filter(|marker| self.written.lock().get(marker).is_some_and(|is_written| *is_written.borrow()))
    }

    pub(crate) fn set_written(&self, marker: TransactionMarker) {
        self.written.lock().entry(marker).or_default().send_replace(true);
    }

    /// Waits until all participants have the marker. It may return earlier.
    pub(crate) async fn until_written(&self, marker: TransactionMarker) {
        let mut is_written = self.written.lock().entry(marker).or_default().subscribe();
        // An error means that the marker is no longer tracked.
        let _ = is_written.wait_for(|is_written| *is_written).await;
    }

    /// Stops tracking the other markers.
    pub(crate) fn retain_markers(&self, is_needed: impl Fn(&TransactionMarker) -> bool) {
        self.written.lock().retain(|marker, _| is_needed(marker));
    }
}
