//! The status of the tasks of tiered storage in a term.

use std::collections::BTreeSet;
use std::time::Duration;

use duolog_types::bucket::ObjectId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The state of the uploader.
#[derive(Default)]
pub(crate) struct Uploads {
    pub(crate) status: Mutex<UploadStatus>,
}

#[derive(Default)]
pub(crate) struct UploadStatus {
    /// The start of the first round after the last complete one.
    pub(crate) due_since: Option<Instant>,
    pub(crate) failure: Option<String>,
}

impl Uploads {
    /// How long due records have waited for their upload, in this term.
    pub(crate) fn lag(&self) -> Duration {
        self.status.lock().due_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Why the last round failed, if it did.
    pub(crate) fn failure(&self) -> Option<String> {
        self.status.lock().failure.clone()
    }
}

/// The state of the local retention.
#[derive(Default)]
pub(crate) struct LocalRetention {
    /// The objects that the next pass repairs.
    pub(crate) lost: Mutex<BTreeSet<ObjectId>>,
    pub(crate) loss_reported: Notify,
    pub(crate) failure: Mutex<Option<String>>,
}

impl LocalRetention {
    /// Starts a pass that repairs these objects.
    pub(crate) fn report_lost(&self, objects: Vec<ObjectId>) {
        self.lost.lock().extend(objects);
        self.loss_reported.notify_one();
    }

    /// Why the last pass failed, if it did.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}
