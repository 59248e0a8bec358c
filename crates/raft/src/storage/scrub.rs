//! The handle through which readers report corrupt entries to the scrubber (`maintenance/scrubber.rs`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use duolog_types::LogIndex;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::storage::repair_queue::Waiter;

/// Longest wait of Raft's reader for a repair.
const REPAIR_WAIT: Duration = Duration::from_secs(10);

/// Scrubber options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubOptions {
    /// Maximum read rate of the node. With 0, only corruption that readers find is repaired.
    pub bytes_per_second: u64,
    /// The period within which all data is verified, in milliseconds.
    pub interval_ms: u64,
}

impl Default for ScrubOptions {
    fn default() -> Self {
        Self { bytes_per_second: 128 << 20, interval_ms: 604_800_000 }
    }
}

/// A suspected entry, and the reader that waits for its repair.
pub(crate) type Suspect = (LogIndex, Option<Waiter>);

/// Handle to a group's scrubber: the queue of suspected entries, and the counters.
pub struct Scrub {
    suspects: mpsc::UnboundedSender<Suspect>,
    pub(crate) queue: Mutex<Option<mpsc::UnboundedReceiver<Suspect>>>,
    pub(crate) counts: ScrubCounts,
    /// The corrupt entries that are not repaired yet, with their corruption.
    pub(crate) corrupt: Mutex<BTreeMap<LogIndex, String>>,
    /// The first hole in the log whose live batches are not restored yet.
    pub(crate) hole: Mutex<Option<String>>,
}

/// Scrubber counters since startup.
#[derive(Debug, Default)]
pub struct ScrubCounts {
    pub(crate) verified_bytes: AtomicU64,
    pub(crate) corrupt: AtomicU64,
    pub(crate) repaired: AtomicU64,
}

impl ScrubCounts {
    /// Bytes of entries that were read and verified.
    pub fn verified_bytes(&self) -> u64 {
        self.verified_bytes.load(Ordering::Relaxed)
    }

    /// Corrupt entries found.
    pub fn corrupt(&self) -> u64 {
        self.corrupt.load(Ordering::Relaxed)
    }

    /// Entries repaired.
    pub fn repaired(&self) -> u64 {
        self.repaired.load(Ordering::Relaxed)
    }
}

impl Scrub {
    pub(crate) fn new() -> Self {
        let (suspects, queue) = mpsc::unbounded_channel();
        let (counts, corrupt, hole) = Default::default();
        Self { suspects, queue: Mutex::new(Some(queue)), counts, corrupt, hole }
    }

    /// Describes the first corruption that is not repaired yet.
    pub(crate) fn corruption(&self) -> Option<String> {
        let hole = self.hole.lock().clone();
        let describe =
            |(index, corruption): (&LogIndex, &String)| format!("log entry {index} is corrupt: {corruption}");
        hole.or_else(|| self.corrupt.lock().first_key_value().map(describe))
    }

    /// Reports a suspected corrupt entry.
    pub(crate) fn suspect(&self, index: LogIndex) {
        // The scrubber is gone only during shutdown.
        let _ = self.suspects.send((index, None));
    }

    /// Waits for the repair of a corrupt entry. Returns whether it succeeded.
    pub(crate) async fn repaired(&self, index: LogIndex) -> bool {
        let (reply, repaired) = oneshot::channel();
        let _ = self.suspects.send((index, Some(reply)));
        matches!(timeout(REPAIR_WAIT, repaired).await, Ok(Ok(())))
    }
}
