//! An operator's request to check a parked half message or record again.

use duolog_state::Response;
use duolog_state::command::{Command, DeferredCommand};
use duolog_state::reader;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::end_transaction::{END_TIMEOUT, locate};
use crate::deferred::DeferredService;
use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::replica::{PARK_MAX, outcome_unknown};

impl DeferredService {
    /// Starts the checks of a parked message again. Its count of checks and its age restart at 0. An open message does not change.
    ///
    /// # Errors
    /// `InvalidReceipt` if the message has ended or never existed; `NotLeader`; `RequestTimedOut`.
    pub fn resume_checks(&self, handle: DeferredHandle) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(async move {
            let deadline = Instant::now() + END_TIMEOUT;
            let replica = self.replicas.get(locate(self, &handle)?.group)?;
            let term = replica.served_term(Instant::now() + PARK_MAX).await?;
            let row = reader::deferred(&*replica.tables(), handle.partition, handle.address())?;
            if !row.is_some_and(|row| row.term == handle.term && row.state.waiting().is_some()) {
                return Err(BrokerError::InvalidReceipt("the half message has ended, or never existed".to_owned()));
            }
            let now = replica.clock().now();
            let resume = DeferredCommand::Resume { partition: handle.partition, address: handle.address(), now };
            match timeout_at(deadline, term.propose(&Command::Deferred(resume))).await {
                Ok(Ok(Response::Ok | Response::Unchanged)) => Ok(()),
                // A split has moved the partition.
                Ok(Ok(_)) => Err(replica.not_leader()),
                Ok(Err(_)) | Err(_) => Err(outcome_unknown()),
            }
        })
    }
}
