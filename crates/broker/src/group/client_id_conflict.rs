//! Two consumers of a broadcasting group with the same client id.
//!
//! The earlier one may have crashed, and then the new one must continue from its offsets. So a join waits until the earlier
//! member has expired, or has shown that it is alive.

use std::time::Duration;

use duolog_leader::groups::GroupError;
use duolog_record::group::GroupId;
use tokio::time::{Instant, sleep};

use crate::error::BrokerError;

/// It exceeds the usual heartbeat intervals, and stays below the clients' request timeouts. The client then repeats its join.
const WAIT_MAX: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The attempts of one join.
pub(super) struct ConflictWait {
    until: Instant,
    /// That of the earlier member, at the first attempt.
    first_deadline: Option<u64>,
}

impl ConflictWait {
    pub(super) fn new() -> Self {
        Self { until: Instant::now() + WAIT_MAX, first_deadline: None }
    }

    /// Takes the error of an attempt, and returns when the next one is due.
    ///
    /// # Errors
    /// The final error of the join.
    pub(super) async fn on_error(&mut self, group: &GroupId, error: GroupError) -> Result<(), BrokerError> {
        let GroupError::ClientIdNotReleased { session_deadline } = error else { return Err(error.into()) };
        if *self.first_deadline.get_or_insert(session_deadline) != session_deadline {
            // JoinGroup has no error message, so only this line names the remedy.
            tracing::warn!(consumer_group = %group, "rejected a consumer: {}", GroupError::ClientIdInUse);
            return Err(GroupError::ClientIdInUse.into());
        }
        if Instant::now() >= self.until {
            return Err(error.into());
        }
        sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}
