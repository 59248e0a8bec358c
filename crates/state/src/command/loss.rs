//! Commands for the seal of a term and for loss reports (ADR 0101).

use duolog_types::topology::ReplicaId;
use duolog_types::{Term, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::rows::Evidence;

/// A change to the seal or the gaps of a data group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossCommand {
    /// The leader may acknowledge uncommitted entries once it has applied this.
    Unseal {
        /// The proposer.
        leader: ReplicaId,
        /// Its clock.
        now: TimestampMs,
    },
    /// The leader acknowledges later entries only when they are committed.
    Seal,
    /// Lists the partitions of the pending gaps. It has the leader's clock.
    Measure(TimestampMs),
    /// Replaces the evidence of a term's gap.
    PutEvidence(Term, Evidence),
    /// Ends the alert for a term's gap.
    Dismiss(Term),
    /// Deletes all gaps, in a group that begins with the state of another one.
    Clear,
}
