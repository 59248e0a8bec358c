//! The handle of a replica's cleaner and scrubber.

use std::ops::Range;
use std::sync::Arc;

use duolog_scheduler::Work;
use duolog_types::LogIndex;
use tokio::sync::watch;

use crate::storage::cleaning::{Cleaner, CleanerStatus};
use crate::storage::copy::{BatchSources, LiveBatches};
use crate::storage::scrub::{Scrub, ScrubCounts};
use crate::storage::scrub_schedule::ScrubSchedule;
use crate::storage::snapshot::SnapshotSource;
use crate::storage::state_dir::StateDir;

/// What the tasks that maintain a log share with its other users.
pub struct Maintenance {
    pub(crate) cell: Arc<StateDir>,
    /// The status of the log cleaner, and the requests for it.
    pub cleaner: Cleaner,
    /// Where a copy finds intact batches.
    pub sources: BatchSources,
    pub(crate) scrub: Arc<Scrub>,
    pub(crate) scrub_schedule: Arc<ScrubSchedule>,
}

impl Maintenance {
    /// Reports a corrupt or missing batch of the entry at `index`. The scrubber repairs it from another replica in the background.
    pub fn suspect(&self, index: LogIndex) {
        self.scrub.suspect(index);
    }

    /// The scrubber's counters.
    #[must_use]
    pub fn scrub_counts(&self) -> &ScrubCounts {
        &self.scrub.counts
    }

    /// Describes a missing log file or a corrupt entry that is not repaired yet. Its records are not served.
    #[must_use]
    pub fn log_corruption(&self) -> Option<String> {
        self.scrub.corruption()
    }

    /// The pace and the progress of the scrubbers.
    #[must_use]
    pub fn scrub_schedule(&self) -> &ScrubSchedule {
        &self.scrub_schedule
    }

    /// The batches that the current state points to.
    pub fn live_batches(&self, work: Work) -> LiveBatches {
        LiveBatches::new(self.cell.files(), self.sources.clone(), work)
    }

    /// The measured files by first index, each with the bytes of a pack of its live batches. It does no I/O. The result may be
    /// stale or incomplete, so it MUST NOT decide which batches are kept.
    pub fn live_sizes(&self) -> Vec<(Range<LogIndex>, u64)> {
        self.cleaner.live_sizes.lock().clone()
    }

    /// Watches the log's disk use and the cleaner's work.
    #[must_use]
    pub fn cleaner_status(&self) -> watch::Receiver<CleanerStatus> {
        self.cleaner.status.subscribe()
    }

    /// Makes the cleaner seal the active segment and pack every file now. Returns the number that [`CleanerStatus::completed`]
    /// reaches when it is done.
    pub fn request_cleaning(&self) -> u64 {
        self.cleaner.request()
    }
}
