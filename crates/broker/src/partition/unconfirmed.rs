//! The last check before a write is acknowledged (ADR 0013).

use crate::error::ItemResult;
use crate::partition::PartitionService;
use crate::replica::{AckLease, outcome_unknown};

/// The result of a write that has reached its ack point. Only [`PartitionService::confirm`] returns the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unconfirmed<T> {
    value: T,
    lease: Option<AckLease>,
}

impl<T> Unconfirmed<T> {
    /// `lease` is set if the ack point does not require a quorum.
    pub fn new(value: T, lease: Option<AckLease>) -> Self {
        Self { value, lease }
    }

    /// Converts the result, such as into a response. The new value needs the same confirmation.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Unconfirmed<U> {
        Unconfirmed { value: convert(self.value), lease: self.lease }
    }

    /// Whether the confirmation can fail. Otherwise its time does not matter.
    #[must_use]
    pub fn depends_on_lease(&self) -> bool {
        self.lease.is_some()
    }
}

impl PartitionService {
    /// Returns the result of a write, if it may still be acknowledged. No await may come between this call and the response:
    /// while the response is queued or the process is paused, a node without the records may become leader.
    ///
    /// # Errors
    /// `RequestTimedOut`: the records may or may not be kept.
    pub fn confirm<T>(&self, Unconfirmed { value, lease }: Unconfirmed<T>) -> ItemResult<T> {
        let Some(lease) = lease else { return Ok(value) };
        // A replica that has moved away may have passed the records on, so `NotLeader` would be wrong.
        let replica = self.replicas.local(lease.broker_group).ok_or_else(outcome_unknown)?;
        let is_valid = replica.group().can_replicate(lease.term) || replica.group().injected_bugs().unconfirmed_acks();
        if is_valid { Ok(value) } else { Err(outcome_unknown()) }
    }
}
