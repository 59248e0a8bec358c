//! The time by which records, offsets and all other state expire.

use duolog_state::reader;
use duolog_types::TimestampMs;

use crate::replica::manager::ReplicaManager;

impl ReplicaManager {
    /// Whether a restore, a recovery or an operator has paused expiry. A catalog that cannot be read counts as paused.
    pub(crate) fn is_expiry_paused(&self) -> bool {
        match reader::expiry(&*self.system().tables()) {
            Ok(Some(row)) => row.is_paused,
            // A restore at feature level 1 has not written the row.
            Ok(None) => self.cluster.is_configured_to_restore(),
            Err(_) => true,
        }
    }

    /// Whether a recovery from a lost quorum has paused size limits and deletions in the bucket too.
    pub(crate) fn has_recovery_hold(&self) -> bool {
        let system = self.system();
        !matches!(reader::recovery(&*system.tables()), Ok(None)) && !system.group().injected_bugs().ignored_hold()
    }

    /// The confirmed time, unless expiry is paused. Whatever deletes by age MUST use it.
    pub(crate) fn expiry_time(&self) -> Option<TimestampMs> {
        // A node that has not received the catalog yet cannot know of a pause.
        let has_catalog = reader::catalog_version(&*self.system().tables()).is_ok_and(|version| version > 0);
        self.clock().confirmed().filter(|_| has_catalog && !self.is_expiry_paused())
    }
}
