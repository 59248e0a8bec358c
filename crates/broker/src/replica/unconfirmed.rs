//! The last check before a write is acknowledged.

use crate::error::ItemResult;
use crate::replica::manager::ReplicaManager;
use crate::replica::{AckLease, outcome_unknown};

/// The result of a write that has reached its ack point. Only `PartitionService::confirm` returns the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "an acknowledgement needs a confirmation"]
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

    /// Makes the result of a request's last write depend on the lease of an `earlier` one too.
    pub(crate) fn after<U>(self, earlier: Option<Unconfirmed<U>>) -> Self {
        Self { lease: self.lease.or(earlier.and_then(|earlier| earlier.lease)), ..self }
    }

    /// Whether the confirmation can fail. Otherwise its time does not matter.
    #[must_use]
    pub fn depends_on_lease(&self) -> bool {
        self.lease.is_some()
    }

    /// Returns the value if the lease still holds on this node.
    pub(crate) fn confirm(self, replicas: &ReplicaManager) -> ItemResult<T> {
        let Some(lease) = self.lease else { return Ok(self.value) };
        // A replica that has moved away may have passed the records on, so `NotLeader` would be wrong.
        let replica = replicas.local(lease.broker_group).ok_or_else(outcome_unknown)?;
        let is_valid = replica.group().can_replicate(lease.term) || replica.group().injected_bugs().unconfirmed_acks();
        if is_valid { Ok(self.value) } else { Err(outcome_unknown()) }
    }
}
