//! What a restore does about the parts of a backup that are missing or corrupt.

use std::io;

use duolog_bucket::BucketError;
use parking_lot::Mutex;

use crate::bucket::BackupError;

/// The losses of one restore. An outage of the store is no loss, and always fails the restore.
pub(super) struct Losses {
    is_accepted: bool,
    first_cause: Mutex<Option<String>>,
}

impl Losses {
    pub(super) fn new(is_accepted: bool) -> Self {
        Self { is_accepted, first_cause: Mutex::default() }
    }

    /// Fails unless the request accepts a loss.
    pub(super) fn accept(&self, cause: String) -> Result<(), BackupError> {
        self.first_cause.lock().get_or_insert_with(|| cause.clone());
        if !self.is_accepted {
            return Err(BackupError::Failed(format!(
                "{cause}. Use another backup, or add --accept-loss to restore the rest"
            )));
        }
        Ok(())
    }

    /// The result of a read from the bucket; `None` for an accepted loss.
    pub(super) fn check<T>(&self, read: Result<T, impl Into<io::Error>>) -> Result<Option<T>, BackupError> {
        let is_lost = |error: &io::Error| {
            error.get_ref().and_then(|cause| cause.downcast_ref()).is_some_and(BucketError::is_lost)
        };
        match read.map_err(Into::into) {
            Err(error) if is_lost(&error) => self.accept(error.to_string()).map(|()| None),
            read => Ok(Some(read?)),
        }
    }

    /// `None` if no loss was found, whether accepted or not.
    pub(super) fn note(&self) -> Option<String> {
        self.first_cause.lock().as_ref().map(|cause| format!("the first loss: {cause}"))
    }
}
